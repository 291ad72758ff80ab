//! Tests of the Node authorizer.

use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use super::*;
use crate::authz::Selector;

fn node(name: &str) -> User {
    User {
        name: format!("system:node:{name}"),
        groups: vec![NODES.to_owned()],
        ..User::default()
    }
}

fn authorizer() -> NodeAuthorizer {
    let rules = json!({"rules": [{"verbs": ["get", "list"], "apiGroups": [""], "resources": ["services"]}]});
    let rules = PolicyRule::from_role(&rules)
        .into_iter()
        .map(|rule| (Condition::default(), rule));
    NodeAuthorizer::new(Arc::default(), Arc::default(), rules.collect())
}

fn put(authorizer: &NodeAuthorizer, pod: &Value) {
    let namespace = pod["metadata"]["namespace"].as_str().unwrap();
    let name = pod["metadata"]["name"].as_str().unwrap();
    let on = pod["spec"]["nodeName"].as_str().unwrap();
    authorizer.graph.put_pod(namespace, name, on, &PodReferences::from_pod(pod));
}

/// Authorizes `[verb, group, resource[/subresource], namespace, name]`. The error is the reason.
fn authorize(
    authorizer: &NodeAuthorizer,
    user: &User,
    [verb, group, resource, namespace, name]: [&str; 5],
) -> Result<(), String> {
    authorize_with_fields(authorizer, user, [verb, group, resource, namespace, name], Selector::None)
}

fn authorize_with_fields(
    authorizer: &NodeAuthorizer,
    user: &User,
    [verb, group, resource, namespace, name]: [&str; 5],
    fields: Selector<'_>,
) -> Result<(), String> {
    let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
    let attributes = Attributes {
        subresource,
        namespace,
        name,
        fields,
        ..Attributes::for_resource(user, verb, group, resource)
    };
    match authorizer.authorize(&attributes) {
        MaybeDecision::Ready(Decision::Allow(_)) => Ok(()),
        MaybeDecision::Ready(Decision::NoOpinion(denial)) => Err(denial.reason),
        _ => panic!("the node authorizer is synchronous and never denies"),
    }
}

fn pod() -> Value {
    json!({
        "metadata": {"name": "p", "namespace": "a"},
        "spec": {
            "nodeName": "n1",
            "serviceAccountName": "sa",
            "imagePullSecrets": [{"name": "pull"}],
            "initContainers": [{"envFrom": [{"secretRef": {"name": "env-from"}}]}],
            "containers": [{"env": [
                {"valueFrom": {"secretKeyRef": {"name": "env"}}},
                {"valueFrom": {"configMapKeyRef": {"name": "env"}}},
            ]}],
            "ephemeralContainers": [{"envFrom": [{"configMapRef": {"name": "debug"}}]}],
            "volumes": [
                {"name": "a", "secret": {"secretName": "volume"}},
                {"name": "b", "configMap": {"name": "volume"}},
                {"name": "c", "projected": {"sources": [{"secret": {"name": "part"}}, {"configMap": {"name": "part"}}]}},
                {"name": "d", "persistentVolumeClaim": {"claimName": "claim"}},
                {"name": "e", "ephemeral": {"volumeClaimTemplate": {}}},
                {"name": "f", "csi": {"nodePublishSecretRef": {"name": "csi"}}},
                {"name": "g", "azureFile": {"secretName": "azure"}},
                {"name": "h", "emptyDir": {}},
            ],
            "resourceClaims": [
                {"name": "x", "resourceClaimName": "given"},
                {"name": "y", "resourceClaimTemplateName": "t"},
                {"name": "z", "resourceClaimTemplateName": "t"},
            ],
        },
        "status": {
            "resourceClaimStatuses": [{"name": "y", "resourceClaimName": "made"}, {"name": "z"}],
            "extendedResourceClaimStatus": {"resourceClaimName": "extended"},
        },
    })
}

const REFERENCED: [(&str, &str, &[&str]); 5] = [
    ("", "secrets", &["pull", "env-from", "env", "volume", "part", "csi", "azure"]),
    ("", "configmaps", &["env", "debug", "volume", "part"]),
    ("", "persistentvolumeclaims", &["claim", "p-e"]),
    ("", "serviceaccounts", &["sa"]),
    ("resource.k8s.io", "resourceclaims", &["given", "made", "extended"]),
];

