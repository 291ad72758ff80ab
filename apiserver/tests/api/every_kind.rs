//! Runs every stored kind through its lifecycle in every format, and checks that each format matches JSON.

use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::Arc;

use http::{HeaderMap, Request};
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::body::part::BodyPart;
use kuorum_apiserver_http::request::negotiate::Format;
use kuorum_apiserver_options::Config;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_schema::features::Release;
use kuorum_schema::{Schema, Verb, catalog, cbor, codec, protobuf};
use kuorum_schema::{Value, json};

use crate::harness::{MERGE, Server, TestResponse};
use crate::samples::{Sample, samples, serving_every_kind};

/// Encodes and decodes wire formats independently of the server.
trait FormatCodec {
    fn write(self, object: &Value, schema: &Schema) -> Vec<u8>;

    /// Decodes an object of a kind and normalizes it as JSON.
    fn read(self, body: &[u8], api_version: &str, kind: &str) -> Value;

    /// Decodes the object of a watch's first event.
    fn read_event(self, event: &[u8], api_version: &str, kind: &str) -> Value;
}

impl FormatCodec for Format {
    fn write(self, object: &Value, schema: &Schema) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Format::Json => out = object.to_string().into_bytes(),
            Format::Yaml => out = kuorum_schema::yaml::write(object).into_bytes(),
            Format::Cbor => cbor::encode(object, &mut out),
            Format::Protobuf => {
                let mut message = Vec::new();
                protobuf::encode(&codec::decode_value(object, schema).unwrap().value, schema, &mut message);
                let text = |key: &str| object[key].as_str().unwrap();
                protobuf::wrap_in_envelope(text("apiVersion"), text("kind"), &message, &mut out);
            }
        }
        out
    }

    fn read(self, body: &[u8], api_version: &str, kind: &str) -> Value {
        let schema = schema(api_version, kind);
        let mut object = match self {
            Format::Json => codec::decode_json(body, &schema).unwrap().value,
            Format::Yaml => kuorum_schema::yaml::decode(body, &schema).unwrap().value,
            Format::Cbor => codec::decode_value(&cbor::decode(body).unwrap(), &schema).unwrap().value,
            Format::Protobuf => {
                let envelope = protobuf::decode_envelope(body).unwrap();
                let mut object = protobuf::decode(envelope.raw, &schema).unwrap();
                object["apiVersion"] = envelope.type_meta.api_version.into();
                object["kind"] = envelope.type_meta.kind.into();
                object
            }
        };
        assert_eq!((&object["apiVersion"], &object["kind"]), (&json!(api_version), &json!(kind)), "{self:?}");

        // Protobuf decodes 1.0 where the other formats decode 1. Re-encoding makes them equal.
        let mut printed = Vec::new();
        codec::encode(&object, &schema, &mut printed);
        object = serde_json::from_slice(&printed).unwrap();
        object.as_object_mut().unwrap().values_mut().for_each(strip_type_meta);
        object
    }

    fn read_event(self, event: &[u8], api_version: &str, kind: &str) -> Value {
        let parsed = match self {
            // The envelope is the last field of a frame.
            Format::Protobuf => {
                let start = memchr::memmem::find(event, protobuf::MAGIC).unwrap();
                return self.read(&event[start..], api_version, kind);
            }
            Format::Cbor => cbor::decode(&event[..cbor::first_item_len(event).unwrap()]).unwrap(),
            _ => serde_json::Deserializer::from_slice(event).into_iter().next().unwrap().unwrap(),
        };
        assert_eq!(parsed["type"], "ADDED");
        Format::Json.read(parsed["object"].to_string().as_bytes(), api_version, kind)
    }
}

/// Removes `apiVersion` and `kind` from nested objects, because protobuf does not carry them.
fn strip_type_meta(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(strip_type_meta),
        Value::Object(members) => {
            if members.contains_key("metadata") {
                members.retain(|key, _| key != "apiVersion" && key != "kind");
            }
            members.values_mut().for_each(strip_type_meta);
        }
        _ => {}
    }
}

fn schema(api_version: &str, kind: &str) -> Arc<Schema> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    catalog()
        .kind(group, version, kind)
        .unwrap_or_else(|| panic!("no type {api_version} {kind}"))
}

