//! Updates an object's managed fields for each write. Upstream: `FieldManager`.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{Map, Value};

use super::apply::ApplyError;
use super::compare::{Comparison, compare, compare_checking_keys};
use super::managed::{ManagedFields, ManagedFieldsEntry, Operation, is_reset};
use super::relation::Form;
use super::set::FieldSet;
use super::{apply, validate};
use crate::changes::Change;
use crate::codec;
use crate::model::Schema;
use crate::patch::strategic;

/// The manager to which the first apply assigns the existing fields of an untracked object.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// The manager name for requests that specify none.
const UNKNOWN_MANAGER: &str = "unknown";

/// The fields that the server resets in a request, and that therefore get no owner. Upstream: `GetResetFields`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetFields<'a> {
    /// These paths and their descendants.
    Fields(&'a [&'a [&'a str]]),
    /// Everything except these paths and their descendants. `*` matches any element.
    AllExcept(&'a [&'a [&'a str]]),
}

impl ResetFields<'_> {
    pub const NONE: ResetFields<'static> = ResetFields::Fields(&[]);

    /// Returns whether the top-level field `name` is reset as a whole.
    pub(super) fn covers(&self, name: &str) -> bool {
        let mut set = FieldSet::from_paths(&[&[name]]);
        self.filter(&mut set);
        set.is_empty()
    }

    /// Removes the reset fields from `set`.
    pub fn filter(&self, set: &mut FieldSet) {
        match self {
            ResetFields::Fields([]) => {}
            ResetFields::Fields(paths) => set.subtract_deep(&FieldSet::from_paths(paths)),
            ResetFields::AllExcept(paths) => set.retain_below(paths),
        }
    }
}

/// Converts objects to the API versions that other managers have used.
pub trait VersionConverter {
    /// Returns the converted object and its schema, or `None` if the kind does not have that version.
    fn convert(&self, object: &Value, api_version: &str) -> Option<(Value, Arc<Schema>)>;

    /// Whether the served release has a change in the treatment of other versions.
    fn has(&self, _: Change) -> bool {
        true
    }
}

/// The converter for a kind with a single version.
pub struct SingleVersion;

impl VersionConverter for SingleVersion {
    fn convert(&self, _: &Value, _: &str) -> Option<(Value, Arc<Schema>)> {
        None
    }
}

/// Tracks field ownership for one request.
pub struct FieldTracker<'a> {
    pub schema: &'a Schema,
    /// The API version of the request and of the objects, e.g. `apps/v1`.
    pub api_version: &'a str,
    pub kind: &'a str,
    /// Empty for the main resource.
    pub subresource: &'a str,
    pub reset: ResetFields<'a>,
    pub versions: &'a dyn VersionConverter,
    /// RFC 3339, UTC, whole seconds.
    pub now: &'a str,
}

impl FieldTracker<'_> {
    /// Records a non-apply write in the `managedFields` of `new`. `live` is the previous object, or `None` for a
    /// create. Upstream: `FieldManager.Update`.
    ///
    /// Client-supplied `managedFields` replace the stored ones unless they are malformed or the write is to a
    /// subresource. `[]` and `[{}]` clear all managers.
    pub fn update(&self, live: Option<&Value>, new: &mut Value, manager: &str) {
        let stored = live.map_or(&Value::Null, managed_fields_of);
        let given = take_managed_fields(new);
        let managed = self.initial_managed_fields(stored, given);
        if managed.entries.is_empty() && live.is_some() {
            // The object is untracked. Tracking starts with its first apply.
            return;
        }

        let empty = self.empty_object();
        let live = live.unwrap_or(&empty);
        let changes = self.changes(live, new);
        let managed = match changes.map(|changes| self.record_changes(live, new, changes, managed, manager)) {
            Some(Some(managed)) => managed.encode(),
            Some(None) if !self.versions.has(Change::MANAGERS_KEPT_ON_MISMATCH) => None,
            _ => stored.is_set().then(|| stored.clone()),
        };
        set_managed_fields(new, managed);
    }

    /// Returns `None` if validation will reject `new`, or if items without a key cannot be compared.
    fn changes(&self, live: &Value, new: &Value) -> Option<Comparison> {
        if is_custom(self.schema) && !validate::conforms(self.schema, new) {
            return None;
        }
        let (comparison, comparable) = compare_checking_keys(self.schema, Form::Decoded, live, new);
        comparable.then(|| self.without_reset_fields(comparison))
    }

    /// Merges `config` into `live` (`None` if the object does not exist). Returns the merged object with its managed
    /// fields, decoded but not defaulted. Upstream: `FieldManager.Apply`.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub fn apply(&self, live: Option<&Value>, config: &Value, manager: &str, force: bool) -> Result<Value, ApplyError> {
        apply::Apply { tracker: self, manager, force }.run(live, config)
    }

    /// Returns the empty object against which a create is compared.
    pub(super) fn empty_object(&self) -> Value {
        let mut object = Map::new();
        object.insert("apiVersion".to_owned(), self.api_version.into());
        object.insert("kind".to_owned(), self.kind.into());
        Value::Object(object)
    }

    /// Returns an entry without fields for a manager of this request.
    pub(super) fn entry(&self, manager: &str, operation: Operation) -> ManagedFieldsEntry {
        ManagedFieldsEntry {
            manager: if manager.is_empty() {
                UNKNOWN_MANAGER.to_owned()
            } else {
                manager.to_owned()
            },
            operation,
            api_version: self.api_version.to_owned(),
            subresource: self.subresource.to_owned(),
            time: None,
            set: FieldSet::default(),
        }
    }

    fn initial_managed_fields(&self, stored: &Value, given: Option<Value>) -> ManagedFields {
        let from_stored = || ManagedFields::decode_stored(stored.clone()).unwrap_or_default();
        match given {
            // Usually the client sends back the stored value. Consuming its copy avoids a clone.
            Some(given) if given == *stored => ManagedFields::decode_stored(given).unwrap_or_default(),
            None => from_stored(),
            Some(_) if !self.subresource.is_empty() => from_stored(),
            Some(given) if is_reset(&given) => ManagedFields::default(),
            Some(given) => match ManagedFields::decode(given) {
                Ok(managed) if !managed.entries.is_empty() => managed,
                _ => from_stored(),
            },
        }
    }

    /// Returns the managed fields after the change from `live` to `new`, or `None` if they do not match the schema of a
    /// manager's version.
    fn record_changes(
        &self,
        live: &Value,
        new: &Value,
        comparison: Comparison,
        mut managed: ManagedFields,
        manager: &str,
    ) -> Option<ManagedFields> {
        // Existing managers lose the fields that were changed or removed.
        let mut others = VersionedComparisons::new(self, Form::Decoded, live, new, &comparison);
        managed.entries.retain_mut(|entry| {
            let Some(comparison) = others.in_version(&entry.api_version) else {
                return false;
            };
            entry.set.subtract(&comparison.changed);
            entry.set.subtract(&comparison.removed);
            !entry.set.is_empty()
        });

        if others.schema_mismatch {
            return None;
        }

        if !comparison.changed.is_empty() {
            let mut updater = self.entry(manager, Operation::Update);
            updater.set = match managed.take(&updater) {
                Some(mut before) => {
                    before.set.union_with(&comparison.changed);
                    before.set
                }
                None => comparison.changed,
            };
            updater.time = Some(self.now.to_owned());
            managed.entries.push(updater);
        }

        managed.cap_update_managers();
        Some(managed)
    }

    /// Assigns all fields of an untracked object to the `before-first-apply` manager.
    pub(super) fn before_first_apply(&self, live: &Value) -> ManagedFields {
        let empty = self.empty_object();
        let comparison = self.without_reset_fields(compare(self.schema, &empty, live));
        self.record_changes(&empty, live, comparison, ManagedFields::default(), BEFORE_FIRST_APPLY)
            .unwrap_or_default()
    }

    /// Converts an object to `api_version`, and keeps its form. Upstream converts a built-in object through its Go
    /// type, so a serialized one loses its nulls and gains the zero values of the other version.
    pub(super) fn convert(&self, form: Form, object: &Value, api_version: &str) -> Option<(Value, Arc<Schema>)> {
        if form == Form::Decoded || is_custom(self.schema) {
            return self.versions.convert(object, api_version);
        }

        let (mut object, source_schema) = self.versions.convert(object, object.get("apiVersion")?.as_str()?)?;
        // An object that does not decode is rejected at the end of the apply.
        if let Ok(decoded) = strategic::convert(&mut object, &source_schema, &Value::Null) {
            object = codec::serialized(&decoded.value, &source_schema);
        }

        let (converted, schema) = self.versions.convert(&object, api_version)?;
        Some((codec::serialized(&converted, &schema), schema))
    }

    pub(super) fn without_reset_fields(&self, mut comparison: Comparison) -> Comparison {
        self.reset.filter(&mut comparison.changed);
        self.reset.filter(&mut comparison.removed);
        comparison
    }
}

