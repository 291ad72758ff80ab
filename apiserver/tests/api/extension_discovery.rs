//! Discovery of the resources of extension API servers.

use http::header::ACCEPT;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use kuorum_apiserver_controllers::extension_servers;
use kuorum_apiserver_testing::https::TestServer;
use kuorum_schema::json;

use crate::harness::Server;
use crate::paths::aggregated::register;

/// Serves the beta version of aggregated discovery at every path, and no other media type.
async fn only_aggregated(request: http::Request<Incoming>) -> http::Result<http::Response<String>> {
    let is_accepted = request
        .headers()
        .get(ACCEPT)
        .is_none_or(|accept| accept.to_str().unwrap().contains("v=v2beta1"));
    let version = json!({"version": "v1", "resources": [{"resource": "sprockets", "scope": "Cluster"}]});
    let group = json!({"metadata": {"name": "extension.example.com"}, "versions": [version]});
    let list = json!({"kind": "APIGroupDiscoveryList", "items": [group]});
    http::Response::builder()
        .status(if is_accepted { 200 } else { 406 })
        .body(list.to_string())
}

#[tokio::test]
async fn a_server_with_only_aggregated_discovery_is_listed() {
    let server = Server::start().await;
    let extension = TestServer::start_custom(|connection| async {
        let service = hyper::service::service_fn(only_aggregated);
        drop(
            Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(connection), service)
                .await,
        );
    })
    .await;
    register(&server, &extension).await;
    tokio::spawn(extension_servers::run(server.app.clone()));

    let api_service = "/apis/apiregistration.k8s.io/v1/apiservices/v1.extension.example.com";
    server
        .wait_until(api_service, |service| service["status"]["conditions"][0]["reason"] == "Passed")
        .await;
    let accept = [("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")];
    let discovery = server.call_with("GET", "/apis", &accept, None::<String>).await.is(200).json();
    assert!(discovery.to_string().contains("sprockets"));
}
