//! Authentication options, in addition to those in [`super::Config`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::url::Url;

use crate::{ConfigError, parse_duration};

/// Settings of authenticators. `Default` is every flag's default.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Authentication")]
pub struct AuthenticationOptions {
    /// Certificate revocation lists (PEM) for --client-ca-file and --requestheader-client-ca-file. Reloaded when the
    /// file changes. A revoked certificate gets 401, and its watches and streams end. Defaults to NAME.crl beside the
    /// client CA file NAME.crt, whenever that exists.
    #[arg(long, value_name = "FILE")]
    pub client_ca_crl_file: Option<PathBuf>,
    /// Maximum lifetime of a token issued through TokenRequest, at least 1h; 0 grants the requested lifetime.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_duration, help_heading = "Service account tokens")]
    pub service_account_max_token_expiration: Duration,
    /// Extend the lifetime of pods' projected tokens beyond the requested hour, and count uses after that hour in a
    /// metric.
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Service account tokens")]
    pub service_account_extend_token_expiration: bool,
    /// Accept a Secret-based service account token only while its Secret and its ServiceAccount exist.
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Service account tokens")]
    pub service_account_lookup: bool,
    /// Unix socket of an external signer of service account tokens. Replaces --service-account-signing-key-file and
    /// --service-account-key-file.
    #[arg(long, value_name = "SOCKET", help_heading = "Service account tokens")]
    pub service_account_signing_endpoint: Option<String>,
    /// JWKS URI in the OpenID discovery document of the service account issuer. Defaults to this server's address.
    #[arg(long, default_value = "", help_heading = "Service account tokens")]
    pub service_account_jwks_uri: String,
    /// Accept bootstrap tokens: Secrets of type bootstrap.kubernetes.io/token in kube-system.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub enable_bootstrap_token_auth: bool,

    /// AuthenticationConfiguration file (YAML) with JWT issuers and rules for anonymous requests. The issuers are
    /// reloaded when it changes.
    #[arg(long, value_name = "FILE")]
    pub authentication_config: Option<PathBuf>,
    /// HTTPS URL of the OpenID Connect (OIDC) issuer.
    #[arg(long, default_value = "")]
    pub oidc_issuer_url: String,
    /// Client ID that OIDC tokens must be issued for.
    #[arg(long, default_value = "")]
    pub oidc_client_id: String,
    /// CA bundle (PEM) that verifies the OIDC issuer. Defaults to the host's root CAs.
    #[arg(long, value_name = "FILE")]
    pub oidc_ca_file: Option<PathBuf>,
    /// OIDC claim to use as the user name.
    #[arg(long, default_value = "sub")]
    pub oidc_username_claim: String,
    /// Prefix for OIDC user names; `-` means none. Defaults to the issuer URL and `#`, unless the user name claim is
    /// `email`.
    #[arg(long, default_value = "", allow_hyphen_values = true)]
    pub oidc_username_prefix: String,
    /// OIDC claim that lists the user's groups.
    #[arg(long, default_value = "")]
    pub oidc_groups_claim: String,
    /// Prefix for OIDC group names.
    #[arg(long, default_value = "")]
    pub oidc_groups_prefix: String,
    /// A `claim=value` pair that OIDC tokens must contain. Can be repeated.
    #[arg(long, value_delimiter = ',')]
    pub oidc_required_claim: Vec<String>,
    /// Signing algorithms accepted for OIDC tokens.
    #[arg(long, value_delimiter = ',', default_value = "RS256")]
    pub oidc_signing_algs: Vec<String>,

    /// Kubeconfig file of the token authentication webhook.
    #[arg(long, value_name = "FILE")]
    pub authentication_token_webhook_config_file: Option<PathBuf>,
    /// API version of the TokenReviews sent to the authentication webhook: v1 or v1beta1.
    #[arg(long, default_value = "v1beta1")]
    pub authentication_token_webhook_version: String,
    /// Cache lifetime of authentication webhook responses.
    #[arg(long, value_name = "DURATION", default_value = "2m0s", value_parser = parse_duration)]
    pub authentication_token_webhook_cache_ttl: Duration,

