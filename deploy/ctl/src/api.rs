//! Calls the Kubernetes API for commands such as `ctl recover` and `ctl reencrypt`, as the user of a kubeconfig.

use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use indicatif::ProgressBar;
use kuorum_outbound::{Client, Endpoint, Kubeconfig, Pem};
use kuorum_recovery::{Api, Error, Response, Result};
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::{Value, catalog, codec, protobuf};
use tokio::runtime::Handle;

use crate::kubeconfig::KubeconfigArgs;

/// Leaves time for admission webhooks.
const TIMEOUT: Duration = Duration::from_secs(60);
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(30);
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
const REQUEST_BYTES_MAX: usize = 3 << 20;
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
    pub fn new(args: &KubeconfigArgs) -> anyhow::Result<Self> {
        let kubeconfig = args
            .load()
            .context("this command needs a kubeconfig, because it works through the API")?;
        let client =
            Client::from_kubeconfig(&kubeconfig).with_context(|| format!("the kubeconfig of {}", kubeconfig.server))?;
        let server = kubeconfig.url().trim_end_matches('/').to_owned();
        Ok(Self {
            server,
            progress: ProgressBar::hidden(),
            client,
            runtime: Handle::current(),
            failure: OnceLock::new(),
        })
    }

    /// Lets requests reach a server that was given up on.
    pub fn forget_failure(&mut self) {
        self.failure.take();
    }

    fn send(
        &self,
        method: &Method,
        endpoint: &Endpoint,
        (headers, body): (HeaderMap, Bytes),
    ) -> Result<Response, String> {
        let response = self.runtime.block_on(self.client.call(method.clone(), endpoint, headers, body));
        let response = response.map_err(|error| format!("{}: {error}", self.server))?;
        // A proxy may respond with an error that is not JSON.
        match codec::parse(response.body()) {
            Err(_) if response.status().is_success() => Err(format!("{} does not respond with JSON", self.server)),
            body => Ok(Response { code: response.status(), body: body.unwrap_or_default() }),
        }
    }

    fn send_with_retries(&self, method: Method, path: &str, body: (HeaderMap, Bytes)) -> Result<Response> {
        let url = format!("{}{path}", self.server)
            .parse()
            .map_err(|_| Error::Api(format!("{path} is not a URL")))?;
        let endpoint = Endpoint {
            response_bytes_max: RESPONSE_BYTES_MAX,
            ..Endpoint::new(url, TIMEOUT)
        };

        let mut delays = RETRY_DELAYS_MS.into_iter().map(Duration::from_millis);
        loop {
            if let Some(failure) = self.failure.get() {
                return Err(Error::Api(failure.clone()));
            }

            let result = self.send(&method, &endpoint, body.clone());
            // Every request may be repeated: a second create is harmless, and an update has a precondition.
            let is_transient = result
                .as_ref()
                .map_or(true, |response| matches!(response.code.as_u16(), 429 | 502..=504));

            if is_transient && let Some(delay) = delays.next() {
                std::thread::sleep(delay);
                continue;
            }

            // A failure is recorded, so that later requests fail at once.
            match result {
                Ok(response) if response.code == StatusCode::UNAUTHORIZED => {
                    self.failure
                        .get_or_init(|| format!("{} does not accept the credentials", self.server));
                }
                Ok(response) => return Ok(response),
                Err(failure) => drop(self.failure.set(failure)),
            }
        }
    }
}

impl Api for ApiClient {
    fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response> {
        let body = body.map(|body| encode(&method, body)).unwrap_or_default();
        self.send_with_retries(method, path, body)
    }

    fn get_metadata(&self, path: &str) -> Result<Response> {
        let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(METADATA_LIST))]);
        self.send_with_retries(Method::GET, path, (headers, Bytes::new()))
    }

    fn call_webhook(&self, url: &str, ca_bundle: &str, review: &Value) -> anyhow::Result<Value> {
        let ca = BASE64_STANDARD.decode(ca_bundle).context("caBundle")?;
        let certificate_authority = (!ca.is_empty()).then_some(Pem::Text(ca));
        let settings = Kubeconfig {
            server: url.to_owned(),
            certificate_authority,
            ..Kubeconfig::default()
        };

        let url = url.parse().map_err(|_| anyhow!("{url:?} is not a URL"))?;
        let endpoint = Endpoint {
            response_bytes_max: RESPONSE_BYTES_MAX,
            ..Endpoint::new(url, WEBHOOK_TIMEOUT)
        };
        self.runtime.block_on(async {
            let client = Client::from_kubeconfig(&settings)?;
            Ok(client.post(&endpoint, review.to_string().into()).await?)
        })
    }

    fn advance(&self) {
        self.progress.inc(1);
    }
}

/// Returns the body of a successful response.
pub(super) fn call(api: &ApiClient, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
    let response = api.call(method.clone(), path, body)?;
    ensure!(response.code.is_success(), "{method} {path}: {}", response.message());
    Ok(response.body)
}

/// Encodes a body as JSON, or as protobuf where only that fits into a request: JSON has six bytes for a control
/// character.
fn encode(method: &Method, body: &Value) -> (HeaderMap, Bytes) {
    let typed = |content_type, bytes: Vec<u8>| {
        (HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]), bytes.into())
    };

    let json = body.to_string().into_bytes();
    let object = PartialObjectMetadata::of(body);
    let (group, version) = object.api_version().split_once('/').unwrap_or(("", object.api_version()));

    match catalog().kind(group, version, object.kind()) {
        _ if method == Method::PATCH => typed("application/merge-patch+json", json),
        Some(schema) if json.len() > REQUEST_BYTES_MAX => {
            let mut message = Vec::new();
            let mut envelope = Vec::new();
            protobuf::encode(body, &schema, &mut message);
            protobuf::wrap_in_envelope(object.api_version(), object.kind(), &message, &mut envelope);
            typed("application/vnd.kubernetes.protobuf", envelope)
        }
        _ => typed("application/json", json),
    }
}
