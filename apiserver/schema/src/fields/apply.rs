//! Server-side apply: merges a configuration, prunes the fields that the applier dropped, and detects conflicts.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use crate::Value;
use crate::bug::OrReportBug;
use crate::custom::{MalformedField, coerce, restore_nulls};
use thiserror::Error;

use super::compare::{Comparison, compare_serialized};
use super::managed::{Conflicts, ManagedFields, ManagedFieldsEntry, Operation};
use super::merge::{clear_nulled, merge, remove, with_named_fields};
use super::relation::{Form, TypeUse};
use super::set::FieldSet;
use super::to_set::{to_field_set, to_unfiltered_field_set};
use super::tracker::{
    FieldTracker, VersionedComparisons, is_custom, managed_fields_of, set_managed_fields, take_managed_fields,
};
use super::validate::{validate, validate_in};
use crate::features::Release;
use crate::model::Schema;
use crate::patch::strategic;
use crate::{codec, gated};

/// The field manager whose objects may have been managed by client-side apply before.
const KUBECTL: &str = "kubectl";

/// The annotation in which client-side apply stores the last applied configuration.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Maximum total size of an object's annotations, in bytes.
const ANNOTATIONS_BYTES_MAX: usize = 256 * 1024;

/// The reason why an apply is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ApplyError {
    /// 400 with this message.
    #[error("{0}")]
    BadRequest(String),
    /// 409: the apply would change fields that other managers own.
    #[error("{}", .0.message())]
    Conflicts(Conflicts),
    /// 500 with this message, which kube-apiserver returns when the configuration does not match the schema.
    #[error("{0}")]
    Internal(String),
    /// 422: the metadata of an embedded resource does not decode.
    #[error("{field}")]
    Malformed { group: String, kind: String, name: String, field: Box<MalformedField> },
}

/// One apply request.
pub(super) struct Apply<'t> {
    pub tracker: &'t FieldTracker<'t>,
    pub manager: &'t str,
    pub force: bool,
}

/// The schema of the request's version or of another version.
enum VersionSchema<'t> {
    Requested(&'t Schema),
    Other(Arc<Schema>),
}

impl Deref for VersionSchema<'_> {
    type Target = Schema;

    fn deref(&self) -> &Schema {
        match self {
            VersionSchema::Requested(schema) => schema,
            VersionSchema::Other(schema) => schema,
        }
    }
}

/// Each conflicting manager with its conflicting fields.
type ConflictSets = Vec<(ManagedFieldsEntry, FieldSet)>;

/// What happens when an apply changes a field of another manager.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnConflict {
    Report,
    TakeOwnership,
}

enum ApplyOutcome {
    Merged(Value),
    Conflicts(ConflictSets),
}

/// The object that is applied to, without its managed fields.
struct Live {
    decoded: Value,
    /// The configuration is merged into this form and compared with it, so its spelling of zero values matters.
    serialized: Value,
}

impl FieldTracker<'_> {
    /// Rejects a configuration with a field that `release` lacks, unless `live` already uses such fields.
    ///
    /// # Errors
    /// As [`FieldTracker::apply`] for a field that no release has.
    pub fn check_release(&self, live: Option<&Value>, config: &Value, release: Release) -> Result<(), ApplyError> {
        if gated::unknown_fields(config, self.schema, live.unwrap_or(&Value::Null), release).is_empty() {
            return Ok(());
        }
        self.validate_config(config, Some(release))
    }

    fn validate_config(&self, config: &Value, release: Option<Release>) -> Result<(), ApplyError> {
        let limit = codec::depth_max(self.schema);
        if codec::depth(config) > limit {
            return Err(ApplyError::BadRequest(format!("the applied configuration {}", codec::too_deep(limit))));
        }

        validate_in(release, self.schema, config).map_err(|reason| {
            let description = self.describe(config);
            ApplyError::Internal(format!("failed to create typed patch object ({description}): {reason}"))
        })
    }

    /// Describes the configuration for error messages: `default/web; apps/v1, Kind=Deployment`.
    fn describe(&self, config: &Value) -> String {
        let meta = |key: &str| config.get("metadata").and_then(|m| m.get(key)).and_then(Value::as_str);
        let kind = format_gvk(self.api_version, self.kind);
        format!("{}/{}; {kind}", meta("namespace").unwrap_or_default(), meta("name").unwrap_or_default())
    }
}

