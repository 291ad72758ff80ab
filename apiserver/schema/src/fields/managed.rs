//! Decodes, encodes and caps `metadata.managedFields`, and reports apply conflicts.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashSet};

use crate::{Map, Value};

use super::set::{FieldSet, format_path};
use crate::gofmt;
use crate::messages;

/// The kind of write through which a manager came to own its fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// Server-side apply.
    Apply,
    /// Any other write.
    Update,
}

impl Operation {
    fn as_str(self) -> &'static str {
        match self {
            Operation::Apply => "Apply",
            Operation::Update => "Update",
        }
    }
}

/// Where encoded entries come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Client,
    /// Their field sets are already canonical.
    Storage,
}

/// A field manager and the fields that it owns.
#[derive(Debug, Clone, PartialEq)]
pub struct ManagedFieldsEntry {
    pub manager: String,
    pub operation: Operation,
    /// The API version to which the paths in `set` refer.
    pub api_version: String,
    /// Empty for writes to the main resource.
    pub subresource: String,
    /// RFC 3339, UTC, whole seconds. Absent if the manager has never changed a value.
    pub time: Option<String>,
    pub set: FieldSet,
}

/// What tells one entry from another.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct Owner<'a> {
    pub operation: Operation,
    pub manager: &'a str,
    pub subresource: &'a str,
    /// Empty for an applier, which is the same owner in every version.
    pub version: &'a str,
}

impl ManagedFieldsEntry {
    /// Returns whether both entries identify the same manager. An applier is the same manager in all API versions.
    pub fn same_owner(&self, other: &ManagedFieldsEntry) -> bool {
        self.owner() == other.owner()
    }

    pub(super) fn owner(&self) -> Owner<'_> {
        let version = if self.operation == Operation::Apply {
            ""
        } else {
            self.api_version.as_str()
        };
        Owner {
            operation: self.operation,
            manager: &self.manager,
            subresource: &self.subresource,
            version,
        }
    }

    /// Returns a key that sorts like upstream's manager identifier. Upstream: `BuildManagerIdentifier`.
    fn sort_key(&self) -> String {
        let mut fields = Map::new();
        let mut put = |name: &str, value: &str| {
            if !value.is_empty() {
                fields.insert(name.to_owned(), value.into());
            }
        };

        // The numeric keys reproduce the field order of the Go struct.
        put("0", &self.manager);
        put("1", self.operation.as_str());
        if self.operation == Operation::Update {
            put("2", &self.api_version);
        }

        put("3", &self.subresource);
        Value::Object(fields).to_string()
    }

    /// Describes the manager for conflict messages. Upstream: `printManager`.
    pub fn describe(&self) -> String {
        let mut text = gofmt::quote(&self.manager);
        if !self.subresource.is_empty() {
            text += &format!(" with subresource {}", gofmt::quote(&self.subresource));
        }
        if self.operation == Operation::Update {
            text += &format!(" using {}", self.api_version);
        }
        text
    }

    /// Defines the order of the entries in `managedFields`. Upstream: `sortEncodedManagedFields`.
    fn order(&self, other: &ManagedFieldsEntry) -> Ordering {
        self.operation
            .cmp(&other.operation)
            .then_with(|| {
                self.time
                    .as_deref()
                    .unwrap_or_default()
                    .cmp(other.time.as_deref().unwrap_or_default())
            })
            .then_with(|| self.manager.cmp(&other.manager))
            .then_with(|| self.api_version.cmp(&other.api_version))
            .then_with(|| self.subresource.cmp(&other.subresource))
    }

    fn decode(mut entry: Value, origin: Origin) -> Result<ManagedFieldsEntry, String> {
        let fields = entry.get_mut("fieldsV1").map(Value::take);
        let text = |key: &str| entry.get(key).and_then(Value::as_str).unwrap_or_default();
        let operation = match text("operation") {
            "Apply" => Operation::Apply,
            "Update" => Operation::Update,
            _ => return Err("operation must be `Apply` or `Update`".to_owned()),
        };
        if text("apiVersion").is_empty() {
            return Err("apiVersion must not be empty".to_owned());
        }

        match text("fieldsType") {
            "FieldsV1" => {}
            "" => return Err("missing fieldsType in managed fields entry".to_owned()),
            other => return Err(format!("invalid fieldsType {other:?} in managed fields entry")),
        }

        let set = match fields {
            None | Some(Value::Null) => FieldSet::default(),
            Some(Value::Object(tree)) if origin == Origin::Storage => FieldSet::from_tree(tree),
            Some(fields) => FieldSet::parse(&fields)?,
        };
        Ok(ManagedFieldsEntry {
            manager: text("manager").to_owned(),
            operation,
            api_version: text("apiVersion").to_owned(),
            subresource: text("subresource").to_owned(),
            time: entry.get("time").and_then(Value::as_str).map(str::to_owned),
            set,
        })
    }

    fn encode(self) -> Value {
        let mut fields = Map::new();
        let mut put = |name: &str, value: Value| {
            if value != "" {
                fields.insert(name.to_owned(), value);
            }
        };
        put("manager", self.manager.into());
        put("operation", self.operation.as_str().into());
        put("apiVersion", self.api_version.into());
        put("subresource", self.subresource.into());
        put("fieldsType", "FieldsV1".into());
        put("fieldsV1", self.set.into_value());

        if let Some(time) = self.time {
            put("time", time.into());
        }
        Value::Object(fields)
    }
}

