//! Decodes custom objects.
//!
//! Like kube-apiserver, a front-end prunes, defaults and converts a custom object when it reads it. So the object keeps
//! its version and all its fields here, and a later change of the schema can reveal them again. The exception is a CRD
//! that has never changed, whose objects a front-end serves as they are stored.

use std::sync::{Arc, LazyLock};

use crate::untyped::{existing, set, set_default_int, text};
use kuorum_kinds::custom::build_kinds;
use kuorum_kinds::kind::Kind;
use kuorum_schema::{Schema, codec, custom};
use kuorum_schema::{Value, json};

use super::document::Document;
use super::{DecodeError, Decoded};

/// The schema that keeps everything but unknown fields of `metadata`.
static ANY_OBJECT: LazyLock<Arc<Schema>> =
    LazyLock::new(|| custom::compile("", "", "", &json!({"x-kubernetes-preserve-unknown-fields": true})));

pub struct CustomResource {
    /// The kind of the storage version, if front-ends serve its objects as they are stored.
    verbatim: Option<Arc<Kind>>,
}

impl CustomResource {
    pub const WITHOUT_CRD: CustomResource = CustomResource { verbatim: None };

    pub fn new(crd: &Value) -> Self {
        let mut json = Vec::new();
        codec::print(crd, &mut json);
        let stored = build_kinds(crd, json.into(), None)
            .into_iter()
            .find(|kind| kind.descriptor.storage.is_none());
        CustomResource { verbatim: stored.filter(|kind| !kind.is_revised()) }
    }

    pub fn decode(&self, group: &str, document: &Document) -> Result<Decoded, DecodeError> {
        let Document::Json(json) = document else {
            return Err(not_custom(group, &*document.type_meta()?));
        };

        let schema: &Schema = self.verbatim.as_ref().map_or(&ANY_OBJECT, |kind| &kind.schema);
        let (mut object, dropped_fields) = document.decode(schema).or_else(|_| decode_leniently(json, schema))?;
        let source_version = text(&object, "apiVersion").to_owned();
        if source_version.split_once('/').is_none_or(|(own, _)| own != group) || text(&object, "kind").is_empty() {
            return Err(not_custom(group, &*document.type_meta()?));
        }

        if let Some(kind) = &self.verbatim {
            // Only the objects of an earlier CRD of the same name can differ.
            set(&mut object, "apiVersion", kind.api_version.as_str());
            kind.default(&mut object);
        }

        if let Some(metadata) = existing(&mut object, "metadata") {
            // Early releases stored no generation. Upstream: `repairGeneration`.
            set_default_int(metadata, "generation", 1);
        }
        Ok(Decoded::new(object, schema, source_version, dropped_fields))
    }
}

/// Decodes an object without the malformed fields of its `metadata`, which early releases accepted. Upstream:
/// `dropInvalidMetadata`.
fn decode_leniently(json: &[u8], schema: &Schema) -> Result<(Value, Vec<String>), DecodeError> {
    let mut object = codec::parse(json).map_err(|error| codec::DecodeError::Syntax(error.to_string()))?;
    let mut malformed = Vec::new();
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.retain(|name, value| {
            let is_valid = codec::decode_value(&json!({"metadata": {name: value}}), &ANY_OBJECT).is_ok();
            if !is_valid {
                malformed.push(format!("metadata.{name}"));
            }
            is_valid
        });
    }

    let (object, unknown) = Document::from_value(&object).decode(schema)?;
    Ok((object, [malformed, unknown].concat()))
}

fn not_custom(group: &str, type_meta: &codec::TypeMeta) -> DecodeError {
    DecodeError::UnknownVersion {
        api_version: type_meta.api_version.clone(),
        kind: type_meta.kind.clone(),
        expected: format!("a custom object of {group}"),
    }
}