impl Apply<'_> {
    pub fn run(&self, live: Option<&Value>, config: &Value) -> Result<Value, ApplyError> {
        let text = |key: &str| config.get(key).and_then(Value::as_str).unwrap_or_default();
        if (text("apiVersion"), text("kind")) != (self.tracker.api_version, self.tracker.kind) {
            let gvk = format_gvk(text("apiVersion"), text("kind"));
            return Err(ApplyError::BadRequest(format!("invalid object type: {gvk}")));
        }

        let mut managed = ManagedFields::decode_stored(live.map_or(&Value::Null, managed_fields_of).clone())
            .map_err(|reason| ApplyError::Internal(format!("failed to decode managed fields: {reason}")))?;
        if managed_fields_of(config).is_array() {
            return Err(ApplyError::BadRequest("metadata.managedFields must be nil".to_owned()));
        }

        let base = self.base(live);
        if managed.entries.is_empty() {
            managed = self.tracker.before_first_apply(&base.decoded);
        }

        self.tracker.validate_config(config, None)?;
        let on_conflict = if self.force {
            OnConflict::TakeOwnership
        } else {
            OnConflict::Report
        };
        let mut merged = match self.try_apply(&base, config, managed.clone(), on_conflict)? {
            ApplyOutcome::Merged(object) => object,
            ApplyOutcome::Conflicts(conflicts) => {
                self.upgrade_from_client_side_apply(&base, config, managed, conflicts)?
            }
        };
        if self.manager == KUBECTL {
            update_last_applied(&mut merged, config);
        }
        Ok(merged)
    }

    /// Returns the live object, or an empty one.
    fn base(&self, live: Option<&Value>) -> Live {
        let mut decoded = live.cloned().unwrap_or_else(|| self.tracker.empty_object());
        take_managed_fields(&mut decoded);
        Live {
            serialized: codec::serialized(&decoded, self.tracker.schema),
            decoded,
        }
    }

    fn try_apply(
        &self,
        live: &Live,
        config: &Value,
        mut managed: ManagedFields,
        on_conflict: OnConflict,
    ) -> Result<ApplyOutcome, ApplyError> {
        let tracker = self.tracker;
        let mut applier = tracker.entry(self.manager, Operation::Apply);
        applier.set = to_field_set(tracker.schema, config);
        tracker.reset.filter(&mut applier.set);
        let last = managed.take(&applier);
        applier.time = last.as_ref().and_then(|entry| entry.time.clone());
        let merged = merge(tracker.schema, &live.serialized, config);

        // In the common case the applier still sets all of its previous fields, so there is nothing to prune.
        let keeps =
            |last: &ManagedFieldsEntry| last.api_version == applier.api_version && applier.set.is_superset(&last.set);
        let merged = match last {
            Some(last) if !last.set.is_empty() && !keeps(&last) => self.prune(merged, config, &last, &managed)?,
            _ => merged,
        };

        // Controllers often reapply an unchanged configuration, which needs no comparison or decoding.
        let unchanged = merged == live.serialized;
        let comparison = if unchanged || managed.entries.is_empty() {
            Comparison::default()
        } else {
            tracker.without_reset_fields(compare_serialized(tracker.schema, &live.serialized, &merged))
        };

        let mut others = VersionedComparisons::new(tracker, Form::Serialized, &live.serialized, &merged, &comparison);
        let mut conflicts = ConflictSets::new();
        managed.entries.retain_mut(|entry| {
            let Some(comparison) = others.in_version(&entry.api_version) else {
                return false;
            };

            let conflict = entry.set.intersection(&comparison.changed);
            if !conflict.is_empty() {
                if on_conflict == OnConflict::TakeOwnership {
                    entry.set.subtract(&conflict);
                } else {
                    conflicts.push((entry.clone(), conflict));
                }
            }

            entry.set.subtract(&comparison.removed);
            !entry.set.is_empty()
        });

        if !conflicts.is_empty() {
            return Ok(ApplyOutcome::Conflicts(conflicts));
        }

        let mut object = if unchanged {
            live.decoded.clone()
        } else {
            self.decode(merged, &live.decoded, config)?
        };

        if !unchanged {
            applier.time = Some(tracker.now.to_owned());
        }
        if !applier.set.is_empty() {
            managed.entries.push(applier);
        }

        take_managed_fields(&mut object);
        set_managed_fields(&mut object, managed.encode());
        Ok(ApplyOutcome::Merged(object))
    }

    /// Decodes the merged object like a request body.
    fn decode(&self, mut merged: Value, live: &Value, config: &Value) -> Result<Value, ApplyError> {
        let schema = self.tracker.schema;
        let decoded = if is_custom(schema) {
            // A custom resource has no Go type to convert to. Validation rejects a number that does not fit.
            let mut decoded = codec::decode_modified(&merged, schema, live);
            if decoded.is_err() {
                self.drop_malformed_metadata(&mut merged, config)?;
                decoded = codec::decode_modified(&merged, schema, live);
            }
            decoded.map_err(|error| error.to_string())
        } else {
            strategic::convert(&mut merged, schema, live)
        };

        let decoded = decoded.map_err(|reason| {
            let kind = format_gvk(self.tracker.api_version, self.tracker.kind);
            ApplyError::Internal(format!(
                "failed to convert new object ({}) to proper version: unable to convert unstructured object to {kind}: {reason}",
                self.tracker.describe(config)
            ))
        })?;
        let mut object = decoded.value;
        restore_nulls(&merged, &mut object, schema);
        Ok(object)
    }

    /// Drops the metadata fields of a custom resource that do not decode, as upstream does when it reads them back.
    /// Fails if validation would see one first.
    fn drop_malformed_metadata(&self, merged: &mut Value, config: &Value) -> Result<(), ApplyError> {
        if let Some(field) = self.validate_embedded_metadata(merged) {
            let (group, _) = self.tracker.api_version.split_once('/').unwrap_or_default();
            return Err(ApplyError::Malformed {
                group: group.to_owned(),
                kind: self.tracker.kind.to_owned(),
                name: config["metadata"]["name"].as_str().unwrap_or_default().to_owned(),
                field: Box::new(field),
            });
        }

        coerce(merged, self.tracker.schema, "");
        Ok(())
    }

    /// Returns the first malformed field of an embedded resource that the request writes. Upstream checks them only on
    /// the main resource.
    fn validate_embedded_metadata(&self, merged: &Value) -> Option<MalformedField> {
        if !self.tracker.subresource.is_empty() {
            return None;
        }

        let mut written = merged.as_object()?.clone();
        written.remove("metadata");
        if self.tracker.reset.covers("status") {
            written.remove("status");
        }
        coerce(&mut Value::Object(written), self.tracker.schema, "")
    }

    /// Converts `value` to `api_version`, if the kind has that version.
    fn convert_to(&self, value: &Value, api_version: &str) -> Option<(Value, VersionSchema<'_>)> {
        if value.get("apiVersion").and_then(Value::as_str) == Some(api_version) {
            let schema = if api_version == self.tracker.api_version {
                VersionSchema::Requested(self.tracker.schema)
            } else {
                VersionSchema::Other(self.tracker.versions.convert(value, api_version)?.1)
            };
            return Some((value.clone(), schema));
        }

        let (value, schema) = self.tracker.convert(Form::Serialized, value, api_version)?;
        Some((value, VersionSchema::Other(schema)))
    }

    /// Removes the fields that the applier no longer sets, unless another manager also owns them. A struct is removed
    /// with its last owned field. The metadata survives because the name has no owner. Upstream: `Updater.prune`.
    fn prune(
        &self,
        merged: Value,
        config: &Value,
        last: &ManagedFieldsEntry,
        others: &ManagedFields,
    ) -> Result<Value, ApplyError> {
        let request_version = self.tracker.api_version;
        let mut applied = to_unfiltered_field_set(self.tracker.schema, config);
        self.tracker.reset.filter(&mut applied);
        let Some((in_last_version, schema)) = self.convert_to(&merged, &last.api_version) else {
            return Ok(merged);
        };

        if last.api_version != request_version && is_custom(&schema) {
            validate(&schema, &in_last_version).map_err(|reason| {
                let context = "failed to prune fields: failed to convert merged object to last applied version";
                ApplyError::Internal(format!("{context}: {reason}"))
            })?;
        }

        let last_set = with_named_fields(&schema, &last.set);
        let mut pruned = remove(&schema, in_last_version.clone(), &last_set);
        let mut managed: BTreeMap<&str, FieldSet> = BTreeMap::new();
        for (version, set) in others
            .entries
            .iter()
            .map(|entry| (&*entry.api_version, &entry.set))
            .chain([(request_version, &applied)])
        {
            managed.entry(version).or_default().union_with(set);
        }

        // Start with the last applied version, because conversion may need fields that other managers own there.
        let first = managed.remove_entry(last.api_version.as_str());
        for (version, managed) in first.into_iter().chain(managed) {
            let (Some((all, schema)), Some((remaining, _))) =
                (self.convert_to(&in_last_version, version), self.convert_to(&pruned, version))
            else {
                continue;
            };

            let named = |set: &FieldSet| with_named_fields(&schema, set);
            let mut removed = named(&to_unfiltered_field_set(&schema, &all));
            removed.subtract(&named(&to_unfiltered_field_set(&schema, &remaining)));
            removed.subtract(&named(&managed));
            pruned = remove(&schema, all, &removed);
        }

        // Prune only fields that the applier owned. Unowned fields stay.
        let Some((remaining, _)) = self.convert_to(&pruned, &last.api_version) else {
            return Ok(merged);
        };

        let mut removed = with_named_fields(&schema, &to_unfiltered_field_set(&schema, &in_last_version));
        removed.subtract(&with_named_fields(&schema, &to_unfiltered_field_set(&schema, &remaining)));
        let removed = removed.intersection(&last_set);
        let pruned = remove(&schema, in_last_version, &removed);
        let mut pruned = self.convert_to(&pruned, request_version).map_or(pruned, |(value, _)| value);
        if !self.empties_status(config) {
            clear_nulled(TypeUse::new(self.tracker.schema), config, &mut pruned);
        }
        Ok(pruned)
    }

    /// Whether the applier gives up a custom resource's status that cannot be `null`. It is then left empty, as in
    /// Kubernetes 1.36.2, and so passes validation.
    fn empties_status(&self, config: &Value) -> bool {
        let schema = self.tracker.schema;
        is_custom(schema)
            && self.tracker.subresource == "status"
            && config["status"].is_null()
            && schema
                .field("status")
                .is_some_and(|status| !status.keeps_null && status.default().is_none())
    }

    /// Ignores conflicts on fields that kubectl set with client-side apply. Upstream: `lastAppliedManager`.
    fn upgrade_from_client_side_apply(
        &self,
        live: &Live,
        config: &Value,
        managed: ManagedFields,
        mut conflicts: ConflictSets,
    ) -> Result<Value, ApplyError> {
        let rejected = |conflicts: ConflictSets| Err(ApplyError::Conflicts(Conflicts::new(conflicts)));
        let Some(allowed) = (self.manager == KUBECTL).then(|| self.last_applied(&live.serialized)).flatten() else {
            return rejected(conflicts);
        };

        conflicts.retain_mut(|(_, set)| {
            set.subtract(&allowed);
            !set.is_empty()
        });
        if !conflicts.is_empty() {
            return rejected(conflicts);
        }

        match self.try_apply(live, config, managed, OnConflict::TakeOwnership)? {
            ApplyOutcome::Merged(object) => Ok(object),
            ApplyOutcome::Conflicts(conflicts) => rejected(conflicts),
        }
    }

    /// Returns the fields of the last-applied annotation whose live values are unchanged.
    fn last_applied(&self, live: &Value) -> Option<FieldSet> {
        let text = live.get("metadata")?.get("annotations")?.get(LAST_APPLIED)?.as_str()?;
        let last: Value = codec::parse(text.as_bytes()).ok()?;
        let schema = self.tracker.schema;
        if last.get("apiVersion")?.as_str()? != self.tracker.api_version || validate(schema, &last).is_err() {
            return None;
        }

        let mut set = to_field_set(schema, &last);
        let comparison = compare_serialized(schema, &last, live);
        set.subtract(&comparison.changed);
        set.subtract(&comparison.removed);
        Some(set)
    }
}