#[test]
fn a_node_can_read_what_its_pods_reference() {
    let authorizer = authorizer();
    put(&authorizer, &pod());
    for (group, resource, names) in REFERENCED {
        for name in names {
            assert_eq!(
                authorize(&authorizer, &node("n1"), ["get", group, resource, "a", name]),
                Ok(()),
                "{resource} {name}"
            );

            let other = authorize(&authorizer, &node("n2"), ["get", group, resource, "a", name]);
            assert_eq!(other, Err("no relationship found between node 'n2' and this object".into()));
            let error = authorize(&authorizer, &node("n1"), ["get", group, resource, "b", name]).unwrap_err();
            assert!(error.contains("no relationship found"), "{error}");
            let error = authorize(&authorizer, &node("n1"), ["update", group, resource, "a", name]).unwrap_err();
            assert!(error.contains("can only"), "{error}");
        }
        let error = authorize(&authorizer, &node("n1"), ["get", group, resource, "a", "other"]).unwrap_err();
        assert!(error.contains("no relationship found"), "{error}");
    }

    // Access ends when the pod is deleted or replaced by one on another node.
    let mut moved = pod();
    moved["spec"]["nodeName"] = json!("n2");
    put(&authorizer, &moved);
    for (user, allowed) in [("n1", false), ("n2", true)] {
        for (group, resource, names) in REFERENCED {
            assert_eq!(authorize(&authorizer, &node(user), ["get", group, resource, "a", names[0]]).is_ok(), allowed);
        }
    }

    let mut second = moved.clone();
    second["metadata"]["name"] = json!("q");
    put(&authorizer, &second);
    authorizer.graph.remove_pod("a", "p");
    assert!(authorize(&authorizer, &node("n2"), ["get", "", "secrets", "a", "env"]).is_ok());

    authorizer.graph.remove_pod("a", "q");
    for (group, resource, names) in REFERENCED {
        let error = authorize(&authorizer, &node("n2"), ["get", group, resource, "a", names[0]]).unwrap_err();
        assert!(error.contains("no relationship found"), "{error}");
    }
    let state = authorizer.graph.state_for_tests();
    assert_eq!(state, (0, 0), "nothing is left behind");
}

#[test]
fn a_mirror_pod_grants_no_access() {
    let authorizer = authorizer();
    let mut mirror = pod();
    mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
    put(&authorizer, &mirror);
    assert!(authorize(&authorizer, &node("n1"), ["get", "", "pods", "a", "p"]).is_ok());

    for (group, resource, names) in REFERENCED {
        let error = authorize(&authorizer, &node("n1"), ["get", group, resource, "a", names[0]]).unwrap_err();
        assert!(error.contains("no relationship found"), "{resource}: {error}");
    }
}

#[test]
fn a_claim_grants_access_to_its_volume_and_the_volumes_secrets() {
    let authorizer = authorizer();
    put(&authorizer, &pod());
    let volume = json!({"spec": {
        "claimRef": {"namespace": "a", "name": "claim"},
        "csi": {
            "nodeStageSecretRef": {"name": "stage", "namespace": "storage"},
            "controllerPublishSecretRef": {"name": "controller", "namespace": "storage"},
        },
        "azureFile": {"secretName": "own"},
    }});
    authorizer
        .graph
        .put_volume("pv", VolumeReferences::from_volume(&volume).unwrap());

    let allowed = |user: &str, resource: &str, namespace: &str, name: &str| {
        authorize(&authorizer, &node(user), ["get", "", resource, namespace, name]).is_ok()
    };
    assert!(allowed("n1", "persistentvolumes", "", "pv") && !allowed("n2", "persistentvolumes", "", "pv"));
    assert!(allowed("n1", "secrets", "storage", "stage") && !allowed("n2", "secrets", "storage", "stage"));
    assert!(allowed("n1", "secrets", "a", "own"));
    assert!(!allowed("n1", "secrets", "storage", "controller"));
    assert!(!allowed("n1", "secrets", "a", "stage"));

    authorizer.graph.remove_volume("pv");
    assert!(!allowed("n1", "persistentvolumes", "", "pv") && !allowed("n1", "secrets", "storage", "stage"));
    assert_eq!(VolumeReferences::from_volume(&json!({"spec": {}})), None);
}

