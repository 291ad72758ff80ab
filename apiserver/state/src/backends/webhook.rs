//! The client for a `clientConfig`, shared by admission and conversion webhooks.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, Uri};
use kuorum_apiserver_http::redact;
use kuorum_apiserver_http::request::info::group_version;
use kuorum_apiserver_telemetry::monitoring::{SeriesGuard, SeriesOwner};
use kuorum_apiserver_telemetry::traces::Span;
use kuorum_diagnostics::foreign_text::{ForeignText, Secrecy};
use kuorum_go_syntax::is_loopback_host;
use kuorum_kinds::kind::Kind;
use kuorum_outbound::{CallError, Client, Endpoint, HostCredentials, Kubeconfig, Pem, Protocols, Route};
use kuorum_schema::Value;
use kuorum_schema::api::admissionregistration_v1::WebhookClientConfig;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::request::{GuardError, Undecided};
use tokio::time::{Instant, timeout_at};

use super::service::ServiceRef;
use crate::app::App;
use crate::context::Request;

/// Lower bound of the response size limit. It fits a base64 patch that contains the largest object.
const RESPONSE_LIMIT_BYTES_MIN: usize = 8 << 20;
/// A converted batch may be this many times larger than the request.
const GROWTH_MAX: usize = 4;

pub struct Webhook {
    client: Client,
    target: Arc<Target>,
    _series: SeriesGuard,
}

struct Target {
    url: Uri,
    service: Option<ServiceRef>,
}

/// A webhook call that produced no usable response.
pub struct WebhookCallError {
    pub message: ForeignText,
    /// The webhook's HTTP status code, or 503 if there was none.
    pub code: u16,
}

impl WebhookCallError {
    pub fn new(message: ForeignText) -> Self {
        WebhookCallError { message, code: 503 }
    }
}

/// Returns how confidential the objects of `kind` are.
pub fn secrecy_of(app: &App, kind: &Kind) -> Secrecy {
    if redact::is_secret(kind.descriptor.group, kind.descriptor.plural) {
        return Secrecy::Secret;
    }
    match app
        .encryption
        .get()
        .and_then(|encryption| encryption.provider(&kind.storage_prefix))
    {
        Some(provider) if provider != kuorum_encryption::IDENTITY => Secrecy::Encrypted,
        _ => Secrecy::Ordinary,
    }
}

/// Describes a failed call that has sent data of this `secrecy`. Returns `None` if there was no response to quote.
pub fn response_text(error: &CallError, secrecy: Secrecy) -> Option<ForeignText> {
    match error {
        CallError::Status { code, text, .. } => {
            Some(ForeignText::new(text, format!("it responded with {code}; {}", redact::OMITTED), secrecy))
        }
        CallError::BadResponse(cause) => Some(invalid_response(cause.clone(), secrecy)),
        _ => None,
    }
}

/// Marks the reason why a response is unusable, which may quote that response.
pub fn invalid_response(cause: String, secrecy: Secrecy) -> ForeignText {
    ForeignText::new(cause, format!("its response is unusable; {}", redact::OMITTED), secrecy)
}

impl Webhook {
    pub fn new(client_config: &Value, users: &HostCredentials) -> Result<Self, String> {
        let client_config = WebhookClientConfig::of(client_config);
        let service = client_config.service().present().map(|service| ServiceRef::from_value(service));
        let server = match &service {
            Some(service) => {
                let path = client_config.service().path().unwrap_or_default();
                format!("https://{}:{}{path}", service.host(), service.port)
            }
            None => client_config.url().unwrap_or_default().to_owned(),
        };

        let url: Uri = server.parse().map_err(|message| format!("unparsable URL: {message}"))?;
        let credentials = users.for_host(url.host().unwrap_or_default(), url.port_u16().unwrap_or(443));
        let settings = Kubeconfig {
            server,
            tls_server_name: service.as_ref().map(ServiceRef::host),
            certificate_authority: ca_bundle(client_config.ca_bundle()),
            ..credentials
        };

        // As in kube-apiserver, calls use HTTP/1.1 unless the server is local, so that they spread over its replicas.
        let protocols = if is_loopback_host(url.host().unwrap_or_default()) {
            Protocols::Any
        } else {
            Protocols::Http1
        };
        let route = Route {
            protocols,
            ..if service.is_some() { Route::CLUSTER } else { Route::CONTROL_PLANE }
        };

        let client = Client::with_route(route, &settings).map_err(client_error)?;
        let series = SeriesOwner::Host(client.host_label().to_owned()).guard();
        Ok(Webhook {
            client,
            target: Arc::new(Target { url, service }),
            _series: series,
        })
    }