/// Updates the last-applied annotation, if present, so that users can return to client-side apply. Upstream:
/// `lastAppliedUpdater`.
fn update_last_applied(object: &mut Value, config: &Value) {
    let annotations = object
        .get_mut("metadata")
        .and_then(|m| m.get_mut("annotations"))
        .and_then(Value::as_object_mut);
    let Some(annotations) = annotations else { return };
    if annotations.get(LAST_APPLIED).and_then(Value::as_str).is_none_or(str::is_empty) {
        return;
    }

    let mut config = config.clone();
    if let Some(config_annotations) = config
        .get_mut("metadata")
        .and_then(|m| m.get_mut("annotations"))
        .and_then(Value::as_object_mut)
    {
        config_annotations.remove(LAST_APPLIED);
    }

    let mut text = Vec::new();
    codec::print(&config, &mut text);
    text.push(b'\n');
    annotations.insert(LAST_APPLIED.to_owned(), String::from_utf8(text).or_report_bug().into());
    let bytes: usize = annotations.iter().map(|(k, v)| k.len() + v.as_str().map_or(0, str::len)).sum();
    if bytes > ANNOTATIONS_BYTES_MAX {
        annotations.remove(LAST_APPLIED);
    }
}

/// Formats a GroupVersionKind as Go does: `apps/v1, Kind=Deployment`, `/v1, Kind=Pod`.
fn format_gvk(api_version: &str, kind: &str) -> String {
    let group_version = match api_version.matches('/').count() {
        0 => format!("/{api_version}"),
        1 => api_version.to_owned(),
        // An invalid `apiVersion` yields an empty GroupVersionKind.
        _ => return "/, Kind=".to_owned(),
    };
    format!("{group_version}, Kind={kind}")
}
