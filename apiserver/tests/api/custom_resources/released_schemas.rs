//! Clients do not notice that a front-end which is short of memory releases compiled schemas.

use kuorum_apiserver_state::custom::release_schemas;
use kuorum_schema::json;

use super::{WIDGETS, create_crd, widget, widget_crd};
use crate::harness::Server;

fn release_widget_schema(server: &Server) {
    // The first call spares a schema that was just used.
    release_schemas(&server.app);
    release_schemas(&server.app);

    let served = server.app.kinds.load();
    let kind = served.registry.resource("example.com", "v1", "widgets").unwrap();
    assert!(!kind.custom.as_ref().unwrap().is_compiled());
}

#[tokio::test]
async fn validation_defaulting_and_watches_work_across_a_release() {
    let server = Server::start().await;
    let spec = json!({"type": "object", "properties": {
        "color": {"type": "string", "pattern": "^[a-z]+$"},
        "size": {"type": "integer", "default": 3, "x-kubernetes-validations": [{"rule": "self < 9"}]},
    }});
    create_crd(&server, &widget_crd(spec)).await;
    server.post(WIDGETS, &widget("before", json!({}))).await.is(201);

    release_widget_schema(&server);
    let rejected = server
        .post(WIDGETS, &widget("invalid", json!({"color": "RED", "size": 9})))
        .await
        .is(422);
    let message = rejected.message();
    assert!(message.contains("should match '^[a-z]+$'"), "{message}");
    assert!(message.contains("failed rule: self < 9"), "{message}");

    let watch = server.watch(&format!("{WIDGETS}?watch=1&timeoutSeconds=2")).await;
    release_widget_schema(&server);
    let created = server
        .post(WIDGETS, &widget("after", json!({"unknown": 1})))
        .await
        .is(201)
        .json();
    assert_eq!(created["spec"], json!({"size": 3}));

    let events = String::from_utf8(watch.await.is(200).body).unwrap();
    assert!(events.contains(r#""name":"after""#), "{events}");
    assert!(!events.contains("ERROR"), "{events}");
}
