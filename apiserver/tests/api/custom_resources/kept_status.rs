//! The create with which `ctl recover` brings back a custom resource and its status in one write.

use kuorum_schema::{Value, json};

use super::{WIDGETS, create_crd, widget, widget_crd};
use crate::authorization::{as_user, grant, grant_in, rule};
use crate::harness::{CONFIG_MAPS, Server, config_map};

const KEEP: &str = "?kuorumKeepStatus=true";

async fn server_with_widgets() -> Server {
    let server = Server::start().await;
    let mut crd = widget_crd(json!({"type": "object"}));
    let status = json!({"type": "object", "properties": {"observedGeneration": {"type": "integer"}}});
    let schema = crd.pointer_mut("/spec/versions/0/schema/openAPIV3Schema").unwrap();
    schema["properties"]["status"] = status;
    create_crd(&server, &crd).await;
    server
}

fn finished(name: &str) -> Value {
    let mut object = widget(name, json!({}));
    object["metadata"]["generation"] = 7.into();
    object["status"] = json!({"observedGeneration": 7});
    object
}

#[tokio::test]
async fn status_and_generation_are_kept_only_on_request() {
    let server = server_with_widgets().await;
    let ordinary = server.post(WIDGETS, &finished("a")).await.is(201).json();
    assert_eq!((ordinary.get("status"), &ordinary["metadata"]["generation"]), (None, &json!(1)));

    let mut former = finished("b");
    former["metadata"]["resourceVersion"] = "3".into();
    let rejected = server.post(WIDGETS, &former).await.is(500);
    assert!(rejected.message().contains("resourceVersion should not be set"));

    server.post(&format!("{WIDGETS}{KEEP}"), &former).await.is(201);
    let kept = server.get(&format!("{WIDGETS}/b")).await.is(200).json();
    assert_eq!((&kept["status"], &kept["metadata"]["generation"]), (&former["status"], &json!(7)));
}

#[tokio::test]
async fn invalid_status_generation_or_kind_is_rejected() {
    let server = server_with_widgets().await;
    let path = format!("{WIDGETS}{KEEP}");
    let mut invalid = finished("a");
    invalid["status"]["observedGeneration"] = "seven".into();
    assert!(
        server
            .post(&path, &invalid)
            .await
            .is(422)
            .message()
            .contains("status.observedGeneration")
    );

    for generation in [0, -1, i64::MAX] {
        let mut invalid = finished("a");
        invalid["metadata"]["generation"] = generation.into();
        assert!(
            server
                .post(&path, &invalid)
                .await
                .is(400)
                .message()
                .contains("metadata.generation")
        );
    }

    let built_in = server.post(&format!("{CONFIG_MAPS}{KEEP}"), &config_map("a")).await.is(400);
    assert!(built_in.message().contains("only to custom resources"));
}

#[tokio::test]
async fn neither_a_controller_nor_the_owner_of_a_namespace_may_keep_a_status() {
    let server = server_with_widgets().await;
    let recover = rule(&["recover"], "kuorum.io", &["statuses"]);
    grant(&server, "controller", &[rule(&["*"], "example.com", &["*"])]).await;
    grant_in(&server, "default", "tenant", &[rule(&["*"], "*", &["*"])]).await;
    grant(&server, "reader", std::slice::from_ref(&recover)).await;
    grant(&server, "operator", &[recover, rule(&["create"], "example.com", &["widgets"])]).await;

    let path = format!("{WIDGETS}{KEEP}");
    for (user, lacks) in [("controller", "cannot recover"), ("tenant", "cannot recover"), ("reader", "cannot create")] {
        let denied = as_user(&server, user, "POST", &path, Some(&finished("a"))).await.is(403);
        assert!(denied.message().contains(lacks), "{}", denied.message());
    }
    as_user(&server, "operator", "POST", &path, Some(&finished("a"))).await.is(201);
}
