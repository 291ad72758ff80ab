//! A mock webhook on loopback that returns a configured response and records its requests.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kuorum_schema::Value;
use parking_lot::Mutex;

#[derive(Clone, Default)]
pub struct Webhook(Arc<WebhookState>);

#[derive(Default)]
struct WebhookState {
    response: Mutex<Value>,
    requests: Mutex<Vec<Value>>,
}

impl Webhook {
    /// Starts the webhook and writes a kubeconfig for it into `directory`.
    pub async fn start(directory: &Path) -> (Self, PathBuf) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let webhook = Webhook::default();
        let serving = webhook.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let handler = serving.clone();
                let service = service_fn(move |request| handler.clone().serve(request));
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service),
                );
            }
        });

        let kubeconfig = directory.join("webhook.yaml");
        let text = format!(
            "apiVersion: v1
kind: Config
clusters: [{{name: c, cluster: {{server: 'http://{address}/hook'}}}}]
contexts: [{{name: x, context: {{cluster: c, user: u}}}}]
users: [{{name: u, user: {{}}}}]
current-context: x
"
        );
        std::fs::write(&kubeconfig, text).unwrap();
        (webhook, kubeconfig)
    }

    async fn serve(
        self,
        request: http::Request<hyper::body::Incoming>,
    ) -> Result<http::Response<Full<Bytes>>, std::convert::Infallible> {
        let body = request.into_body().collect().await.unwrap().to_bytes();
        self.0.requests.lock().push(serde_json::from_slice(&body).unwrap());
        let response = self.0.response.lock().to_string();
        Ok(http::Response::new(Full::new(response.into())))
    }

    pub fn set_response(&self, response: Value) {
        *self.0.response.lock() = response;
    }

    /// Returns the requests received since the last call.
    pub fn take_requests(&self) -> Vec<Value> {
        std::mem::take(&mut self.0.requests.lock())
    }
}
