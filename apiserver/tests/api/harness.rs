//! An in-process API server for tests, with request helpers.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request};
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_access::auth::setup::authenticators;
use kuorum_apiserver_access::tls::ClientCa;
use kuorum_apiserver_controllers::{Selection, bootstrap};
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_options::Config;
use kuorum_apiserver_state::app::App;
use kuorum_auth::authn::static_tokens::StaticTokens;
use kuorum_cache::{Cache, Governor};
use kuorum_cache_testing::InMemory;
use kuorum_schema::Value;
use kuorum_schema::features::{Gate, Release};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// A front-end on an in-memory store.
pub struct Server {
    pub app: Arc<App>,
    pub cache: Cache,
}

/// A fully buffered response.
#[derive(Debug)]
pub struct TestResponse {
    pub code: u16,
    pub headers: http::HeaderMap,
    pub body: Vec<u8>,
}

impl TestResponse {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e}: {}", String::from_utf8_lossy(&self.body)))
    }

    pub fn message(&self) -> String {
        self.json()["message"].as_str().unwrap_or_default().to_owned()
    }

    /// Asserts that the status is `code`, printing the body on failure.
    #[track_caller]
    pub fn is(self, code: u16) -> Self {
        assert_eq!(self.code, code, "{}", String::from_utf8_lossy(&self.body));
        self
    }
}

impl Server {
    pub async fn start() -> Self {
        Self::with_config(without_service_accounts()).await
    }

    pub async fn with_config(config: Config) -> Self {
        let server = Self::unbootstrapped(config);
        bootstrap::run(server.app.clone(), 6443).await;
        server
    }

    pub fn unbootstrapped(config: Config) -> Self {
        let cache = Cache::memory();
        Self::on_store(config, cache)
    }

    /// Starts a front-end on an existing store.
    pub fn on_store(config: Config, cache: Cache) -> Self {
        let Server { app, cache } = Self::before_loading(config, cache);
        cache.start();
        tokio::spawn(kuorum_apiserver_state::app::release::run(app.clone()));
        tokio::spawn(kuorum_apiserver_state::custom::run(app.clone()));
        tokio::spawn(open_when_whole(app.clone()));
        tokio::spawn(kuorum_apiserver_controllers::crds::run(app.clone()));
        Server { app, cache }
    }

    /// Returns a front-end that has not begun to load its caches.
    pub fn before_loading(config: Config, cache: Cache) -> Self {
        let tokens =
            StaticTokens::parse("admin-token,admin,admin,system:masters\nalice-token,alice,alice-uid,dev\n").unwrap();
        let ca = Arc::new(ClientCa::load(None).unwrap());
        let mut authenticator = authenticators(&config, &cache, ca).unwrap().authenticator;
        authenticator.tokens.static_tokens = tokens;
        let app = kuorum_apiserver::server::assemble(config, cache.clone(), authenticator, "127.0.0.1:6443".to_owned())
            .unwrap();
        Server { app, cache }
    }

    pub async fn send(&self, request: Request<Payload>) -> TestResponse {
        self.begin(request).await.await
    }

    /// Returns once the response has begun, with a future for the rest of it.
    async fn begin(&self, request: Request<Payload>) -> impl Future<Output = TestResponse> + use<> {
        let connection = ClientConnection::new(([127, 0, 0, 1], 1234).into(), Vec::new());
        let (parts, body) = self.app.handle(connection.into(), request).await.into_parts();
        async move {
            let body = body.collect().await.unwrap().to_bytes().to_vec();
            TestResponse { code: parts.status.as_u16(), headers: parts.headers, body }
        }
    }

    /// Returns once a watch is established, with a future for its events up to its end.
    pub async fn watch(&self, path: &str) -> impl Future<Output = TestResponse> + use<> {
        let request = Request::get(path).header("authorization", "Bearer admin-token");
        self.begin(request.body(Payload::from(bytes::Bytes::new())).unwrap()).await
    }

    /// Sends a request as the administrator, with an optional JSON body.
    pub async fn call(&self, method: &str, path: &str, body: Option<&Value>) -> TestResponse {
        self.call_with(method, path, &[], body.map(|b| b.to_string())).await
    }

    pub async fn call_with(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<impl Into<bytes::Bytes>>,
    ) -> TestResponse {
        let mut request = Request::builder()
            .method(Method::from_bytes(method.as_bytes()).unwrap())
            .uri(path);
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("authorization")) {
            request = request.header("authorization", "Bearer admin-token");
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }

        let body = body.map(Into::into).unwrap_or_default();
        self.send(request.body(Payload::from(body)).unwrap()).await
    }

    pub async fn get(&self, path: &str) -> TestResponse {
        self.call("GET", path, None).await
    }

    pub async fn post(&self, path: &str, body: &Value) -> TestResponse {
        self.call("POST", path, Some(body)).await
    }

    pub async fn put(&self, path: &str, body: &Value) -> TestResponse {
        self.call("PUT", path, Some(body)).await
    }

    pub async fn delete(&self, path: &str) -> TestResponse {
        self.call("DELETE", path, None).await
    }

    pub async fn patch(&self, path: &str, content_type: &str, body: &Value) -> TestResponse {
        self.call_with("PATCH", path, &[("content-type", content_type)], Some(body.to_string()))
            .await
    }
}

/// A handle to the running controllers.
pub struct Controllers {
    app: Arc<App>,
    task: tokio::task::JoinHandle<()>,
}

impl Controllers {
    pub async fn stop(self) {
        self.app.drain.cancel();
        self.task.await.unwrap();
    }

    /// Drops their work wherever it is, and leaves the front-end running.
    pub async fn kill(self) {
        self.task.abort();
        assert!(self.task.await.unwrap_err().is_cancelled());
    }
}

/// The timeout for waiting on a condition.
pub const TIMEOUT: Duration = Duration::from_secs(30);

impl Server {
    /// Runs the controllers in `selection` (the syntax of `--controllers`).
    pub fn run_controllers(&self, selection: &str) -> Controllers {
        let app = self.app.clone();
        let selection = Selection::parse(&Vec::from_iter(selection.split(',').map(str::to_owned))).unwrap();
        let task = tokio::spawn(async move {
            tokio::select! {
                () = evict_and_restore(app.cache.clone()) => {}
                () = kuorum_apiserver_controllers::Controllers::subscribe(app, &selection).run("test") => {}
            }
        });
        Controllers { app: self.app.clone(), task }
    }

    /// Waits until the object at `path` satisfies `predicate`.
    pub async fn wait_until(&self, path: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        let poll = async {
            loop {
                // A path that is not served yet gets a 404 in plain text.
                last = serde_json::from_slice(&self.get(path).await.body).unwrap_or_default();
                if predicate(&last) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };

        let outcome = tokio::time::timeout(TIMEOUT, poll).await;
        assert!(outcome.is_ok(), "timed out waiting for {path}; last response: {last}");
        last
    }

    /// Waits until `path` returns 404.
    pub async fn wait_until_gone(&self, path: &str) {
        self.wait_until(path, |response| response["code"] == 404).await;
    }
}

/// Returns a configuration without the ServiceAccount admission plugin, because the controller that creates
/// ServiceAccounts is not running.
pub fn without_service_accounts() -> Config {
    let disable_admission_plugins = vec!["ServiceAccount".to_owned()];
    Config {
        disable_admission_plugins,
        leader_elect: false,
        ..Config::default()
    }
}

/// Like [`without_service_accounts`], for a front-end of `release`.
pub fn emulating(release: Release) -> Config {
    Config {
        emulated_version: Some(release),
        ..without_service_accounts()
    }
}

/// Returns the latest release in which `gate` can be turned on and off.
pub fn last_unlocked(gate: Gate) -> Release {
    Release::all()
        .rfind(|release| gate.spec(*release).is_some_and(|spec| !spec.locked))
        .unwrap()
}

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub const MERGE: &str = "application/merge-patch+json";

pub fn config_map(name: &str) -> Value {
    kuorum_schema::json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"k": "v"}})
}

/// Runs a governor only while the front-end is closed, because it would undo the evictions that tests make.
async fn open_when_whole(app: Arc<App>) {
    let mut governor = Governor::new(&app.cache, app.clone());
    loop {
        app.cache.wait_for_residence(|| app.cache.is_closed()).await;
        let pause = governor.step();
        governor.work(pause).await;
    }
}

/// Evicts the caches and lets them return, every few writes. No controller may notice that.
async fn evict_and_restore(cache: Cache) {
    let mut random = StdRng::seed_from_u64(cache.revision());
    loop {
        let due = cache.revision() + random.random_range(1..6);
        cache
            .wait_for_revision(due, tokio::time::Instant::now() + Duration::from_secs(3600))
            .await;

        if random.random_bool(0.6) {
            cache.evict_all().await;
        } else {
            cache.restore_what_fits().await;
        }
    }
}
