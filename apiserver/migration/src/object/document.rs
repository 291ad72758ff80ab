//! The encodings in which kube-apiserver stores an object.

use std::borrow::Cow;

use kuorum_schema::Value;
use kuorum_schema::codec::{self, TypeMeta};
use kuorum_schema::protobuf::{self, Envelope};
use kuorum_schema::{Schema, cbor, yaml};

use super::DecodeError;

/// The tag "self-described CBOR".
const CBOR_MAGIC: &[u8] = &[0xd9, 0xd9, 0xf7];

/// A stored object that has not been decoded yet.
pub enum Document<'a> {
    Protobuf(Envelope<'a>),
    /// Also CBOR and YAML, which are rare.
    Json(Cow<'a, [u8]>),
}

impl<'a> Document<'a> {
    /// Recognizes the encoding by the first bytes, as kube-apiserver does.
    pub fn detect(stored: &'a [u8]) -> Result<Self, DecodeError> {
        if stored.starts_with(protobuf::MAGIC) {
            Ok(Document::Protobuf(protobuf::decode_envelope(stored)?))
        } else if stored.trim_ascii_start().starts_with(b"{") {
            Ok(Document::Json(stored.into()))
        } else if stored.starts_with(CBOR_MAGIC) {
            Ok(Document::from_value(&cbor::decode(stored)?))
        } else {
            // YAML is the last guess. Its errors would mislead, and could quote a secret.
            let object = yaml::to_json(stored)
                .ok()
                .filter(|document| document.value.get("apiVersion").is_some());
            Ok(Document::from_value(&object.ok_or(DecodeError::UnknownFormat)?.value))
        }
    }

    pub fn from_value(object: &Value) -> Self {
        let mut json = Vec::new();
        codec::print(object, &mut json);
        Document::Json(json.into())
    }

    pub fn type_meta(&self) -> Result<Cow<'_, TypeMeta>, DecodeError> {
        Ok(match self {
            Document::Protobuf(envelope) => Cow::Borrowed(&envelope.type_meta),
            Document::Json(json) => Cow::Owned(codec::type_meta(json)?),
        })
    }

    /// Returns the object, and the names of the fields that `schema` lacks.
    pub fn decode(&self, schema: &Schema) -> Result<(Value, Vec<String>), DecodeError> {
        match self {
            Document::Protobuf(envelope) => Ok(protobuf::decode_with_unknown_fields(envelope.raw, schema)?),
            Document::Json(json) => {
                let decoded = codec::decode_json(json, schema)?;
                let unknown = decoded
                    .strict_errors
                    .iter()
                    .filter_map(|error| error.strip_prefix("unknown field "));
                Ok((decoded.value, unknown.map(|path| without_indices(path.trim_matches('"'))).collect()))
            }
        }
    }
}

/// Turns `a[0].b` into `a[].b`, so that a report can count the field across objects.
fn without_indices(path: &str) -> String {
    path.split_inclusive('[')
        .map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit()))
        .collect()
}
