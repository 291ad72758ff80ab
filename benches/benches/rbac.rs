//! Benchmarks RBAC decisions from the index. The cost per request must not depend on the number of bindings.

use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use kuorum_auth::authz::rbac::{Kind, Rbac};
use kuorum_auth::authz::{Attributes, Authorizer, MaybeDecision, policy};
use kuorum_schema::features::Features;
use kuorum_schema::json;
use kuorum_schema::request::user::User;

/// Returns the bootstrap policy plus `bindings` bindings of one user each, spread over 100 namespaces and the cluster
/// scope.
fn rbac(bindings: usize) -> Rbac {
    let rbac = Rbac::default();
    for object in policy::objects(Features::default()).expect("the policy of this build") {
        rbac.put(object.kind, object.namespace(), object.name(), &object.object);
    }

    let pods = json!({"rules": [{"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods", "configmaps"]}]});
    rbac.put(Kind::ClusterRole, "", "reader", &pods);
    for i in 0..bindings {
        let subjects = json!([{"kind": "User", "name": format!("user-{i}")}, {"kind": "Group", "name": format!("team-{}", i % 50)}]);
        let binding = json!({"roleRef": {"kind": "ClusterRole", "name": "reader"}, "subjects": subjects});
        let (kind, namespace) = match i % 10 {
            0 => (Kind::ClusterRoleBinding, String::new()),
            _ => (Kind::RoleBinding, format!("ns-{}", i % 100)),
        };
        rbac.put(kind, &namespace, &format!("binding-{i}"), &binding);
    }
    rbac
}

fn decisions(c: &mut Criterion) {
    let groups = vec!["system:serviceaccounts".to_owned(), "system:authenticated".to_owned()];
    let allowed = User {
        name: "user-7".to_owned(),
        groups: groups.clone(),
        ..User::default()
    };

    let denied = User { name: "nobody".to_owned(), groups, ..User::default() };
    let mut group = c.benchmark_group("rbac");
    for bindings in [10, 1_000, 10_000] {
        let rbac = rbac(bindings);
        for (name, user, is_allowed) in [("allowed", &allowed, true), ("denied", &denied, false)] {
            let attributes = Attributes {
                namespace: "ns-7",
                name: "x",
                ..Attributes::for_resource(user, "get", "", "configmaps")
            };
            group.bench_function(BenchmarkId::new(name, bindings), |b| {
                b.iter(|| match rbac.authorize(std::hint::black_box(&attributes)) {
                    MaybeDecision::Ready(decision) => assert_eq!(decision.is_allowed(), is_allowed),
                    MaybeDecision::Pending(_) => unreachable!("RBAC never waits"),
                });
            });
        }

        let changed = json!({"roleRef": {"kind": "ClusterRole", "name": "reader"}, "subjects": [{"kind": "User", "name": "user-7"}]});
        group.bench_function(BenchmarkId::new("change", bindings), |b| {
            b.iter(|| rbac.put(Kind::RoleBinding, "ns-7", "binding-7", std::hint::black_box(&changed)));
        });
    }
    group.finish();
}

criterion_group!(benches, decisions);
criterion_main!(benches);
