//! A front-end on which others' writes arrive under an encryption key that it lacks.

use kuorum_apiserver_controllers::bootstrap;
use kuorum_apiserver_state::app::diagnostics::FrontEndIdentity;
use kuorum_apiserver_state::app::missing_keys::UNREADABLE_ANNOTATION;
use kuorum_cache::{CommitOutcome, Txn};
use kuorum_cache_testing::InMemory;
use kuorum_schema::json;
use kuorum_schema::request::identity_lease::{IDENTITY_LABEL, READINESS_ANNOTATION};
use tokio::time::{Duration, Instant, sleep};

use crate::custom_resources::{APPLY, CRDS, create_crd, widget_crd};
use crate::encryption::{A, SECRETS, key, secret, start_encrypted};
use crate::harness::{MERGE, Server};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const SECRET_A: &str = "/registry/core/secrets/default/a";
const SECRET_B: &str = "/registry/core/secrets/default/b";

async fn start() -> Server {
    let server = start_encrypted(&key("one", A)).await.server;
    let identity = FrontEndIdentity {
        lease: bootstrap::lease_name(&server.app, 6443),
        address: String::new(),
    };
    server.app.diagnostics.identity.get_or_init(|| identity);
    server
}

pub async fn commit(server: &Server, txn: Txn) -> u64 {
    match server
        .cache
        .commit(txn, Instant::now() + Duration::from_secs(60))
        .await
        .unwrap()
    {
        CommitOutcome::Committed(revision) => revision,
        conflict => panic!("{conflict:?}"),
    }
}

/// A value of a resource that this front-end encrypts is wrapped once more, and then fails to decode instead.
async fn write_unreadable(server: &Server, key: &str) -> u64 {
    commit(server, Txn::new().put(key.to_owned(), "k8s:enc:aesgcm:v1:missing:x")).await
}

/// Renews the identity Lease of another front-end. One of release 0.7 states no count.
async fn renew_other(server: &Server, readiness: &str, unreadable: Option<usize>) {
    let mut annotations = json!({READINESS_ANNOTATION: readiness});
    if let Some(count) = unreadable {
        annotations[UNREADABLE_ANNOTATION] = count.to_string().into();
    }
    let labels = json!({IDENTITY_LABEL: "kube-apiserver"});
    let lease = json!({"metadata": {"name": "apiserver-other", "labels": labels, "annotations": annotations}});
    server.delete(&format!("{LEASES}/apiserver-other")).await;
    server.post(LEASES, &lease).await.is(201);
}

async fn is_ready(server: &Server) -> bool {
    server.get("/livez").await.is(200);
    server.get("/readyz").await.code == 200
}

#[tokio::test]
async fn a_watch_does_not_pass_the_deletion_of_an_unreadable_object() {
    let server = start().await;
    let listed_elsewhere = write_unreadable(&server, SECRET_A).await;
    let path = format!("{SECRETS}?watch=1&resourceVersion={listed_elsewhere}&timeoutSeconds=10");
    let watch = server.watch(&path).await;

    let unsafe_delete = format!("{SECRETS}/a?ignoreStoreReadErrorWithClusterBreakingPotential=true");
    server.delete(&unsafe_delete).await.is(200);
    server.post(SECRETS, &secret("later")).await.is(201);
    assert_eq!(String::from_utf8(watch.await.is(200).body).unwrap(), "");

    let resumed = server.get(&path).await.is(200).json();
    assert_eq!((&resumed["type"], &resumed["object"]["code"]), (&json!("ERROR"), &json!(500)));
}

#[tokio::test]
async fn initial_events_fail_where_a_list_does() {
    let server = start().await;
    write_unreadable(&server, SECRET_A).await;
    for (path, name, code) in [
        ("/api/v1/secrets", "a", 500),
        (SECRETS, "a", 500),
        (SECRETS, "b", 200),
        ("/api/v1/namespaces/other/secrets", "a", 200),
    ] {
        let list = format!("{path}?fieldSelector=metadata.name%3D{name}");
        server.get(&list).await.is(code);
        server.get(&format!("{list}&watch=1&timeoutSeconds=-1")).await.is(code);
    }
}

#[tokio::test]
async fn a_write_that_could_create_an_unreadable_object_gets_the_cause() {
    let server = start().await;
    let path = "/api/v1/namespaces/default/events/e";
    let event = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": "e"}, "involvedObject": {"namespace": "default"},
    });

    let mut read_elsewhere = event.clone();
    read_elsewhere["metadata"]["uid"] = "1234".into();

    // At first, the cache has not heard of the object.
    server.cache.memory_backend().unwrap().hold_events();
    write_unreadable(&server, "/registry/core/events/default/e").await;
    for response in [
        server.put(path, &event).await,
        server.put(path, &read_elsewhere).await,
        server.patch(&format!("{path}?fieldManager=test"), APPLY, &event).await,
        server.patch(path, MERGE, &event).await,
    ] {
        let message = response.is(500).message();
        assert!(message.contains("unable to transform key"), "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_crd_does_not_go_before_its_unreadable_objects() {
    let server = start().await;
    create_crd(&server, &widget_crd(json!({"type": "object"}))).await;
    let widget = "/registry/example.com/widgets/default/a";
    write_unreadable(&server, widget).await;

    let crd = format!("{CRDS}/widgets.example.com");
    server.delete(&crd).await.is(200);
    sleep(Duration::from_secs(2)).await;
    server.get(&crd).await.is(200);

    commit(&server, Txn::new().delete(widget.to_owned())).await;
    server.wait_until_gone(&crd).await;
}

#[tokio::test(start_paused = true)]
async fn a_front_end_stands_back_only_for_a_running_one_that_reads_more() {
    let server = start().await;
    write_unreadable(&server, SECRET_A).await;
    write_unreadable(&server, SECRET_B).await;
    assert!(is_ready(&server).await, "it is alone");

    for (readiness, unreadable, is_expected_ready) in [
        ("ready", Some(2), true),
        ("ready", Some(3), true),
        ("ready", None, true),
        ("not ready", Some(0), true),
        ("stopped", Some(0), true),
        ("ready", Some(1), false),
        ("ready", Some(0), false),
    ] {
        renew_other(&server, readiness, unreadable).await;
        assert_eq!(is_ready(&server).await, is_expected_ready, "the other is {readiness}, and lacks {unreadable:?}");
    }

    sleep(Duration::from_secs(16)).await;
    assert!(is_ready(&server).await, "the other has crashed");
}

#[tokio::test]
async fn a_new_value_counts_once_the_other_has_seen_it_or_after_a_start() {
    let server = start().await;
    renew_other(&server, "ready", Some(0)).await;
    write_unreadable(&server, SECRET_A).await;
    assert!(is_ready(&server).await, "the value may be corrupt");

    let secrets = server.cache.resource("/registry/core/secrets/").unwrap();
    server.cache.memory_backend().unwrap().reload(&secrets);
    assert!(!is_ready(&server).await);

    commit(&server, Txn::new().delete(SECRET_A.to_owned())).await;
    assert!(is_ready(&server).await);
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_is_renewed_with_a_missing_key_shows_who_has_it() {
    let server = start().await;
    write_unreadable(&server, "/registry/coordination.k8s.io/leases/kube-system/apiserver-other").await;
    assert!(!is_ready(&server).await);

    sleep(Duration::from_secs(16)).await;
    assert!(is_ready(&server).await);
}
