//! The mandatory flow control objects (`exempt` and `catch-all`), whose specs are fixed.

use std::sync::LazyLock;

use kuorum_schema::api::flowcontrol_v1::{
    FlowDistinguisherMethod, FlowSchema, FlowSchemaSpec, GroupSubject, LimitResponse,
    LimitedPriorityLevelConfiguration, NonResourcePolicyRule, PolicyRulesWithSubjects, PriorityLevelConfiguration,
    PriorityLevelConfigurationReference, PriorityLevelConfigurationSpec, ResourcePolicyRule, Subject,
};
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, json, object};

use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::path::Path;

static SCHEMAS: LazyLock<[(&str, Value); 2]> = LazyLock::new(|| {
    let group = |name: &str| object!(Subject { KIND: "Group", GROUP: GroupSubject { NAME: name } });
    let everything = |subjects: Value| {
        json!([object!(PolicyRulesWithSubjects {
            SUBJECTS: subjects,
            RESOURCE_RULES: [ResourcePolicyRule {
                VERBS: ["*"],
                API_GROUPS: ["*"],
                RESOURCES: ["*"],
                CLUSTER_SCOPE: true,
                NAMESPACES: ["*"],
            }],
            NON_RESOURCE_RULES: [NonResourcePolicyRule { VERBS: ["*"], NON_RESOURCE_URLS: ["*"] }],
        })])
    };

    let exempt = object!(FlowSchemaSpec {
        PRIORITY_LEVEL_CONFIGURATION: PriorityLevelConfigurationReference { NAME: "exempt" },
        MATCHING_PRECEDENCE: 1,
        RULES: everything(json!([group("system:masters")])),
    });

    let catch_all = object!(FlowSchemaSpec {
        PRIORITY_LEVEL_CONFIGURATION: PriorityLevelConfigurationReference { NAME: "catch-all" },
        MATCHING_PRECEDENCE: 10_000,
        DISTINGUISHER_METHOD: FlowDistinguisherMethod { TYPE: "ByUser" },
        RULES: everything(json!([group("system:unauthenticated"), group("system:authenticated")])),
    });
    [("exempt", exempt), ("catch-all", catch_all)]
});

static LEVELS: LazyLock<[(&str, Value); 2]> = LazyLock::new(|| {
    let catch_all = object!(PriorityLevelConfigurationSpec {
        TYPE: "Limited",
        LIMITED: LimitedPriorityLevelConfiguration {
            NOMINAL_CONCURRENCY_SHARES: 5,
            LENDABLE_PERCENT: 0,
            LIMIT_RESPONSE: LimitResponse { TYPE: "Reject" },
        },
    });
    [("exempt", object!(PriorityLevelConfigurationSpec { TYPE: "Exempt" })), ("catch-all", catch_all)]
});

fn mandatory_spec<'a>(all: &'a [(&str, Value)], name: &str) -> Option<&'a Value> {
    all.iter()
        .find(|(mandatory_name, _)| *mandatory_name == name)
        .map(|(_, spec)| spec)
}

/// Requires a mandatory FlowSchema to have its fixed spec.
pub fn validate_flow_schema(schema: &FlowSchema, errors: &mut Errors) {
    let Some(fixed) = mandatory_spec(&*SCHEMAS, schema.metadata().name()) else {
        return;
    };

    let spec = schema.spec();
    if !equal(spec, FlowSchemaSpec::of(fixed)) {
        let detail = format!("spec of '{}' must equal the fixed value", schema.metadata().name());
        errors.push(FieldError::invalid_rendered(
            Path::root(FlowSchema::SPEC),
            &crate::internal::render("FlowSchemaSpec", spec),
            &detail,
        ));
    }
}

/// Requires a mandatory PriorityLevelConfiguration to have its fixed spec, except for `spec.exempt`. Upstream:
/// `ValidateIfMandatoryPriorityLevelConfigurationObject`.
pub fn validate_priority_level(level: &PriorityLevelConfiguration, errors: &mut Errors) {
    let Some(fixed) = mandatory_spec(&*LEVELS, level.metadata().name()) else {
        return;
    };

    let spec = level.spec();
    let name = level.metadata().name();
    let mut compared = spec.to_value();
    let mut except = "";
    if name == "exempt" {
        except = " except the 'spec.exempt' field";
        PriorityLevelConfigurationSpec::of_mut(&mut compared).exempt_mut().remove();
    }

    if !equal(PriorityLevelConfigurationSpec::of(&compared), PriorityLevelConfigurationSpec::of(fixed)) {
        let detail = format!("spec of '{name}'{except} must equal the fixed value");
        errors.push(FieldError::invalid_rendered(
            Path::root(PriorityLevelConfiguration::SPEC),
            &crate::internal::render("PriorityLevelConfigurationSpec", spec),
            &detail,
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specs_of_mandatory_objects_are_fixed() {
        let flow_schema: fn(&Value, &mut Errors) =
            |schema, errors| validate_flow_schema(FlowSchema::of(schema), errors);
        let priority_level: fn(&Value, &mut Errors) =
            |level, errors| validate_priority_level(PriorityLevelConfiguration::of(level), errors);
        let first_error = |check: fn(&Value, &mut Errors), name: &str, spec: &Value| {
            let mut errors = Errors::new();
            check(&json!({"metadata": {"name": name}, "spec": spec}), &mut errors);
            errors.first().map(|error| error.message.clone())
        };
        for (name, spec) in SCHEMAS.iter() {
            assert_eq!(first_error(flow_schema, name, spec), None, "{name}");
            assert_eq!(first_error(flow_schema, "other", &json!({})), None);
        }

        let mut changed = SCHEMAS[0].1.clone();
        changed["matchingPrecedence"] = 3.into();
        let expected = concat!(
            r#"Invalid value: {"PriorityLevelConfiguration":{"Name":"exempt"},"MatchingPrecedence":3,"#,
            r#""DistinguisherMethod":null,"Rules":[{"Subjects":[{"Kind":"Group","User":null,"Group":{"Name":"#,
            r#""system:masters"},"ServiceAccount":null}],"ResourceRules":[{"Verbs":["*"],"APIGroups":["*"],"#,
            r#""Resources":["*"],"ClusterScope":true,"Namespaces":["*"]}],"NonResourceRules":[{"Verbs":["*"],"#,
            r#""NonResourceURLs":["*"]}]}]}: spec of 'exempt' must equal the fixed value"#
        );
        assert_eq!(first_error(flow_schema, "exempt", &changed).as_deref(), Some(expected));

        let lending = json!({"type": "Exempt", "exempt": {"nominalConcurrencyShares": 4, "lendablePercent": 9}});
        assert_eq!(first_error(priority_level, "exempt", &lending), None);

        let limited = json!({"type": "Limited", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}});
        let expected = concat!(
            r#"Invalid value: {"Type":"Limited","Limited":null,"Exempt":{"NominalConcurrencyShares":0,"LendablePercent":0}}: "#,
            "spec of 'exempt' except the 'spec.exempt' field must equal the fixed value"
        );
        assert_eq!(first_error(priority_level, "exempt", &limited).as_deref(), Some(expected));
        assert_eq!(first_error(priority_level, "catch-all", &LEVELS[1].1), None);
        assert!(first_error(priority_level, "catch-all", &json!({"type": "Limited"})).is_some());
    }
}
