//! Decodes the bodies of responses as Go's clients do, because existing servers rely on what those accept.

use std::io::Read;

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, Response};
use kuorum_schema::{Map, Value, json};
use kuorum_schema::{catalog, codec, yaml};

use crate::error::CallError;

/// Undoes a `Content-Encoding` of gzip. The result may be at most `bytes_max` long.
pub fn decompress(headers: &HeaderMap, body: Bytes, bytes_max: usize) -> Result<Bytes, CallError> {
    let is_gzip = headers
        .get(CONTENT_ENCODING)
        .is_some_and(|coding| coding.as_bytes().eq_ignore_ascii_case(b"gzip"));
    if !is_gzip || body.is_empty() {
        return Ok(body);
    }

    let mut plain = Vec::new();
    let read = MultiGzDecoder::new(&*body).take(bytes_max as u64 + 1).read_to_end(&mut plain);
    read.map_err(|error| CallError::BadResponse(format!("gzip: {error}")))?;
    if plain.len() > bytes_max {
        Err(CallError::too_long(bytes_max))
    } else {
        Ok(plain.into())
    }
}

/// Parses a webhook's response, whatever its `Content-Type`. A body that does not start with `{` is YAML, which also
/// covers JSON with a byte order mark. Upstream: `recognizer.NewDecoder`.
pub fn parse_review(response: &Response<Bytes>) -> Result<Value, CallError> {
    let body = response.body();
    if body.is_empty() {
        let content_type = response
            .headers()
            .get(CONTENT_TYPE)
            .and_then(|content_type| content_type.to_str().ok());
        return Err(CallError::BadResponse(format!(
            "0-length response with status code: {} and content type: {}",
            response.status().as_u16(),
            content_type.unwrap_or("application/json")
        )));
    }

    if body.trim_ascii_start().starts_with(b"{") {
        return parse_object(body);
    }
    let document = yaml::to_json(body).map_err(|error| CallError::BadResponse(error.to_string()))?;
    parse_object(document.value.to_string().as_bytes())
}

fn parse_object(json: &[u8]) -> Result<Value, CallError> {
    let cause = match codec::parse(json) {
        Ok(object @ Value::Object(_)) => return Ok(object),
        Ok(Value::Null) => return Ok(json!({})),
        Ok(_) => "not an object".to_owned(),
        Err(error) => error.to_string(),
    };
    // Go first reads the kind, so that step words the error.
    let cause = codec::type_meta(json).err().map_or(cause, |error| error.to_string());
    Err(CallError::BadResponse(format!("couldn't get version/kind; json parse error: {cause}")))
}

/// Returns the `status` of the response to `review`. The response may omit its kind, and any field may be `null`. A
/// value of the wrong type is an error, so that a garbled denial is not mistaken for an absent one.
pub fn review_status(review: &Value, mut response: Value) -> Result<Value, CallError> {
    let text = |key| review.get(key).and_then(Value::as_str).unwrap_or_default();
    let group = text("apiVersion").split('/').next().unwrap_or_default();
    let kind = text("kind");
    if response["kind"]
        .as_str()
        .is_some_and(|received| !received.is_empty() && received != kind)
    {
        return Err(CallError::BadResponse(format!("the response is not of kind {kind}")));
    }

    let status = response["status"].take();
    // All versions of a review have the same status. The catalog lacks ImageReview, which is alpha.
    let Some(schema) = catalog().kind(group, "v1", kind) else {
        return Ok(status);
    };
    let decoded = codec::decode_value(&json!({"status": status}), &schema);
    Ok(decoded.map_err(|error| CallError::BadResponse(error.to_string()))?.value["status"].take())
}

/// Parses a JSON object and converts the names of its members to lower case, because `encoding/json` ignores their
/// case.
pub fn parse_case_insensitive(json: &[u8]) -> Result<Value, CallError> {
    let members = match codec::parse(json).map_err(|error| CallError::BadResponse(error.to_string()))? {
        Value::Object(members) => members,
        _ => Map::new(),
    };
    Ok(members
        .into_iter()
        .map(|(name, value)| (name.to_ascii_lowercase(), value))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reviews_are_json_or_yaml() {
        let utf16: Vec<u8> = "\u{feff}{\"a\": \"b\"}".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (body, expected) in [
            (&b" {\"a\": \"b\"}\r\n"[..], Ok(json!({"a": "b"}))),
            (b"\xef\xbb\xbf{\"a\": \"b\"}", Ok(json!({"a": "b"}))),
            (&utf16, Ok(json!({"a": "b"}))),
            (b"a: b\n", Ok(json!({"a": "b"}))),
            (b"{\"a\": \"\xf6\\ud800\"}", Ok(json!({"a": "\u{fffd}\u{fffd}"}))),
            (b"null", Ok(json!({}))),
            (b"OK", Err("json parse error: json: cannot unmarshal string into Go value of type struct")),
            (b"{'a': 'b'}", Err("json parse error: invalid character '\\'' looking for beginning of object key")),
            (b"{\"a\": ", Err("json parse error: unexpected end of JSON input")),
        ] {
            match (parse_review(&Response::new(Bytes::copy_from_slice(body))), expected) {
                (Ok(review), Ok(expected)) => assert_eq!(review, expected),
                (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{error}"),
                (got, _) => panic!("{}: {got:?}", body.escape_ascii()),
            }
        }
    }

    #[test]
    fn statuses_are_decoded_by_their_go_type() {
        let review = json!({"apiVersion": "authorization.k8s.io/v1beta1", "kind": "SubjectAccessReview"});
        for (response, expected) in [
            (json!({"status": {"allowed": true, "reason": null, "more": 1}}), Some(json!({"allowed": true}))),
            (json!({"kind": "", "status": null}), Some(Value::Null)),
            (json!({"status": {"denied": "true"}}), None),
            (json!({"status": "Failure"}), None),
            (json!({"kind": "TokenReview", "status": {"allowed": true}}), None),
        ] {
            assert_eq!(review_status(&review, response.clone()).ok(), expected, "{response}");
        }
    }

    #[test]
    fn documents_have_members_in_any_case() {
        let document = parse_case_insensitive(b"{\"Keys\": [{\"N\": 1}], \"name\": \"\xf6\"}").unwrap();
        assert_eq!(document, json!({"keys": [{"N": 1}], "name": "\u{fffd}"}));
    }
}
