//! Compiles a CRD into a runtime [`Kind`] per version.
//!
//! [`build_kinds`] builds a descriptor for each version, as for a built-in resource, plus a [`CrdVersion`] with the
//! CRD-specific data. Schemas are expensive to compile, so [`Crd`] compiles them lazily. This module is pure. The
//! front-end watches CRDs and decides when to serve them.

pub(crate) mod cel;
mod columns;
pub mod conditions;
mod crd;
mod fields;
mod interner;
mod json_path;
pub(crate) mod openapi;
mod validate;
mod version;

use std::sync::Arc;

use bytes::Bytes;
use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::{CustomResourceDefinition, CustomResourceDefinitionVersion};
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::value::{from_value, name};
use kuorum_schema::{Schema, Verb, custom};

use crate::descriptor::{ResourceDescriptor, Scope, Subresource};
use crate::hooks::Context;
use crate::kind::Kind;
use crate::metadata::{self, object_meta, object_meta_mut};
use crate::table::{self, ColumnDefinition};
use columns::PrinterColumn;
use crd::CompiledSchema;
use interner::{intern, intern_list};

pub use crd::{Crd, ObjectSchema};
pub use fields::{FieldPath, ScalePaths, SelectableField};
pub use version::compare as compare_versions;

/// `groupPriorityMinimum` and `versionPriority` of custom resource groups.
pub const GROUP_PRIORITY: i32 = 1000;
pub const VERSION_PRIORITY: i32 = 100;

/// The supported verbs, in discovery order.
const VERBS: &[Verb] = &[
    Verb::Delete,
    Verb::DeleteCollection,
    Verb::Get,
    Verb::List,
    Verb::Patch,
    Verb::Create,
    Verb::Update,
    Verb::Watch,
];
/// The verbs in discovery while the CRD is being deleted.
const TERMINATING_VERBS: &[Verb] = &[Verb::Delete, Verb::DeleteCollection, Verb::Get, Verb::List, Verb::Watch];

/// The properties of one CRD version that its descriptor does not hold.
pub struct CrdVersion {
    pub crd: Arc<Crd>,
    /// Index into `spec.versions`.
    pub index: usize,
    /// Whether the version is served. Objects may still be stored in a version that is not.
    pub served: bool,
    /// Whether the CRD has been updated, so that stored objects may follow an older schema.
    pub revised: bool,
    /// Whether `status` has a schema default. It is applied on read and stored only by a status update.
    pub status_by_default: bool,
    /// Whether the CRD is being deleted, which blocks creates.
    pub terminating: bool,
    /// The kind of the storage version, or `None` if this is the storage version.
    pub stored: Option<Arc<Kind>>,
    /// The field paths of the scale subresource, if enabled.
    pub scale: Option<ScalePaths>,
    /// `spec.conversion.webhook`, or `None` if versions differ only in `apiVersion`.
    pub conversion_webhook: Option<Value>,
    fields: Vec<SelectableField>,
}

/// Returns a kind for each version of a CRD, served or not, under the CRD's accepted names.
///
/// `text` is the JSON of `crd`. `previous` is the state built from an earlier revision with the same schemas and names.
pub fn build_kinds(crd: &Value, text: Bytes, previous: Option<Arc<Crd>>) -> Vec<Arc<Kind>> {
    let compiled_crd = match previous {
        Some(previous) => {
            previous.replace_text(text);
            previous
        }
        None => Crd::new(crd, text),
    };
    let crd = CustomResourceDefinition::of(crd);
    let versions = crd.spec().versions();
    let Some(storage) = versions.iter().position(|version| version.storage()) else { return Vec::new() };
    let stored = Arc::new(build_kind(crd, &compiled_crd, storage, None));
    let others = (0..versions.len()).filter(|index| *index != storage);
    let others = others.map(|index| Arc::new(build_kind(crd, &compiled_crd, index, Some(stored.clone()))));
    let mut kinds: Vec<Arc<Kind>> = std::iter::once(stored.clone()).chain(others).collect();
    kinds.sort_by(|a, b| compare_versions(a.descriptor.version, b.descriptor.version));
    kinds
}

