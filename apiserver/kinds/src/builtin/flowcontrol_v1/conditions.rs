//! Validation of flow control status conditions, whose types must be non-empty and unique.

use std::collections::HashSet;

use kuorum_schema::api::flowcontrol_v1::{FlowSchema, FlowSchemaCondition};

use crate::field::{Errors, FieldError};
use crate::path::Path;

/// Upstream: `ValidateFlowSchemaStatus`, `ValidatePriorityLevelConfigurationStatus`.
pub fn validate(object: &FlowSchema) -> Errors {
    let mut errors = Errors::new();
    let list = Path::new("status.conditions");
    let conditions = object.status().conditions();
    let mut seen = HashSet::new();

    for (i, condition) in conditions.iter().enumerate() {
        let kind = condition.r#type();
        let path = list.index(i);
        let field_path = path.child(FlowSchemaCondition::TYPE);
        if !seen.insert(kind) {
            errors.push(FieldError::duplicate(field_path, &kind.into()));
        }
        if kind.is_empty() {
            errors.push(FieldError::required(field_path, ""));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::{Value, json};

    #[test]
    fn condition_types_are_unique() {
        for (types, error_count) in [(&["A", "B"][..], 0), (&["A", "A"], 1), (&[""], 1)] {
            let conditions: Vec<Value> = types.iter().map(|kind| json!({"type": kind})).collect();
            assert_eq!(
                validate(FlowSchema::of(&json!({"status": {"conditions": conditions}}))).len(),
                error_count,
                "{types:?}"
            );
        }
    }
}
