//! Parses and validates AuthenticationConfiguration files and the equivalent `--oidc-*` flags.

mod file;

use std::path::Path;

use kuorum_outbound::TrustError;
use kuorum_outbound::egress::Network;
use kuorum_schema::configuration::{self, ConfigDecodeError};
use kuorum_schema::url::Url;
use kuorum_schema::yaml::YamlError;

use super::mapping::{ClaimRule, Mapping, Mappings, UserRule};

/// Algorithms that an issuer may sign with.
const SIGNING_ALGORITHMS: [&str; 12] = [
    "RS256",
    "RS384",
    "RS512",
    "ES256",
    "ES384",
    "ES512",
    "PS256",
    "PS384",
    "PS512",
    "ML-DSA-44",
    "ML-DSA-65",
    "ML-DSA-87",
];
const GROUP: &str = "apiserver.config.k8s.io/";
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];

/// An unreadable or invalid configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: std::path::PathBuf, source: std::io::Error },
    #[error("{}: {source}", path.display())]
    InFile { path: std::path::PathBuf, source: Box<ConfigError> },
    #[error(transparent)]
    Syntax(#[from] YamlError),
    #[error(transparent)]
    Decode(#[from] ConfigDecodeError),
    #[error("issuer {url}: {source}")]
    Issuer { url: String, source: TrustError },
    #[error("{0}")]
    Invalid(String),
}

/// The validated configuration of one issuer.
#[derive(Debug)]
pub struct JwtSpec {
    pub issuer_url: String,
    pub discovery_url: Option<String>,
    /// The CA bundle, in PEM.
    pub certificate_authority: Option<String>,
    /// The egress network through which the issuer is reached.
    pub network: Option<Network>,
    pub audiences: Vec<String>,
    pub signing_algorithms: Vec<String>,
    pub mappings: Mappings,
    pub claim_rules: Vec<ClaimRule>,
    pub user_rules: Vec<UserRule>,
}

/// The anonymous authentication settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnonymousSpec {
    pub enabled: bool,
    /// If not empty, anonymous access is limited to these paths.
    pub paths: Vec<String>,
}

/// A validated configuration file.
#[derive(Debug, Default)]
pub struct AuthenticationConfiguration {
    pub jwt: Vec<JwtSpec>,
    /// If absent, `--anonymous-auth` applies.
    pub anonymous: Option<AnonymousSpec>,
}

/// The `--oidc-*` flags.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    pub issuer_url: String,
    pub client_id: String,
    /// The CA bundle, in PEM.
    pub certificate_authority: Option<String>,
    pub username_claim: String,
    /// If empty, the prefix is the issuer URL and `#`, unless the claim is `email`. `-` disables the prefix.
    pub username_prefix: String,
    pub groups_claim: String,
    pub groups_prefix: String,
    pub required_claims: Vec<(String, String)>,
    pub signing_algorithms: Vec<String>,
}

impl Flags {
    pub fn spec(&self) -> Result<JwtSpec, ConfigError> {
        let mut errors = Errors::default();
        validate_url(&self.issuer_url, &[], "oidc-issuer-url", &mut errors);
        for algorithm in &self.signing_algorithms {
            if !SIGNING_ALGORITHMS.contains(&algorithm.as_str()) {
                errors.add("oidc-signing-algs", format!("unsupported signing alg: {algorithm:?}"));
            }
        }

        errors.finish()?;
        let prefix = match self.username_prefix.as_str() {
            "" if self.username_claim != "email" => format!("{}#", self.issuer_url),
            "-" => String::new(),
            other => other.to_owned(),
        };
        let groups = (!self.groups_claim.is_empty()).then(|| Mapping::Claim {
            name: self.groups_claim.clone(),
            prefix: self.groups_prefix.clone(),
        });

        let required =
            |(claim, value): &(String, String)| ClaimRule::Required { claim: claim.clone(), value: value.clone() };
        Ok(JwtSpec {
            issuer_url: self.issuer_url.clone(),
            discovery_url: None,
            network: None,
            certificate_authority: self.certificate_authority.clone(),
            audiences: vec![self.client_id.clone()],
            signing_algorithms: self.signing_algorithms.clone(),
            mappings: Mappings {
                username: Mapping::Claim { name: self.username_claim.clone(), prefix },
                groups,
                uid: None,
                extra: Vec::new(),
            },
            claim_rules: self.required_claims.iter().map(required).collect(),
            user_rules: Vec::new(),
        })
    }
}

impl AuthenticationConfiguration {
    pub fn load(path: &Path, disallowed_issuers: &[String]) -> Result<Self, ConfigError> {
        let text = std::fs::read(path).map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
        Self::parse(&text, disallowed_issuers)
            .map_err(|error| ConfigError::InFile { path: path.to_owned(), source: Box::new(error) })
    }

    /// Parses YAML. No issuer may be in `disallowed`, which holds the service account issuers.
    pub fn parse(yaml: &[u8], disallowed: &[String]) -> Result<Self, ConfigError> {
        let file = configuration::File::parse(yaml)?;
        let (version, kind) = file.version_and_kind();
        let known = version.strip_prefix(GROUP).is_some_and(|version| VERSIONS.contains(&version));
        if kind != "AuthenticationConfiguration" || !known {
            return Err(ConfigError::Invalid(format!("no kind {kind:?} is registered for version {version:?}")));
        }
        file.decode_strictly::<file::Configuration>()?.validate(disallowed)
    }
}

/// Validation errors, each prefixed with its field path.
#[derive(Default)]
struct Errors(Vec<String>);

impl Errors {
    fn add(&mut self, field: &str, detail: impl std::fmt::Display) {
        self.0.push(format!("{field}: {detail}"));
    }

    fn required(&mut self, field: &str, detail: &str) {
        let detail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
        self.add(field, format!("Required value{detail}"));
    }

    fn invalid(&mut self, field: &str, value: &str, detail: impl std::fmt::Display) {
        self.add(field, format!("Invalid value: {value:?}: {detail}"));
    }

    fn duplicate(&mut self, field: &str, value: &str) {
        self.add(field, format!("Duplicate value: {value:?}"));
    }

    fn finish(self) -> Result<(), ConfigError> {
        if self.0.is_empty() {
            return Ok(());
        }
        Err(ConfigError::Invalid(kuorum_schema::messages::aggregate(&self.0)))
    }
}

fn validate_url(text: &str, disallowed: &[String], field: &str, errors: &mut Errors) {
    if disallowed.iter().any(|d| d == text) {
        errors.invalid(
            field,
            text,
            format!("URL must not overlap with disallowed issuers: [{}]", disallowed.join(" ")),
        );
    }

    if text.parse::<http::Uri>().is_err() || Url::parse_relative(text).is_err() {
        return errors.invalid(field, text, "not a URL");
    }

    let rest = text.strip_prefix("https://");
    if rest.is_none() {
        errors.invalid(field, text, "URL scheme must be https");
    }

    let (address, fragment) = text.split_once('#').map_or((text, false), |(a, _)| (a, true));
    let host = rest.unwrap_or(text).split(['/', '?', '#']).next().unwrap_or_default();
    for (present, component) in
        [(host.contains('@'), "a username or password"), (address.contains('?'), "a query"), (fragment, "a fragment")]
    {
        if present {
            errors.invalid(field, text, format!("URL must not contain {component}"));
        }
    }
}