fn build_kind(
    crd: &CustomResourceDefinition,
    compiled_crd: &Arc<Crd>,
    index: usize,
    stored: Option<Arc<Kind>>,
) -> Kind {
    let version = CustomResourceDefinitionVersion::of(&crd.spec().versions().raw()[index]);
    let names = crd.status().accepted_names();
    let has_status = version.subresources().status().is_object();
    let scale = version.subresources().scale();
    let descriptor = ResourceDescriptor {
        group: intern(crd.spec().group()),
        version: intern(version.name()),
        kind: intern(names.kind()),
        plural: intern(names.plural()),
        singular: intern(names.singular()),
        list_kind: Some(intern(names.list_kind())).filter(|text| !text.is_empty()),
        short_names: intern_list(names.short_names().as_slice()),
        categories: intern_list(names.categories().as_slice()),
        scope: if crd.spec().scope() == "Cluster" { Scope::Cluster } else { Scope::Namespaced },
        verbs: VERBS,
        subresources: match (has_status, scale.is_object()) {
            (true, true) => &[Subresource::STATUS, Subresource::SCALE],
            (true, false) => &[Subresource::STATUS],
            (false, true) => &[Subresource::SCALE],
            (false, false) => &[],
        },
        storage: stored.as_ref().map(|kind| (kind.descriptor.group, kind.descriptor.version, kind.descriptor.kind)),
        generation: true,
        unconditional_update: false,
        deprecation: Some(intern(&deprecation_warning(crd, version))).filter(|text| !text.is_empty()),
        ..ResourceDescriptor::NAMESPACED
    };
    let schema = version.schema().open_apiv3_schema();
    let revised = crd.metadata().generation() != 1;
    let fields = version.selectable_fields().iter().map(|field| field.json_path());
    let custom = CrdVersion {
        crd: compiled_crd.clone(),
        index,
        served: version.served(),
        revised,
        status_by_default: crd.spec().versions().iter().any(|version| version.subresources().status().is_object())
            && schema.properties().get(name::STATUS).is_some_and(|status| !status.default().is_null()),
        terminating: crd.metadata().deletion_timestamp().is_some(),
        stored,
        scale: ScalePaths::parse(scale),
        // A copy, because a part of the CRD would keep all its JSON in memory.
        conversion_webhook: (crd.spec().conversion().strategy() == "Webhook")
            .then(|| from_value(crd.spec().conversion().webhook()).unwrap_or_default()),
        fields: fields.filter_map(|path| SelectableField::parse(path, schema, revised)).collect(),
    };
    Kind {
        custom: Some(Box::new(custom)),
        ..Kind::with_schema(descriptor, ObjectSchema::Custom(compiled_crd.clone(), index))
    }
}

/// Returns the warning for requests to a deprecated version, or an empty string.
fn deprecation_warning(crd: &CustomResourceDefinition, version: &CustomResourceDefinitionVersion) -> String {
    if !version.deprecated() {
        return String::new();
    }
    if let Some(custom_warning) = version.deprecation_warning() {
        return custom_warning.to_owned();
    }
    let (group, kind) = (crd.spec().group(), crd.spec().names().kind());
    let name = version.name();
    let replacement = crd
        .spec()
        .versions()
        .iter()
        .filter(|other| other.served() && !other.deprecated())
        .map(|other| other.name())
        .filter(|other| compare_versions(other, name).is_lt())
        .min_by(|a, b| compare_versions(a, b));
    let advice = replacement.map(|replacement| format!("; use {group}/{replacement} {kind}")).unwrap_or_default();
    format!("{group}/{name} {kind} is deprecated{advice}")
}