/// A server and the format that is used to talk to it.
struct Client {
    server: Server,
    format: Format,
    responses: usize,
}

impl Client {
    async fn request(&mut self, method: &str, path: &str, content_type: &str, body: Option<Vec<u8>>) -> TestResponse {
        let accept = self.format.content_type();
        let response = self
            .server
            .call_with(method, path, &[("accept", accept), ("content-type", content_type)], body)
            .await;
        assert_eq!(
            response_content_type(&response.headers),
            accept,
            "{method} {path}: {}",
            String::from_utf8_lossy(&response.body)
        );

        self.responses += 1;
        response
    }

    /// Sends a request and returns the decoded object with the raw body.
    async fn object(
        &mut self,
        sample: &Sample,
        method: &str,
        path: &str,
        content_type: &str,
        body: Option<Vec<u8>>,
    ) -> (Value, Vec<u8>) {
        let response = self.request(method, path, content_type, body).await;
        let body_text = String::from_utf8_lossy(&response.body);
        assert_matches!(response.code, 200 | 201, "{:?}: {method} {path}: {body_text}", self.format);
        (self.format.read(&response.body, sample.text("apiVersion"), sample.text("kind")), response.body)
    }

    /// GETs `path` as JSON.
    async fn get_json(&self, path: &str, api_version: &str, kind: &str) -> Value {
        Format::Json.read(&self.server.get(path).await.is(200).body, api_version, kind)
    }

    /// Returns the first event of a watch.
    async fn event(&mut self, path: &str) -> Vec<u8> {
        let request = Request::get(path)
            .header("authorization", "Bearer admin-token")
            .header("accept", self.format.content_type())
            .body(Payload::from(bytes::Bytes::new()))
            .unwrap();

        let connection = ClientConnection::new(([127, 0, 0, 1], 1234).into(), Vec::new());
        let mut body = self.server.app.handle(connection.into(), request).await.into_body();
        self.responses += 1;
        loop {
            let frame = body.frame().await.expect("an event").unwrap();
            let data = frame.into_data().map(BodyPart::into_bytes).unwrap_or_default();
            if !data.is_empty() {
                return data.to_vec();
            }
        }
    }

    /// Creates, reads, lists, watches, replaces, patches, applies and deletes an object.
    async fn run_lifecycle(&mut self, sample: &Sample) {
        let api_version = sample.text("apiVersion").to_owned();
        let kind = sample.text("kind").to_owned();
        let media_type = self.format.content_type();
        let path = sample.path();

        let body = self.format.write(&sample.object, &schema(&api_version, &kind));
        let (created, _) = self.object(sample, "POST", &sample.collection, media_type, Some(body)).await;
        if kind == "CustomResourceDefinition" {
            // The server updates the status once more when the CRD is established.
            self.server
                .wait_until(&path, |crd| crd["status"]["conditions"][1]["status"] == "True")
                .await;
        } else {
            assert_eq!(created, self.get_json(&path, &api_version, &kind).await);
        }

        let (created, bytes) = self.object(sample, "GET", &path, media_type, None).await;
        assert_eq!(created, self.get_json(&path, &api_version, &kind).await);

        let list_kind = format!("{kind}List");
        let selected =
            format!("{}?fieldSelector=metadata.name={}", sample.collection, path.rsplit('/').next().unwrap());
        let listed = self.request("GET", &selected, media_type, None).await.is(200);
        let listed = self.format.read(&listed.body, &api_version, &list_kind);
        let mut as_json = self.get_json(&selected, &api_version, &list_kind).await;

        // The server's own writes may advance the revision between the two lists.
        assert!(listed["metadata"]["resourceVersion"].is_string());

        as_json["metadata"]["resourceVersion"] = listed["metadata"]["resourceVersion"].clone();
        assert_eq!(listed, as_json);
        assert_eq!(listed["items"].as_array().unwrap().len(), 1);

        if self.format != Format::Yaml {
            let event = self.event(&format!("{selected}&watch=true&resourceVersion=0")).await;
            assert_eq!(self.format.read_event(&event, &api_version, &kind), created);
        }
        self.check_partial_metadata(&path).await;

        // Sending back the bytes that were read is a no-op, except that a new claim gets another version.
        let (mut put, _) = self.object(sample, "PUT", &path, media_type, Some(bytes)).await;
        if kind == "PersistentVolumeClaim" {
            put["metadata"]["resourceVersion"] = created["metadata"]["resourceVersion"].clone();
        }
        assert_eq!(put, created);

        let patch = json!({"metadata": {"labels": {"patched": "yes"}}}).to_string().into_bytes();
        let (patched, _) = self.object(sample, "PATCH", &path, MERGE, Some(patch)).await;
        assert_eq!(patched["metadata"]["labels"]["patched"], "yes");

        let applied = json!({"apiVersion": api_version, "kind": kind, "metadata": {"labels": {"applied": "yes"}}});
        let apply = format!("{path}?fieldManager=applier");
        let applied = applied.to_string().into_bytes();
        let (applied, _) = self
            .object(sample, "PATCH", &apply, "application/apply-patch+yaml", Some(applied))
            .await;
        assert_eq!(applied["metadata"]["labels"]["applied"], "yes");
        assert_eq!(applied, self.get_json(&path, &api_version, &kind).await);

        let deleted = self.request("DELETE", &path, media_type, None).await;
        assert_matches!(deleted.code, 200 | 202, "{path}: {}", String::from_utf8_lossy(&deleted.body));
    }

