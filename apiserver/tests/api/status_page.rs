//! `/ui/` shows text that users control, and shares the API's origin.

use kuorum_schema::json;
use kuorum_schema::request::identity_lease::{ADDRESS_ANNOTATION, IDENTITY_LABEL, READINESS_ANNOTATION};

use crate::harness::Server;

#[tokio::test]
async fn the_annotations_of_a_lease_stay_text() {
    const MARKUP: &str = "<b>\"10.0.0.1\"</b>";
    let server = Server::start().await;
    let mut lease = json!({"metadata": {"name": "other"}, "spec": {"renewTime": "2100-01-01T00:00:00.000000Z"}});
    lease["metadata"]["labels"][IDENTITY_LABEL] = "kube-apiserver".into();
    for key in [ADDRESS_ANNOTATION, READINESS_ANNOTATION] {
        lease["metadata"]["annotations"][key] = MARKUP.into();
    }

    server
        .post("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases", &lease)
        .await
        .is(201);
    let is_listed = |entry: &kuorum_schema::Value| entry["address"] == MARKUP && entry["readiness"] == MARKUP;
    server
        .wait_until("/ui/state", |state| state["frontEnds"].as_array().unwrap().iter().any(is_listed))
        .await;

    let headers = server.get("/ui/state").await.is(200).headers;
    assert_eq!([&headers["content-type"], &headers["x-content-type-options"]], ["application/json", "nosniff"]);
    let policy = server.get("/ui/").await.is(200).headers["content-security-policy"].clone();
    assert!(policy.to_str().unwrap().starts_with("default-src 'none'; script-src 'self';"), "{policy:?}");

    let script = String::from_utf8(server.get("/ui/page.js").await.is(200).body).unwrap();
    for parser in
        ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "DOMParser", "createContextualFragment"]
    {
        assert!(!script.contains(parser), "page.js must not parse markup, but uses {parser}");
    }
}

#[tokio::test]
async fn the_silence_of_a_front_end_does_not_depend_on_its_clock() {
    const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    let server = Server::start().await;
    let started = std::time::Instant::now();
    for (name, time) in [("behind", "2001-01-01T00:00:00.000000Z"), ("ahead", "2100-01-01T00:00:00.000000Z")] {
        let mut lease = json!({"metadata": {"name": name}, "spec": {"renewTime": time}});
        lease["metadata"]["labels"][IDENTITY_LABEL] = "kube-apiserver".into();
        server.post(LEASES, &lease).await.is(201);
    }

    for name in ["behind", "ahead"] {
        let is_counted = |entry: &kuorum_schema::Value| {
            let seconds = entry["silentSeconds"].as_i64().unwrap().unsigned_abs();
            entry["name"] == name && (1..=started.elapsed().as_secs()).contains(&seconds)
        };
        server
            .wait_until("/ui/state", |state| state["frontEnds"].as_array().unwrap().iter().any(is_counted))
            .await;
    }
}
