//! Tests of quota usage calculation.

use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};
use std::sync::LazyLock;

use kuorum_kinds::descriptor::ResourceDescriptor;
use kuorum_kinds::registry::Registry;
use kuorum_schema::api::core_v1::Pod;
use kuorum_schema::{Value, json};

use super::check::{LimitedResource, QuotaError, QuotaRequest, check_request};
use super::evaluators::{Evaluator, UsageContext, changes_pod_usage};
use super::quota::{Quota, ScopeRequirement};
use crate::Operation;
use crate::resource_list::{self, format};

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| Registry::builtin().unwrap());

fn builtin(group: &str, version: &str, plural: &str) -> &'static ResourceDescriptor {
    &REGISTRY.resource(group, version, plural).unwrap().descriptor
}

fn pods() -> &'static ResourceDescriptor {
    builtin("", "v1", "pods")
}

/// Returns a pod with the given requests and limits.
fn pod(requests: Value, limits: Value) -> Value {
    json!({"metadata": {}, "spec": {"containers": [{"name": "c", "resources": {"requests": requests, "limits": limits}}]}})
}

fn context() -> UsageContext {
    UsageContext { now: 1_000, ..UsageContext::default() }
}

fn usage(descriptor: &ResourceDescriptor, object: &Value) -> String {
    format(
        &Evaluator::for_resource(descriptor)
            .unwrap()
            .usage(descriptor, object, &context()),
    )
}

/// Returns a quota named `q` with the given status.
fn quota(hard: Value, used: Value) -> Quota {
    Quota {
        name: "q".to_owned(),
        scopes: Vec::new(),
        hard: resource_list::parse(&hard),
        used: resource_list::parse(&used),
    }
}

fn charge(
    descriptor: &'static ResourceDescriptor,
    object: &Value,
    old: Option<&Value>,
    quotas: &[Quota],
    limited: &[LimitedResource],
) -> Result<Vec<String>, QuotaError> {
    let evaluator = Evaluator::for_resource(descriptor).unwrap();
    let request = QuotaRequest {
        descriptor,
        evaluator,
        subresource: "",
        object,
        old,
        context: &context(),
    };
    Ok(check_request(&request, quotas, limited)?
        .into_iter()
        .map(|(_, used)| format(&used))
        .collect())
}

fn forbidden(reason: &str) -> Result<Vec<String>, QuotaError> {
    Err(QuotaError::Forbidden(reason.to_owned()))
}

