//! The server of a `clientConfig`: an admission or a conversion webhook.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use kuorum_kinds::value as json;
use kuorum_outbound::{CallError, Client, Endpoint, Kubeconfig, Pem, Protocols, Route, Users};
use serde_json::Value;

use super::service::ServiceRef;
use crate::app::App;
use crate::request::info::group_version;

/// Room for the largest object in a patch, in base64.
const ANSWER_BYTES_MIN: usize = 8 << 20;
/// A converted batch may be so many times as large as what was sent.
const GROWTH_MAX: usize = 4;

pub struct Webhook {
    client: Client,
    url: Uri,
    service: Option<ServiceRef>,
}

/// A call without a usable answer.
pub struct Unanswered {
    pub why: String,
    /// What the server has answered, or 503.
    pub code: u16,
}

impl From<String> for Unanswered {
    fn from(why: String) -> Self {
        Unanswered { why, code: 503 }
    }
}

impl Webhook {
    pub fn new(client_config: &Value, users: &Users) -> Result<Self, String> {
        let service = client_config.get("service").filter(|service| service.is_object()).map(ServiceRef::read);
        let server = match &service {
            Some(service) => {
                format!("https://{}:{}{}", service.host(), service.port, json::text(client_config, "service.path"))
            }
            None => json::text(client_config, "url").to_owned(),
        };
        let url: Uri = server.parse().map_err(|why| format!("unparsable URL: {why}"))?;
        let credentials = users.of(url.host().unwrap_or_default(), url.port_u16().unwrap_or(443));
        let settings = Kubeconfig {
            server,
            tls_server_name: service.as_ref().map(ServiceRef::host),
            certificate_authority: ca_bundle(client_config),
            ..credentials
        };
        let route = if service.is_some() {
            Route { protocols: Protocols::Http1, ..Route::CLUSTER }
        } else {
            Route::CONTROL_PLANE
        };
        Ok(Webhook { client: Client::by(route, &settings).map_err(client_error)?, url, service })
    }

    /// Posts a review, and tells the server how much time it has.
    pub async fn post(&self, app: &App, review: Vec<u8>, timeout: Duration) -> Result<Value, Unanswered> {
        let host = self.url.authority().map_or("", |authority| authority.as_str());
        let at =
            |address: &str| format!("https://{address}{}?timeout={}s", self.url.path(), timeout.as_secs_f64().ceil());
        let call = async {
            let address =
                self.service.as_ref().map(|service| service.resolve(app)).transpose().map_err(CallError::Transport)?;
            let url =
                at(address.as_deref().unwrap_or(host)).parse().map_err(|why| CallError::Transport(format!("{why}")))?;
            let answer_bytes_max = ANSWER_BYTES_MIN.max(GROWTH_MAX * review.len());
            let endpoint = Endpoint { url, host: address.and_then(|_| host.parse().ok()), timeout, answer_bytes_max };
            self.client.post_to(&endpoint, review.into()).await
        };
        call.await.map_err(|error| match error {
            CallError::Status { code, text, .. } => Unanswered { why: text, code: code.as_u16() },
            error => error.of_request("Post", &at(host)).into(),
        })
    }
}

/// `None`: the host's authorities are trusted.
pub fn ca_bundle(settings: &Value) -> Option<Pem> {
    let text = Some(json::text(settings, "caBundle")).filter(|text| !text.is_empty())?;
    Some(Pem::Text(STANDARD.decode(text).unwrap_or_default()))
}

pub fn client_error(error: kuorum_outbound::TrustError) -> String {
    match error {
        kuorum_outbound::TrustError::BadCa(_) => {
            "unable to load root certificates: unable to parse bytes as PEM block".to_owned()
        }
        error => error.to_string(),
    }
}

/// The first of the versions of a review that a webhook lists and this server speaks.
pub fn review_version(listed: &[Value]) -> Option<&'static str> {
    listed.iter().find_map(|version| ["v1", "v1beta1"].into_iter().find(|known| version == known))
}

/// `apps/v1, Kind=Deployment`, as Go prints the type of an object.
pub fn type_text(object: &Value) -> String {
    let (group, version) = group_version(json::text(object, "apiVersion")).unwrap_or_default();
    format!("{group}/{version}, Kind={}", json::text(object, "kind"))
}
