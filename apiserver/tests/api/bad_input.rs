//! Malformed requests are rejected with kube-apiserver's messages and never crash the process.

use kuorum_schema::json;
use proptest::prelude::*;

use crate::harness::{CONFIG_MAPS, Server, config_map};

#[tokio::test]
async fn malformed_bodies_are_rejected() {
    let server = Server::start().await;
    let table: &[(&str, u16, &str)] = &[
        ("", 400, "couldn't get version/kind; json parse error: unexpected end of JSON input (<empty>)"),
        ("{not json", 400, "invalid character 'n' looking for beginning of object key string ({not json)"),
        ("[]", 400, "json: cannot unmarshal array into Go value of type struct"),
        ("{}", 422, "metadata.name: Required value: name or generateName is required"),
        (r#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"k"}}"#, 400, "unknown conversion"),
        (r#"{"apiVersion":"a/b/c","kind":"ConfigMap"}"#, 400, "unexpected GroupVersion string: a/b/c"),
        (r#"{"kind":"ConfigMap","metadata":{"name":5}}"#, 400, "cannot unmarshal number into Go struct field"),
    ];

    for (body, code, text) in table {
        let response = server
            .call_with("POST", CONFIG_MAPS, &[], Some(body.to_string()))
            .await
            .is(*code);
        assert!(response.message().contains(text), "{body}: {}", response.message());
    }
}

#[tokio::test]
async fn exceeded_limits_return_the_right_status_codes() {
    let server = Server::start().await;
    let large = format!(r#"{{"data":{{"k":"{}"}}}}"#, "x".repeat(3 * 1024 * 1024));
    let response = server.call_with("POST", CONFIG_MAPS, &[], Some(large)).await.is(413);
    assert_eq!(response.message(), "Request entity too large: limit is 3145728");

    let deep = format!("{}1{}", r#"{"a":"#.repeat(12_000), "}".repeat(12_000));
    server.call_with("POST", CONFIG_MAPS, &[], Some(deep)).await.is(400);
    server
        .call_with("POST", CONFIG_MAPS, &[("content-type", "text/plain")], Some("{}"))
        .await
        .is(415);

    server
        .call_with("PATCH", &format!("{CONFIG_MAPS}/a"), &[], Some("{}"))
        .await
        .is(415);
    server
        .call_with("GET", CONFIG_MAPS, &[("accept", "text/html")], None::<String>)
        .await
        .is(406);
    server.call("FOO", CONFIG_MAPS, None).await.is(405);

    // CONNECT has no path and does not open a tunnel.
    server.call("CONNECT", "example.com:443", None).await.is(404);
    let nameless = server.get("/api/v1/watch?a=1&b").await.is(500);
    assert_eq!(
        String::from_utf8(nameless.body).unwrap(),
        "Internal Server Error: \"/api/v1/watch?a=1&amp;b\": failed to create RequestInfo: unable to determine kind and namespace from url, /api/v1/watch?a=1&amp;b\n"
    );
}

#[tokio::test]
async fn unknown_fields_cause_a_warning_or_an_error() {
    let server = Server::start().await;
    let mut object = config_map("a");
    object["nothing"] = json!(1);
    let warned = server.post(CONFIG_MAPS, &object).await.is(201);
    assert_eq!(warned.headers["warning"], r#"299 - "unknown field \"nothing\"""#);

    let strict = format!("{CONFIG_MAPS}?fieldValidation=Strict");
    assert!(
        server
            .post(&strict, &object)
            .await
            .is(400)
            .message()
            .contains(r#"strict decoding error: unknown field "nothing""#)
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Any path, query and body gets a response, and the server stays healthy.
    #[test]
    fn arbitrary_requests_get_a_response(
        method in "GET|POST|PUT|PATCH|DELETE|HEAD|FOO",
        path in "/(api|apis|api/v1|apis/apps/v1|openapi|healthz)?[a-zA-Z0-9/%._~:-]{0,60}",
        query in "[a-zA-Z0-9=&%+,.!()-]{0,60}",
        kind in "application/json|application/yaml|application/merge-patch\\+json|application/json-patch\\+json|x",
        body in proptest::collection::vec(any::<u8>(), 0..200),
    ) {
        let Ok(uri) = format!("{path}?{query}").parse::<http::Uri>() else { return Ok(()) };
        // Skip watches, which stay open until the client closes them.
        prop_assume!(!uri.to_string().contains("watch"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let server = Server::start().await;
            let response = server.call_with(&method, &uri.to_string(), &[("content-type", &kind)], Some(body)).await;
            assert!(response.code < 500 || response.code == 501 || !response.body.is_empty());
            server.get("/livez").await.is(200);
        });
    }
}
