//! Tests each kind of rule, mostly on the types of gang scheduling. `builtin/tests/writes.yaml` has the cases in which
//! hand-written errors take part.

use kuorum_schema::features::{Gate, Release};
use kuorum_schema::{catalog, json};

use super::*;

fn messages(kind: &str, spec: Value, old_spec: Option<Value>, features: Features) -> Vec<String> {
    let schema = catalog().kind("scheduling.k8s.io", "v1beta1", kind).unwrap();
    let old = old_spec.map(|spec| json!({"spec": spec}));
    let mut errors = Errors::new();
    validate(&schema, &json!({"spec": spec}), old.as_ref(), features, &mut errors);
    errors.iter().map(FieldError::full_message).collect()
}

fn defaults() -> Features {
    Features::defaults(Release::new(37))
}

fn gang(name: &str, min_count: i64) -> Value {
    json!({"name": name, "schedulingPolicy": {"gang": {"minCount": min_count}}})
}

#[test]
fn a_new_object_is_checked_field_by_field() {
    let one = |template: Value| json!({"podGroupTemplates": [template]});
    for (spec, expected) in [
        (one(gang("a", 1)), ""),
        (
            json!({}),
            r#"spec: Invalid value: "": must specify one of: `podGroupTemplates`, `compositePodGroupTemplates`"#,
        ),
        (one(gang("", 1)), "[0].name: Required value"),
        (one(gang(&"a".repeat(64), 1)), "must be no more than 63 bytes"),
        (one(gang("a", 0)), "gang.minCount: Required value"),
        (one(gang("a", -1)), "gang.minCount: Invalid value: -1: must be greater than or equal to 1"),
        (
            one(json!({"name": "a", "schedulingPolicy": {"basic": {}, "gang": {"minCount": 1}}})),
            r#""{basic, gang}": must specify exactly one of: `basic`, `gang`"#,
        ),
        (json!({"podGroupTemplates": [gang("a", 1), gang("a", 2)]}), r#"[1]: Duplicate value: {"name":"a","#),
        (
            json!({"podGroupTemplates": vec![gang("", 0); 9]}),
            "podGroupTemplates: Too many: 9: must have at most 8 items",
        ),
    ] {
        let actual = messages("Workload", spec.clone(), None, defaults());
        assert!(
            actual.len() == usize::from(!expected.is_empty()) && actual.concat().contains(expected),
            "{spec}: {actual:?}"
        );
    }
}

#[test]
fn an_update_is_checked_where_it_changes_an_item() {
    let old = json!({"podGroupTemplates": [gang("Invalid", 1), gang("b", 1)]});
    let basic = json!({"name": "b", "schedulingPolicy": {"basic": {}}});
    for (templates, expected) in [
        (json!([gang("b", 5), gang("Invalid", 1)]), &[][..]),
        (
            json!([gang("Invalid", 1), gang("c", 1)]),
            &["[1]: Forbidden: item may not be added", "item may not be removed"],
        ),
        (
            json!([gang("Invalid", 1), basic]),
            &["basic: Invalid value: null: field is immutable", "cannot be cleared once set"],
        ),
    ] {
        let actual = messages("Workload", json!({"podGroupTemplates": templates}), Some(old.clone()), defaults());
        let matches = actual.iter().zip(expected).all(|(actual, expected)| actual.ends_with(expected));
        assert!(actual.len() == expected.len() && matches, "{templates}: {actual:?}");
    }
}

#[test]
fn a_rule_follows_its_gate() {
    let spec = json!({"schedulingPolicy": {"basic": {}}, "preemptionPolicy": "Always"});
    assert_eq!(messages("PodGroup", spec.clone(), None, defaults()), ["spec.preemptionPolicy: Forbidden"]);

    let enabled = messages("PodGroup", spec, None, defaults().with(Gate::PodGroupPreemptionPolicy, true));
    assert!(
        enabled
            .concat()
            .ends_with(r#"supported values: "Never", "PreemptLowerPriority""#),
        "{enabled:?}"
    );
}

fn messages_of(group: &str, kind: &str, new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut errors = Errors::new();
    validate(&catalog().kind(group, "v1", kind).unwrap(), new, old, defaults(), &mut errors);
    errors.iter().map(FieldError::full_message).collect()
}

#[test]
fn the_responders_of_a_template_have_no_reserved_names_and_priorities() {
    for (name, priority, expected) in [
        ("example.com/a", 1000, &[][..]),
        ("x.kubernetes.io/a", 999, &["are reserved", "with *.k8s.io suffix"]),
        ("example.com/a", 100_001, &["less than or equal to 100000"]),
    ] {
        let template = json!({"spec": {"evictionResponders": [{"name": name, "priority": priority}]}});
        let actual = messages_of("apps", "Deployment", &json!({"spec": {"template": template}}), None);
        let matches = actual.iter().zip(expected).all(|(actual, expected)| actual.ends_with(expected));
        assert!(actual.len() == expected.len() && matches, "{template}: {actual:?}");
    }
}

#[test]
fn a_request_is_not_both_approved_and_denied_unless_it_was() {
    let request =
        |reason: &str| json!({"status": {"conditions": [{"type": "Denied", "reason": reason}, {"type": "Approved"}]}});
    let update =
        |old: Value| messages_of("certificates.k8s.io", "CertificateSigningRequest", &request("New"), Some(&old));
    assert_eq!(update(request("Old")), [""; 0]);

    let members = r#"at most one of: `conditions[{"type": "Approved"}]`, `conditions[{"type": "Denied"}]`"#;
    let actual = update(json!({}));
    assert!(actual.len() == 1 && actual[0].ends_with(members), "{actual:?}");
}
