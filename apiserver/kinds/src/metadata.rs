//! Validation, update rules and warnings for `metadata`, common to all kinds. Upstream:
//! `apimachinery/pkg/api/validation`.

use std::collections::HashSet;

use kuorum_schema::Value;

use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::path::Path;
use crate::value::{self, entries, get, is_set, items, text};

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

/// Validates a new object's metadata with its kind's name and finalizer rules. Upstream: `ValidateObjectMeta`.
pub fn validate(object: &Value, namespaced: bool, hooks: &Hooks, errors: &mut Errors) {
    let meta = get(object, "metadata");
    validate_at(meta, &Path::new("metadata"), namespaced, hooks.validate_name, errors);
    if !hooks.allow_any_finalizer {
        validate_standard_finalizers(meta, errors);
    }
}

/// The generic metadata validation that applies to every stored object, whatever its kind.
pub fn validate_generic(object: &Value, namespaced: bool, errors: &mut Errors) {
    let rule: NameRule = |name, prefix| {
        if prefix {
            kuorum_schema::names::validate_path_segment_prefix(name)
        } else {
            kuorum_schema::names::validate_path_segment_name(name)
        }
    };
    validate_at(get(object, "metadata"), &Path::new("metadata"), namespaced, rule, errors);
}

/// Like [`validate`], for metadata at any path. Upstream: `ValidateObjectMetaAccessor`.
pub fn validate_at(meta: &Value, field: &Path, namespaced: bool, name_rule: NameRule, errors: &mut Errors) {
    let prefix = text(meta, "generateName");
    if !prefix.is_empty() {
        for msg in name_rule(prefix, true) {
            errors.push(FieldError::invalid(field.child("generateName"), &prefix.into(), &msg));
        }
    }
    let name = text(meta, "name");
    if name.is_empty() {
        errors.push(FieldError::required(field.child("name"), "name or generateName is required"));
    } else {
        for msg in name_rule(name, false) {
            errors.push(FieldError::invalid(field.child("name"), &name.into(), &msg));
        }
    }
    let namespace = text(meta, "namespace");
    if namespaced {
        if namespace.is_empty() {
            errors.push(FieldError::required(field.child("namespace"), ""));
        } else {
            for msg in kuorum_schema::names::validate_dns1123_label(namespace) {
                errors.push(FieldError::invalid(field.child("namespace"), &namespace.into(), &msg));
            }
        }
    } else if !namespace.is_empty() {
        errors.push(FieldError::forbidden(field.child("namespace"), "not allowed on this type"));
    }
    if value::int(meta, "generation").is_some_and(|g| g < 0) {
        let rendered = get(meta, "generation");
        errors.push(FieldError::invalid(field.child("generation"), rendered, "must be greater than or equal to 0"));
    }
    validate_labels(get(meta, "labels"), &field.child("labels"), errors);
    validate_annotations(get(meta, "annotations"), &field.child("annotations"), errors);
    validate_owner_references(items(meta, "ownerReferences"), &field.child("ownerReferences"), errors);
    validate_finalizers(get(meta, "finalizers"), &field.child("finalizers"), errors);
    validate_managed_fields(items(meta, "managedFields"), &field.child("managedFields"), errors);
}

/// Like [`validate_update`], but also rejects unknown unqualified finalizers if the kind does. Upstream:
/// `ValidateObjectMetaUpdate`.
pub fn validate_kind_update(new: &Value, old: &Value, hooks: &Hooks, errors: &mut Errors) {
    validate_update(new, old, errors);
    if !hooks.allow_any_finalizer {
        validate_standard_finalizers(get(new, "metadata"), errors);
    }
}

