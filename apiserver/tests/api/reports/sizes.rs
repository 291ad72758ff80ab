//! Objects near and above etcd's size limit.

use kuorum_schema::{Value, json};

use super::{format_status, start};
use crate::harness::{CONFIG_MAPS, MERGE, Server};

const FLOWS: &str = "/apis/example.org/v1/namespaces/default/flows";

fn flow(name: &str, bytes: usize) -> Value {
    json!({"apiVersion": "example.org/v1", "kind": "Flow", "metadata": {"name": name}, "spec": {"text": "x".repeat(bytes)}})
}

async fn create_flow_crd(server: &Server) {
    let spec = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    server
        .create_crd("flows", "Flow", json!([{"name": "v1", "served": true, "storage": true, "schema": schema}]))
        .await;
}

#[tokio::test]
async fn object_size_limit_matches_etcd() {
    let server = start().await;
    create_flow_crd(&server).await;
    server.post(FLOWS, &flow("a", 1_400_000)).await.is(201);
    let too_large = "500 : etcdserver: request is too large";
    assert_eq!(format_status(&server.post(FLOWS, &flow("b", 1_700_000)).await), too_large);

    let rejected = format_status(&server.post(FLOWS, &flow("c", 2_500_000)).await);
    assert!(
        rejected
            .starts_with("500 : rpc error: code = ResourceExhausted desc = trying to send message larger than max (25")
    );
    assert!(rejected.ends_with(" vs. 2097152)"), "{rejected}");

    // A patch cannot grow an object beyond what its controller could send back.
    let path = format!("{FLOWS}/a");
    let more = json!({"spec": {"more": "y".repeat(1_000_000)}});
    assert!(format_status(&server.patch(&path, MERGE, &more).await).contains("trying to send message larger than max"));

    let stored = server.get(&path).await.is(200).json();
    assert_eq!(stored["spec"].get("more"), None);
    server.put(&path, &stored).await.is(200);
    // A dry run writes nothing, so the limit does not apply.
    server.post(&format!("{FLOWS}?dryRun=All"), &flow("b", 1_700_000)).await.is(201);
}

/// managedFields can be larger than the fields themselves, so they are dropped when an object would be too large.
#[tokio::test]
async fn managed_fields_are_dropped_before_an_object_is_rejected() {
    let server = start().await;
    create_flow_crd(&server).await;
    let keys = |count: usize| {
        (0..count)
            .map(|n| (format!("key-{n:040}"), json!(1)))
            .collect::<kuorum_schema::Map>()
    };
    let mut flow = flow("a", 0);
    flow["spec"] = keys(18_000).into();

    let created = server.post(FLOWS, &flow).await.is(201).json();
    assert_eq!(created["metadata"].get("managedFields"), None);
    assert_eq!(created["spec"], flow["spec"]);

    // Server-side apply cannot drop managedFields.
    flow["metadata"]["name"] = json!("b");
    let rejected = server.apply(&format!("{FLOWS}/b"), "x", &flow).await;
    assert_eq!(format_status(&rejected), "500 : etcdserver: request is too large");
}

#[tokio::test]
async fn config_map_of_the_maximum_size() {
    let server = start().await;
    // 1 MiB of zeros in base64.
    let text = format!("{}AA==", "A".repeat(1_398_100));
    let created = server
        .post(CONFIG_MAPS, &json!({"metadata": {"name": "a"}, "binaryData": {"lib.jar": text}}))
        .await
        .is(201);
    assert_eq!(created.json()["binaryData"]["lib.jar"], text);

    let rejected = server
        .patch(&format!("{CONFIG_MAPS}/a"), MERGE, &json!({"data": {"x": "y"}}))
        .await
        .is(422)
        .message();
    assert!(rejected.ends_with("[]: Too long: may not be more than 1048576 bytes"), "{rejected}");
}