    /// CA bundle (PEM) that verifies the client certificate of a front proxy, whose request headers identify the user.
    /// Reloaded when it changes.
    #[arg(long, value_name = "FILE")]
    pub requestheader_client_ca_file: Option<PathBuf>,
    /// Common names allowed in a front proxy's client certificate. If empty, any certificate signed by
    /// --requestheader-client-ca-file is allowed, and that file must share no CA with --client-ca-file.
    #[arg(long, value_delimiter = ',')]
    pub requestheader_allowed_names: Vec<String>,
    /// Request headers in which a front proxy passes the user name, usually X-Remote-User.
    #[arg(long, value_delimiter = ',')]
    pub requestheader_username_headers: Vec<String>,
    /// Request headers in which a front proxy passes the user's UID, usually X-Remote-Uid.
    #[arg(long, value_delimiter = ',')]
    pub requestheader_uid_headers: Vec<String>,
    /// Request headers in which a front proxy passes the user's groups, usually X-Remote-Group.
    #[arg(long, value_delimiter = ',')]
    pub requestheader_group_headers: Vec<String>,
    /// Prefixes of the request headers in which a front proxy passes extra user attributes, usually X-Remote-Extra-.
    #[arg(long, value_delimiter = ',')]
    pub requestheader_extra_headers_prefix: Vec<String>,
}

impl Default for AuthenticationOptions {
    fn default() -> Self {
        super::defaults()
    }
}

/// Bounds of `--service-account-max-token-expiration`.
const MAX_TOKEN_EXPIRATION_MIN: Duration = Duration::from_secs(3600);
const MAX_TOKEN_EXPIRATION_MAX: Duration = Duration::from_secs(1 << 32);

impl AuthenticationOptions {
    /// Validates the values and their combinations.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let invalid = |flag, reason: &str| Err(ConfigError::Invalid { flag, reason: reason.to_owned() });
        let longest = self.service_account_max_token_expiration;
        if !longest.is_zero() && !(MAX_TOKEN_EXPIRATION_MIN..=MAX_TOKEN_EXPIRATION_MAX).contains(&longest) {
            return invalid("service-account-max-token-expiration", "must be between 1 hour and 2^32 seconds");
        }
        if !self.service_account_jwks_uri.is_empty() && !self.service_account_jwks_uri.starts_with("https://") {
            return invalid("service-account-jwks-uri", "requires https scheme");
        }
        if let Err(error) = Url::parse_relative(&self.service_account_jwks_uri) {
            return invalid("service-account-jwks-uri", &format!("is not a URL: {error}"));
        }
        if let Some(socket) = &self.service_account_signing_endpoint
            && socket.strip_prefix('@').is_some_and(|name| !is_abstract_socket_name(name))
        {
            return invalid("service-account-signing-endpoint", "is not a valid abstract socket name");
        }

        if self.oidc_issuer_url.is_empty() != self.oidc_client_id.is_empty() {
            return invalid("oidc-issuer-url", "and --oidc-client-id must be specified together");
        }
        if self.oidc_username_claim.is_empty() {
            return invalid("oidc-username-claim", "must not be empty");
        }

        if self
            .oidc_required_claim
            .iter()
            .any(|c| c.split_once('=').is_none_or(|(key, _)| key.is_empty()))
        {
            return invalid("oidc-required-claim", "must be key=value");
        }

        let headers = [
            &self.requestheader_username_headers,
            &self.requestheader_uid_headers,
            &self.requestheader_group_headers,
            &self.requestheader_extra_headers_prefix,
        ];

        if headers
            .iter()
            .any(|list| list.iter().any(|h| http::HeaderName::try_from(h.trim()).is_err()))
        {
            return invalid(
                "requestheader-username-headers",
                "and the other --requestheader-* header flags must be valid header names",
            );
        }

        let uid_headers = &self.requestheader_uid_headers;
        if !uid_headers.is_empty() && !uid_headers.iter().any(|name| name.eq_ignore_ascii_case("X-Remote-Uid")) {
            return invalid("requestheader-uid-headers", "lacks X-Remote-Uid, which extension API servers need");
        }
        if self.requestheader_client_ca_file.is_some() && self.requestheader_username_headers.is_empty() {
            return invalid("requestheader-username-headers", "is required with --requestheader-client-ca-file");
        }
        Ok(())
    }

    /// Returns the claims and values of `--oidc-required-claim`. The last value of a claim counts.
    pub fn required_claims(&self) -> impl Iterator<Item = (&str, &str)> {
        let claims: BTreeMap<_, _> = self
            .oidc_required_claim
            .iter()
            .filter_map(|pair| pair.split_once('='))
            .collect();
        claims.into_iter()
    }

    /// Returns `--requestheader-uid-headers`, or nothing while its gate is off.
    pub fn uid_headers(&self, features: Features) -> &[String] {
        if features.enabled(Gate::RemoteRequestHeaderUID) {
            &self.requestheader_uid_headers
        } else {
            &[]
        }
    }
}

fn is_abstract_socket_name(name: &str) -> bool {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    name.split('.').all(|part| !part.is_empty() && part.chars().all(is_valid))
}
