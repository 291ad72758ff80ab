//! Defaulting, validation, warnings and table printer for StorageClass.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use kuorum_schema::api::core_v1::{TopologySelectorLabelRequirement, TopologySelectorTerm};
use kuorum_schema::api::storage_v1::StorageClass;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;

use crate::equality::{equal_field, identical_field};
use crate::field::{Errors, FieldError, Origin};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::node_labels;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<StorageClass> = Hooks {
    default: Some(default),
    validate_create: Some(|class, _| validate(class)),
    validate_update: Some(|new, old, context| validate_update(new, old, context.features)),
    warnings: Some(warnings),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    ..Hooks::NONE
};

/// The GA and beta annotations that mark the default class.
pub const DEFAULT_ANNOTATIONS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

const CLASS: &str = "io.k8s.api.storage.v1.StorageClass";

const TABLE: TablePrinter<StorageClass> = TablePrinter::new(
    &[
        NAME,
        table::field("Provisioner", "string", CLASS, "provisioner"),
        table::field("ReclaimPolicy", "string", CLASS, "reclaimPolicy"),
        table::field("VolumeBindingMode", "string", CLASS, "volumeBindingMode"),
        table::field("AllowVolumeExpansion", "string", CLASS, "allowVolumeExpansion"),
        AGE,
    ],
    |class, now| {
        let or = |value: Option<&str>, default: &str| value.filter(|value| !value.is_empty()).unwrap_or(default).into();
        vec![
            table::class_name(class, is_default(class)),
            class.provisioner().into(),
            or(class.reclaim_policy(), "Delete"),
            or(class.volume_binding_mode(), "Immediate"),
            class.allow_volume_expansion().unwrap_or(false).into(),
            table::age(class, now),
        ]
    },
);

/// Returns whether this is the default class. Upstream: `IsDefaultAnnotation`.
pub fn is_default(class: &StorageClass) -> bool {
    let annotations = class.metadata().annotations();
    DEFAULT_ANNOTATIONS.iter().any(|key| annotations.get(key) == Some("true"))
}

/// Upstream: `SetDefaults_StorageClass`.
fn default(class: &mut StorageClass) {
    class.reclaim_policy_mut().set_default("Delete");
    class.volume_binding_mode_mut().set_default("Immediate");
}

/// Warns about deprecated node labels. Upstream: `GetWarningsForStorageClass`.
fn warnings(class: &StorageClass, _: Option<&StorageClass>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (i, term) in class.allowed_topologies().iter().enumerate() {
        for (j, requirement) in term.match_label_expressions().iter().enumerate() {
            if let Some(message) = node_labels::deprecation_message(requirement.key()) {
                warnings.push(format!("allowedTopologies[{i}].matchLabelExpressions[{j}].key: {message}"));
            }
        }
    }
    warnings
}

/// Upstream: `ValidateStorageClass`.
fn validate(class: &StorageClass) -> Errors {
    let mut errors = Errors::new();
    super::validate_provisioner(class.provisioner(), Path::root(StorageClass::PROVISIONER), &mut errors);
    super::validate_parameters(class.parameters(), &mut errors);

    let policy = class.reclaim_policy().unwrap_or_default();
    if !policy.is_empty() && !["Delete", "Retain"].contains(&policy) {
        errors.push(FieldError::not_supported(
            Path::root(StorageClass::RECLAIM_POLICY),
            &policy.into(),
            &["Delete", "Retain"],
        ));
    }

    let modes = ["Immediate", "WaitForFirstConsumer"];
    let mode = class.volume_binding_mode().unwrap_or_default();
    if !modes.contains(&mode) {
        errors.push(FieldError::not_supported(Path::root(StorageClass::VOLUME_BINDING_MODE), &mode.into(), &modes));
    }
    validate_allowed_topologies(class, &mut errors);
    errors
}

/// Requires non-empty, distinct values per label and no duplicate terms. Upstream: `validateAllowedTopologies`.
fn validate_allowed_topologies(class: &StorageClass, errors: &mut Errors) {
    let list = Path::root(StorageClass::ALLOWED_TOPOLOGIES);
    let terms = class.allowed_topologies();
    // Upstream also compares each term with as many empty ones as there are terms.
    let mut counts = HashMap::from([(BTreeMap::new(), terms.len())]);

    for (i, term) in terms.iter().enumerate() {
        let path = list.index(i);
        let expressions_path = path.child(TopologySelectorTerm::MATCH_LABEL_EXPRESSIONS);
        let requirements = term.match_label_expressions();
        let mut keys = HashSet::new();

        for (j, requirement) in requirements.iter().enumerate() {
            let path = expressions_path.index(j);
            let values = requirement.values();
            let values_path = path.child(TopologySelectorLabelRequirement::VALUES);
            if values.is_empty() {
                errors.push(FieldError::required(values_path, ""));
            }

            let mut seen = HashSet::new();
            for (k, value) in values.iter().enumerate().filter(|(_, value)| !seen.insert(*value)) {
                errors.push(FieldError::duplicate(values_path.index(k), &value.into()));
            }

            let key = requirement.key();
            crate::metadata::validate_label_name(key, &path.child(TopologySelectorLabelRequirement::KEY), errors);
            if !keys.insert(key) {
                errors.push(FieldError::duplicate(path.child(TopologySelectorLabelRequirement::KEY), &key.into()));
            }
        }

        let labels = requirements
            .iter()
            .map(|label| (label.key(), BTreeSet::from_iter(label.values())));
        let earlier = counts.entry(labels.collect()).or_default();
        errors.extend((0..*earlier).map(|_| FieldError::duplicate(expressions_path, &"".into())));
        *earlier += 1;
    }
}

/// Upstream: `ValidateStorageClassUpdate`.
fn validate_update(new: &StorageClass, old: &StorageClass, features: Features) -> Errors {
    let is_unchanged = if features.has(Change::EMPTY_STORAGE_CLASS_PARAMETERS) {
        equal_field
    } else {
        identical_field
    };

    let mut errors = Errors::new();
    for key in [
        StorageClass::PARAMETERS,
        StorageClass::PROVISIONER,
        StorageClass::RECLAIM_POLICY,
        StorageClass::VOLUME_BINDING_MODE,
    ] {
        if !is_unchanged(new, old, key) {
            let error = match key {
                StorageClass::PROVISIONER => {
                    FieldError::invalid(key.as_str(), &new.provisioner().into(), "field is immutable")
                }
                _ => FieldError::invalid_named(key.as_str(), new.as_sent(key), "field is immutable"),
            };
            errors.push(error.with_origin(Origin::Change));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::features::Release;
    use kuorum_schema::json;

    #[test]
    fn deprecated_labels_produce_warnings() {
        let class = json!({"allowedTopologies": [{"matchLabelExpressions": [
            {"key": "topology.kubernetes.io/zone", "values": ["a"]},
            {"key": "failure-domain.beta.kubernetes.io/zone", "values": ["a"]},
        ]}]});
        assert_eq!(
            warnings(StorageClass::of(&class), None),
            [
                "allowedTopologies[0].matchLabelExpressions[1].key: deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead"
            ]
        );
    }

    #[test]
    fn empty_parameters_are_a_change_before_1_36() {
        let new = json!({"parameters": {}});
        let old = json!({});
        for (minor, errors) in [(35, 1), (36, 0)] {
            let features = Features::defaults(Release::new(minor));
            assert_eq!(validate_update(StorageClass::of(&new), StorageClass::of(&old), features).len(), errors);
        }
    }
}