/// Compares two objects in each manager's API version, and caches the results.
pub(super) struct VersionedComparisons<'t> {
    tracker: &'t FieldTracker<'t>,
    form: Form,
    old: &'t Value,
    new: &'t Value,
    in_request_version: &'t Comparison,
    converted: BTreeMap<String, Option<Comparison>>,
    /// Set if a custom resource does not match the schema of another manager's version.
    schema_mismatch: bool,
}

impl<'t> VersionedComparisons<'t> {
    pub fn new(
        tracker: &'t FieldTracker<'t>,
        form: Form,
        old: &'t Value,
        new: &'t Value,
        in_request_version: &'t Comparison,
    ) -> Self {
        VersionedComparisons {
            tracker,
            form,
            old,
            new,
            in_request_version,
            converted: BTreeMap::new(),
            schema_mismatch: false,
        }
    }

    /// Returns the comparison in `api_version`, or `None` if that version does not exist.
    pub fn in_version(&mut self, api_version: &str) -> Option<&Comparison> {
        if api_version == self.tracker.api_version {
            return Some(self.in_request_version);
        }

        if !self.converted.contains_key(api_version) {
            let comparison = self.convert(api_version);
            self.converted.insert(api_version.to_owned(), comparison);
        }
        self.converted.get(api_version)?.as_ref()
    }