#[test]
fn node_requests_are_authorized_per_resource() {
    let authorizer = authorizer();
    put(&authorizer, &pod());
    authorizer.graph.put_direct(Referenced::Attachment, "", "va", "n1");
    authorizer.graph.put_direct(Referenced::Slice, "", "slice", "n1");

    let leases = "coordination.k8s.io";
    let needs_selector = "can only list/watch pods with spec.nodeName field selector";
    let table: &[([&str; 5], Result<(), &str>)] = &[
        (["get", "", "nodes", "", "n1"], Ok(())),
        (["get", "", "nodes", "", "n2"], Err("node 'n1' cannot read 'n2', only its own Node object")),
        (["list", "", "nodes", "", ""], Err("node 'n1' cannot read all nodes, only its own Node object")),
        (["watch", "", "nodes", "", "n1"], Ok(())),
        (["create", "", "nodes", "", ""], Ok(())),
        (["patch", "", "nodes/status", "", "n1"], Ok(())),
        (["delete", "", "nodes", "", "n1"], Err("")),
        (["get", "", "nodes/proxy", "", "n1"], Err("")),
        (["get", "", "pods", "a", "p"], Ok(())),
        (["get", "", "pods", "a", "q"], Err("no relationship found between node 'n1' and this object")),
        (["list", "", "pods", "", ""], Err(needs_selector)),
        (["watch", "", "pods", "a", "p"], Ok(())),
        (["get", "", "pods/log", "a", "p"], Err("")),
        (["create", "", "pods/exec", "a", "p"], Err("")),
        (["update", "", "pods/status", "a", "p"], Ok(())),
        (["create", "", "pods/eviction", "a", "p"], Ok(())),
        (["update", "", "pods", "a", "p"], Err("")),
        (["list", "", "secrets", "a", ""], Err("No Object name found")),
        (["list", "", "secrets", "", "env"], Err("can only read namespaced object of this type")),
        (["get", "", "secrets/x", "a", "env"], Err("cannot read subresource")),
        (["delete", "", "secrets", "a", "env"], Err("can only read resources of this type")),
        (["list", "", "persistentvolumeclaims", "a", ""], Err("can only get individual resources of this type")),
        (["patch", "", "persistentvolumeclaims/status", "a", "claim"], Ok(())),
        (["get", "", "persistentvolumeclaims/status", "a", "claim"], Err("can only get/update/patch this type")),
        (["create", "", "serviceaccounts/token", "a", "sa"], Ok(())),
        (
            ["create", "", "serviceaccounts/token", "a", "default"],
            Err("no relationship found between node 'n1' and this object"),
        ),
        (["create", "", "serviceaccounts", "a", ""], Err("can only create tokens for individual service accounts")),
        (["get", "", "serviceaccounts", "a", "sa"], Ok(())),
        (
            ["get", "", "serviceaccounts/token", "a", "sa"],
            Err("can only create tokens for individual service accounts"),
        ),
        (["list", "", "serviceaccounts", "a", ""], Err("can only create tokens for individual service accounts")),
        (["get", leases, "leases", "kube-node-lease", "n1"], Ok(())),
        (["create", leases, "leases", "kube-node-lease", ""], Ok(())),
        (
            ["get", leases, "leases", "kube-node-lease", "n2"],
            Err("can only access node lease with the same name as the requesting node"),
        ),
        (
            ["get", leases, "leases", "a", "n1"],
            Err("can only access leases in the \"kube-node-lease\" system namespace"),
        ),
        (
            ["list", leases, "leases", "kube-node-lease", ""],
            Err("can only get, create, update, patch, or delete a node lease"),
        ),
        (["update", "storage.k8s.io", "csinodes", "", "n1"], Ok(())),
        (
            ["update", "storage.k8s.io", "csinodes", "", "n2"],
            Err("can only access CSINode with the same name as the requesting node"),
        ),
        (["get", "storage.k8s.io", "volumeattachments", "", "va"], Ok(())),
        (
            ["get", "storage.k8s.io", "volumeattachments", "", "vb"],
            Err("no relationship found between node 'n1' and this object"),
        ),
        (["delete", "resource.k8s.io", "resourceslices", "", "slice"], Ok(())),
        (
            ["list", "resource.k8s.io", "resourceslices", "", ""],
            Err("can only list/watch/deletecollection resourceslices with nodeName field selector"),
        ),
        (["get", "", "services", "a", "s"], Ok(())),
        (["get", "rbac.authorization.k8s.io", "roles", "a", "r"], Err("")),
    ];

    for (request, expected) in table {
        assert_eq!(authorize(&authorizer, &node("n1"), *request), expected.map_err(str::to_owned), "{request:?}");
    }

    for (group, resource) in [("", "pods"), ("resource.k8s.io", "resourceslices")] {
        for (text, allowed) in [("spec.nodeName=n1", true), ("spec.nodeName=n2", false), ("spec.nodeName!=n1", false)] {
            let request = ["list", group, resource, "", ""];
            assert_eq!(
                authorize_with_fields(&authorizer, &node("n1"), request, Selector::Raw(text)).is_ok(),
                allowed,
                "{text}"
            );
        }
    }

    let nobody = User {
        name: "system:node:".into(),
        groups: vec![NODES.into()],
        ..User::default()
    };
    let error = authorize(&authorizer, &nobody, ["get", "", "services", "a", "s"]);
    assert_eq!(error, Err("unknown node for user \"system:node:\"".into()));

    let bob = User {
        name: "bob".into(),
        groups: vec![NODES.into()],
        ..User::default()
    };
    assert_eq!(authorize(&authorizer, &bob, ["get", "", "services", "a", "s"]), Err(String::new()));
}

