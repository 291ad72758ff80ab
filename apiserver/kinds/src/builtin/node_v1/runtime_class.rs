//! Defaulting, validation, warnings and table printer for RuntimeClass.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::node_v1::RuntimeClass;

use crate::builtin::core_v1::node_labels;
use crate::field::{Errors, FieldError};
use crate::hooks::{Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::resources;
use crate::table::{self, AGE, NAME};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    validate_create: Some(|class, _| validate(RuntimeClass::of(class))),
    warnings: Some(|class, _| warnings(RuntimeClass::of(class))),
    validate_update: Some(|new, old, _| validate_update(RuntimeClass::of(new), RuntimeClass::of(old))),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    table: Some(TABLE),
    ..Hooks::NONE
};

const TABLE: TablePrinter = TablePrinter::new(
    // kube-apiserver leaves this column's description empty.
    &[NAME, table::column("Handler", "string", ""), AGE],
    |class, now| vec![table::name(class), RuntimeClass::of(class).handler().into(), table::age(class, now)],
);

fn default(class: &mut Value) {
    if let Some(overhead) = RuntimeClass::of_mut(class).overhead_mut().existing() {
        resources::round_up(overhead.pod_fixed_mut().raw());
    }
}

/// Warns about deprecated node labels. Upstream: `GetWarningsForRuntimeClass`.
fn warnings(class: &RuntimeClass) -> Vec<String> {
    class
        .scheduling()
        .node_selector()
        .keys()
        .filter_map(node_labels::deprecation_message)
        .map(|message| format!("scheduling.nodeSelector: {message}"))
        .collect()
}

/// Upstream: `ValidateRuntimeClass`.
fn validate(class: &RuntimeClass) -> Errors {
    let mut errors = Errors::new();
    let handler = class.handler();
    if handler.is_empty() {
        errors.push(FieldError::required("handler", ""));
    } else {
        let messages = kuorum_schema::names::validate_dns1123_label(handler);
        crate::validators::invalid_each(Path::new("handler"), handler, messages, &mut errors);
    }
    let overhead = class.overhead().pod_fixed().raw();
    crate::pod_template::validate::validate_overhead(overhead, &Path::new("overhead"), &mut errors);
    let scheduling = Path::new("scheduling");
    let selector = class.scheduling().node_selector().raw();
    crate::metadata::validate_labels(selector, &scheduling.child("nodeSelector"), &mut errors);
    let tolerations = class.scheduling().tolerations();
    let list = scheduling.child("tolerations");
    crate::pod_template::validate::validate_tolerations(tolerations.as_slice(), false, &list, &mut errors);
    let mut seen = HashSet::new();
    for (i, toleration) in tolerations.iter().enumerate() {
        if !seen.insert([toleration.key(), toleration.operator(), toleration.value(), toleration.effect()]) {
            let rendered = crate::internal::render("Toleration", toleration);
            errors.push(FieldError::duplicate_rendered(list.index(i), &rendered));
        }
    }
    errors
}

/// Upstream: `ValidateRuntimeClassUpdate`.
fn validate_update(new: &RuntimeClass, old: &RuntimeClass) -> Errors {
    let mut errors = Errors::new();
    if new.handler() != old.handler() {
        errors.push(FieldError::invalid("handler", &new[RuntimeClass::HANDLER], "field is immutable"));
    }
    errors
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn handler_must_be_a_dns_label() {
        for (class, message) in [
            (json!({}), "Required value"),
            (json!({"handler": "a.b"}), "Invalid value: \"a.b\": must not contain dots"),
        ] {
            let errors = validate(RuntimeClass::of(&class));
            assert!(matches!(&errors[..], [error] if error.message.starts_with(message)), "{errors:?}");
        }
    }
}
