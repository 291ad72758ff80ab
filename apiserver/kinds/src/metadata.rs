//! Validation, update rules and warnings for `metadata`, common to all kinds. Upstream:
//! `apimachinery/pkg/api/validation`.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::meta_v1::{ManagedFieldsEntry, ObjectMeta, OwnerReference, PartialObjectMetadata};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::value::{Name, ToValue};

use crate::field::{Errors, FieldError, struct_as_json};
use crate::path::Path;
use crate::validators::{invalid_each, one_of};

/// Maximum total size of annotation keys and values, which keeps watch caches small. Upstream:
/// `TotalAnnotationSizeLimitB`.
const ANNOTATIONS_BYTES_MAX: usize = 256 * 1024;

/// Maximum lengths of the manager and subresource in a `managedFields` entry.
const MANAGER_BYTES_MAX: usize = 128;
const SUBRESOURCE_BYTES_MAX: usize = 256;

/// The finalizers that need no domain.
pub const STANDARD_FINALIZERS: [&str; 3] = ["kubernetes", "orphan", "foregroundDeletion"];

/// Validates a name, or a name prefix if the flag is set.
pub type NameRule = fn(&str, bool) -> Vec<String>;

/// One pass of a kind's update validation. kube-apiserver validates an updated object's metadata several times, so the
/// same errors repeat between the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// Validates the metadata as on create.
    MetadataCreate,
    /// Validates the changes to the metadata.
    MetadataUpdate,
    /// Validates the other fields as on create (`Hooks::validate_create`).
    ObjectCreate,
    /// Validates the changes to the other fields (`Hooks::validate_update`).
    ObjectUpdate,
}

/// Returns the metadata of an object of any kind.
pub fn object_meta(object: &Value) -> &ObjectMeta {
    PartialObjectMetadata::of(object).metadata()
}

/// Returns the metadata for writing. It is created if it is absent.
pub fn object_meta_mut(object: &mut Value) -> &mut ObjectMeta {
    PartialObjectMetadata::of_mut(object).metadata_mut().or_insert()
}

/// Removes an annotation. If it was the only one, the map goes too, so that no field manager owns it.
pub fn remove_annotation(meta: &mut ObjectMeta, key: &str) {
    if meta.annotations_mut().remove_key(key).is_some() && meta.annotations().is_empty() {
        meta.annotations_mut().remove();
    }
}

/// Returns the key of an `apiVersion` or `kind`, in any case, that is not a string. kube-apiserver cannot decode an
/// object that has one.
pub fn mistyped_type_meta(object: &Value) -> Option<&str> {
    let is_type_meta = |key: &str| ["apiVersion", "kind"].iter().any(|name| key.eq_ignore_ascii_case(name));
    let mut members = object.as_object().into_iter().flatten();
    let (key, _) =
        members.find(|(key, value)| is_type_meta(key) && !matches!(value, Value::Null | Value::String(_)))?;
    Some(key.as_str())
}

/// Whether objects are namespaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Namespaced,
    Cluster,
}

/// The generic metadata validation that applies to every stored object, whatever its kind.
pub fn validate_generic(object: &Value, scope: Scope, features: Features, errors: &mut Errors) {
    validate_at(object_meta(object), &Path::METADATA, scope, name_is_path_segment, features, errors);
}

/// The part of [`validate_generic`] that can still fail after the kind's own validation of the metadata has passed.
pub fn validate_generic_names(object: &Value, errors: &mut Errors) {
    validate_names(object_meta(object), &Path::METADATA, name_is_path_segment, errors);
}

fn name_is_path_segment(name: &str, prefix: bool) -> Vec<String> {
    if prefix {
        kuorum_schema::names::validate_path_segment_prefix(name)
    } else {
        kuorum_schema::names::validate_path_segment_name(name)
    }
}