/// Maximum number of `Update` entries per object. The oldest entries beyond it are merged.
const UPDATERS_MAX: usize = 10;

/// The manager into which the oldest entries are merged.
const ANCIENT_CHANGES_MANAGER: &str = "ancient-changes";

/// All field managers of an object.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ManagedFields {
    pub entries: Vec<ManagedFieldsEntry>,
}

impl ManagedFields {
    /// Decodes and validates client-supplied `metadata.managedFields`. Upstream: `DecodeManagedFields`.
    ///
    /// # Errors
    /// An entry is malformed.
    pub fn decode(entries: Value) -> Result<ManagedFields, String> {
        Self::decode_from(entries, Origin::Client)
    }

    /// Decodes stored `metadata.managedFields`, whose field sets are already canonical.
    pub(super) fn decode_stored(entries: Value) -> Result<ManagedFields, String> {
        Self::decode_from(entries, Origin::Storage)
    }

    fn decode_from(entries: Value, origin: Origin) -> Result<ManagedFields, String> {
        let Value::Array(entries) = entries else {
            return Ok(ManagedFields::default());
        };

        let mut entries = entries
            .into_iter()
            .map(|entry| ManagedFieldsEntry::decode(entry, origin))
            .collect::<Result<Vec<_>, _>>()?;
        if entries.len() > 1 {
            // If a manager has several entries, the last one wins.
            let mut seen = HashSet::new();
            let mut is_last: Vec<bool> = entries.iter().rev().map(|entry| seen.insert(entry.owner())).collect();
            entries.retain(|_| is_last.pop() == Some(true));
        }
        Ok(ManagedFields { entries })
    }

    /// Encodes `metadata.managedFields`. Returns `None` if there are no entries.
    pub fn encode(mut self) -> Option<Value> {
        if self.entries.is_empty() {
            return None;
        }
        self.entries.sort_by(ManagedFieldsEntry::order);
        Some(self.entries.into_iter().map(ManagedFieldsEntry::encode).collect())
    }

    /// Removes and returns the entry with the same manager as `like`.
    pub fn take(&mut self, like: &ManagedFieldsEntry) -> Option<ManagedFieldsEntry> {
        let at = self.entries.iter().position(|entry| entry.same_owner(like))?;
        Some(self.entries.remove(at))
    }

