//! PartialObjectMetadata: extracts an object's metadata from its JSON without parsing the rest.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use http::StatusCode;
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_kinds::kind::Kind;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::codec::stored::{self, Document};

use crate::context::ResourceRequest;

/// Returns `meta.k8s.io/<version>`, defaulting to `v1`.
pub fn api_version(view_version: &str) -> &'static str {
    if view_version == "v1beta1" {
        "meta.k8s.io/v1beta1"
    } else {
        "meta.k8s.io/v1"
    }
}

/// Responds with the metadata of one object, given as compact JSON.
pub fn object(request: &ResourceRequest<'_>, code: StatusCode, json: &Bytes) -> Result<Response, ApiError> {
    let mut out = Vec::with_capacity(json.len().min(1024) + 80);
    encode(request.kind, json, request.accept.view_version, &mut out);
    Ok(respond::json(code, out, &request.accept))
}

/// Appends the PartialObjectMetadata of an object.
pub fn encode(kind: &Kind, json: &[u8], view_version: &str, out: &mut Vec<u8>) {
    wrap(&metadata(kind, json), view_version, out);
}

/// Appends the PartialObjectMetadata with this metadata.
pub fn wrap(metadata: &str, view_version: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"kind\":\"PartialObjectMetadata\",\"apiVersion\":\"");
    out.extend_from_slice(api_version(view_version).as_bytes());
    out.extend_from_slice(b"\",\"metadata\":");
    out.extend_from_slice(metadata.as_bytes());
    out.push(b'}');
}

/// Returns the raw JSON of the `metadata` of an object of `kind`.
pub fn metadata<'j>(kind: &Kind, json: &'j [u8]) -> Cow<'j, str> {
    without_hidden_annotation(kind, stored_metadata(json))
}

fn without_hidden_annotation<'j>(kind: &Kind, metadata: &'j str) -> Cow<'j, str> {
    kind.hidden_annotation()
        .map_or(metadata.into(), |key| without_annotation(metadata, key).into())
}

fn stored_metadata(json: &[u8]) -> &str {
    str::from_utf8(json)
        .ok()
        .and_then(|json| stored::member(json, "metadata"))
        .unwrap_or("{}")
}

/// Like [`metadata`], for a cached object.
pub fn cached_metadata<'d>(kind: &Kind, document: &'d Document) -> Cow<'d, str> {
    without_hidden_annotation(kind, document.member("metadata").unwrap_or("{}"))
}

fn without_annotation(metadata: &str, key: &str) -> String {
    let Some(text) = stored::member(metadata, "annotations") else {
        return metadata.to_owned();
    };
    let mut map: BTreeMap<String, String> = serde_json::from_str(text).or_report_bug();
    if map.remove(key).is_none() {
        return metadata.to_owned();
    }

    let field = format!("\"annotations\":{text}");
    if map.is_empty() {
        let (before, after) = metadata.split_once(&field).unwrap_or((metadata, ""));
        // Remove one of the two commas around the field as well.
        return match after.strip_prefix(',') {
            Some(after) => format!("{before}{after}"),
            None => format!("{}{after}", before.trim_end_matches(',')),
        };
    }

    let kept = serde_json::to_string(&map).or_report_bug();
    metadata.replacen(&field, &format!("\"annotations\":{kept}"), 1)
}

/// Returns `metadata.resourceVersion`, or an empty string.
pub fn resource_version(json: &[u8]) -> String {
    stored::member(stored_metadata(json), "resourceVersion")
        .unwrap_or_default()
        .trim_matches('"')
        .to_owned()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kuorum_kinds::registry::Registry;

    use super::*;

    fn kind(group: &str, plural: &str) -> Arc<Kind> {
        Registry::builtin().unwrap().resource(group, "v1", plural).unwrap().clone()
    }

    const POD: &[u8] = br#"{"kind":"Pod","metadata":{"name":"a","labels":{"x":"}"},"resourceVersion":"7"},"spec":{}}"#;

    #[test]
    fn metadata_is_copied_verbatim() {
        let mut out = Vec::new();
        encode(&kind("", "pods"), POD, "v1", &mut out);
        let want = r#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":{"name":"a","labels":{"x":"}"},"resourceVersion":"7"}}"#;
        assert_eq!(String::from_utf8(out).unwrap(), want);
        assert_eq!(resource_version(POD), "7");
    }

    #[test]
    fn template_generation_annotation_is_omitted() {
        let metadata_with = |annotations: &str| {
            let json = format!(
                r#"{{"kind":"DaemonSet","apiVersion":"apps/v1","metadata":{{"name":"a",{annotations}"uid":"u"}}}}"#
            );
            metadata(&kind("apps", "daemonsets"), json.as_bytes()).into_owned()
        };

        let generation = r#""deprecated.daemonset.template.generation":"1""#;
        assert_eq!(metadata_with(&format!("\"annotations\":{{{generation}}},")), r#"{"name":"a","uid":"u"}"#);
        assert_eq!(
            metadata_with(&format!("\"annotations\":{{\"b\":\"c\",{generation}}},")),
            r#"{"name":"a","annotations":{"b":"c"},"uid":"u"}"#
        );
    }

    #[test]
    fn an_object_without_metadata_has_empty_metadata() {
        let mut out = Vec::new();
        encode(&kind("", "pods"), b"{}", "v1beta1", &mut out);
        let want = r#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1beta1","metadata":{}}"#;
        assert_eq!(String::from_utf8(out).unwrap(), want);
        assert_eq!(resource_version(b"{}"), "");
    }
}