/// Validates the metadata at `field` as on create. Upstream: `ValidateObjectMetaAccessor`.
pub fn validate_at(
    meta: &ObjectMeta,
    field: &Path,
    scope: Scope,
    name_rule: NameRule,
    features: Features,
    errors: &mut Errors,
) {
    validate_names(meta, field, name_rule, errors);
    let namespace = meta.namespace();
    if scope == Scope::Namespaced {
        if namespace.is_empty() {
            errors.push(FieldError::required(field.child(ObjectMeta::NAMESPACE), ""));
        } else {
            for msg in kuorum_schema::names::validate_dns1123_label(namespace) {
                errors.push(FieldError::invalid(field.child(ObjectMeta::NAMESPACE), &namespace.into(), &msg));
            }
        }
    } else if !namespace.is_empty() {
        errors.push(FieldError::forbidden(field.child(ObjectMeta::NAMESPACE), "not allowed on this type"));
    }

    if meta.generation() < 0 {
        let rendered = &meta.generation().into();
        errors.push(FieldError::invalid(
            field.child(ObjectMeta::GENERATION),
            rendered,
            "must be greater than or equal to 0",
        ));
    }

    validate_labels(meta.labels().raw(), &field.child(ObjectMeta::LABELS), errors);
    validate_annotations(meta.annotations().raw(), &field.child(ObjectMeta::ANNOTATIONS), errors);
    validate_owner_references(meta.owner_references(), &field.child(ObjectMeta::OWNER_REFERENCES), features, errors);
    validate_finalizers(meta.finalizers(), &field.child(ObjectMeta::FINALIZERS), errors);
    validate_managed_fields(meta.managed_fields(), &field.child(ObjectMeta::MANAGED_FIELDS), features, errors);
}

fn validate_names(meta: &ObjectMeta, field: &Path, rule: NameRule, errors: &mut Errors) {
    let prefix = meta.generate_name();
    let name = meta.name();
    if !prefix.is_empty() {
        invalid_each(field.child(ObjectMeta::GENERATE_NAME), prefix, rule(prefix, true), errors);
    }

    if name.is_empty() {
        errors.push(FieldError::required(field.child(ObjectMeta::NAME), "name or generateName is required"));
    } else {
        invalid_each(field.child(ObjectMeta::NAME), name, rule(name, false), errors);
    }
}

/// The metadata fields forbidden in a claim template, in Go struct order, with their names in error paths (`uID` is
/// upstream's).
const NOT_FOR_TEMPLATES: [(Name, &str); 13] = [
    (ObjectMeta::NAME, "name"),
    (ObjectMeta::GENERATE_NAME, "generateName"),
    (ObjectMeta::NAMESPACE, "namespace"),
    (ObjectMeta::SELF_LINK, "selfLink"),
    (ObjectMeta::UID, "uID"),
    (ObjectMeta::RESOURCE_VERSION, "resourceVersion"),
    (ObjectMeta::GENERATION, "generation"),
    (ObjectMeta::CREATION_TIMESTAMP, "creationTimestamp"),
    (ObjectMeta::DELETION_TIMESTAMP, "deletionTimestamp"),
    (ObjectMeta::DELETION_GRACE_PERIOD_SECONDS, "deletionGracePeriodSeconds"),
    (ObjectMeta::OWNER_REFERENCES, "ownerReferences"),
    (ObjectMeta::FINALIZERS, "finalizers"),
    (ObjectMeta::MANAGED_FIELDS, "managedFields"),
];

/// Allows only labels and annotations in the template of a claim. Upstream: `ValidateTemplateObjectMeta`.
pub fn validate_template(meta: &ObjectMeta, field: &Path, errors: &mut Errors) {
    validate_annotations(meta.annotations().raw(), &field.child(ObjectMeta::ANNOTATIONS), errors);
    validate_labels(meta.labels().raw(), &field.child(ObjectMeta::LABELS), errors);
    for (key, path_name) in NOT_FOR_TEMPLATES {
        let value = meta.as_sent(key);
        let is_zero = value.is_null() || *value == "" || (key == ObjectMeta::GENERATION && *value == 0);
        if !is_zero {
            errors.push(FieldError::forbidden(field.child(path_name), "cannot be set"));
        }
    }
}

