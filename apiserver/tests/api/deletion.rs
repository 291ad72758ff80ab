//! Deletion: finalizers, preconditions, graceful pod termination and deletecollection.

use futures_util::FutureExt;
use kuorum_apiserver_options::Config;
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};
use kuorum_test_support::wait::Deadline;
use tokio::time::{Duration, Instant};

use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse, config_map};

const PODS: &str = "/api/v1/namespaces/default/pods";
const POD: &str = "/api/v1/namespaces/default/pods/p";

#[tokio::test]
async fn finalizer_blocks_deletion() {
    let server = Server::start().await;
    let mut object = config_map("a");
    object["metadata"]["finalizers"] = json!(["example.com/f"]);
    server.post(CONFIG_MAPS, &object).await.is(201);
    let path = format!("{CONFIG_MAPS}/a");
    let marked = server.delete(&path).await.is(200).json();
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 0);
    assert!(marked["metadata"]["deletionTimestamp"].is_string());

    for path in [CONFIG_MAPS.to_owned(), format!("{CONFIG_MAPS}?dryRun=All")] {
        let rejected = server.post(&path, &config_map("a")).await.is(409).message();
        assert_eq!(rejected, "object is being deleted: configmaps \"a\" already exists");
    }

    server
        .patch(&path, MERGE, &json!({"metadata": {"finalizers": ["example.com/g"]}}))
        .await
        .is(422);
    server
        .patch(&path, MERGE, &json!({"metadata": {"finalizers": null}}))
        .await
        .is(200);
    server.get(&path).await.is(404);
}

#[tokio::test]
async fn preconditions_are_checked() {
    let server = Server::start().await;
    let created = server.post(CONFIG_MAPS, &config_map("a")).await.is(201).json();
    let path = format!("{CONFIG_MAPS}/a");
    let options = |p: Value| json!({"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": p});
    server
        .call("DELETE", &path, Some(&options(json!({"uid": "other"}))))
        .await
        .is(409);

    server
        .call("DELETE", &path, Some(&options(json!({"resourceVersion": "1"}))))
        .await
        .is(409);
    server
        .call("DELETE", &path, Some(&options(json!({"uid": created["metadata"]["uid"]}))))
        .await
        .is(200);

    let namespace = "/api/v1/namespaces/kube-node-lease";
    let rejected = server
        .call("DELETE", namespace, Some(&options(json!({"uid": "other"}))))
        .await
        .is(409)
        .message();
    let expected_text = "Operation cannot be fulfilled on namespaces \"kube-node-lease\": Precondition failed: UID in precondition: other,";
    assert!(rejected.starts_with(expected_text), "{rejected}");
}

#[tokio::test]
async fn a_collection_is_deleted_by_selector() {
    let server = Server::start().await;
    for (name, label) in [("a", "1"), ("b", "1"), ("c", "2")] {
        let mut object = config_map(name);
        object["metadata"]["labels"] = json!({"g": label});
        server.post(CONFIG_MAPS, &object).await.is(201);
    }

    let list = server
        .delete(&format!("{CONFIG_MAPS}?labelSelector=g%3D1"))
        .await
        .is(200)
        .json();
    assert_eq!(list["items"].as_array().unwrap().len(), 2);

    server.get(&format!("{CONFIG_MAPS}/a")).await.is(404);
    server.get(&format!("{CONFIG_MAPS}/c")).await.is(200);
}

async fn create_scheduled_pod(server: &Server) -> Value {
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
    server
        .post(PODS, &json!({"metadata": {"name": "p"}, "spec": spec}))
        .await
        .is(201)
        .json()
}

async fn force_delete(server: &Server) -> TestResponse {
    server.delete(&format!("{POD}?gracePeriodSeconds=0")).await
}

/// Runs `request` until it has set the pod's deletion timestamp. It continues when the result is awaited.
async fn pause_when_terminating<F: Future>(server: &Server, request: F) -> impl Future<Output = F::Output> {
    let backend = server.cache.memory_backend().unwrap();
    let mut request = Box::pin(request);
    let deadline = Deadline::start("a terminating pod");
    while server.get(POD).await.is(200).json()["metadata"]["deletionTimestamp"].is_null() {
        deadline.check();
        backend.hold_transactions_after(0);
        backend.release_transactions();
        while !backend.has_held_transactions() {
            deadline.check();
            assert!(request.as_mut().now_or_never().is_none(), "the request ended before it could be paused");
            tokio::task::yield_now().await;
        }
    }

    backend.admit_transactions();
    async move {
        backend.release_transactions();
        request.await
    }
}

#[tokio::test]
async fn a_scheduled_pod_is_terminated_gracefully() {
    let server = Server::start().await;
    create_scheduled_pod(&server).await;
    assert_eq!(server.delete(POD).await.is(200).json()["metadata"]["deletionGracePeriodSeconds"], 30);
    server.get(POD).await.is(200);
    force_delete(&server).await.is(200);
    server.get(POD).await.is(404);
    force_delete(&server).await.is(404);
}

