//! Tests of pod spec warnings.

use kuorum_schema::api::core_v1::{Pod, PodTemplateSpec};
use kuorum_schema::{Value, json};

use super::{for_name, for_pod, for_template};
use crate::path::Path;

fn warnings_of(spec: Value) -> Vec<String> {
    for_pod(Pod::of(&json!({"metadata": {"name": "p"}, "spec": spec})))
}

#[test]
fn each_problem_has_its_warning() {
    let cases = [
        (
            json!({"nodeSelector": {"beta.kubernetes.io/os": "linux"}}),
            r#"spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use "kubernetes.io/os" instead"#,
        ),
        (
            json!({"topologySpreadConstraints": [{"topologyKey": "zone"}]}),
            "spec.topologySpreadConstraints[0].labelSelector: a null labelSelector results in matching no pod",
        ),
        (
            json!({"volumes": [{"name": "v", "gitRepo": {"repository": "r"}}]}),
            "spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
        ),
        (
            json!({"hostAliases": [{"ip": "1.1.1.1"}, {"ip": "1.1.1.1"}]}),
            r#"spec.hostAliases[1].ip: duplicate ip "1.1.1.1""#,
        ),
        (json!({"imagePullSecrets": [{}]}), r#"spec.imagePullSecrets[0].name: invalid empty name """#),
        (
            json!({"containers": [{"name": "c", "resources": {"limits": {"memory": "100m"}}}]}),
            r#"spec.containers[0].resources.limits[memory]: fractional byte value "100m" is invalid, must be an integer"#,
        ),
        (
            json!({"containers": [{"name": "c", "env": [{"name": "A", "value": "1"}, {"name": "A", "value": "2"}]}]}),
            r#"spec.containers[0].env[1]: hides previous definition of "A", which may be dropped when using apply"#,
        ),
        (
            json!({"containers": [{"name": "c", "ports": [
                {"containerPort": 80, "protocol": "TCP"}, {"containerPort": 80, "protocol": "TCP"}
            ]}]}),
            "spec.containers[0].ports[1]: duplicate port definition with spec.containers[0].ports[0]",
        ),
        (
            json!({"terminationGracePeriodSeconds": -1}),
            "spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1",
        ),
        (
            json!({"dnsConfig": {"nameservers": ["2001:DB8::1"]}}),
            r#"spec.dnsConfig.nameservers[0]: IPv6 address "2001:DB8::1" should be in RFC 5952 canonical format ("2001:db8::1")"#,
        ),
    ];

    for (spec, warning) in cases {
        assert_eq!(warnings_of(spec.clone()), [warning], "{spec}");
    }
}

#[test]
fn ordinary_specs_have_no_warnings() {
    for spec in [
        json!({"containers": [{"name": "c", "env": [{"name": "A", "value": "1"}, {"name": "A", "value": "$(A) 2"}]}]}),
        json!({"containers": [{"name": "c", "ports": [
            {"containerPort": 53, "protocol": "TCP"}, {"containerPort": 53, "protocol": "UDP"}
        ]}]}),
        json!({"dnsConfig": {"nameservers": ["2001:db8::1", "1.1.1.1"]}}),
    ] {
        assert_eq!(warnings_of(spec.clone()), Vec::<String>::new(), "{spec}");
    }
}

#[test]
fn app_armor_annotation_with_a_field_has_no_warning() {
    let warnings_for = |field: Value| {
        let annotations = json!({"container.apparmor.security.beta.kubernetes.io/c": "unconfined"});
        let security = json!({"appArmorProfile": field});
        let spec = json!({"containers": [{"name": "c", "securityContext": security}]});
        let object = json!({"metadata": {"annotations": annotations}, "spec": spec});
        for_template(PodTemplateSpec::of(&object), &Path::new("spec.template")).len()
    };
    assert_eq!((warnings_for(Value::Null), warnings_for(json!({"type": "Unconfined"}))), (1, 0));
}

#[test]
fn names_that_are_not_dns_labels_warn() {
    let warnings_for = |name_: &str| for_name(&json!({"metadata": {"name": name_}}), "Pod names and hostnames");
    assert_eq!(warnings_for("web"), None);
    assert!(
        warnings_for("web.example")
            .is_some_and(|warning| warning.contains("a DNS label is recommended: [must not contain dots]"))
    );
}
