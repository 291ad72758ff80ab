//! Defaulting, validation, warnings and table printer for StorageClass.

use std::collections::{HashMap, HashSet};

use kuorum_schema::Value;

use crate::builtin::core_v1::node_labels;
use crate::field::{Errors, FieldError};
use crate::hooks::{Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME};
use crate::value::{flag, get, is_set, items, set_default, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    validate_create: Some(|class, _| validate(class)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    warnings: Some(warnings),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    ..Hooks::NONE
};

/// The GA and beta annotations that mark the default class.
pub const DEFAULT_ANNOTATIONS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

const CLASS: &str = "io.k8s.api.storage.v1.StorageClass";

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        table::field("Provisioner", "string", CLASS, "provisioner"),
        table::field("ReclaimPolicy", "string", CLASS, "reclaimPolicy"),
        table::field("VolumeBindingMode", "string", CLASS, "volumeBindingMode"),
        table::field("AllowVolumeExpansion", "string", CLASS, "allowVolumeExpansion"),
        AGE,
    ],
    |class, now| {
        let or = |path: &str, default: &'static str| match text(class, path) {
            "" => Value::from(default),
            value => value.into(),
        };
        let name = text(class, "metadata.name");
        let name = if is_default(class) { format!("{name} (default)") } else { name.to_owned() };
        vec![
            name.into(),
            text(class, "provisioner").into(),
            or("reclaimPolicy", "Delete"),
            or("volumeBindingMode", "Immediate"),
            flag(class, "allowVolumeExpansion").into(),
            table::age(class, now),
        ]
    },
);

/// Returns whether this is the default class. Upstream: `IsDefaultAnnotation`.
pub fn is_default(class: &Value) -> bool {
    let annotations = get(class, "metadata.annotations");
    DEFAULT_ANNOTATIONS.iter().any(|key| annotations.get(key).is_some_and(|value| value == "true"))
}

/// Upstream: `SetDefaults_StorageClass`.
fn default(class: &mut Value) {
    set_default(class, "reclaimPolicy", "Delete");
    set_default(class, "volumeBindingMode", "Immediate");
}

/// Warns about deprecated node labels. Upstream: `GetWarningsForStorageClass`.
fn warnings(class: &Value, _: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (i, term) in items(class, "allowedTopologies").iter().enumerate() {
        for (j, requirement) in items(term, "matchLabelExpressions").iter().enumerate() {
            if let Some(message) = node_labels::deprecation_message(text(requirement, "key")) {
                warnings.push(format!("allowedTopologies[{i}].matchLabelExpressions[{j}].key: {message}"));
            }
        }
    }
    warnings
}

/// Upstream: `ValidateStorageClass`.
fn validate(class: &Value) -> Errors {
    let mut errors = Errors::new();
    let root = Path::new("provisioner");
    if text(class, "provisioner").is_empty() {
        errors.push(FieldError::required(root, ""));
    } else {
        let name = text(class, "provisioner");
        let messages = kuorum_schema::names::validate_qualified_name(&name.to_lowercase());
        crate::validators::invalid_each(root, name, messages, &mut errors);
    }
    super::validate_parameters(class, &mut errors);
    let policy = text(class, "reclaimPolicy");
    if !policy.is_empty() && !["Delete", "Retain"].contains(&policy) {
        errors.push(FieldError::not_supported("reclaimPolicy", &policy.into(), &["Delete", "Retain"]));
    }
    let (modes, mode) = (["Immediate", "WaitForFirstConsumer"], text(class, "volumeBindingMode"));
    if !modes.contains(&mode) {
        errors.push(FieldError::not_supported("volumeBindingMode", &mode.into(), &modes));
    }
    validate_allowed_topologies(class, &mut errors);
    errors
}

/// Requires non-empty, distinct values per label and no duplicate terms. Upstream: `validateAllowedTopologies`.
fn validate_allowed_topologies(class: &Value, errors: &mut Errors) {
    let list = Path::new("allowedTopologies");
    let terms = items(class, "allowedTopologies");
    let normalize = |term: &Value| {
        let mut labels: Vec<(String, Vec<String>)> = items(term, "matchLabelExpressions")
            .iter()
            .map(|requirement| {
                let values = items(requirement, "values").iter().filter_map(Value::as_str).map(str::to_owned);
                let mut values: Vec<String> = values.collect();
                values.sort();
                values.dedup();
                (text(requirement, "key").to_owned(), values)
            })
            .collect();
        labels.sort();
        labels
    };
    let mut counts: HashMap<_, usize> = HashMap::new();
    for (i, term) in terms.iter().enumerate() {
        let path = list.index(i);
        let expressions_path = path.child("matchLabelExpressions");
        let requirements = items(term, "matchLabelExpressions");
        let mut keys = HashSet::new();
        for (j, requirement) in requirements.iter().enumerate() {
            let path = expressions_path.index(j);
            let values = items(requirement, "values");
            let values_path = path.child("values");
            if values.is_empty() {
                errors.push(FieldError::required(values_path, ""));
            }
            let mut seen = HashSet::new();
            for (k, value) in values.iter().enumerate().filter(|(_, value)| !seen.insert(*value)) {
                errors.push(FieldError::duplicate(values_path.index(k), value));
            }
            let key = text(requirement, "key");
            crate::metadata::validate_label_name(key, &path.child("key"), errors);
            if !keys.insert(key) {
                errors.push(FieldError::duplicate(path.child("key"), &key.into()));
            }
        }
        let earlier = counts.entry(normalize(term)).or_default();
        errors.extend((0..*earlier).map(|_| FieldError::duplicate(expressions_path, &"".into())));
        *earlier += 1;
    }
}

/// Upstream: `ValidateStorageClassUpdate`.
fn validate_update(new: &Value, old: &Value) -> Errors {
    let mut errors = Errors::new();
    let unset = |key: &str| !is_set(new, key) && !is_set(old, key);
    for key in ["parameters", "provisioner", "reclaimPolicy", "volumeBindingMode"] {
        if get(new, key) != get(old, key) && !unset(key) {
            errors.push(FieldError::invalid(key, get(new, key), "field is immutable"));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn deprecated_labels_produce_warnings() {
        let class = json!({"allowedTopologies": [{"matchLabelExpressions": [
            {"key": "topology.kubernetes.io/zone", "values": ["a"]},
            {"key": "failure-domain.beta.kubernetes.io/zone", "values": ["a"]},
        ]}]});
        assert_eq!(
            warnings(&class, None),
            [
                "allowedTopologies[0].matchLabelExpressions[1].key: deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead"
            ]
        );
    }
}
