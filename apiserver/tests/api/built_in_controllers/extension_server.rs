//! An extension API server for tests: a second front-end with a CRD, behind a proxy that injects faults.

use std::convert::Infallible;
use std::sync::Arc;

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_controllers::extension_servers;
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_testing::https::TestServer;
use kuorum_schema::json;
use tokio::sync::watch;

use crate::custom_resources::{create_crd, widget_crd};
use crate::harness::{Server, TIMEOUT};
use crate::paths::aggregated::register;

pub const WIDGETS: &str = "/apis/extension.example.com/v1/namespaces/default/widgets";

/// Returns the status code and body that replace the response to a request, given as `<method> <path and query>`.
type Fault = Box<dyn Fn(&str) -> Option<(u16, String)> + Send + Sync>;

pub struct ExtensionServer {
    state: Arc<State>,
    _listener: TestServer,
}

struct State {
    backend: Server,
    fault: parking_lot::Mutex<Fault>,
    requests: watch::Sender<Vec<String>>,
}

impl ExtensionServer {
    /// Starts the server, and waits until `front` has discovered its widgets.
    pub async fn start(front: &Server) -> Self {
        let backend = Server::start().await;
        let mut crd = widget_crd(json!({"type": "object"}));
        crd["metadata"]["name"] = json!("widgets.extension.example.com");
        crd["spec"]["group"] = json!("extension.example.com");
        create_crd(&backend, &crd).await;

        // Building the OpenAPI documents would only slow the tests down.
        let fault: Fault = Box::new(|request| request.starts_with("GET /openapi").then(|| (404, String::new())));
        let state = Arc::new(State {
            backend,
            fault: fault.into(),
            requests: watch::Sender::default(),
        });

        let shared = state.clone();
        let listener = TestServer::start_custom(move |connection| {
            let state = shared.clone();
            async move {
                let service = hyper::service::service_fn(move |request| state.clone().respond(request));
                drop(
                    Builder::new(TokioExecutor::new())
                        .serve_connection(TokioIo::new(connection), service)
                        .await,
                );
            }
        })
        .await;
        register(front, &listener).await;
        tokio::spawn(extension_servers::run(front.app.clone()));

        let server = ExtensionServer { state, _listener: listener };
        server.wait_for_requests("GET /openapi/v3", 1).await;
        server
    }

    /// Returns the server itself, whose responses no fault affects.
    pub fn backend(&self) -> &Server {
        &self.state.backend
    }

    /// Replaces the fault, and forgets the requests so far.
    pub fn inject(&self, fault: impl Fn(&str) -> Option<(u16, String)> + Send + Sync + 'static) {
        *self.state.fault.lock() = Box::new(fault);
        self.state.requests.send_replace(Vec::new());
    }

    /// Waits until `count` requests have contained `text`.
    pub async fn wait_for_requests(&self, text: &str, count: usize) {
        let mut requests = self.state.requests.subscribe();
        let seen = requests.wait_for(|all| all.iter().filter(|request| request.contains(text)).count() >= count);
        let is_seen = tokio::time::timeout(2 * TIMEOUT, seen).await.is_ok();
        assert!(is_seen, "fewer than {count} of {text} in {:?}", *self.state.requests.borrow());
    }
}

impl State {
    async fn respond(self: Arc<Self>, request: http::Request<Incoming>) -> Result<Response, Infallible> {
        let (mut parts, body) = request.into_parts();
        let line = format!("{} {}", parts.method, parts.uri.path_and_query().unwrap());
        let fault = self.fault.lock()(&line);
        self.requests.send_modify(|all| all.push(line));
        if let Some((code, text)) = fault {
            return Ok(http::Response::builder().status(code).body(Body::full(text)).unwrap());
        }

        parts.headers.insert("authorization", "Bearer admin-token".parse().unwrap());
        let payload = Payload::from(body.collect().await.map(|body| body.to_bytes()).unwrap_or_default());
        let connection = ClientConnection::new(([127, 0, 0, 1], 1234).into(), Vec::new());
        Ok(self
            .backend
            .app
            .handle(connection.into(), http::Request::from_parts(parts, payload))
            .await)
    }
}
