//! Events: the namespaces allowed for Events about cluster-scoped objects, and field selectors.

use kuorum_schema::{Value, json};

use super::start;
use crate::harness::Server;

fn with(mut object: Value, more: Value) -> Value {
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

/// Posts an Event and returns the status code and the invalid fields.
async fn post(server: &Server, path: &str, event: &Value) -> (u16, Vec<String>) {
    let response = server.post(path, event).await;
    let causes = response.json()["details"]["causes"].as_array().cloned().unwrap_or_default();
    (response.code, causes.iter().map(|cause| cause["field"].as_str().unwrap().to_owned()).collect())
}

#[tokio::test]
async fn events_about_nodes() {
    let server = start().await;
    let node = json!({"apiVersion": "v1", "kind": "Node", "name": "n"});
    let elsewhere = json!({"apiVersion": "v1", "kind": "Node", "name": "n", "namespace": "kube-system"});
    let old = json!({"metadata": {"generateName": "e-"}, "reason": "R", "message": "m", "type": "Normal", "involvedObject": node});
    let time = "2026-01-02T03:04:05.000006Z";
    let timed = json!({"eventTime": time, "reportingComponent": "c", "reportingInstance": "i", "action": "A"});
    let new = json!({"metadata": {"generateName": "e-"}, "reason": "R", "note": "m", "type": "Normal", "action": "A", "eventTime": time,
        "reportingController": "example.org/c", "reportingInstance": "c-1", "regarding": node});
    let wrong = "involvedObject.namespace";

    for (version, namespace, event, fields) in [
        ("api/v1", "default", old.clone(), &[][..]),
        ("api/v1", "kube-system", old.clone(), &[wrong]),
        ("api/v1", "kube-system", with(old.clone(), timed.clone()), &[]),
        ("api/v1", "kube-public", with(old.clone(), timed.clone()), &[wrong]),
        ("api/v1", "default", with(old.clone(), json!({"involvedObject": elsewhere})), &[wrong]),
        ("apis/events.k8s.io/v1", "default", new.clone(), &[]),
        ("apis/events.k8s.io/v1", "kube-system", new.clone(), &[]),
        ("apis/events.k8s.io/v1", "kube-public", new.clone(), &[wrong]),
        ("apis/events.k8s.io/v1", "default", with(new.clone(), json!({"eventTime": null})), &["eventTime"]),
        ("apis/events.k8s.io/v1", "default", with(new.clone(), json!({"type": "Info"})), &["type"]),
    ] {
        let (code, invalid_fields) = post(&server, &format!("/{version}/namespaces/{namespace}/events"), &event).await;
        assert_eq!(
            (code, &*invalid_fields),
            (if fields.is_empty() { 201 } else { 422 }, &*fields.iter().map(|f| (*f).to_owned()).collect::<Vec<_>>()),
            "{version} {namespace} {event}"
        );
    }
}

#[tokio::test]
async fn events_are_selected_by_involved_object_and_source() {
    let server = start().await;
    let events = "/api/v1/namespaces/default/events";
    for (name, pod, kind, more) in [
        ("a", "web-0", "Warning", json!({"source": {"component": "kubelet"}})),
        ("b", "web-0", "Normal", json!({"source": {"component": "kubelet"}})),
        (
            "c",
            "web-1",
            "Normal",
            json!({"reportingComponent": "sched", "reportingInstance": "s", "action": "Bind", "eventTime": "2024-01-01T00:00:00.000000Z"}),
        ),
    ] {
        let about = json!({"kind": "Pod", "name": pod, "namespace": "default", "apiVersion": "v1"});
        let event = json!({"metadata": {"name": name}, "involvedObject": about, "reason": "R", "type": kind});
        server.post(events, &with(event, more)).await.is(201);
    }

    for (path, selector, expected) in [
        (events, "involvedObject.name%3Dweb-0", "a b"),
        (events, "involvedObject.name%3Dweb-0,type!%3DNormal", "a"),
        (events, "source%3Dkubelet", "a b"),
        (events, "source%3Dsched", "c"),
        (events, "source.component%3Dkubelet", "field label not supported: source.component"),
        ("/apis/events.k8s.io/v1/namespaces/default/events", "regarding.name%3Dweb-0", "a b"),
        (
            "/apis/events.k8s.io/v1/namespaces/default/events",
            "involvedObject.name%3Dweb-0",
            "field label not supported: involvedObject.name",
        ),
    ] {
        let list = server.get(&format!("{path}?fieldSelector={selector}")).await;
        let names = list.json()["items"].as_array().map(|items| {
            items
                .iter()
                .map(|item| item["metadata"]["name"].as_str().unwrap().to_owned())
                .collect::<Vec<_>>()
                .join(" ")
        });
        assert_eq!(names.unwrap_or_else(|| list.message()), expected, "{selector}");
    }
}