#[test]
fn usage_by_kind() {
    let claim = builtin("", "v1", "persistentvolumeclaims");
    let service = builtin("", "v1", "services");
    let devices = builtin("resource.k8s.io", "v1", "resourceclaims");
    let cases = [
        (pods(), pod(json!({}), json!({})), "count/pods=1,pods=1"),
        (
            pods(),
            pod(
                json!({"cpu": "500m", "memory": "1Gi", "hugepages-2Mi": "2Mi", "example.com/gpu": "2"}),
                json!({"cpu": "1"}),
            ),
            "count/pods=1,cpu=500m,hugepages-2Mi=2Mi,limits.cpu=1,memory=1Gi,pods=1,requests.cpu=500m,requests.example.com/gpu=2,requests.hugepages-2Mi=2Mi,requests.memory=1Gi",
        ),
        (pods(), json!({"status": {"phase": "Succeeded"}, "spec": {}}), "count/pods=1"),
        // Past its deletion grace period, and then still within it.
        (
            pods(),
            json!({"metadata": {"deletionTimestamp": "1970-01-01T00:15:00Z", "deletionGracePeriodSeconds": 30}, "spec": {}}),
            "count/pods=1",
        ),
        (
            pods(),
            json!({"metadata": {"deletionTimestamp": "1970-01-01T00:16:30Z", "deletionGracePeriodSeconds": 30}, "spec": {}}),
            "count/pods=1,pods=1",
        ),
        (
            service,
            json!({"spec": {"ports": [{}, {}]}}),
            "count/services=1,services=1,services.loadbalancers=0,services.nodeports=0",
        ),
        (
            service,
            json!({"spec": {"type": "NodePort", "ports": [{}, {}]}}),
            "count/services=1,services=1,services.loadbalancers=0,services.nodeports=2",
        ),
        (
            service,
            json!({"spec": {"type": "LoadBalancer", "ports": [{}, {}]}}),
            "count/services=1,services=1,services.loadbalancers=1,services.nodeports=2",
        ),
        (
            service,
            json!({"spec": {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": [{"nodePort": 30000}, {}]}}),
            "count/services=1,services=1,services.loadbalancers=1,services.nodeports=1",
        ),
        (
            claim,
            json!({"spec": {"storageClassName": "gold", "resources": {"requests": {"storage": "1Gi"}}}, "status": {"allocatedResources": {"storage": "2Gi"}}}),
            "count/persistentvolumeclaims=1,gold.storageclass.storage.k8s.io/persistentvolumeclaims=1,gold.storageclass.storage.k8s.io/requests.storage=2Gi,persistentvolumeclaims=1,requests.storage=2Gi",
        ),
        (
            claim,
            json!({"spec": {"resources": {"requests": {"storage": "1500m"}}}}),
            "count/persistentvolumeclaims=1,persistentvolumeclaims=1,requests.storage=2",
        ),
        (
            devices,
            json!({"spec": {"devices": {"requests": [
                {"exactly": {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 2}},
                {"exactly": {"deviceClassName": "nic", "allocationMode": "All"}},
                {"firstAvailable": [{"deviceClassName": "gpu", "count": 1}, {"deviceClassName": "gpu", "count": 4}, {"deviceClassName": "tpu", "count": 1}]},
            ]}}}),
            "count/resourceclaims.resource.k8s.io=1,gpu.deviceclass.resource.k8s.io/devices=6,nic.deviceclass.resource.k8s.io/devices=32,requests.deviceclass.resource.kubernetes.io/gpu=6,requests.deviceclass.resource.kubernetes.io/nic=32,requests.deviceclass.resource.kubernetes.io/tpu=1,tpu.deviceclass.resource.k8s.io/devices=1",
        ),
        (builtin("", "v1", "configmaps"), json!({}), "configmaps=1,count/configmaps=1"),
        (builtin("", "v1", "secrets"), json!({}), "count/secrets=1,secrets=1"),
        (builtin("", "v1", "serviceaccounts"), json!({}), "count/serviceaccounts=1"),
        (builtin("apps", "v1", "deployments"), json!({}), "count/deployments.apps=1"),
    ];

    for (descriptor, object, expected) in cases {
        assert_eq!(usage(descriptor, &object), expected, "{object}");
    }
    assert_eq!(Evaluator::for_resource(builtin("", "v1", "events")), None);
}

#[test]
fn requests_that_can_change_usage() {
    use Operation::{Create, Delete, Update};
    let cases = [
        (pods(), Create, "", true),
        (pods(), Update, "", false),
        (pods(), Update, "resize", true),
        (pods(), Update, "ephemeralcontainers", false),
        (pods(), Create, "eviction", false),
        (builtin("", "v1", "services"), Update, "", true),
        (builtin("", "v1", "services"), Update, "status", false),
        (builtin("", "v1", "persistentvolumeclaims"), Update, "status", true),
        (builtin("", "v1", "configmaps"), Create, "", true),
        (builtin("", "v1", "configmaps"), Update, "", false),
        (builtin("", "v1", "configmaps"), Delete, "", false),
        (builtin("", "v1", "serviceaccounts"), Create, "token", false),
    ];

    for (descriptor, operation, subresource, expected) in cases {
        let handles = Evaluator::for_resource(descriptor).unwrap().handles(
            operation,
            subresource,
            &Value::Null,
            Some(&Value::Null),
        );
        assert_eq!(handles, expected, "{} {operation} {subresource}", descriptor.plural);
    }
}

#[test]
fn usage_is_charged_up_to_the_hard_limit() {
    let config_map = builtin("", "v1", "configmaps");
    let hard = json!({"configmaps": "2", "secrets": "1"});
    let with_used = |used: &str| [quota(hard.clone(), json!({"configmaps": used, "secrets": "0"}))];
    assert_eq!(
        charge(config_map, &json!({}), None, &with_used("1"), &[]),
        Ok(vec!["configmaps=2,secrets=0".to_owned()])
    );
    assert_eq!(
        charge(config_map, &json!({}), None, &with_used("2"), &[]),
        forbidden("exceeded quota: q, requested: configmaps=1, used: configmaps=2, limited: configmaps=2")
    );

    // No quota tracks these requests.
    assert_eq!(charge(builtin("", "v1", "serviceaccounts"), &json!({}), None, &with_used("2"), &[]), Ok(vec![]));
    assert_eq!(charge(config_map, &json!({}), None, &[], &[]), Ok(vec![]));

    // The error lists only the exceeded resources of the first quota that rejects.
    let compute = [quota(
        json!({"requests.cpu": "2", "requests.memory": "1Gi", "pods": "9"}),
        json!({"requests.cpu": "1500m", "requests.memory": "0", "pods": "1"}),
    )];

    let requested = pod(json!({"cpu": "1", "memory": "2Gi"}), json!({}));
    assert_eq!(
        charge(pods(), &requested, None, &compute, &[]),
        forbidden(
            "exceeded quota: q, requested: requests.cpu=1,requests.memory=2Gi, used: requests.cpu=1500m,requests.memory=0, limited: requests.cpu=2,requests.memory=1Gi"
        )
    );

    let both = [with_used("0")[0].clone(), with_used("2")[0].clone()];
    assert_eq!(
        charge(config_map, &json!({}), None, &both, &[]),
        forbidden("exceeded quota: q, requested: configmaps=1, used: configmaps=2, limited: configmaps=2")
    );
}

#[test]
fn unknown_usage_rejects_requests() {
    let fresh = [quota(json!({"configmaps": "2", "count/configmaps": "3"}), json!({}))];
    assert_eq!(
        charge(builtin("", "v1", "configmaps"), &json!({}), None, &fresh, &[]),
        forbidden("status unknown for quota: q, resources: configmaps,count/configmaps")
    );

    // A quota is not enforced until its controller has set the status.
    assert_eq!(
        charge(builtin("", "v1", "configmaps"), &json!({}), None, &[quota(json!({}), json!({}))], &[]),
        Ok(vec![])
    );
}

#[test]
fn tracked_compute_resources_must_be_specified() {
    let compute = [quota(
        json!({"requests.cpu": "2", "limits.memory": "1Gi", "requests.storage": "1"}),
        json!({"requests.cpu": "0", "limits.memory": "0"}),
    )];
    let mut two = pod(json!({"cpu": "1"}), json!({}));
    two["spec"]["initContainers"] = json!([{"name": "b"}, {"name": "a"}]);
    assert_eq!(
        charge(pods(), &two, None, &compute, &[]),
        forbidden("failed quota: q: must specify limits.memory for: a,b,c; requests.cpu for: a,b")
    );

    // Quotas on the pod count or on ephemeral storage do not require containers to specify anything.
    let count = [quota(
        json!({"pods": "2", "requests.ephemeral-storage": "1Gi"}),
        json!({"pods": "0", "requests.ephemeral-storage": "0"}),
    )];
    assert_eq!(
        charge(pods(), &pod(json!({}), json!({})), None, &count, &[]),
        Ok(vec!["pods=1,requests.ephemeral-storage=0".to_owned()])
    );
}

#[test]
fn an_update_is_charged_for_the_increase() {
    let services = builtin("", "v1", "services");
    let service_of = |kind: &str, ports: usize| json!({"spec": {"type": kind, "ports": vec![json!({}); ports]}});
    let quotas = [quota(
        json!({"services": "1", "services.nodeports": "3"}),
        json!({"services": "1", "services.nodeports": "2"}),
    )];

    let cases = [
        (service_of("ClusterIP", 1), service_of("NodePort", 1), Ok(vec!["services=1,services.nodeports=3".to_owned()])),
        (service_of("NodePort", 1), service_of("NodePort", 1), Ok(vec![])),
        (service_of("NodePort", 2), service_of("ClusterIP", 2), Ok(vec![])),
        (
            service_of("ClusterIP", 2),
            service_of("NodePort", 2),
            forbidden(
                "exceeded quota: q, requested: services.nodeports=2, used: services.nodeports=2, limited: services.nodeports=3",
            ),
        ),
    ];

    for (old, new, expected) in cases {
        assert_eq!(charge(services, &new, Some(&old), &quotas, &[]), expected, "{old} {new}");
    }
}

fn scoped(name: &str, operator: &str, values: &[&str]) -> ScopeRequirement {
    ScopeRequirement {
        name: name.into(),
        operator: operator.into(),
        values: values.iter().map(|v| (*v).to_owned()).collect(),
    }
}

#[test]
fn scopes_match_pods() {
    let plain = pod(json!({}), json!({}));
    let with = |path: &str, value: Value| {
        let mut pod = plain.clone();
        pod["spec"][path] = value;
        pod
    };

    let burstable = pod(json!({"cpu": "1"}), json!({}));
    let term = json!([{"topologyKey": "k", "namespaceSelector": {}}]);
    let cross_namespace =
        with("affinity", json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": term}}));
    let weighted = with(
        "affinity",
        json!({"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"podAffinityTerm": {"namespaces": ["x"]}}]}}),
    );

    let high = with("priorityClassName", json!("high"));
    let cases = [
        (scoped("Terminating", "Exists", &[]), &plain, false),
        (scoped("Terminating", "Exists", &[]), &with("activeDeadlineSeconds", json!(0)), true),
        (scoped("NotTerminating", "Exists", &[]), &plain, true),
        (scoped("BestEffort", "Exists", &[]), &plain, true),
        (scoped("BestEffort", "Exists", &[]), &burstable, false),
        (scoped("NotBestEffort", "Exists", &[]), &burstable, true),
        (scoped("CrossNamespacePodAffinity", "Exists", &[]), &plain, false),
        (scoped("CrossNamespacePodAffinity", "Exists", &[]), &cross_namespace, true),
        (scoped("CrossNamespacePodAffinity", "Exists", &[]), &weighted, true),
        (scoped("PriorityClass", "Exists", &[]), &plain, false),
        (scoped("PriorityClass", "Exists", &[]), &high, true),
        (scoped("PriorityClass", "DoesNotExist", &[]), &plain, true),
        (scoped("PriorityClass", "In", &["low", "high"]), &high, true),
        (scoped("PriorityClass", "In", &["low"]), &high, false),
        (scoped("PriorityClass", "NotIn", &["low"]), &high, true),
        (scoped("PriorityClass", "NotIn", &["low"]), &plain, true),
        (scoped("VolumeAttributesClass", "Exists", &[]), &plain, false),
    ];

    for (scope, pod, expected) in &cases {
        assert_eq!(Evaluator::Pods.matches_scope(scope, pod), *expected, "{scope} {pod}");
    }

    // Every scope of a quota must match the pod.
    let mut quota = quota(json!({"pods": "0"}), json!({"pods": "0"}));
    quota.scopes = vec![scoped("BestEffort", "Exists", &[]), scoped("PriorityClass", "In", &["high"])];
    assert_eq!(charge(pods(), &plain, None, std::slice::from_ref(&quota), &[]), Ok(vec![]));
    assert_eq!(
        charge(pods(), &high, None, &[quota], &[]),
        forbidden("exceeded quota: q, requested: pods=1, used: pods=0, limited: pods=0")
    );
}

#[test]
fn scopes_match_claims_by_volume_attributes_class() {
    let claim = json!({"spec": {"volumeAttributesClassName": "silver"}, "status": {"currentVolumeAttributesClassName": "gold"}});
    let cases = [
        (scoped("VolumeAttributesClass", "Exists", &[]), true),
        (scoped("VolumeAttributesClass", "In", &["gold"]), true),
        (scoped("VolumeAttributesClass", "In", &["silver"]), true),
        (scoped("VolumeAttributesClass", "In", &["bronze"]), false),
        (scoped("VolumeAttributesClass", "NotIn", &["gold"]), true),
        (scoped("PriorityClass", "Exists", &[]), false),
    ];
    for (scope, expected) in cases {
        assert_eq!(Evaluator::Claims.matches_scope(&scope, &claim), expected, "{scope}");
    }

    // A claim that newly matches a scope is charged in full.
    let claims = builtin("", "v1", "persistentvolumeclaims");
    let mut quota = quota(json!({"persistentvolumeclaims": "5"}), json!({"persistentvolumeclaims": "1"}));
    quota.scopes = vec![scoped("VolumeAttributesClass", "In", &["gold"])];

    let without = json!({"spec": {}});
    let with = json!({"spec": {"volumeAttributesClassName": "gold"}});
    assert_eq!(
        charge(claims, &with, Some(&without), &[quota.clone()], &[]),
        Ok(vec!["persistentvolumeclaims=2".to_owned()])
    );
    assert_eq!(charge(claims, &with, Some(&with), &[quota], &[]), Ok(vec![]));
}

#[test]
fn limited_resources_need_a_quota() {
    let limited: Vec<LimitedResource> = kuorum_schema::value::from_value(&json!([
        {"resource": "pods", "matchScopes": [{"scopeName": "PriorityClass", "operator": "In", "values": ["cluster-services"]}]},
        {"resource": "persistentvolumeclaims", "matchContains": ["requests.storage"]},
    ]))
    .unwrap();

    let claims = builtin("", "v1", "persistentvolumeclaims");
    let claim = json!({"spec": {"storageClassName": "gold", "resources": {"requests": {"storage": "1Gi"}}}});
    assert_eq!(
        charge(claims, &claim, None, &[], &limited),
        forbidden("insufficient quota to consume: gold.storageclass.storage.k8s.io/requests.storage,requests.storage")
    );

    let name = "gold.storageclass.storage.k8s.io/requests.storage";
    let covering =
        [quota(json!({"requests.storage": "9Gi", name: "9Gi"}), json!({"requests.storage": "0", name: "0"}))];
    assert!(charge(claims, &claim, None, &covering, &limited).is_ok());
    let mut pod = pod(json!({}), json!({}));
    assert_eq!(charge(pods(), &pod, None, &[], &limited), Ok(vec![]));

    pod["spec"]["priorityClassName"] = json!("cluster-services");
    let reason = "insufficient quota to match these scopes: [{PriorityClass In [cluster-services]}]";
    assert_eq!(charge(pods(), &pod, None, &[], &limited), Err(QuotaError::Internal(reason.to_owned())));
    let mut covering = quota(json!({"pods": "5"}), json!({"pods": "0"}));
    covering.scopes = vec![scoped("PriorityClass", "In", &["cluster-services"])];
    assert!(charge(pods(), &pod, None, &[covering], &limited).is_ok());
}

#[test]
fn every_field_has_an_effect() {
    let example = "{apiVersion: apiserver.config.k8s.io/v1, kind: ResourceQuotaConfiguration, limitedResources: [
        {apiGroup: a, resource: b, matchContains: [c], matchScopes: [{scopeName: PriorityClass, operator: In, values: [d]}]}]}";
    assert_fields_have_effects(&shape::<super::Configuration>(), &[example], |settings| {
        Some(format!("{:?}", super::ResourceQuota::new(Some(settings)).ok()?.limited))
    });
}

#[test]
fn only_some_updates_change_a_pods_usage() {
    let old = pod(json!({"cpu": "1"}), json!({}));
    let with = |part: &str, field: &str, value: Value| {
        let mut new = old.clone();
        new[part][field] = value;
        new
    };

    for (new, expected) in [
        (with("status", "phase", "Running".into()), false),
        (with("metadata", "labels", json!({"a": "b"})), false),
        (with("status", "phase", "Succeeded".into()), true),
        (with("spec", "activeDeadlineSeconds", 60.into()), true),
        (pod(json!({"cpu": "500m"}), json!({})), true),
    ] {
        assert_eq!(changes_pod_usage(Pod::of(&old), Pod::of(&new), context().features), expected, "{new}");
    }
}

#[test]
fn a_count_is_tracked_only_under_the_exact_name_of_its_resource() {
    let deployments = builtin("apps", "v1", "deployments");
    let templates = builtin("", "v1", "podtemplates");
    for (descriptor, name, expected) in [
        (deployments, "count/deployments.apps", true),
        (deployments, "count/deployments", false),
        (deployments, "count/deploymentsapps", false),
        (deployments, "count/deployments.apps.example.com", false),
        (deployments, "deployments.apps", false),
        (templates, "count/podtemplates", true),
        (templates, "count/podtemplates.", false),
        (templates, "count/podtemplates.example.com", false),
    ] {
        assert_eq!(Evaluator::Objects.tracks(descriptor, name, &UsageContext::default()), expected, "{name}");
    }
}
