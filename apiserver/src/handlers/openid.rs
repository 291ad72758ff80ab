//! Service account issuer discovery: the OpenID configuration and the JWKS that verify tokens.

use http::header::CACHE_CONTROL;
use http::{HeaderValue, Method};
use kuorum_apiserver_http::request::negotiate::Accept;
use kuorum_apiserver_http::response::{HandlerResponse, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_state::response::api_response::unknown_path;
use kuorum_auth::jwt::PublicKey;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::json;
use serde::Serialize;

pub const KEYS_PATH: &str = "/openid/v1/jwks";
const KEYS_CONTENT_TYPE: &str = "application/jwk-set+json";
/// Clients may cache keys for an hour, so a new key must be published that long before it signs.
const CACHE: HeaderValue = HeaderValue::from_static("public, max-age=3600");

/// Serves the OpenID configuration.
pub async fn issuer(request: Request) -> Result<HandlerResponse, ApiError> {
    let uri = &request.app.config.authentication.service_account_jwks_uri;
    let default_uri = format!("https://{}{KEYS_PATH}", request.app.external_address);
    publish(&request, "application/json", |issuer, keys| {
        configuration(issuer, if uri.is_empty() { &default_uri } else { uri }, keys)
    })
}

/// Serves the JWKS.
pub async fn keys(request: Request) -> Result<HandlerResponse, ApiError> {
    publish(&request, KEYS_CONTENT_TYPE, |_, keys| {
        json!({"keys": keys.iter().map(PublicKey::jwk).collect::<Vec<_>>()}).to_string()
    })
}

/// Serves a document, or 404 unless the issuer is an HTTPS URL and has keys.
fn publish(
    request: &Request,
    content_type: &'static str,
    document: impl FnOnce(&str, &[PublicKey]) -> String,
) -> Result<HandlerResponse, ApiError> {
    let keys = request.app.authenticator.service_account_keys.published();
    let issuer = request.app.config.service_account_issuer.first();
    let Some(issuer) = issuer.filter(|issuer| issuer.starts_with("https://") && !keys.is_empty()) else {
        return unknown_path(request.app.features()).map(HandlerResponse);
    };
    if request.parts().method != Method::GET {
        return Err(ApiError::method_not_allowed());
    }

    Accept::check_routable(&request.parts().headers, [content_type].into_iter())?;
    let mut response = respond::with_bytes(http::StatusCode::OK, document(issuer, &keys), content_type);
    response.headers_mut().insert(CACHE_CONTROL, CACHE);
    Ok(HandlerResponse(response))
}

/// The OpenID configuration, with fields in the order of the Go type.
#[derive(Serialize)]
struct Configuration<'a> {
    issuer: &'a str,
    jwks_uri: &'a str,
    response_types_supported: [&'static str; 1],
    subject_types_supported: [&'static str; 1],
    id_token_signing_alg_values_supported: Vec<&'static str>,
}

fn configuration(issuer: &str, keys_url: &str, keys: &[PublicKey]) -> String {
    let mut algorithms: Vec<&str> = keys.iter().map(PublicKey::algorithm).collect();
    algorithms.sort_unstable();
    algorithms.dedup();

    let document = Configuration {
        issuer,
        jwks_uri: keys_url,
        response_types_supported: ["id_token"],
        subject_types_supported: ["public"],
        id_token_signing_alg_values_supported: algorithms,
    };
    serde_json::to_string(&document).or_report_bug()
}