    /// Checks that the object's PartialObjectMetadata matches its JSON form.
    async fn check_partial_metadata(&mut self, path: &str) {
        let mut responses = Vec::new();
        for format in [Format::Json, self.format] {
            let accept = format!("{};as=PartialObjectMetadata;v=v1;g=meta.k8s.io", format.content_type());
            let response = self
                .server
                .call_with("GET", path, &[("accept", &accept)], None::<String>)
                .await
                .is(200);
            responses.push(format.read(&response.body, "meta.k8s.io/v1", "PartialObjectMetadata"));
            self.responses += 1;
        }
        assert_eq!(responses[0], responses[1], "{path}");
    }
}

fn response_content_type(headers: &HeaderMap) -> &str {
    headers[http::header::CONTENT_TYPE].to_str().unwrap()
}

#[tokio::test]
async fn every_kind_works_in_every_format() {
    for format in Format::ALL {
        run_lifecycles(Release::LATEST, format).await;
    }
}

/// These releases serve some kinds only in a beta version, and store them in one that they do not serve.
#[tokio::test]
async fn every_kind_works_in_earlier_releases() {
    for release in Release::all().filter(|release| *release != Release::LATEST) {
        run_lifecycles(release, Format::Protobuf).await;
    }
}

async fn run_lifecycles(release: Release, format: Format) {
    let mut config = Config { emulated_version: Some(release), ..serving_every_kind() };
    config.feature_gates.push("CBORServingAndStorage=true".to_owned());
    let mut client = Client {
        server: Server::with_config(config).await,
        format,
        responses: 0,
    };

    let mut samples = samples();
    let served = client.server.app.kinds.load_full();
    samples.retain(|sample| {
        let is_of_kind = |kind: &Arc<Kind>| {
            kind.api_version == sample.text("apiVersion") && kind.descriptor.kind == sample.text("kind")
        };
        let needs_stub_request = sample.object["spec"]["stubPKCS10Request"].is_set();
        served.registry.iter().any(is_of_kind) && (!needs_stub_request || release >= Release::new(36))
    });

    for sample in &samples {
        client.run_lifecycle(sample).await;
    }
    println!("{release}, {format:?}: {} kinds, {} responses", samples.len(), client.responses);
}

#[test]
fn every_kind_has_a_sample() {
    let registry = Registry::builtin().unwrap();
    let is_creatable = |kind: &Kind| kind.descriptor.is_stored() && kind.descriptor.verbs.contains(&Verb::Create);
    let creatable = registry.iter().filter(|kind| is_creatable(kind));
    let kinds: BTreeSet<_> = creatable
        .map(|kind| (kind.api_version.as_str(), kind.descriptor.kind))
        .collect();

    let samples = samples();
    let sampled = samples
        .iter()
        .map(|sample| (sample.text("apiVersion"), sample.text("kind")))
        .collect();
    assert_eq!(kinds.symmetric_difference(&sampled).collect::<Vec<_>>(), Vec::<&(&str, &str)>::new());
}