    fn convert(&mut self, api_version: &str) -> Option<Comparison> {
        let versions = self.tracker.versions;
        let (old, schema) = self.tracker.convert(self.form, self.old, api_version)?;
        let (new, _) = self.tracker.convert(self.form, self.new, api_version)?;
        self.schema_mismatch |=
            is_custom(&schema) && !(validate::conforms(&schema, &old) && validate::conforms(&schema, &new));
        let comparison = compare(&schema, &old, &new);

        // For a custom resource, upstream declares the reset fields of other versions only on `/status`.
        let resets_nothing = is_custom(&schema)
            && (self.tracker.subresource.is_empty() || !versions.has(Change::STATUS_RESETS_ALL_VERSIONS));
        Some(if resets_nothing {
            comparison
        } else {
            self.tracker.without_reset_fields(comparison)
        })
    }
}

pub(super) fn is_custom(schema: &Schema) -> bool {
    schema.as_object().is_some_and(|object| object.custom)
}

/// Returns `metadata.managedFields`, or null if absent.
pub fn managed_fields_of(object: &Value) -> &Value {
    static NULL: Value = Value::Null;
    object
        .get("metadata")
        .and_then(|metadata| metadata.get("managedFields"))
        .unwrap_or(&NULL)
}

/// Removes and returns `metadata.managedFields`.
pub fn take_managed_fields(object: &mut Value) -> Option<Value> {
    object.get_mut("metadata")?.as_object_mut()?.remove("managedFields")
}

/// Sets `metadata.managedFields`, unless `managed` is `None`.
pub fn set_managed_fields(object: &mut Value, managed: Option<Value>) {
    let Some(managed) = managed else { return };
    let Some(object) = object.as_object_mut() else { return };
    let metadata = object.entry("metadata").or_insert_with(|| Value::Object(Map::new()));
    if let Some(metadata) = metadata.as_object_mut() {
        metadata.insert("managedFields".to_owned(), managed);
    }
}
