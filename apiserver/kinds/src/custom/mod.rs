//! Custom kinds: what a CustomResourceDefinition says, as the runtime [`Kind`] of its versions.
//!
//! [`kinds`] makes a row of each version, as if it were a built-in one, and a [`Version`] with what is not in a row. What
//! takes time and memory, the rules of the schemas, is made when it is needed ([`Definition`]). Pure, like everything
//! here: who follows the definitions, and when they are served, is the front-end's business.

mod columns;
pub mod conditions;
mod definition;
pub(crate) mod expressions;
mod fields;
mod json_path;
mod names;
pub(crate) mod rules;
mod validate;
mod version;

use std::sync::Arc;

use bytes::Bytes;
use kuorum_schema::{Schema, Verb, custom};
use serde_json::Value;

use crate::hooks::Context;
use crate::kind::Kind;
use crate::metadata;
use crate::row::{KindRow, Scope, Subresource};
use crate::table::{self, Head};
use crate::value::{self, flag, get, items, text};
use columns::Column;
use definition::Compiled;
use names::{intern, intern_list};

pub use definition::{Definition, Type};
pub use fields::{FieldPath, Scale, SelectableField};
pub use version::compare as compare_versions;

/// `groupPriorityMinimum` and `versionPriority` of the groups of custom resources.
pub const GROUP_PRIORITY: i32 = 1000;
pub const VERSION_PRIORITY: i32 = 100;

/// In the order in which discovery lists them.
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
/// What discovery lists while the definition is being deleted.
const TERMINATING_VERBS: &[Verb] = &[Verb::Delete, Verb::DeleteCollection, Verb::Get, Verb::List, Verb::Watch];

/// What a definition says of one version, beside its row.
pub struct Version {
    pub definition: Arc<Definition>,
    /// Its place in the definition.
    pub at: usize,
    /// Versions that are not served may still be in the store.
    pub served: bool,
    /// The definition has been changed: what is stored may have been written by another schema.
    pub revised: bool,
    /// An object that has no status shows a default one: it is not written before somebody writes the status.
    pub status_by_default: bool,
    /// The definition is being deleted: no object is made any more.
    pub terminating: bool,
    /// The kind of the stored version; `None`: this is it.
    pub stored: Option<Arc<Kind>>,
    /// Where the replicas are; `None`: objects have no scale.
    pub scale: Option<Scale>,
    /// `spec.conversion.webhook`; `None`: versions differ in nothing but `apiVersion`.
    pub conversion_webhook: Option<Value>,
    fields: Vec<SelectableField>,
}

/// The kinds that a CustomResourceDefinition defines, by its accepted names: one for each version, served or not.
///
/// `text`: the JSON of `crd`. `known`: what was made of the same definition before, if its schemas and names are the
/// same.
pub fn kinds(crd: &Value, text: Bytes, known: Option<Arc<Definition>>) -> Vec<Arc<Kind>> {
    let definition = match known {
        Some(known) => {
            known.renew(text);
            known
        }
        None => Definition::new(crd, text),
    };
    let versions = items(crd, "spec.versions");
    let Some(storage) = versions.iter().position(|version| flag(version, "storage")) else { return Vec::new() };
    let stored = Arc::new(kind(crd, &definition, storage, None));
    let others = (0..versions.len()).filter(|at| *at != storage);
    let others = others.map(|at| Arc::new(kind(crd, &definition, at, Some(stored.clone()))));
    let mut kinds: Vec<Arc<Kind>> = std::iter::once(stored.clone()).chain(others).collect();
    kinds.sort_by(|a, b| compare_versions(a.row.version, b.row.version));
    kinds
}