/// Validates the metadata of an object that replaces `old`. Upstream: `ValidateObjectMetaAccessorUpdate`.
pub fn validate_update(new: &Value, old: &Value, features: Features, errors: &mut Errors) {
    let new = object_meta(new);
    let old = object_meta(old);
    if old.deletion_timestamp().is_some() {
        validate_no_new_finalizers(new, old, errors);
    }
    if new.generation() < old.generation() {
        let rendered = new.generation().into();
        errors.push(FieldError::invalid("metadata.generation", &rendered, "must not be decremented"));
    }

    for key in [
        ObjectMeta::NAME,
        ObjectMeta::NAMESPACE,
        ObjectMeta::UID,
        ObjectMeta::CREATION_TIMESTAMP,
        ObjectMeta::DELETION_TIMESTAMP,
        ObjectMeta::DELETION_GRACE_PERIOD_SECONDS,
    ] {
        let new = &new[key];
        let old = &old[key];
        if new != old {
            let invalid = if key == ObjectMeta::UID {
                FieldError::invalid_named
            } else {
                FieldError::invalid
            };
            errors.push(invalid(format!("metadata.{key}"), new, "field is immutable"));
        }
    }

    validate_labels(new.labels().raw(), &Path::new("metadata.labels"), errors);
    validate_annotations(new.annotations().raw(), &Path::new("metadata.annotations"), errors);
    validate_owner_references(new.owner_references(), &Path::new("metadata.ownerReferences"), features, errors);
    validate_managed_fields(new.managed_fields(), &Path::new("metadata.managedFields"), features, errors);
}

/// Upstream: `ValidateLabels`.
pub fn validate_labels(labels: &Value, field: &Path, errors: &mut Errors) {
    for (key, value) in labels.as_object().into_iter().flatten() {
        validate_label_name(key, field, errors);
        for msg in kuorum_schema::names::validate_label_value(value.as_str().unwrap_or("")) {
            errors.push(FieldError::invalid(field, value, &msg));
        }
    }
}

/// Upstream: `ValidateLabelName`.
pub fn validate_label_name(key: &str, field: &Path, errors: &mut Errors) {
    for msg in kuorum_schema::names::validate_label_key(key) {
        errors.push(FieldError::invalid(field, &key.into(), &msg));
    }
}

/// Upstream: `ValidateAnnotations`.
pub fn validate_annotations(annotations: &Value, field: &Path, errors: &mut Errors) {
    let mut bytes = 0;
    for (key, value) in annotations.as_object().into_iter().flatten() {
        // Annotation keys may have upper-case prefixes, so the rule is applied to the lower-case key.
        let messages = if key.bytes().any(|b| b.is_ascii_uppercase()) {
            kuorum_schema::names::validate_label_key(&key.to_lowercase())
        } else {
            kuorum_schema::names::validate_label_key(key)
        };
        for msg in messages {
            errors.push(FieldError::invalid(field, &key.as_str().into(), &msg));
        }
        bytes += key.len() + value.as_str().map_or(0, str::len);
    }

    if bytes > ANNOTATIONS_BYTES_MAX {
        errors.push(FieldError::too_long(field, ANNOTATIONS_BYTES_MAX));
    }
}

/// Upstream: `ValidateOwnerReferences`.
fn validate_owner_references(owners: Items<&OwnerReference>, field: &Path, features: Features, errors: &mut Errors) {
    let mut controller: Option<String> = None;
    for (i, owner) in owners.iter().enumerate() {
        let indexed = field.index(i);
        validate_owner(
            owner,
            if features.has(Change::REQUIRED_META_FIELDS) {
                &indexed
            } else {
                field
            },
            features,
            errors,
        );

        if owner.controller() == Some(true) {
            let this = format!("{}/{}", owner.kind(), owner.name());
            match &controller {
                Some(_) if errors.is_full() => return,
                Some(first) => {
                    let all: Vec<String> = owners.iter().map(struct_as_json).collect();
                    let detail = format!(
                        "Only one reference can have Controller set to true. Found \"true\" in references for {first} and {this}"
                    );
                    errors.push(FieldError::invalid_rendered(field, &format!("[{}]", all.join(",")), &detail));
                }
                None => controller = Some(this),
            }
        }
    }
}

