//! One healthy HTTPS server for all webhooks and the OIDC issuer, whose responses can be delayed.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use kuorum_apiserver_testing::https::TestServer;
use kuorum_auth::jwt::SigningKey;
use kuorum_schema::{Value, json};
use parking_lot::Mutex;

pub struct Backend {
    pub server: TestServer,
    state: Arc<State>,
    directory: tempfile::TempDir,
}

struct State {
    key_pem: String,
    delay: Mutex<Duration>,
    delayed_calls: Mutex<usize>,
}

impl Backend {
    pub async fn start() -> Self {
        let key_pem = rcgen::KeyPair::generate().unwrap().serialize_pem();
        let state = Arc::new(State {
            key_pem,
            delay: Mutex::default(),
            delayed_calls: Mutex::default(),
        });

        let shared = state.clone();
        let server = TestServer::start_custom(move |connection| {
            let state = shared.clone();
            let service = hyper::service::service_fn(move |request| state.clone().serve(request));
            async move {
                // By default, h2 ends the connection if 20 calls are canceled before a busy machine gets to them.
                auto::Builder::new(TokioExecutor::new())
                    .http2()
                    .max_pending_accept_reset_streams(usize::MAX)
                    .serve_connection(TokioIo::new(connection), service)
                    .await
            }
        });

        Backend {
            server: server.await,
            state,
            directory: tempfile::tempdir().unwrap(),
        }
    }

    pub fn set_delay(&self, delay: Duration) {
        *self.state.delay.lock() = delay;
    }

    pub fn delayed_calls(&self) -> usize {
        *self.state.delayed_calls.lock()
    }

    /// The key of the issuer, and of service account tokens.
    pub fn key_pem(&self) -> &str {
        &self.state.key_pem
    }

    pub fn sign(&self, claims: &Value) -> String {
        self.state.key().sign(claims).unwrap()
    }

    pub fn file(&self, name: &str, contents: impl ToString) -> PathBuf {
        let path = self.directory.path().join(name);
        std::fs::write(&path, contents.to_string()).unwrap();
        path
    }

    pub fn client_config(&self, path: &str) -> Value {
        json!({"url": format!("{}/{path}", self.server.url), "caBundle": BASE64_STANDARD.encode(&self.server.ca_pem)})
    }

    pub fn kubeconfig(&self, path: &str) -> PathBuf {
        let client = self.client_config(path);
        let cluster = json!({"server": client["url"], "certificate-authority-data": client["caBundle"]});
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "c",
            "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "u", "user": {}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        });
        self.file(path, kubeconfig)
    }
}

impl State {
    fn key(&self) -> SigningKey {
        SigningKey::from_pem(self.key_pem.as_bytes()).unwrap()
    }

    async fn serve(
        self: Arc<Self>,
        request: http::Request<Incoming>,
    ) -> Result<http::Response<Full<Bytes>>, Infallible> {
        let uri = request.uri().clone();
        let body = request.into_body().collect().await.unwrap_or_default().to_bytes();
        let delay = *self.delay.lock();
        if !delay.is_zero() {
            *self.delayed_calls.lock() += 1;
            tokio::time::sleep(delay).await;
        }

        let response = self.respond(&uri, &serde_json::from_slice(&body).unwrap_or_default());
        Ok(http::Response::new(Full::new(response.to_string().into())))
    }

    fn respond(&self, uri: &http::Uri, review: &Value) -> Value {
        let request = &review["request"];
        let url = format!("https://{}", uri.authority().unwrap());
        let with_response = |mut response: Value| {
            response["uid"] = request["uid"].clone();
            json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response})
        };

        match uri.path() {
            "/.well-known/openid-configuration" => json!({"issuer": url, "jwks_uri": format!("{url}/keys")}),
            "/keys" => json!({"keys": [self.key().public().jwk()]}),
            "/authenticate" => json!({"status": {"authenticated": true, "user": {"username": "bob"}}}),
            "/allow" => json!({"status": {"allowed": true}}),
            "/deny" => json!({"status": {"allowed": false, "denied": true}}),
            // The pods of the fixture have another image.
            "/images" => json!({"status": {"allowed": review["spec"]["containers"][0]["image"] != "new"}}),
            "/admit" => with_response(json!({"allowed": false, "status": {"code": 403}})),
            "/convert" => {
                let mut objects = request["objects"].as_array().unwrap().to_vec();
                objects
                    .iter_mut()
                    .for_each(|object| object["apiVersion"] = request["desiredAPIVersion"].clone());
                with_response(json!({"result": {"status": "Success"}, "convertedObjects": objects}))
            }
            other => panic!("unexpected call of {other}"),
        }
    }
}