    /// Merges the oldest `Update` entries until at most [`UPDATERS_MAX`] remain. Upstream: `capUpdateManagers`.
    pub(super) fn cap_update_managers(&mut self) {
        let updaters =
            |managed: &ManagedFields| managed.entries.iter().filter(|e| e.operation == Operation::Update).count();
        let mut remaining = updaters(self);
        if remaining <= UPDATERS_MAX {
            return;
        }

        let mut oldest: Vec<ManagedFieldsEntry> = Vec::new();
        let mut kept = Vec::new();
        for entry in std::mem::take(&mut self.entries) {
            if entry.operation == Operation::Update {
                oldest.push(entry)
            } else {
                kept.push(entry)
            }
        }
        oldest.sort_by_cached_key(|entry| (entry.time.clone().unwrap_or_default(), entry.sort_key()));

        // The oldest entry of each version stays unchanged until a second one is merged into it.
        let mut buckets: BTreeMap<String, usize> = BTreeMap::new();
        for entry in oldest {
            let bucket = buckets.get(&entry.api_version).copied();
            match bucket {
                Some(at) if remaining > UPDATERS_MAX => {
                    let into: &mut ManagedFieldsEntry = &mut kept[at];
                    into.manager = ANCIENT_CHANGES_MANAGER.to_owned();
                    into.subresource = String::new();
                    into.set.union_with(&entry.set);
                    into.time = entry.time;
                    remaining -= 1;
                }
                _ => {
                    buckets.entry(entry.api_version.clone()).or_insert(kept.len());
                    kept.push(entry);
                }
            }
        }
        self.entries = kept;
    }
}

/// Returns whether a client requests a reset of the managed fields with `[]` or `[{}]`. Upstream:
/// `isResetManagedFields`.
pub(super) fn is_reset(entries: &Value) -> bool {
    match entries.as_array().map(Vec::as_slice) {
        Some([]) => true,
        Some([one]) => one.as_object().is_some_and(|fields| fields.values().all(is_unset)),
        _ => false,
    }
}

fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        _ => false,
    }
}

/// Returns whether two `managedFields` values are equal apart from their timestamps.
pub fn equal_ignoring_timestamps(a: &Value, b: &Value) -> bool {
    let (Some(a), Some(b)) = (a.as_array(), b.as_array()) else {
        return false;
    };

    let same = |a: &Value, b: &Value| {
        let (Some(a), Some(b)) = (a.as_object(), b.as_object()) else {
            return false;
        };
        let without_time = |fields: &Map| fields.len() - usize::from(fields.contains_key("time"));
        without_time(a) == without_time(b) && a.iter().all(|(key, value)| key == "time" || b.get(key) == Some(value))
    };
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
}

/// A field that an apply would change and that another manager owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// The owning manager, formatted for messages: `"kubectl" using apps/v1`.
    pub manager: String,
    /// The field path, e.g. `.spec.replicas`.
    pub field: String,
}

/// The conflicts of one apply, sorted by manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflicts {
    /// The conflicts that fit within the limits of [`messages`].
    pub listed: Vec<Conflict>,
    total: usize,
}

impl Conflicts {
    /// Builds the list from each manager and its conflicting fields.
    pub(super) fn new(mut owners: Vec<(ManagedFieldsEntry, FieldSet)>) -> Conflicts {
        owners.sort_by_cached_key(|(entry, _)| entry.sort_key());
        let mut conflicts = Conflicts { listed: Vec::new(), total: 0 };
        let mut bytes = 0;

        for (entry, set) in &owners {
            let manager = entry.describe();
            set.for_each_member(&mut |path| {
                conflicts.total += 1;
                if !messages::is_full(conflicts.listed.len(), bytes) {
                    let field = format_path(path);
                    bytes += manager.len() + field.len();
                    conflicts.listed.push(Conflict { manager: manager.clone(), field });
                }
            });
        }
        conflicts
    }

    /// Returns the message of the 409 response.
    pub fn message(&self) -> String {
        if let ([one], 1) = (self.listed.as_slice(), self.total) {
            return format!("Apply failed with 1 conflict: conflict with {}: {}", one.manager, one.field);
        }

        let mut lines = Vec::new();
        let mut manager = None;
        for conflict in &self.listed {
            if manager != Some(&conflict.manager) {
                lines.push(format!("conflicts with {}:", conflict.manager));
                manager = Some(&conflict.manager);
            }
            lines.push(format!("- {}", conflict.field));
        }

        if self.total > self.listed.len() {
            lines.push(messages::omitted());
        }
        format!("Apply failed with {} conflicts: {}", self.total, lines.join("\n"))
    }
}
