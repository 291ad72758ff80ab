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
use kuorum_schema::{Schema, Verb, custom};

use crate::descriptor::{ResourceDescriptor, Scope, Subresource};
use crate::hooks::Context;
use crate::kind::Kind;
use crate::metadata;
use crate::table::{self, ColumnDefinition};
use crate::value::{self, flag, get, items, text};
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
    let versions = items(crd, "spec.versions");
    let Some(storage) = versions.iter().position(|version| flag(version, "storage")) else { return Vec::new() };
    let stored = Arc::new(build_kind(crd, &compiled_crd, storage, None));
    let others = (0..versions.len()).filter(|index| *index != storage);
    let others = others.map(|index| Arc::new(build_kind(crd, &compiled_crd, index, Some(stored.clone()))));
    let mut kinds: Vec<Arc<Kind>> = std::iter::once(stored.clone()).chain(others).collect();
    kinds.sort_by(|a, b| compare_versions(a.descriptor.version, b.descriptor.version));
    kinds
}

fn build_kind(crd: &Value, compiled_crd: &Arc<Crd>, index: usize, stored: Option<Arc<Kind>>) -> Kind {
    let version = &items(crd, "spec.versions")[index];
    let names = get(crd, "status.acceptedNames");
    let has_status = get(version, "subresources.status").is_object();
    let scale = get(version, "subresources.scale");
    let descriptor = ResourceDescriptor {
        group: intern(text(crd, "spec.group")),
        version: intern(text(version, "name")),
        kind: intern(text(names, "kind")),
        plural: intern(text(names, "plural")),
        singular: intern(text(names, "singular")),
        list_kind: Some(intern(text(names, "listKind"))).filter(|text| !text.is_empty()),
        short_names: intern_list(items(names, "shortNames")),
        categories: intern_list(items(names, "categories")),
        scope: if text(crd, "spec.scope") == "Cluster" { Scope::Cluster } else { Scope::Namespaced },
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
    let schema = get(version, "schema.openAPIV3Schema");
    let revised = value::int(crd, "metadata.generation").is_none_or(|generation| generation > 1);
    let fields = items(version, "selectableFields").iter().map(|field| text(field, "jsonPath"));
    let custom = CrdVersion {
        crd: compiled_crd.clone(),
        index,
        served: flag(version, "served"),
        revised,
        status_by_default: has_status && !get(schema, "properties.status.default").is_null(),
        terminating: value::is_set(crd, "metadata.deletionTimestamp"),
        stored,
        scale: ScalePaths::parse(scale),
        conversion_webhook: (text(crd, "spec.conversion.strategy") == "Webhook")
            .then(|| get(crd, "spec.conversion.webhook").clone()),
        fields: fields.filter_map(|path| SelectableField::parse(path, schema, revised)).collect(),
    };
    Kind {
        custom: Some(Box::new(custom)),
        ..Kind::with_schema(descriptor, ObjectSchema::Custom(compiled_crd.clone(), index))
    }
}

/// Returns the warning for requests to a deprecated version, or an empty string.
fn deprecation_warning(crd: &Value, version: &Value) -> String {
    if !flag(version, "deprecated") {
        return String::new();
    }
    if let Some(custom_warning) = get(version, "deprecationWarning").as_str() {
        return custom_warning.to_owned();
    }
    let (group, kind) = (text(crd, "spec.group"), text(crd, "spec.names.kind"));
    let name = text(version, "name");
    let replacement = items(crd, "spec.versions")
        .iter()
        .filter(|other| flag(other, "served") && !flag(other, "deprecated"))
        .map(|other| text(other, "name"))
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
        let stored_version = text(object, "apiVersion").rsplit('/').next().unwrap_or_default();
        if let Some(schema) = self.crd.schema(stored_version) {
            prune(object, schema);
            custom::apply_defaults(object, schema);
        }
    }

    /// Converts a stored object to version `to`: prunes and defaults it in its stored version, then prunes it for `to`.
    pub fn from_storage(&self, object: &mut Value, to: &Kind) {
        if !self.revised && !self.status_by_default && self.has_one_schema() {
            return value::set(object, "apiVersion", to.api_version.as_str());
        }
        self.prune_and_default(object);
        if text(object, "apiVersion") != to.api_version {
            convert(object, to);
        }
    }
}

/// [`Kind::prepare_update`] for custom resources. A status update changes only the status, and other updates preserve
/// it if the subresource is enabled. Any change outside `metadata` bumps the generation.
pub fn prepare_update(descriptor: &ResourceDescriptor, new: &mut Value, old: &Value, context: &Context) {
    if context.subresource == "status" {
        let status = value::remove(new, "status");
        let (version, kind) = (get(new, "apiVersion").clone(), get(new, "kind").clone());
        *new = old.clone();
        value::set(new, "apiVersion", version);
        value::set(new, "kind", kind);
        match status {
            Some(status) => value::set(new, "status", status),
            None => drop(value::remove(new, "status")),
        }
        return;
    }
    metadata::prepare_update(new, old);
    if descriptor.has_status() {
        value::copy_field(new, old, "status");
    }
    let same = |name: &str| new.get(name) == old.get(name);
    let differs = |object: &Value| {
        object.as_object().is_some_and(|members| members.keys().any(|name| name != "metadata" && !same(name)))
    };
    let changed = differs(new) || differs(old);
    let generation = value::int(old, "metadata.generation").unwrap_or(0) + i64::from(changed);
    if let Some(meta) = value::child(new, "metadata") {
        value::set(meta, "generation", generation);
    }
}

/// Converts an object with the `None` strategy: sets `apiVersion` and prunes fields unknown to `to`.
pub fn convert(object: &mut Value, to: &Kind) {
    value::set(object, "apiVersion", to.api_version.as_str());
    prune(object, &to.schema);
}

fn prune(object: &mut Value, schema: &Schema) {
    match custom::prune(object, schema) {
        Ok(pruned) => *object = pruned,
        // Stored objects were decoded successfully before.
        Err(_) => debug_assert!(false, "a stored object has malformed metadata"),
    }
}
