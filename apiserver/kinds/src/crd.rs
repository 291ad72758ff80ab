//! The state that all versions of a CRD share: its JSON and its compiled schemas.
//!
//! A cluster may have thousands of CRDs, few of them in use. Names are therefore read on every change, but a schema is
//! compiled only when an object first needs it. Its validators, which are most of it, can be released again.

pub mod columns;
pub mod fields;
pub mod interner;
pub(crate) mod json_path;
mod releasable;

use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use aws_lc_rs::digest::{Digest, SHA256, digest};
use bytes::Bytes;
use kuorum_schema::api::apiextensions_v1::{
    CustomResourceDefinition, CustomResourceDefinitionVersion as Version, JSONSchemaProps as Props,
};
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::value::ToValue;
use kuorum_schema::{Map, Schema, Value, codec, custom};

use self::columns::PrinterColumn;
use self::interner::intern;
use self::releasable::Releasable;
use crate::crd_schema::cel::CelValidator;
use crate::crd_schema::openapi::SchemaNode;
use crate::crd_schema::structural;
use crate::crd_schema::weak_interner::{Interned, WeakInterner};
use crate::path::Path;

/// By the digest of their schema, which the versions of a CRD often have in common.
static VALIDATORS: WeakInterner<Vec<u8>, Validators> = WeakInterner::empty();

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
    structure: OnceLock<Structure>,
    validators: Releasable<InternedValidators>,
}

/// What reads need as well as writes. It is borrowed through the kind, and so stays as long as the CRD.
pub(crate) struct Structure {
    pub schema: Arc<Schema>,
    pub columns: Vec<PrinterColumn>,
}

/// What only writes need.
pub(crate) struct Validators {
    pub openapi: SchemaNode,
    pub cel: Option<CelValidator>,
}

pub(crate) type InternedValidators = Interned<Vec<u8>, Validators>;

impl Crd {
    /// `crd` is the parsed form of `text`.
    pub(crate) fn new(crd: &CustomResourceDefinition, text: Bytes) -> Arc<Self> {
        let preserves_unknown_fields = crd.spec().preserve_unknown_fields();
        let version = |version: &Version| VersionSchema {
            name: intern(version.name()),
            digest: digest(&SHA256, format!("{preserves_unknown_fields}{}", **schema_of(version)).as_bytes()),
            structure: OnceLock::new(),
            validators: Releasable::empty(),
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
        self.versions
            .array_windows()
            .all(|[a, b]| a.digest.as_ref() == b.digest.as_ref())
    }

    /// Returns the schema of the named version, if that version exists.
    pub(crate) fn schema(&self, version: &str) -> Option<&Arc<Schema>> {
        let index = self.versions.iter().position(|candidate| candidate.name == version)?;
        Some(&self.structure(index).schema)
    }

    /// Drops the validators of the versions that were not written since the previous call.
    pub fn release_idle_validators(&self) {
        for version in &self.versions {
            version.validators.release_if_idle();
        }
    }

    /// Counts as a use, so that the next release spares the validators for the write that asks.
    pub(crate) fn is_compiled(&self, index: usize) -> bool {
        let version = &self.versions[index];
        version.validators.get().is_some() && version.structure.get().is_some()
    }

    pub(crate) fn structure(&self, index: usize) -> &Structure {
        self.versions[index]
            .structure
            .get_or_init(|| self.compile_structure(Version::of(&self.version(index))))
    }

    pub(crate) fn validators(&self, index: usize) -> Arc<InternedValidators> {
        self.versions[index].validators.get_or_build(|| {
            let key = self.digest(index).to_vec();
            VALIDATORS
                .get(&key)
                .unwrap_or_else(|| VALIDATORS.insert(key, self.compile_validators(index)))
        })
    }

    fn compile_structure(&self, version: &Version) -> Structure {
        let schema = schema_of(version);
        let unpruned = self.preserves_unknown_fields.then(|| without_pruning(schema));
        let structure = unpruned.as_ref().unwrap_or(schema);
        Structure {
            schema: custom::compile(self.group, version.name(), self.kind, structure),
            columns: columns::compile(version),
        }
    }

    fn compile_validators(&self, index: usize) -> Validators {
        let version = self.version(index);
        let version = Version::of(&version);
        // A write needs the structure too, for which the CRD would be parsed again.
        self.versions[index].structure.get_or_init(|| self.compile_structure(version));

        let schema = schema_of(version);
        Validators {
            openapi: SchemaNode::compile(schema),
            cel: CelValidator::compile(schema),
        }
    }

    fn version(&self, index: usize) -> Value {
        let text = self.text.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // The text parsed successfully when the kinds were built.
        let crd = codec::parse(&text).or_report_bug();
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
        schema
            .properties_mut()
            .existing()
            .into_iter()
            .flat_map(Map::values_mut)
            .for_each(keep_everything);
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
            ObjectSchema::Custom(crd, index) => &crd.structure(*index).schema,
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn equal_versions_share_validators_until_they_are_released() {
        let version = |name: &str, field: &str| json!({"name": name, "schema": {"openAPIV3Schema": {"type": "object", "required": [field]}}});
        let versions = vec![version("v1", "released"), version("v2", "released"), version("v3", "other")];
        let crd = json!({"spec": {"versions": versions}});
        let crd = Crd::new(CustomResourceDefinition::of(&crd), crd.to_string().into());
        assert!(Arc::ptr_eq(&crd.validators(0), &crd.validators(1)));
        assert!(!Arc::ptr_eq(&crd.validators(0), &crd.validators(2)));

        let validators = Arc::downgrade(&crd.validators(0));
        crd.release_idle_validators();
        crd.release_idle_validators();
        assert!(validators.upgrade().is_none());
    }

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
