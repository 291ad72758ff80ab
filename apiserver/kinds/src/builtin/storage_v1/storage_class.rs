//! StorageClass.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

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
    validate_update: Some(|new, old, _| validate_change(new, old)),
    warnings: Some(warnings),
    table: Some(TABLE),
    update_passes: &[Pass::Create, Pass::Fields, Pass::Update],
    ..Hooks::NONE
};

/// Marks the class that claims without one get; the second is the name of beta days.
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

/// Whether claims without a class get this one.
pub fn is_default(class: &Value) -> bool {
    let annotations = get(class, "metadata.annotations");
    DEFAULT_ANNOTATIONS.iter().any(|key| annotations.get(key).is_some_and(|value| value == "true"))
}

fn default(class: &mut Value) {
    set_default(class, "reclaimPolicy", "Delete");
    set_default(class, "volumeBindingMode", "Immediate");
}

/// Labels that nodes do not have any more.
fn warnings(class: &Value, _: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (i, term) in items(class, "allowedTopologies").iter().enumerate() {
        for (j, requirement) in items(term, "matchLabelExpressions").iter().enumerate() {
            if let Some(message) = node_labels::deprecation(text(requirement, "key")) {
                warnings.push(format!("allowedTopologies[{i}].matchLabelExpressions[{j}].key: {message}"));
            }
        }
    }
    warnings
}

fn validate(class: &Value) -> Errors {
    let mut errors = Errors::new();
    let root = Path::new("provisioner");
    if text(class, "provisioner").is_empty() {
        errors.push(FieldError::required(root, ""));
    } else {
        let name = text(class, "provisioner");
        let complaints = kuorum_schema::names::qualified_name(&name.to_lowercase());
        crate::rules::invalid_each(root, name, complaints, &mut errors);
    }
    super::parameters(class, &mut errors);
    let policy = text(class, "reclaimPolicy");
    if !policy.is_empty() && !["Delete", "Retain"].contains(&policy) {
        errors.push(FieldError::not_supported("reclaimPolicy", &policy.into(), &["Delete", "Retain"]));
    }
    let (modes, mode) = (["Immediate", "WaitForFirstConsumer"], text(class, "volumeBindingMode"));
    if !modes.contains(&mode) {
        errors.push(FieldError::not_supported("volumeBindingMode", &mode.into(), &modes));
    }
    topologies(class, &mut errors);
    errors
}

/// Where volumes may be: terms that say something each, with the values of each label once.
fn topologies(class: &Value, errors: &mut Errors) {
    let list = Path::new("allowedTopologies");
    let terms = items(class, "allowedTopologies");
    let normal = |term: &Value| {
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
        let of_term = path.child("matchLabelExpressions");
        let requirements = items(term, "matchLabelExpressions");
        let mut keys = HashSet::new();
        for (j, requirement) in requirements.iter().enumerate() {
            let path = of_term.index(j);
            let values = items(requirement, "values");
            let of_values = path.child("values");
            if values.is_empty() {
                errors.push(FieldError::required(of_values, ""));
            }
            let mut seen = HashSet::new();
            for (k, value) in values.iter().enumerate().filter(|(_, value)| !seen.insert(*value)) {
                errors.push(FieldError::duplicate(of_values.index(k), value));
            }
            let key = text(requirement, "key");
            crate::metadata::validate_label_name(key, &path.child("key"), errors);
            if !keys.insert(key) {
                errors.push(FieldError::duplicate(path.child("key"), &key.into()));
            }
        }
        let earlier = counts.entry(normal(term)).or_default();
        errors.extend((0..*earlier).map(|_| FieldError::duplicate(of_term, &"".into())));
        *earlier += 1;
    }
}

fn validate_change(new: &Value, old: &Value) -> Errors {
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
    use serde_json::json;

    #[test]
    fn old_labels_are_warned_about() {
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
