//! What a custom kind has in place of hooks: its version of the CRD, and the rules that follow from it.

mod validate;

use std::sync::Arc;

use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::features::Release;
use kuorum_schema::value::name;
use kuorum_schema::{Value, Verb, custom};

use super::Kind;
use crate::crd::columns::{self, PrinterColumn};
use crate::crd::fields::{ScalePaths, SelectableField};
use crate::crd::{Crd, InternedValidators};
use crate::descriptions;
use crate::descriptor::ResourceDescriptor;
use crate::hooks::Context;
use crate::metadata::{self, object_meta, object_meta_mut};
use crate::table::{self, ColumnDefinition};

/// The supported verbs, in discovery order.
pub(crate) const VERBS: &[Verb] = &[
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
    pub(crate) fields: Vec<SelectableField>,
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

    /// Compiles all that a write needs, which would otherwise happen at its first use.
    pub fn compile(&self) {
        self.crd.validators(self.index);
        self.crd.structure(self.index);
    }

    /// Returns whether all versions have the same schema, so that an object written in one is complete in the others.
    pub fn has_one_schema(&self) -> bool {
        self.crd.has_one_schema()
    }

    /// Returns whether pruning and defaulting would leave every stored object as it is, whichever version wrote it.
    pub(super) fn keeps_stored_fields(&self) -> bool {
        !self.revised && !self.status_by_default && self.has_one_schema()
    }

    fn validators(&self) -> Arc<InternedValidators> {
        self.crd.validators(self.index)
    }

    fn columns(&self) -> &[PrinterColumn] {
        &self.crd.structure(self.index).columns
    }

    pub fn column_definitions(&self) -> Vec<ColumnDefinition<'_>> {
        let age = descriptions::of(&table::AGE, Release::BASELINE);
        std::iter::once(descriptions::definition(&table::NAME, Release::BASELINE))
            .chain(self.columns().iter().map(|column| column.definition(age)))
            .collect()
    }

    pub fn cells(&self, object: &Value, now_unix: i64) -> Vec<Value> {
        std::iter::once(table::name(object))
            .chain(columns::cells(self.columns(), object, now_unix))
            .collect()
    }

    /// Prunes and defaults a stored object with the current schema of its stored version.
    pub fn prune_and_default(&self, object: &mut Value) {
        let stored_version = PartialObjectMetadata::of(object)
            .api_version()
            .rsplit('/')
            .next()
            .unwrap_or_default();
        if let Some(schema) = self.crd.schema(stored_version) {
            custom::prune_stored(object, schema);
            custom::apply_defaults(object, schema);
        }
    }

    /// Converts a stored object to version `to`: prunes and defaults it in its stored version, then prunes it for `to`.
    pub fn from_storage(&self, object: &mut Value, to: &Kind) {
        if self.keeps_stored_fields() {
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
        copy_status(new, &requested);
        return;
    }

    metadata::prepare_update(new, old);
    if descriptor.has_status() {
        copy_status(new, old);
    }

    let same = |name: &str| new.get(name) == old.get(name);
    let differs = |object: &Value| {
        object
            .as_object()
            .is_some_and(|members| members.keys().any(|name| name != "metadata" && !same(name)))
    };
    let changed = differs(new) || differs(old);
    object_meta_mut(new)
        .generation_mut()
        .set(object_meta(old).generation() + i64::from(changed));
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
    custom::prune_stored(object, &to.schema);
}
