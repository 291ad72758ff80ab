//! An extension API server only receives requests that it cannot interpret differently from how they were authorized.

use http::Method;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_schema::json;

use super::shapes::PathParams;
use super::{METHODS, ResponseSummary};
use crate::harness::{MERGE, Server};

pub const BASE: &str = "/apis/extension.example.com/v1";

pub async fn register(server: &Server, extension: &TestServer) {
    let port: u16 = extension.url.rsplit(':').next().unwrap().parse().unwrap();
    let service =
        json!({"metadata": {"name": "extension"}, "spec": {"type": "ExternalName", "externalName": "localhost"}});
    server.post("/api/v1/namespaces/default/services", &service).await.is(201);

    let api_service = json!({
        "metadata": {"name": "v1.extension.example.com"},
        "spec": {
            "group": "extension.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 10,
            "insecureSkipTLSVerify": true, "service": {"namespace": "default", "name": "extension", "port": port},
        },
    });
    let path = "/apis/apiregistration.k8s.io/v1/apiservices";
    server.post(path, &api_service).await.is(201);

    let available = json!({"status": {"conditions": [{"type": "Available", "status": "True"}]}});
    server
        .patch(&format!("{path}/v1.extension.example.com/status"), MERGE, &available)
        .await
        .is(200);
}

/// Returns the path as interpreted by a server that resolves dot segments.
fn resolved(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    format!("/{}", segments.join("/"))
}

#[tokio::test]
async fn extension_server_receives_the_authorized_request() {
    let server = Server::start().await;
    let extension = TestServer::start(MockResponses::default()).await;
    register(&server, &extension).await;

    let names = |subresource| PathParams {
        base: BASE,
        resource: "things",
        namespaced: true,
        name: "a",
        subresource,
    };

    let mut forwarded = 0;
    for probe in ["", "status"]
        .into_iter()
        .flat_map(|subresource| names(subresource).probes(&METHODS))
    {
        ResponseSummary::read(probe.send(&server, None, String::new()).await).await;
        let Some(received) = extension.responses.requests().into_iter().nth(forwarded) else {
            continue;
        };

        forwarded += 1;
        let authorized = probe.authorized_as(&server).await;
        let context = format!("{probe:?} is authorized as {authorized:?}, and forwarded as {}", received.path);
        let verb = authorized.verb.as_str();
        let subresource = authorized.subresource.as_str();
        assert!(subresource.is_empty() || (!authorized.name.is_empty() && verb != "watch"), "{context}");
        assert!(verb != "watch" || matches!(probe.method, Method::GET | Method::HEAD), "{context}");

        let path = resolved(&received.path.replace("/namespaces//", "/"));
        let path = path.replacen("/v1/watch/", "/v1/", 1).replacen("/v1/proxy/", "/v1/", 1);
        let scope = if authorized.namespace.is_empty() { "" } else { "namespaces" };

        // The name of a list or watch may come from the field selector.
        let name = if path.ends_with("/things") && matches!(verb, "list" | "watch") {
            ""
        } else {
            &authorized.name
        };
        let expected = [BASE, scope, &authorized.namespace, &authorized.resource, name, subresource].join("/");
        let expected: Vec<&str> = expected.split('/').filter(|segment| !segment.is_empty()).collect();
        let got: Vec<&str> = path.split('/').skip(1).collect();
        assert!(got == expected || (!subresource.is_empty() && got.starts_with(&expected)), "{context}");
    }
    assert!(forwarded > 150, "only {forwarded} requests were forwarded");
}
