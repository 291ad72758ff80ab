//! What a plan says about the cluster around the recovered objects.

use std::assert_matches;

use kuorum_schema::json;

use super::mocks::{MockApi, id, object};
use super::{NAMESPACE, SETTINGS, notes, plan, shop};
use crate::{Error, check_cluster, select};

const SERVICE: &str = "core/services/shop/hook";

#[test]
fn history_of_another_cluster_is_an_error() {
    let mut source = shop();
    let api = MockApi::default();
    let system = "core/namespaces/kube-system";
    source.put([object(system, "Namespace", json!({}))]);
    source.delete(SETTINGS);
    let selection = select(&source.reader(), &[id(SETTINGS)], None, false).unwrap();
    api.insert(system, json!({}));
    assert_matches!(check_cluster(&source.reader(), &selection, &api), Err(Error::OtherCluster(_)));

    api.insert(system, source.get(system));
    check_cluster(&source.reader(), &selection, &api).unwrap();
}

#[test]
fn plan_names_the_cluster_scoped_objects_that_are_gone_too() {
    let mut source = shop();
    let api = MockApi::default();
    let binding = |name: &str| format!("rbac.authorization.k8s.io/clusterrolebindings/{name}");
    let keys = [binding("release"), binding("recreated"), "networking.k8s.io/ipaddresses/10.0.0.1".to_owned()];
    source.put(keys.iter().map(|key| object(key, "Any", json!({}))));

    let automatic = "apiregistration.k8s.io/apiservices/v1.example.com";
    source.put([object(automatic, "APIService", json!({}))]);
    source.edit(automatic, &json!({"metadata": {"labels": {"kube-aggregator.kubernetes.io/automanaged": "true"}}}));

    let revision = source.revision();
    keys.iter().for_each(|key| source.delete(key));
    source.delete(automatic);
    api.insert(&keys[1], json!({}));
    let warnings = plan(&source, &api, NAMESPACE, Some(revision), false).warnings;
    let command =
        format!("`kuorum ctl recover clusterrolebindings.rbac.authorization.k8s.io/release --revision={revision}`");
    assert_matches!(&warnings[..], [warning] if warning.contains(&command), "{warnings:?}");
}

#[test]
fn plan_foresees_taken_addresses_and_a_webhook_without_its_service() {
    let mut source = shop();
    let api = MockApi::default();
    let spec = json!({"clusterIPs": ["10.0.0.7"], "ports": [{"nodePort": 30007}], "healthCheckNodePort": 30008});
    source.put([object(SERVICE, "Service", json!({"spec": spec}))]);
    source.delete(SERVICE);
    api.insert("core/services/other/a", json!({"spec": {"clusterIPs": ["10.0.0.7"], "ports": [{"nodePort": 30008}]}}));

    let key = "admissionregistration.k8s.io/validatingwebhookconfigurations/ingress";
    let webhook = json!({"failurePolicy": "Fail", "clientConfig": {"service": {"namespace": "shop", "name": "hook"}}});
    api.insert(key, object(key, "ValidatingWebhookConfiguration", json!({"webhooks": [webhook]})));
    let plan = plan(&source, &api, SERVICE, None, false);
    let notes = notes(&plan, "hook");
    assert!(notes.contains("cluster IP 10.0.0.7") && notes.contains("health check node port 30008"), "{notes}");
    assert!(!notes.contains("30007"));
    assert!(plan.warnings[0].contains("/ingress rejects what it matches until services/hook in shop"));
}
