//! Defaulting, validation, warnings and table printer for RuntimeClass.

use std::collections::HashSet;

use kuorum_schema::Value;

use crate::builtin::core_v1::node_labels;
use crate::field::{Errors, FieldError};
use crate::hooks::{Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::resources;
use crate::table::{self, AGE, NAME};
use crate::value::{entries, existing, get, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    validate_create: Some(|class, _| validate(class)),
    warnings: Some(|class, _| warnings(class)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    table: Some(TABLE),
    ..Hooks::NONE
};

const TABLE: TablePrinter = TablePrinter::new(
    // kube-apiserver leaves this column's description empty.
    &[NAME, table::column("Handler", "string", ""), AGE],
    |class, now| vec![table::name(class), text(class, "handler").into(), table::age(class, now)],
);

fn default(class: &mut Value) {
    if let Some(overhead) = existing(class, "overhead") {
        resources::round_up(existing(overhead, "podFixed"));
    }
}

/// Warns about deprecated node labels. Upstream: `GetWarningsForRuntimeClass`.
fn warnings(class: &Value) -> Vec<String> {
    entries(class, "scheduling.nodeSelector")
        .filter_map(|(label, _)| node_labels::deprecation_message(label))
        .map(|message| format!("scheduling.nodeSelector: {message}"))
        .collect()
}

/// Upstream: `ValidateRuntimeClass`.
fn validate(class: &Value) -> Errors {
    let mut errors = Errors::new();
    let handler = text(class, "handler");
    if handler.is_empty() {
        errors.push(FieldError::required("handler", ""));
    } else {
        let messages = kuorum_schema::names::validate_dns1123_label(handler);
        crate::validators::invalid_each(Path::new("handler"), handler, messages, &mut errors);
    }
    let overhead = get(class, "overhead.podFixed");
    crate::pod_template::validate::validate_overhead(overhead, &Path::new("overhead"), &mut errors);
    let scheduling = Path::new("scheduling");
    let selector = get(class, "scheduling.nodeSelector");
    crate::metadata::validate_labels(selector, &scheduling.child("nodeSelector"), &mut errors);
    let tolerations = crate::value::items(class, "scheduling.tolerations");
    let list = scheduling.child("tolerations");
    crate::pod_template::validate::validate_tolerations(tolerations, &list, &mut errors);
    let mut seen = HashSet::new();
    for (i, toleration) in tolerations.iter().enumerate() {
        if !seen.insert(["key", "operator", "value", "effect"].map(|key| text(toleration, key))) {
            let rendered = crate::internal::render("Toleration", toleration);
            errors.push(FieldError::duplicate_rendered(list.index(i), &rendered));
        }
    }
    errors
}

/// Upstream: `ValidateRuntimeClassUpdate`.
fn validate_update(new: &Value, old: &Value) -> Errors {
    let mut errors = Errors::new();
    if text(new, "handler") != text(old, "handler") {
        errors.push(FieldError::invalid("handler", get(new, "handler"), "field is immutable"));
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
            let errors = validate(&class);
            assert!(matches!(&errors[..], [error] if error.message.starts_with(message)), "{errors:?}");
        }
    }
}