fn kind(crd: &Value, definition: &Arc<Definition>, at: usize, stored: Option<Arc<Kind>>) -> Kind {
    let version = &items(crd, "spec.versions")[at];
    let names = get(crd, "status.acceptedNames");
    let has_status = get(version, "subresources.status").is_object();
    let scale = get(version, "subresources.scale");
    let row = KindRow {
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
        storage: stored.as_ref().map(|kind| (kind.row.group, kind.row.version, kind.row.kind)),
        generation: true,
        unconditional_update: false,
        deprecation: Some(intern(&deprecation(crd, version))).filter(|text| !text.is_empty()),
        ..KindRow::NAMESPACED
    };
    let schema = get(version, "schema.openAPIV3Schema");
    let revised = value::int(crd, "metadata.generation").is_none_or(|generation| generation > 1);
    let fields = items(version, "selectableFields").iter().map(|field| text(field, "jsonPath"));
    let custom = Version {
        definition: definition.clone(),
        at,
        served: flag(version, "served"),
        revised,
        status_by_default: has_status && !get(schema, "properties.status.default").is_null(),
        terminating: value::is_set(crd, "metadata.deletionTimestamp"),
        stored,
        scale: Scale::parse(scale),
        conversion_webhook: (text(crd, "spec.conversion.strategy") == "Webhook")
            .then(|| get(crd, "spec.conversion.webhook").clone()),
        fields: fields.filter_map(|path| SelectableField::parse(path, schema, revised)).collect(),
    };
    Kind { custom: Some(Box::new(custom)), ..Kind::of_type(row, Type::Custom(definition.clone(), at)) }
}

/// The warning that every use of a deprecated version brings.
fn deprecation(crd: &Value, version: &Value) -> String {
    if !flag(version, "deprecated") {
        return String::new();
    }
    if let Some(own) = get(version, "deprecationWarning").as_str() {
        return own.to_owned();
    }
    let (group, kind) = (text(crd, "spec.group"), text(crd, "spec.names.kind"));
    let name = text(version, "name");
    let better = items(crd, "spec.versions")
        .iter()
        .filter(|other| flag(other, "served") && !flag(other, "deprecated"))
        .map(|other| text(other, "name"))
        .filter(|other| compare_versions(other, name).is_lt())
        .min_by(|a, b| compare_versions(a, b));
    let advice = better.map(|better| format!("; use {group}/{better} {kind}")).unwrap_or_default();
    format!("{group}/{name} {kind} is deprecated{advice}")
}

impl Version {
    /// The verbs that discovery lists.
    pub fn discovered_verbs(&self) -> &'static [Verb] {
        if self.terminating { TERMINATING_VERBS } else { VERBS }
    }

    pub fn fields(&self) -> &[SelectableField] {
        &self.fields
    }

    /// Whether the rules of the schema are there: making them may take milliseconds.
    pub fn is_compiled(&self) -> bool {
        self.definition.is_compiled(self.at)
    }

    /// The rules of the schema, made if need be.
    fn compiled(&self) -> &Compiled {
        self.definition.compiled(self.at)
    }

    pub fn heads(&self) -> Vec<Head<'_>> {
        std::iter::once(table::NAME.head()).chain(self.compiled().columns.iter().map(Column::head)).collect()
    }

    pub fn cells(&self, object: &Value, now_unix: i64) -> Vec<Value> {
        let columns = self.compiled().columns.iter();
        std::iter::once(table::name(object)).chain(columns.map(|column| column.cell(object, now_unix))).collect()
    }

    /// Prunes and defaults a stored object by today's schema of the version that it was written in.
    pub fn revise(&self, object: &mut Value) {
        let written = text(object, "apiVersion").rsplit('/').next().unwrap_or_default();
        if let Some(schema) = self.definition.schema(written) {
            prune(object, schema);
            custom::default(object, schema);
        }
    }

    /// A stored object as it is in the version `to` of the definition: without what the version in which it was written
    /// does not know any more, with the defaults that this has now, and without what `to` does not know.
    pub fn from_storage(&self, object: &mut Value, to: &Kind) {
        self.revise(object);
        if text(object, "apiVersion") != to.api_version {
            convert(object, to);
        }
    }
}

/// As [`Kind::prepare_update`]: a write of the status changes nothing else, any other does not change the status, if
/// that is split off; the generation grows with every change outside of metadata.
pub fn prepare_update(row: &KindRow, new: &mut Value, old: &Value, context: &Context) {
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
    if row.has_status() {
        value::carry_over(new, old, "status");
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

/// An object of one version of a definition in another one: its fields that the other one knows.
pub fn convert(object: &mut Value, to: &Kind) {
    value::set(object, "apiVersion", to.api_version.as_str());
    prune(object, &to.schema);
}

fn prune(object: &mut Value, schema: &Schema) {
    match custom::prune(object, schema) {
        Ok(pruned) => *object = pruned,
        // What is in the store was decoded before.
        Err(_) => debug_assert!(false, "metadata of a decoded object"),
    }
}
