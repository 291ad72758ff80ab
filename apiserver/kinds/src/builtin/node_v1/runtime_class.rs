//! Validation, warnings and table printer for RuntimeClass.

use std::collections::HashSet;

use kuorum_schema::api::node_v1::{RuntimeClass, Scheduling};

use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::node_labels;
use crate::path::Path;
use crate::pod_template::validate::{Comparisons, validate_tolerations};
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<RuntimeClass> = Hooks {
    validate_create: Some(|class, _| validate(class)),
    warnings: Some(|class, _| warnings(class)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    update_passes: &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate],
    table: Some(TABLE),
    allow_any_finalizer: true,
    ..Hooks::NONE
};

const TABLE: TablePrinter<RuntimeClass> = TablePrinter::new(
    // kube-apiserver leaves this column's description empty.
    &[NAME, table::column("Handler", "string", ""), AGE],
    |class, now| vec![table::name(class), class.handler().into(), table::age(class, now)],
);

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
        errors.push(FieldError::required(Path::root(RuntimeClass::HANDLER), ""));
    } else {
        let messages = kuorum_schema::names::validate_dns1123_label(handler);
        crate::validators::invalid_each(Path::root(RuntimeClass::HANDLER), handler, messages, &mut errors);
    }

    let overhead = class.overhead().pod_fixed().raw();
    crate::pod_template::validate::validate_overhead(overhead, &Path::root(RuntimeClass::OVERHEAD), &mut errors);
    let scheduling = Path::root(RuntimeClass::SCHEDULING);
    let selector = class.scheduling().node_selector().raw();
    crate::metadata::validate_labels(selector, &scheduling.child(Scheduling::NODE_SELECTOR), &mut errors);
    let tolerations = class.scheduling().tolerations();
    let list = scheduling.child(Scheduling::TOLERATIONS);
    validate_tolerations(tolerations, Comparisons::Forbidden, &list, &mut errors);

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
        errors.push(FieldError::invalid(
            Path::root(RuntimeClass::HANDLER),
            &new.handler().into(),
            "field is immutable",
        ));
    }
    errors
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use kuorum_schema::json;

    use super::*;

    #[test]
    fn handler_must_be_a_dns_label() {
        for (class, message) in [
            (json!({}), "Required value"),
            (json!({"handler": "a.b"}), "Invalid value: \"a.b\": must not contain dots"),
        ] {
            let errors = validate(RuntimeClass::of(&class));
            assert_matches!(&errors[..], [error] if error.message.starts_with(message), "{errors:?}");
        }
    }
}