#[test]
fn gates_decide_what_nodes_may_read() {
    let allowed = |features: Features| {
        let rules = crate::authz::policy::node_rules().unwrap();
        let authorizer = NodeAuthorizer::new(Arc::default(), Arc::new(features.into()), rules);
        put(&authorizer, &pod());
        [
            ["list", "certificates.k8s.io", "clustertrustbundles", "", ""],
            ["create", "certificates.k8s.io", "podcertificaterequests", "a", ""],
            ["get", "", "serviceaccounts", "a", "sa"],
        ]
        .map(|request| authorize(&authorizer, &node("n1"), request).is_ok())
    };
    assert_eq!(allowed(Features::default()), [false, false, true]);

    let none = Features::default().with(Gate::KubeletServiceAccountTokenForCredentialProviders, false);
    assert_eq!(allowed(none), [false, false, false]);
    assert_eq!(allowed(none.with(Gate::ClusterTrustBundle, true)), [true, false, false]);
    assert_eq!(allowed(none.with(Gate::PodCertificateRequest, true)), [false, true, true]);
}

#[test]
fn a_gate_lets_nodes_report_storage_health() {
    for (minor, enabled, verb, name, is_allowed) in [
        (37, true, "patch", "n1", true),
        (37, true, "patch", "n2", false),
        (37, true, "delete", "n1", false),
        (37, false, "patch", "n1", false),
        (36, true, "patch", "n1", false),
    ] {
        let features = Features::defaults(Release::new(minor)).with(Gate::CSIVolumeHealth, enabled);
        let authorizer = NodeAuthorizer::new(Arc::default(), Arc::new(features.into()), Vec::new());
        let decision = authorize(&authorizer, &node("n1"), [verb, "storage.k8s.io", "csinodes/status", "", name]);
        assert_eq!(decision.is_ok(), is_allowed, "{minor} {enabled} {verb} {name}");
    }
}

#[test]
fn each_environment_reference_of_a_stored_pod_is_found() {
    use kuorum_schema::codec::stored::{self, Document};

    for (container, count) in [
        (json!({"envFrom": [{"secretRef": {"name": "a"}}]}), 1),
        (json!({"envFrom": [{"configMapRef": {"name": "a"}}]}), 1),
        (json!({"env": [{"valueFrom": {"secretKeyRef": {"name": "a"}}}]}), 1),
        (json!({"env": [{"valueFrom": {"configMapKeyRef": {"name": "a"}}}]}), 1),
        (json!({"env": [{"valueFrom": {"fieldRef": {"fieldPath": "a"}}}]}), 0),
    ] {
        let pod = json!({"spec": {"containers": [container]}}).to_string();
        let references = PodReferences::from_pod(&stored::parse(&Document::new(pod.as_str())).unwrap());
        assert_eq!(references.names().count(), count, "{pod}");
    }
}