    /// Posts a review. Only the webhook's own `timeout` is its failure; the client chooses `deadline`. The webhook is
    /// told the shorter of the two, and continues the trace from `span`.
    pub async fn post(
        &self,
        request: &Request,
        review: Vec<u8>,
        secrecy: Secrecy,
        timeout: Duration,
        deadline: Instant,
        span: &Span,
    ) -> Result<Value, GuardError<WebhookCallError>> {
        // That is no failure of the webhook, which its failure policy could ignore.
        if let Some(service) = &self.target.service {
            service.check_resolvable(&request.app)?;
        }

        let time_left = move || timeout.min(deadline.saturating_duration_since(Instant::now()));
        let app = request.app.clone();
        let target = self.target.clone();
        let initial_timeout = time_left();
        let response_bytes_max = RESPONSE_LIMIT_BYTES_MIN.max(GROWTH_MAX * review.len());
        let mut headers = HeaderMap::new();
        span.inject(&mut headers);

        // While the call waits for its turn, time passes and the Service's endpoints may change.
        let endpoint = move || {
            Ok(Endpoint {
                headers,
                response_bytes_max,
                ..target.resolve(&app, timeout, time_left())?
            })
        };

        *request.record.tunnel_failures.lock() = self.client.tunnel_failures();
        let exchange = self.client.post_for(&request.user.name, endpoint, review.into());
        let describe = |error: CallError| {
            let url = self.target.url_at(self.target.host(), initial_timeout);
            let message = response_text(&error, secrecy)
                .unwrap_or_else(|| ForeignText::own(error.format_with_request("Post", &url)));
            match error {
                CallError::Status { code, .. } => WebhookCallError { message, code: code.as_u16() },
                _ => WebhookCallError::new(message),
            }
        };

        let result = match timeout_at(deadline, exchange).await {
            // A webhook may give up at the timeout that it was told.
            Ok(result) if result.is_ok() || Instant::now() < deadline => result,
            _ => Err(Undecided::Deadline.into()),
        };
        result.inspect_err(|_| span.fail()).map_err(|error| error.map(describe))
    }
}

impl Target {
    fn host(&self) -> &str {
        self.url.authority().map_or("", |authority| authority.as_str())
    }

    fn url_at(&self, address: &str, timeout: Duration) -> String {
        format!("https://{address}{}?timeout={}s", self.url.path(), timeout.as_secs_f64().ceil())
    }

    /// Picks the address to dial, for a call that fails after `timeout` and tells the webhook `time_left`.
    fn resolve(&self, app: &App, timeout: Duration, time_left: Duration) -> Result<Endpoint, CallError> {
        let address = self.service.as_ref().map(|service| service.resolve(app));
        let address = address.transpose().map_err(CallError::Transport)?;
        let url = self.url_at(address.as_deref().unwrap_or(self.host()), time_left).parse::<Uri>();
        let url = url.map_err(|error| CallError::Transport(error.to_string()))?;
        Ok(Endpoint {
            host: address.and_then(|_| self.host().parse().ok()),
            ..Endpoint::new(url, timeout)
        })
    }
}

/// Decodes `caBundle`. `None` means that the system roots are used.
pub fn ca_bundle(encoded: &str) -> Option<Pem> {
    (!encoded.is_empty()).then(|| Pem::Text(STANDARD.decode(encoded).unwrap_or_default()))
}

pub fn client_error(error: kuorum_outbound::TrustError) -> String {
    match error {
        kuorum_outbound::TrustError::Load(kuorum_outbound::LoadError::Ca { .. }) => {
            "unable to load root certificates: unable to parse bytes as PEM block".to_owned()
        }
        error => error.to_string(),
    }
}

/// Returns the first of a webhook's review versions that this server supports.
pub fn review_version(listed: &[Value]) -> Option<&'static str> {
    listed
        .iter()
        .find_map(|version| ["v1", "v1beta1"].into_iter().find(|supported| version == supported))
}

/// Formats an object's GroupVersionKind as Go does: `apps/v1, Kind=Deployment`.
pub fn format_gvk(object: &Value) -> String {
    let object = PartialObjectMetadata::of(object);
    let (group, version) = group_version(object.api_version()).unwrap_or_default();
    format!("{group}/{version}, Kind={}", object.kind())
}
