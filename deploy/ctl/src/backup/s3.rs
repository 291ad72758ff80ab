//! Backups in S3-compatible buckets: the settings from the environment, and `object_store`'s requests over the outbound
//! HTTP client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use http::Uri;
use http_body_util::{BodyExt, Full, Limited};
use kuorum_backup::{Clients, Location};
use kuorum_go_syntax::is_loopback_host;
use kuorum_outbound::{Client, Kubeconfig, Pem, Protocols, Route};
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use object_store::{ClientOptions, RetryConfig};

pub const SCHEME: &str = "s3://";

/// Enough for the largest file on a slow link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// More than any file of a backup.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// A writer starts over by itself, and an operator should see the error soon.
const RETRIES_MAX: usize = 4;

/// Returns the location at `url`. Without credentials it fails, where `object_store` would ask the cloud's metadata
/// service for those of the machine.
pub fn locate(url: &str, env: impl Fn(&str) -> Option<String>) -> Result<Location> {
    let path = url.trim_prefix(SCHEME);
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    let is_plain = bucket
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    ensure!(is_plain && !bucket.is_empty(), "expected s3://BUCKET/PREFIX");

    let credentials = env("AWS_ACCESS_KEY_ID").zip(env("AWS_SECRET_ACCESS_KEY"));
    let (key_id, secret) = credentials.context("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to use a bucket")?;
    let region = env("AWS_REGION")
        .or_else(|| env("AWS_DEFAULT_REGION"))
        .unwrap_or_else(|| "us-east-1".into());

    let token = env("AWS_SESSION_TOKEN");
    // `object_store` panics on what it cannot put into a header.
    let header_parts = format!("{key_id}{region}{}", token.as_deref().unwrap_or_default());
    ensure!(
        header_parts.bytes().all(|byte| byte.is_ascii_graphic()),
        "AWS_ACCESS_KEY_ID, AWS_REGION or AWS_SESSION_TOKEN has a space or a line break"
    );
    let endpoint = env("AWS_ENDPOINT_URL").unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
    check_endpoint(&endpoint, env("AWS_ALLOW_HTTP").is_some_and(|value| value == "true"))?;

    let certificate_authority = env("AWS_CA_BUNDLE").map(|path| Pem::File(path.into()));
    let server = Kubeconfig {
        server: endpoint.clone(),
        certificate_authority,
        ..Kubeconfig::default()
    };

    let client = Client::with_route(Route { protocols: Protocols::Http1, ..Route::DIRECT }, &server)?;
    let mut builder = AmazonS3Builder::new()
        .with_http_connector(Outbound(client))
        .with_endpoint(endpoint)
        .with_region(region)
        .with_bucket_name(bucket)
        .with_access_key_id(key_id)
        .with_secret_access_key(secret)
        .with_retry(RetryConfig { max_retries: RETRIES_MAX, ..RetryConfig::default() });
    if let Some(token) = token {
        builder = builder.with_token(token);
    }

    let full = Arc::new(builder.clone().with_checksum_algorithm(Checksum::SHA256).build()?);
    let basic = Arc::new(builder.with_disable_bulk_delete(true).build()?);
    Ok(Location::bucket(Clients { full, basic }, prefix, url))
}

fn check_endpoint(endpoint: &str, allow_http: bool) -> Result<()> {
    let is_server = |uri: &Uri| {
        let is_plain = uri.query().is_none() && !endpoint.contains(['@', '#']);
        is_plain && matches!(uri.scheme_str(), Some("http" | "https"))
    };
    let uri = endpoint
        .parse::<Uri>()
        .ok()
        .filter(is_server)
        .context("AWS_ENDPOINT_URL must be like https://HOST:PORT")?;

    let is_loopback = uri.host().is_some_and(is_loopback_host);
    ensure!(
        uri.scheme_str() == Some("https") || is_loopback || allow_http,
        "{endpoint} would receive Secrets without TLS: use https://, or set AWS_ALLOW_HTTP=true"
    );
    Ok(())
}

#[derive(Clone)]
struct Outbound(Client);

impl fmt::Debug for Outbound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Outbound")
    }
}

impl HttpConnector for Outbound {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Outbound {
    /// Every request of a backup can be repeated, so any failure is of a kind that `object_store` retries.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let exchange = async {
            let request = request.map(|body| body.map_err(Into::into).boxed_unsync());
            let response = self
                .0
                .stream(request)
                .await
                .map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?;
            let (parts, body) = response.into_parts();
            let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
            let body = body
                .map_err(|error| HttpError::new_boxed(HttpErrorKind::Interrupted, error))?
                .to_bytes();
            Ok(HttpResponse::from_parts(parts, HttpResponseBody::new(Full::new(body).map_err(|never| match never {}))))
        };
        let response = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
        response.map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_settings_fail_before_any_request() {
        let good = [
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "s3cret"),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
        ];

        for (url, name, value, expected) in [
            ("s3://b/p", "AWS_ACCESS_KEY_ID", None, "set AWS_ACCESS_KEY_ID"),
            ("s3://b/p", "AWS_SECRET_ACCESS_KEY", None, "set AWS_ACCESS_KEY_ID"),
            ("s3://b/p", "AWS_ACCESS_KEY_ID", Some("id\n"), "line break"),
            ("s3://b/p", "AWS_ENDPOINT_URL", Some("127.0.0.1:1"), "must be like"),
            ("s3://b/p", "AWS_ENDPOINT_URL", Some("http://id:s3cret@127.0.0.1:1"), "must be like"),
            ("s3:///p", "", None, "expected s3://"),
            ("s3://id:s3cret@b/p", "", None, "expected s3://"),
        ] {
            let default = |asked: &str| good.iter().find(|(name, _)| *name == asked).map(|(_, value)| *value);
            let env = |asked: &str| if asked == name { value } else { default(asked) }.map(String::from);
            let error = locate(url, env).err().unwrap().to_string();
            assert!(error.contains(expected) && !error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn plaintext_leaves_the_machine_only_if_allowed() {
        for endpoint in ["https://s3.invalid", "http://localhost:9000", "http://[::1]:9000/"] {
            check_endpoint(endpoint, false).unwrap();
        }
        let error = check_endpoint("http://s3.invalid", false).map(drop).unwrap_err().to_string();
        assert!(error.contains("without TLS"), "{error}");
        check_endpoint("http://s3.invalid", true).unwrap();
    }
}