#[tokio::test]
async fn a_forced_deletion_succeeds_if_a_status_update_removes_the_pod_first() {
    let server = Server::start().await;
    let pod = create_scheduled_pod(&server).await;
    let deletion = pause_when_terminating(&server, force_delete(&server)).await;
    server
        .patch(&format!("{POD}/status"), MERGE, &json!({"status": {"phase": "Failed"}}))
        .await
        .is(200);
    server.get(POD).await.is(404);
    assert_eq!(deletion.await.is(200).json()["metadata"]["uid"], pod["metadata"]["uid"]);
}

#[tokio::test]
async fn a_forced_deletion_keeps_a_replacement_of_the_same_name() {
    let server = Server::start().await;
    create_scheduled_pod(&server).await;
    let deletion = pause_when_terminating(&server, force_delete(&server)).await;
    force_delete(&server).await.is(200);
    let replacement = create_scheduled_pod(&server).await;
    deletion.await.is(200);
    assert_eq!(server.get(POD).await.is(200).json(), replacement);
}

#[tokio::test]
async fn a_forced_deletion_removes_a_pod_that_has_changed_meanwhile() {
    let server = Server::start().await;
    create_scheduled_pod(&server).await;
    let deletion = pause_when_terminating(&server, force_delete(&server)).await;
    server.delete(&format!("{POD}?propagationPolicy=Foreground")).await.is(200);
    server.get(POD).await.is(200);
    deletion.await.is(200);
    server.get(POD).await.is(404);
}

#[tokio::test]
async fn an_eviction_succeeds_if_a_deletion_removes_the_pod_first() {
    let server = Server::start().await;
    create_scheduled_pod(&server).await;
    let path = format!("{POD}/eviction");
    let body = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"},
        "deleteOptions": {"gracePeriodSeconds": 0},
    });
    let eviction = pause_when_terminating(&server, server.post(&path, &body)).await;
    force_delete(&server).await.is(200);
    eviction.await.is(201);
}

#[tokio::test]
async fn pvc_is_protected_while_a_pod_uses_it() {
    const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
    let server = Server::start().await;
    let controllers = server.run_controllers("persistentvolumeclaim-protection-controller");
    for name in ["a-used", "free"] {
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        server.post(CLAIMS, &claim).await.is(201);
    }

    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"},
        "spec": {
            "nodeName": "n", "containers": [{"name": "c", "image": "i"}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "a-used"}}],
        },
    });
    server.post(PODS, &pod).await.is(201);
    server.delete(&format!("{CLAIMS}/a-used")).await.is(200);
    server.delete(&format!("{CLAIMS}/free")).await.is(200);

    // Once this claim is gone, the controller has also processed the other.
    server.wait_until_gone(&format!("{CLAIMS}/free")).await;
    server.get(&format!("{CLAIMS}/a-used")).await.is(200);
    server.delete(&format!("{PODS}/p?gracePeriodSeconds=0")).await.is(200);
    server.wait_until_gone(&format!("{CLAIMS}/a-used")).await;
    controllers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_collection_is_deleted_in_as_many_rounds_as_its_workers_need() {
    const COMMIT: Duration = Duration::from_millis(10);
    for (delete_collection_workers, expected_rounds) in [(Some(1), 600..610), (None, 30..60)] {
        let server = Server::with_config(Config { delete_collection_workers, ..Config::default() }).await;
        for number in 0..600 {
            server.post(CONFIG_MAPS, &config_map(&format!("c{number}"))).await.is(201);
        }

        server.cache.memory_backend().unwrap().delay_transactions(COMMIT);
        let started = Instant::now();
        server.delete(CONFIG_MAPS).await.is(200);
        let rounds = started.elapsed().as_millis() / COMMIT.as_millis();
        assert!(expected_rounds.contains(&rounds), "{rounds} rounds with {delete_collection_workers:?} workers");
        assert_eq!(server.get(CONFIG_MAPS).await.json()["items"], json!([]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_page_of_a_collection_is_deleted_with_all_workers() {
    const COMMIT: Duration = Duration::from_millis(10);
    let server = Server::with_config(Config::default()).await;
    for number in 0..321 {
        server.post(CONFIG_MAPS, &config_map(&format!("c{number}"))).await.is(201);
    }
    let first_page = server.delete(&format!("{CONFIG_MAPS}?limit=1")).await.json();
    let token = first_page["metadata"]["continue"].as_str().unwrap();

    server.cache.memory_backend().unwrap().delay_transactions(COMMIT);
    let started = Instant::now();
    server.delete(&format!("{CONFIG_MAPS}?continue={token}")).await.is(200);
    let rounds = started.elapsed().as_millis() / COMMIT.as_millis();
    assert!((10..16).contains(&rounds), "{rounds} rounds");
    assert_eq!(server.get(CONFIG_MAPS).await.json()["items"], json!([]));
}