/// Validates the metadata of an object that replaces `old`. Upstream: `ValidateObjectMetaAccessorUpdate`.
pub fn validate_update(new: &Value, old: &Value, errors: &mut Errors) {
    let (new, old) = (get(new, "metadata"), get(old, "metadata"));
    if is_set(old, "deletionTimestamp") {
        validate_no_new_finalizers(new, old, errors);
    }
    let generation = |meta| value::int(meta, "generation").unwrap_or(0);
    if generation(new) < generation(old) {
        let rendered = generation(new).into();
        errors.push(FieldError::invalid("metadata.generation", &rendered, "must not be decremented"));
    }
    for key in ["name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        let (new, old) = (get(new, key), get(old, key));
        if new != old {
            errors.push(FieldError::invalid(format!("metadata.{key}"), new, "field is immutable"));
        }
    }
    validate_labels(get(new, "labels"), &Path::new("metadata.labels"), errors);
    validate_annotations(get(new, "annotations"), &Path::new("metadata.annotations"), errors);
    validate_owner_references(items(new, "ownerReferences"), &Path::new("metadata.ownerReferences"), errors);
    validate_managed_fields(items(new, "managedFields"), &Path::new("metadata.managedFields"), errors);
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
fn validate_owner_references(owners: &[Value], field: &Path, errors: &mut Errors) {
    let mut controller: Option<String> = None;
    for owner in owners {
        let api_version = text(owner, "apiVersion");
        let (group, version) = match api_version.split_once('/') {
            Some((_, version)) if version.contains('/') => ("", ""),
            Some((group, version)) => (group, version),
            None => ("", api_version),
        };
        if version.is_empty() {
            let rendered = api_version.into();
            errors.push(FieldError::invalid(field.child("apiVersion"), &rendered, "version must not be empty"));
        }
        for key in ["kind", "name", "uid"] {
            if !is_set(owner, key) {
                errors.push(FieldError::invalid(field.child(key), &"".into(), "must not be empty"));
            }
        }
        let kind = text(owner, "kind");
        if group.is_empty() && version == "v1" && kind == "Event" {
            let detail = format!("{group}/{version}, Kind={kind} is disallowed from being an owner");
            errors.push(FieldError::invalid_rendered(field, &render_owner(owner), &detail));
        }
        if value::flag(owner, "controller") {
            let this = format!("{kind}/{}", text(owner, "name"));
            match &controller {
                Some(_) if errors.is_full() => return,
                Some(first) => {
                    let all: Vec<String> = owners.iter().map(render_owner).collect();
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

/// Renders an owner reference as Go's JSON.
fn render_owner(owner: &Value) -> String {
    let mut parts = Vec::new();
    for (key, always) in [
        ("apiVersion", true),
        ("kind", true),
        ("name", true),
        ("uid", true),
        ("controller", false),
        ("blockOwnerDeletion", false),
    ] {
        match owner.get(key) {
            Some(value) => parts.push(format!("\"{key}\":{value}")),
            None if always => parts.push(format!("\"{key}\":\"\"")),
            None => {}
        }
    }
    format!("{{{}}}", parts.join(","))
}

/// Upstream: `ValidateFinalizers`.
fn validate_finalizers(finalizers: &Value, field: &Path, errors: &mut Errors) {
    let names = || finalizers.as_array().into_iter().flatten().filter_map(Value::as_str);
    for name in names() {
        for msg in kuorum_schema::names::validate_qualified_name(name) {
            errors.push(FieldError::invalid(field, &name.into(), &msg));
        }
    }
    if names().any(|n| n == "orphan") && names().any(|n| n == "foregroundDeletion") {
        let detail = "finalizer orphan and foregroundDeletion cannot be both set";
        errors.push(FieldError::invalid(field, finalizers, detail));
    }
}

/// Warns about unqualified finalizers that were added to a custom resource.
pub fn finalizer_warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    let before: HashSet<&Value> = old.into_iter().flat_map(|old| items(old, "metadata.finalizers")).collect();
    let added = items(new, "metadata.finalizers").iter().filter(|name| !before.contains(name));
    let mut names: Vec<&str> = added.filter_map(Value::as_str).collect();
    names.retain(|name| !name.contains('/') && !STANDARD_FINALIZERS.contains(name));
    names.sort_unstable();
    let advice = "prefer a domain-qualified finalizer name including a path (/) to avoid accidental conflicts with other \
                  finalizer writers";
    names.into_iter().map(|name| format!("metadata.finalizers: {name:?}: {advice}")).collect()
}

/// Requires an unqualified finalizer to be a standard one. Upstream: `validateKubeFinalizerName`.
fn validate_standard_finalizers(meta: &Value, errors: &mut Errors) {
    let field = Path::new("metadata.finalizers");
    for (i, name) in items(meta, "finalizers").iter().filter_map(Value::as_str).enumerate() {
        if !name.contains('/') && !STANDARD_FINALIZERS.contains(&name) {
            let detail = "name is neither a standard finalizer name nor is it fully qualified";
            errors.push(FieldError::invalid(field.index(i), &name.into(), detail));
        }
    }
}

/// Upstream: `ValidateManagedFields`.
fn validate_managed_fields(entries: &[Value], field: &Path, errors: &mut Errors) {
    for (i, entry) in entries.iter().enumerate() {
        let field = field.index(i);
        let operation = text(entry, "operation");
        if !matches!(operation, "Apply" | "Update") {
            let detail = "must be `Apply` or `Update`";
            errors.push(FieldError::invalid(field.child("operation"), &operation.into(), detail));
        }
        let kind = text(entry, "fieldsType");
        if !matches!(kind, "" | "FieldsV1") {
            errors.push(FieldError::invalid(field.child("fieldsType"), &kind.into(), "must be `FieldsV1`"));
        }
        let manager = text(entry, "manager");
        if manager.len() > MANAGER_BYTES_MAX {
            errors.push(FieldError::too_long(field.child("manager"), MANAGER_BYTES_MAX));
        }
        errors.extend(manager.char_indices().filter(|(_, c)| c.is_control()).map(|(offset, c)| {
            let detail = format!("invalid character U+{:04X} (at position {offset})", c as u32);
            FieldError::invalid(field.child("manager"), &manager.into(), &detail)
        }));
        if text(entry, "subresource").len() > SUBRESOURCE_BYTES_MAX {
            errors.push(FieldError::too_long(field.child("subresource"), SUBRESOURCE_BYTES_MAX));
        }
    }
}

/// Upstream: `ValidateNoNewFinalizers`.
fn validate_no_new_finalizers(new: &Value, old: &Value, errors: &mut Errors) {
    let before: HashSet<&Value> = items(old, "finalizers").iter().collect();
    let mut added: Vec<&str> =
        items(new, "finalizers").iter().filter(|f| !before.contains(f)).filter_map(Value::as_str).collect();
    if !added.is_empty() {
        added.sort_unstable();
        let list: Vec<String> = added.iter().map(|f| format!("{f:?}")).collect();
        let detail = format!(
            "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
            list.join(", ")
        );
        errors.push(FieldError::forbidden("metadata.finalizers", &detail));
    }
}

/// Restores the system-owned metadata that a request omitted or may not change.
pub fn prepare_update(new: &mut Value, old: &Value) {
    let before = get(old, "metadata");
    let Some(meta) = value::child(new, "metadata") else { return };
    value::copy_field(meta, before, "generation");
    value::copy_field(meta, before, "creationTimestamp");
    if !is_set(meta, "uid") {
        value::copy_field(meta, before, "uid");
    }
    if is_set(before, "deletionTimestamp") {
        value::copy_field(meta, before, "deletionTimestamp");
    }
    if is_set(before, "deletionGracePeriodSeconds") && !is_set(meta, "deletionGracePeriodSeconds") {
        value::copy_field(meta, before, "deletionGracePeriodSeconds");
    }
    value::remove(meta, "selfLink");
}

/// Restores labels, annotations, owners and finalizers on a status update. Upstream: `ResetObjectMetaForStatus`.
pub fn reset_for_status(new: &mut Value, old: &Value) {
    let before = get(old, "metadata");
    if let Some(meta) = value::child(new, "metadata") {
        for key in
            ["deletionTimestamp", "generation", "selfLink", "labels", "annotations", "finalizers", "ownerReferences"]
        {
            value::copy_field(meta, before, key);
        }
    }
}

/// Removes exact duplicates from the owner references and returns their UIDs, formatted for a warning. Upstream:
/// `dedupOwnerReferences`.
pub fn dedup_owner_references(object: &mut Value) -> Option<String> {
    if items(object, "metadata.ownerReferences").len() < 2 {
        return None;
    }
    let Some(Value::Array(owners)) = value::get_mut(object, "metadata.ownerReferences") else { return None };
    let mut repeated = Vec::new();
    let mut seen: HashSet<Value> = HashSet::new();
    owners.retain(|owner| {
        let is_new = seen.insert(owner.clone());
        if !is_new {
            repeated.push(text(owner, "uid").to_owned());
        }
        is_new
    });
    if repeated.is_empty() { None } else { Some(repeated.join(", ")) }
}

/// Compares labels, for kinds whose generation depends on them.
pub fn labels_equal(a: &Value, b: &Value) -> bool {
    entries(a, "metadata.labels").eq(entries(b, "metadata.labels"))
}

#[cfg(test)]
mod tests;
