//! Calls the Kubernetes API for `ctl recover` and `ctl reencrypt`, as the user of a kubeconfig.

use std::env;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use indicatif::ProgressBar;
use kuorum_outbound::{Client, Endpoint, Kubeconfig};
use kuorum_recovery::{Api, Error, Response, Result};
use kuorum_schema::Value;
use tokio::runtime::Handle;

/// Leaves time for admission webhooks.
const TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// The delays before the retries of a request, which outlast an election or the restart of a front-end.
const RETRY_DELAYS_MS: [u64; 6] = [100, 200, 500, 1000, 2000, 4000];

pub(super) struct ApiClient {
    pub server: String,
    pub progress: ProgressBar,
    client: Client,
    runtime: Handle,
    /// Why the server was given up on. The remaining requests then fail at once.
    failure: OnceLock<String>,
}

impl ApiClient {
    /// Loads the kubeconfig without connecting.
    pub fn new(kubeconfig: Option<PathBuf>) -> anyhow::Result<Self> {
        let path = kubeconfig.map_or_else(default_kubeconfig, Ok)?;
        let kubeconfig = Kubeconfig::load(&path).context("this command works through the API: give --kubeconfig")?;
        let client = Client::from_kubeconfig(&kubeconfig).with_context(|| path.display().to_string())?;
        let server = kubeconfig.url().trim_end_matches('/').to_owned();
        Ok(Self {
            server,
            progress: ProgressBar::hidden(),
            client,
            runtime: Handle::current(),
            failure: OnceLock::new(),
        })
    }

    fn send(&self, method: &Method, endpoint: &Endpoint, body: &Bytes) -> Result<Response, String> {
        let mut headers = HeaderMap::new();
        if method == Method::PATCH {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/merge-patch+json"));
        }
        let response = self.runtime.block_on(self.client.call(method.clone(), endpoint, headers, body.clone()));
        let response = response.map_err(|error| format!("{}: {error}", self.server))?;
        // A proxy may respond with an error that is not JSON.
        match serde_json::from_slice::<Value>(response.body()) {
            Err(_) if response.status().is_success() => Err(format!("{} does not respond with JSON", self.server)),
            body => Ok(Response { code: response.status(), body: body.unwrap_or_default() }),
        }
    }
}

impl Api for ApiClient {
    fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response> {
        let url = format!("{}{path}", self.server).parse().map_err(|_| Error::Api(format!("{path} is not a URL")))?;
        let endpoint = Endpoint { response_bytes_max: RESPONSE_BYTES_MAX, ..Endpoint::new(url, TIMEOUT) };
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let mut delays = RETRY_DELAYS_MS.into_iter().map(Duration::from_millis);
        loop {
            if let Some(failure) = self.failure.get() {
                return Err(Error::Api(failure.clone()));
            }
            let result = self.send(&method, &endpoint, &body);
            // Every request may be repeated: a second create is harmless, and an update has a precondition.
            let is_transient =
                result.as_ref().map_or(true, |response| matches!(response.code.as_u16(), 429 | 502..=504));
            match (result, delays.next().filter(|_| is_transient)) {
                (_, Some(delay)) => std::thread::sleep(delay),
                (Ok(response), None) if response.code == StatusCode::UNAUTHORIZED => {
                    self.failure.get_or_init(|| format!("{} does not accept the credentials", self.server));
                }
                (Ok(response), None) => return Ok(response),
                (Err(failure), None) => drop(self.failure.set(failure)),
            }
        }
    }

    fn advance(&self) {
        self.progress.inc(1);
    }
}

/// Returns the file that kubectl would use.
fn default_kubeconfig() -> anyhow::Result<PathBuf> {
    let listed = env::var_os("KUBECONFIG").unwrap_or_default();
    let mut paths = env::split_paths(&listed).filter(|path| !path.as_os_str().is_empty());
    match (paths.next(), paths.next()) {
        (Some(path), None) => Ok(path),
        (Some(_), Some(_)) => bail!("KUBECONFIG lists several files: choose one with --kubeconfig"),
        (None, _) => Ok(env::home_dir().context("there is no home directory: give --kubeconfig")?.join(".kube/config")),
    }
}