/// Upstream: `validateOwnerReference`.
fn validate_owner(owner: &OwnerReference, field: &Path, features: Features, errors: &mut Errors) {
    let reports_required = features.has(Change::REQUIRED_META_FIELDS);
    let empty = |key: &'static str| match reports_required {
        true => FieldError::required(field.child(key), "must not be empty"),
        false => FieldError::invalid(field.child(key), &"".into(), "must not be empty"),
    };

    let api_version = owner.api_version();
    let (group, version) = match api_version.split_once('/') {
        Some((_, version)) if version.contains('/') => ("", ""),
        Some((group, version)) => (group, version),
        None => ("", api_version),
    };

    if reports_required && api_version.is_empty() {
        errors.push(empty("apiVersion"));
    } else if version.is_empty() {
        let detail = if reports_required {
            "must be <group>/<version> or <version>"
        } else {
            "version must not be empty"
        };
        errors.push(FieldError::invalid(field.child(OwnerReference::API_VERSION), &api_version.into(), detail));
    }

    for (key, value) in [("kind", owner.kind()), ("name", owner.name()), ("uid", owner.uid())] {
        if value.is_empty() {
            errors.push(empty(key));
        }
    }

    if (group, version, owner.kind()) == ("", "v1", "Event") {
        let detail = "/v1, Kind=Event is disallowed from being an owner";
        errors.push(FieldError::invalid_rendered(field, &struct_as_json(owner), detail));
    }
}

/// Upstream: `ValidateFinalizers`.
fn validate_finalizers(finalizers: Items<&str>, field: &Path, errors: &mut Errors) {
    for name in finalizers {
        for msg in kuorum_schema::names::validate_qualified_name(name) {
            errors.push(FieldError::invalid(field, &name.into(), &msg));
        }
    }

    if finalizers.contains("orphan") && finalizers.contains("foregroundDeletion") {
        let detail = "finalizer orphan and foregroundDeletion cannot be both set";
        errors.push(FieldError::invalid(field, finalizers.raw(), detail));
    }
}

/// Warns about unqualified finalizers that were added to a custom resource.
pub fn finalizer_warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    let before: HashSet<&str> = old.into_iter().flat_map(|old| object_meta(old).finalizers()).collect();
    let mut names: Vec<&str> = object_meta(new)
        .finalizers()
        .iter()
        .filter(|name| !before.contains(name))
        .collect();
    names.retain(|name| !name.contains('/') && !STANDARD_FINALIZERS.contains(name));
    names.sort_unstable();

    let warning = |name: &str| {
        let missing = if name.contains('.') { " including a path (/)" } else { "" };
        format!(
            "metadata.finalizers: {name:?}: prefer a domain-qualified finalizer name{missing} to avoid accidental \
             conflicts with other finalizer writers"
        )
    };
    names.into_iter().map(warning).collect()
}

/// Requires an unqualified finalizer to be a standard one. Upstream: `validateKubeFinalizerName`.
pub fn validate_standard_finalizers(meta: &ObjectMeta, errors: &mut Errors) {
    let field = Path::new("metadata.finalizers");
    for (i, name) in meta.finalizers().iter().enumerate() {
        if !name.contains('/') && !STANDARD_FINALIZERS.contains(&name) {
            let detail = "name is neither a standard finalizer name nor is it fully qualified";
            errors.push(FieldError::invalid(field.index(i), &name.into(), detail));
        }
    }
}

/// Upstream: `ValidateManagedFields`.
pub fn validate_managed_fields(
    entries: Items<&ManagedFieldsEntry>,
    field: &Path,
    features: Features,
    errors: &mut Errors,
) {
    for (i, entry) in entries.iter().enumerate() {
        let field = field.index(i);
        let operation = entry.operation();
        if features.has(Change::REQUIRED_META_FIELDS) {
            match operation {
                "" => {
                    errors.push(FieldError::required(field.child(ManagedFieldsEntry::OPERATION), "must not be empty"))
                }
                _ => one_of(entry, ManagedFieldsEntry::OPERATION, &["Apply", "Update"], &field, errors),
            }
        } else if !matches!(operation, "Apply" | "Update") {
            let detail = "must be `Apply` or `Update`";
            errors.push(FieldError::invalid(field.child(ManagedFieldsEntry::OPERATION), &operation.into(), detail));
        }

        let kind = entry.fields_type();
        if !matches!(kind, "" | "FieldsV1") {
            errors.push(FieldError::invalid(
                field.child(ManagedFieldsEntry::FIELDS_TYPE),
                &kind.into(),
                "must be `FieldsV1`",
            ));
        }

        let manager = entry.manager();
        if manager.len() > MANAGER_BYTES_MAX {
            errors.push(FieldError::too_long(field.child(ManagedFieldsEntry::MANAGER), MANAGER_BYTES_MAX));
        }

        errors.extend(manager.char_indices().filter(|(_, c)| c.is_control()).map(|(offset, c)| {
            let detail = format!("invalid character U+{:04X} (at position {offset})", c as u32);
            FieldError::invalid(field.child(ManagedFieldsEntry::MANAGER), &manager.into(), &detail)
        }));
        if entry.subresource().len() > SUBRESOURCE_BYTES_MAX {
            errors.push(FieldError::too_long(field.child(ManagedFieldsEntry::SUBRESOURCE), SUBRESOURCE_BYTES_MAX));
        }
    }
}

