//! The state that all versions of a CRD share: its JSON and its compiled schemas.
//!
//! A cluster may have thousands of CRDs, few of them in use. Names are therefore read on every change, but a schema is
//! compiled only when an object first needs it.

pub mod columns;
pub mod fields;
pub mod interner;
pub(crate) mod json_path;

use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use aws_lc_rs::digest::{Digest, SHA256, digest};
use bytes::Bytes;
use kuorum_schema::api::apiextensions_v1::{
    CustomResourceDefinition, CustomResourceDefinitionVersion as Version, JSONSchemaProps as Props,
};
use kuorum_schema::value::ToValue;
use kuorum_schema::{Map, Schema, Value, codec, custom};

use self::columns::PrinterColumn;
use self::interner::intern;
use crate::crd_schema::cel::CelValidator;
use crate::crd_schema::openapi::SchemaNode;
use crate::crd_schema::structural;
use crate::path::Path;

/// A CRD, shared by the kinds of its versions.
pub struct Crd {
    /// The CRD's JSON, sharing its bytes with the front-end's watch cache.
    text: Mutex<Bytes>,
    group: &'static str,
    /// The accepted kind.
    kind: &'static str,
    /// `spec.preserveUnknownFields`, which only a CRD that was created through v1beta1 and imported can have.
    preserves_unknown_fields: bool,
    /// In the order of `spec.versions`.
    versions: Vec<VersionSchema>,
}

struct VersionSchema {
    name: &'static str,
    /// SHA-256 of what [`Crd::open_api`] depends on.
    digest: Digest,
    compiled: OnceLock<CompiledSchema>,
}

/// The compiled form of a version's schema.
pub(crate) struct CompiledSchema {
    pub schema: Arc<Schema>,
    pub openapi: SchemaNode,
    pub cel: Option<CelValidator>,
    pub columns: Vec<PrinterColumn>,
}

impl Crd {
    /// `crd` is the parsed form of `text`.
    pub(crate) fn new(crd: &CustomResourceDefinition, text: Bytes) -> Arc<Self> {
        let preserves_unknown_fields = crd.spec().preserve_unknown_fields();
        let version = |version: &Version| VersionSchema {
            name: intern(version.name()),
            digest: digest(&SHA256, format!("{preserves_unknown_fields}{}", **schema_of(version)).as_bytes()),
            compiled: OnceLock::new(),
        };
        Arc::new(Crd {
            text: Mutex::new(text),
            group: intern(crd.spec().group()),
            kind: intern(crd.status().accepted_names().kind()),
            preserves_unknown_fields,
            versions: crd.spec().versions().iter().map(version).collect(),
        })
    }

    /// Switches to the JSON of a later revision with the same schemas, so that the old buffer can be freed.
    pub(crate) fn replace_text(&self, text: Bytes) {
        *self.text.lock().unwrap_or_else(PoisonError::into_inner) = text;
    }

    /// Returns the `openAPIV3Schema` of the version at `index` for the OpenAPI documents, or `null` if it has none that
    /// is structural.
    pub fn open_api(&self, index: usize) -> Value {
        let mut published = schema_of(Version::of(&self.version(index))).to_value();
        if self.preserves_unknown_fields {
            let schema = Props::of_mut(&mut published);
            // Clients reject the whole document if one schema is not structural.
            if structural::conversion_error(schema).is_some()
                || !structural::validate(schema, &Path::new("")).is_empty()
            {
                return Value::Null;
            }
            schema.x_kubernetes_preserve_unknown_fields_mut().set(true);
        }
        published
    }

    /// Returns a digest of the schema of the version at `index`.
    pub fn digest(&self, index: usize) -> &[u8] {
        self.versions.get(index).map_or(&[], |version| version.digest.as_ref())
    }

    pub(crate) fn has_one_schema(&self) -> bool {
        self.versions.windows(2).all(|pair| pair[0].digest.as_ref() == pair[1].digest.as_ref())
    }

    /// Returns the schema of the named version, if that version exists.
    pub(crate) fn schema(&self, version: &str) -> Option<&Arc<Schema>> {
        let index = self.versions.iter().position(|candidate| candidate.name == version)?;
        Some(&self.compiled(index).schema)
    }

    pub(crate) fn is_compiled(&self, index: usize) -> bool {
        self.versions[index].compiled.get().is_some()
    }

    pub(crate) fn compiled(&self, index: usize) -> &CompiledSchema {
        self.versions[index].compiled.get_or_init(|| {
            let version = self.version(index);
            let schema = schema_of(Version::of(&version));
            let unpruned = self.preserves_unknown_fields.then(|| without_pruning(schema));
            let structure = unpruned.as_ref().unwrap_or(schema);
            CompiledSchema {
                schema: custom::compile(self.group, self.versions[index].name, self.kind, structure),
                openapi: SchemaNode::compile(schema),
                cel: CelValidator::compile(schema),
                columns: columns::compile(Version::of(&version)),
            }
        })
    }

    fn version(&self, index: usize) -> Value {
        let text = self.text.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // The text parsed successfully when the kinds were built.
        let crd = codec::parse(&text).unwrap_or_default();
        CustomResourceDefinition::of(&crd).spec().versions().get(index).to_value()
    }
}

fn schema_of(version: &Version) -> &Props {
    version.schema().open_apiv3_schema()
}

/// Returns a schema that keeps unknown fields and `null` at every level. `schema` may be absent or not structural.
fn without_pruning(schema: &Props) -> Value {
    fn keep_everything(schema: &mut Value) {
        if !schema.is_object() {
            return;
        }
        let schema = Props::of_mut(schema);
        schema.x_kubernetes_preserve_unknown_fields_mut().set(true);
        schema.nullable_mut().set(true);
        schema.properties_mut().existing().into_iter().flat_map(Map::values_mut).for_each(keep_everything);
        schema.items_mut().raw().into_iter().for_each(keep_everything);
        schema.additional_properties_mut().raw().into_iter().for_each(keep_everything);
    }
    let mut schema = Value::Object(schema.as_object().cloned().unwrap_or_default());
    keep_everything(&mut schema);
    schema
}

/// The schema of a kind's objects. A custom kind's schema is compiled on first access.
pub enum ObjectSchema {
    BuiltIn(Arc<Schema>),
    /// A CRD and the index of a version in it.
    Custom(Arc<Crd>, usize),
}

impl Deref for ObjectSchema {
    type Target = Arc<Schema>;

    fn deref(&self) -> &Arc<Schema> {
        match self {
            ObjectSchema::BuiltIn(schema) => schema,
            ObjectSchema::Custom(crd, index) => &crd.compiled(*index).schema,
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn a_crd_that_preserves_unknown_fields_publishes_only_structural_schemas() {
        for (schema, published) in [
            (json!(null), json!(null)),
            (json!({"type": "object", "properties": {"list": {"type": "array"}}}), json!(null)),
            (json!({"type": "object"}), json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})),
        ] {
            let versions = json!([{"name": "v1", "schema": {"openAPIV3Schema": schema}}]);
            let crd = json!({"spec": {"preserveUnknownFields": true, "versions": versions}});
            assert_eq!(Crd::new(CustomResourceDefinition::of(&crd), crd.to_string().into()).open_api(0), published);
        }
    }
}