impl CrdVersion {
    /// The verbs that discovery lists.
    pub fn discovered_verbs(&self) -> &'static [Verb] {
        if self.terminating { TERMINATING_VERBS } else { VERBS }
    }

    pub fn fields(&self) -> &[SelectableField] {
        &self.fields
    }

    /// Returns whether the schema is already compiled. Compiling it may take milliseconds.
    pub fn is_compiled(&self) -> bool {
        self.crd.is_compiled(self.index)
    }

    /// Returns whether all versions have the same schema, so that an object written in one is complete in the others.
    pub fn has_one_schema(&self) -> bool {
        self.crd.has_one_schema()
    }

    /// Returns the compiled schema, compiling it on first use.
    fn compiled(&self) -> &CompiledSchema {
        self.crd.compiled(self.index)
    }

    pub fn column_definitions(&self) -> Vec<ColumnDefinition<'_>> {
        std::iter::once(table::NAME.definition())
            .chain(self.compiled().columns.iter().map(PrinterColumn::definition))
            .collect()
    }

    pub fn cells(&self, object: &Value, now_unix: i64) -> Vec<Value> {
        let columns = self.compiled().columns.iter();
        std::iter::once(table::name(object)).chain(columns.map(|column| column.cell(object, now_unix))).collect()
    }

    /// Prunes and defaults a stored object with the current schema of its stored version.
    pub fn prune_and_default(&self, object: &mut Value) {
        let stored_version = PartialObjectMetadata::of(object).api_version().rsplit('/').next().unwrap_or_default();
        if let Some(schema) = self.crd.schema(stored_version) {
            prune(object, schema);
            custom::apply_defaults(object, schema);
        }
    }

    /// Converts a stored object to version `to`: prunes and defaults it in its stored version, then prunes it for `to`.
    pub fn from_storage(&self, object: &mut Value, to: &Kind) {
        if !self.revised && !self.status_by_default && self.has_one_schema() {
            return object.set_member(name::API_VERSION, to.api_version.as_str().into());
        }
        self.prune_and_default(object);
        if PartialObjectMetadata::of(object).api_version() != to.api_version {
            convert(object, to);
        }
    }
}

/// [`Kind::prepare_update`] for custom resources. A status update changes only the status, and other updates preserve
/// it if the subresource is enabled. Any change outside `metadata` bumps the generation.
pub fn prepare_update(descriptor: &ResourceDescriptor, new: &mut Value, old: &Value, context: &Context) {
    if context.subresource == "status" {
        let requested = std::mem::replace(new, old.clone());
        for name in [name::API_VERSION, name::KIND] {
            new.set_member(name, requested[name].clone());
        }
        copy_status(new, &requested);
        return;
    }
    metadata::prepare_update(new, old);
    if descriptor.has_status() {
        copy_status(new, old);
    }
    let same = |name: &str| new.get(name) == old.get(name);
    let differs = |object: &Value| {
        object.as_object().is_some_and(|members| members.keys().any(|name| name != "metadata" && !same(name)))
    };
    let changed = differs(new) || differs(old);
    object_meta_mut(new).generation_mut().set(object_meta(old).generation() + i64::from(changed));
}

/// Unlike a built-in object's status, that of a custom resource can be `null`.
fn copy_status(object: &mut Value, from: &Value) {
    match from.get(name::STATUS) {
        Some(status) => object[name::STATUS] = status.clone(),
        None => object.set_member(name::STATUS, Value::Null),
    }
}

/// Converts an object with the `None` strategy: sets `apiVersion` and prunes fields unknown to `to`.
pub fn convert(object: &mut Value, to: &Kind) {
    object.set_member(name::API_VERSION, to.api_version.as_str().into());
    prune(object, &to.schema);
}

fn prune(object: &mut Value, schema: &Schema) {
    match custom::prune(object, schema) {
        Ok(pruned) => *object = pruned,
        // Stored objects were decoded successfully before.
        Err(_) => debug_assert!(false, "a stored object has malformed metadata"),
    }
}