/// Upstream: `ValidateNoNewFinalizers`.
fn validate_no_new_finalizers(new: &ObjectMeta, old: &ObjectMeta, errors: &mut Errors) {
    let before: HashSet<&str> = old.finalizers().iter().collect();
    let mut added: Vec<&str> = new.finalizers().iter().filter(|f| !before.contains(f)).collect();
    if !added.is_empty() {
        added.sort_unstable();
        added.dedup();
        let list: Vec<String> = added.into_iter().map(quote).collect();
        let detail = format!(
            "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
            list.join(", ")
        );
        errors.push(FieldError::forbidden("metadata.finalizers", &detail));
    }
}

/// Restores the system-owned metadata that a request omitted or may not change.
pub fn prepare_update(new: &mut Value, old: &Value) {
    let before = object_meta(old);
    let meta = object_meta_mut(new);
    meta.generation_mut().copy_from(before);
    meta.creation_timestamp_mut().copy_from(before);
    if meta.uid().is_empty() {
        meta.uid_mut().copy_from(before);
    }

    if before.deletion_timestamp().is_some() {
        meta.deletion_timestamp_mut().copy_from(before);
    }
    if before.deletion_grace_period_seconds().is_some() && meta.deletion_grace_period_seconds().is_none() {
        meta.deletion_grace_period_seconds_mut().copy_from(before);
    }
}

/// Gives `new` the generation after that of `old`. The client chooses the first one of some kinds, so it may wrap.
pub fn bump_generation(new: &mut Value, old: &Value) {
    object_meta_mut(new)
        .generation_mut()
        .set(object_meta(old).generation().wrapping_add(1));
}

/// Restores labels, annotations, owners and finalizers on a status update. Upstream: `ResetObjectMetaForStatus`.
pub fn reset_for_status(new: &mut Value, old: &Value) {
    let meta = object_meta_mut(new);
    let before = object_meta(old);
    for key in [
        ObjectMeta::DELETION_TIMESTAMP,
        ObjectMeta::GENERATION,
        ObjectMeta::SELF_LINK,
        ObjectMeta::LABELS,
        ObjectMeta::ANNOTATIONS,
        ObjectMeta::FINALIZERS,
        ObjectMeta::OWNER_REFERENCES,
    ] {
        meta.set_member(key, before[key].clone());
    }
}

/// Runs [`reset_for_status`] if the write is one to `/status`.
pub fn reset_status_metadata(new: &mut Value, old: &Value, subresource: &str) {
    if subresource == "status" {
        reset_for_status(new, old);
    }
}

/// Removes exact duplicates from the owner references and returns their UIDs, formatted for a warning. Upstream:
/// `dedupOwnerReferences`.
pub fn dedup_owner_references(object: &mut Value) -> Option<String> {
    if object_meta(object).owner_references().len() < 2 {
        return None;
    }

    let mut repeated = Vec::new();
    let mut seen: HashSet<Value> = HashSet::new();
    object_meta_mut(object).owner_references_mut().retain(|owner| {
        let is_new = seen.insert(owner.to_value());
        if !is_new {
            repeated.push(owner.uid().to_owned());
        }
        is_new
    });
    if repeated.is_empty() { None } else { Some(repeated.join(", ")) }
}

/// Compares labels, for kinds whose generation depends on them.
pub fn labels_equal(a: &Value, b: &Value) -> bool {
    object_meta(a).labels() == object_meta(b).labels()
}

#[cfg(test)]
mod tests;
