//! What other parties need to verify service-account tokens: the issuer's document and its keys.

use http::header::CACHE_CONTROL;
use http::{HeaderValue, Method};
use kuorum_auth::jwt::PublicKey;
use serde::Serialize;
use serde_json::json;

use crate::answer::{Answer, respond};
use crate::call::Request;
use crate::request::negotiate::Accept;
use crate::status::ApiError;

pub const KEYS_PATH: &str = "/openid/v1/jwks";
const KEYS_CONTENT_TYPE: &str = "application/jwk-set+json";
/// Keys may be kept for an hour: so long a new one must be published before it signs.
const CACHE: HeaderValue = HeaderValue::from_static("public, max-age=3600");

/// The issuer's document.
pub async fn issuer(request: Request) -> Result<Answer, ApiError> {
    let uri = &request.app.config.authentication.service_account_jwks_uri;
    let own = format!("https://{}{KEYS_PATH}", request.app.external_address);
    publish(&request, "application/json", |issuer, keys| {
        configuration(issuer, if uri.is_empty() { &own } else { uri }, keys)
    })
}

/// The keys that verify tokens.
pub async fn keys(request: Request) -> Result<Answer, ApiError> {
    publish(&request, KEYS_CONTENT_TYPE, |_, keys| {
        json!({"keys": keys.iter().map(PublicKey::jwk).collect::<Vec<_>>()}).to_string()
    })
}

/// 404 where this server has no issuer that others could reach.
fn publish(
    request: &Request,
    content_type: &'static str,
    document: impl FnOnce(&str, &[PublicKey]) -> String,
) -> Result<Answer, ApiError> {
    let keys = request.app.authenticator.service_account_keys.published();
    let issuer = request.app.config.service_account_issuer.first();
    let Some(issuer) = issuer.filter(|issuer| issuer.starts_with("https://") && !keys.is_empty()) else {
        return Ok(Answer(respond::page_not_found()));
    };
    if request.parts().method != Method::GET {
        return Err(ApiError::method_not_allowed());
    }
    Accept::routable(&request.parts().headers, [content_type].into_iter())?;
    let mut response = respond::bytes_of(http::StatusCode::OK, document(issuer, &keys), content_type);
    response.headers_mut().insert(CACHE_CONTROL, CACHE);
    Ok(Answer(response))
}

/// The fields in the order of Go's type.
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
    // A struct of texts always serialises.
    serde_json::to_string(&document).unwrap_or_default()
}
