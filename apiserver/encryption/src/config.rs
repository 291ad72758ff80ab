//! Parses, defaults and validates an `EncryptionConfiguration` (apiserver.config.k8s.io/v1).

pub(crate) mod file;

use std::collections::HashSet;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use kuorum_schema::text::decode_base64;
use serde::{Deserialize, Serialize};

use self::file::{ConfigFile, FileKey, FileKms, FileProvider};
use crate::cipher::Cipher;
use crate::nonce::NonceKey;

/// The name of the provider that stores plaintext.
pub const IDENTITY: &str = "identity";
/// The default timeout for calls to a KMS plugin.
const KMS_TIMEOUT: Duration = Duration::from_secs(3);

/// An invalid configuration. The messages never contain key material.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read encryption provider configuration {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("error while parsing file: {0}")]
    Malformed(String),
    #[error("{0}")]
    Invalid(String),
}

/// A validated configuration.
#[derive(Debug)]
pub struct Config {
    pub rules: Vec<Rule>,
}

/// The providers for a set of resources. The first provider encrypts; all providers can decrypt.
#[derive(Debug)]
pub struct Rule {
    pub resources: Vec<ResourcePattern>,
    pub providers: Vec<ProviderConfig>,
}

/// `secrets`, `deployments.apps`, `*.apps`, `*.` (all of the core group) or `*.*`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourcePattern {
    pub resource: String,
    pub group: String,
}

/// One provider.
pub enum ProviderConfig {
    Identity,
    Keys { algorithm: Algorithm, keys: Vec<NamedKey> },
    Kms(KmsConfig),
}

/// The algorithms whose keys are in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Algorithm {
    AesCbc,
    AesGcm,
    Secretbox,
}

impl Algorithm {
    /// The prefix of encrypted values, before the key name.
    pub fn prefix(self) -> &'static str {
        match self {
            Algorithm::AesCbc => "k8s:enc:aescbc:v1:",
            Algorithm::AesGcm => "k8s:enc:aesgcm:v1:",
            Algorithm::Secretbox => "k8s:enc:secretbox:v1:",
        }
    }

    /// The algorithm's name in error messages.
    pub fn family(self) -> &'static str {
        match self {
            Algorithm::AesCbc | Algorithm::AesGcm => "AES",
            Algorithm::Secretbox => "Secretbox",
        }
    }

    pub(crate) fn field(self) -> &'static str {
        match self {
            Algorithm::AesCbc => "aescbc",
            Algorithm::AesGcm => "aesgcm",
            Algorithm::Secretbox => "secretbox",
        }
    }

    fn key_lens(self) -> &'static [usize] {
        match self {
            Algorithm::AesCbc | Algorithm::AesGcm => &[16, 24, 32],
            Algorithm::Secretbox => &[32],
        }
    }

    fn cipher(self, key: &[u8]) -> Result<Cipher, crate::cipher::CipherError> {
        match self {
            Algorithm::AesCbc => Cipher::cbc(key),
            Algorithm::AesGcm => Cipher::gcm(key),
            Algorithm::Secretbox => Cipher::secretbox(key),
        }
    }
}

/// A key from the configuration file.
pub struct NamedKey {
    pub name: String,
    pub cipher: Cipher,
    pub(crate) nonce_key: NonceKey,
}

/// A KMS plugin (v2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KmsConfig {
    pub name: String,
    /// The socket path. Abstract sockets begin with `@`.
    pub socket: String,
    pub timeout: Duration,
}

impl fmt::Debug for ProviderConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProviderConfig::Identity => f.write_str("identity"),
            ProviderConfig::Keys { algorithm, keys } => {
                f.write_str(algorithm.field())?;
                f.debug_list().entries(keys.iter().map(|key| &key.name)).finish()
            }
            ProviderConfig::Kms(kms) => kms.fmt(f),
        }
    }
}

impl Config {
    /// Parses and validates a configuration.
    pub fn parse(text: &[u8]) -> Result<Self, ConfigError> {
        let file = ConfigFile::decode(text)?;
        let mut errors = ValidationErrors::default();
        let config = validate(file, &mut errors);
        errors.into_result()?;
        check_masking(&config)?;
        Ok(config)
    }
}

/// Validation errors, each with its field path.
#[derive(Default)]
struct ValidationErrors(Vec<String>);

impl ValidationErrors {
    fn required(&mut self, field: &str, detail: &str) {
        self.0.push(format!("{field}: Required value: {detail}"));
    }

    fn invalid(&mut self, field: &str, value: impl fmt::Debug, detail: &str) {
        self.0.push(format!("{field}: Invalid value: {value:?}: {detail}"));
    }

    fn into_result(self) -> Result<(), ConfigError> {
        match self.0.len() {
            0 => Ok(()),
            1 => Err(ConfigError::Invalid(self.0.concat())),
            _ => Err(ConfigError::Invalid(format!("[{}]", self.0.join(", ")))),
        }
    }
}

fn validate(file: ConfigFile, errors: &mut ValidationErrors) -> Config {
    if file.resources.is_empty() {
        errors.required("resources", "at least one resources is required");
    }

    let mut kms_names = HashSet::new();
    let rules = file.resources.into_iter().enumerate().map(|(index, rule)| {
        let field = format!("resources[{index}].resources");
        if rule.resources.is_empty() {
            errors.required(&field, &format!("at least one {field} is required"));
        }

        let resources: Vec<ResourcePattern> = rule.resources.iter().map(|text| ResourcePattern::parse(text)).collect();
        check_overlap(&field, &rule.resources, &resources, errors);
        for (number, (text, pattern)) in rule.resources.iter().zip(&resources).enumerate() {
            if let Some(detail) = pattern.validation_error(text) {
                errors.invalid(&format!("{field}[{number}]"), text, detail);
            }
        }

        let field = format!("resources[{index}].providers");
        if rule.providers.is_empty() {
            errors.required(&field, &format!("at least one {field} is required"));
        }

        let providers = rule.providers.into_iter().enumerate();
        let providers = providers
            .filter_map(|(number, p)| validate_provider(p, &format!("{field}[{number}]"), &mut kms_names, errors));
        Rule { providers: providers.collect(), resources }
    });
    Config { rules: rules.collect() }
}

impl ResourcePattern {
    /// Parses `resource.group`. The group starts after the first dot.
    pub fn parse(text: &str) -> Self {
        let (resource, group) = text.split_once('.').unwrap_or((text, ""));
        ResourcePattern { resource: resource.to_owned(), group: group.to_owned() }
    }

    pub fn matches(&self, group: &str, resource: &str) -> bool {
        match (self.resource.as_str(), self.group.as_str()) {
            ("*", "*") => true,
            ("*", pattern_group) => pattern_group == group,
            (name, pattern_group) => name == resource && pattern_group == group,
        }
    }

    /// Of the patterns that match, the one with the lowest rank wins: the resource, then its group, then everything.
    pub(crate) fn rank(&self) -> u8 {
        match (self.resource.as_str(), self.group.as_str()) {
            ("*", "*") => 2,
            ("*", _) => 1,
            _ => 0,
        }
    }

    /// Returns the reason if the pattern is not allowed.
    fn validation_error(&self, text: &str) -> Option<&'static str> {
        if text.to_lowercase() != text {
            return Some("resource name should not contain capital letters");
        }

        match (text, self.resource.as_str(), self.group.as_str()) {
            ("*", ..) => {
                Some("use '*.' to encrypt all the resources from core API group or *.* to encrypt all resources")
            }
            ("apiserveripinfo" | "serviceipallocations" | "servicenodeportallocations", ..) => {
                Some("resources which do not have REST API/s cannot be encrypted")
            }
            (.., "events.k8s.io") => Some(
                "'*.events.k8s.io' objects are stored using the 'events' API group in etcd. Use 'events' instead in the config file",
            ),
            (.., "extensions") => Some("'extensions' group has been removed and cannot be used for encryption"),
            (_, name, "*") if name != "*" => Some("encrypting the same resource across groups is not supported"),
            _ => None,
        }
    }
}

/// Returns the indexes of the rules that apply to a resource, given each rule's patterns. Several rules may name it.
/// As in kube-apiserver, it then has the providers of all of them.
pub(crate) fn applicable_rules<'a>(
    rules: impl Iterator<Item = &'a [ResourcePattern]>,
    group: &str,
    resource: &str,
) -> Vec<usize> {
    let matches = |pattern: &&ResourcePattern| pattern.matches(group, resource);
    let rank_of = |patterns: &[ResourcePattern]| patterns.iter().filter(matches).map(ResourcePattern::rank).min();
    let ranks: Vec<Option<u8>> = rules.map(rank_of).collect();
    let Some(best) = ranks.iter().flatten().min() else {
        return Vec::new();
    };
    (0..ranks.len()).filter(|index| ranks[*index] == Some(*best)).collect()
}

impl fmt::Display for ResourcePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.resource.as_str(), self.group.as_str()) {
            ("*", "") => f.write_str("*."),
            (resource, "") => f.write_str(resource),
            (resource, group) => write!(f, "{resource}.{group}"),
        }
    }
}

fn check_overlap(field: &str, texts: &[String], patterns: &[ResourcePattern], errors: &mut ValidationErrors) {
    let pairs = || {
        patterns
            .iter()
            .enumerate()
            .flat_map(|(i, a)| patterns.iter().skip(i + 1).map(move |b| (a, b)))
    };
    let any = |p: &ResourcePattern| p.resource == "*" && p.group == "*";
    if pairs().any(|(a, b)| a == b) {
        errors.invalid(field, texts, "the same resource cannot be specified multiple times");
    }

    let overlap = |a: &ResourcePattern, b: &ResourcePattern| {
        a != b && (any(a) || any(b) || (a.group == b.group && (a.resource == "*" || b.resource == "*")))
    };
    if pairs().any(|(a, b)| overlap(a, b)) {
        errors.invalid(
            field,
            texts,
            "using overlapping resources such as 'secrets' and '*.' in the same resource list is not allowed as they will be masked",
        );
    }
}

/// Rejects resources that an earlier wildcard rule masks, since their own providers would never be used.
fn check_masking(config: &Config) -> Result<(), ConfigError> {
    let mut earlier: Vec<&ResourcePattern> = Vec::new();
    for rule in &config.rules {
        for pattern in &rule.resources {
            let wildcard = |group: &str| earlier.iter().find(|p| p.resource == "*" && p.group == group);
            if let Some(by) = wildcard(&pattern.group).or_else(|| wildcard("*")) {
                let pattern = pattern.to_string();
                let by = by.to_string();
                return Err(ConfigError::Invalid(format!(
                    "error while building transformers: resource {pattern:?} is masked by earlier rule {by:?}"
                )));
            }
            earlier.push(pattern);
        }
    }
    Ok(())
}

fn validate_provider(
    file: FileProvider,
    field: &str,
    kms_names: &mut HashSet<String>,
    errors: &mut ValidationErrors,
) -> Option<ProviderConfig> {
    let FileProvider { aesgcm, aescbc, secretbox, identity, kms } = file;
    let given = [aesgcm.is_some(), aescbc.is_some(), secretbox.is_some(), identity.is_some(), kms.is_some()];
    match given.iter().filter(|is| **is).count() {
        0 => {
            let detail =
                "provider does not contain any of the expected providers: KMS, AESGCM, AESCBC, Secretbox, Identity";
            errors.0.push(format!("{field}: Invalid value: {detail}"));
            return None;
        }
        1 => {}
        _ => {
            let detail =
                "more than one provider specified in a single element, should split into different list elements";
            errors.0.push(format!("{field}: Invalid value: {detail}"));
            return None;
        }
    }

    if let Some(file) = kms {
        return validate_kms(file, &format!("{field}.kms"), kms_names, errors);
    }

    let named = [(Algorithm::AesGcm, aesgcm), (Algorithm::AesCbc, aescbc), (Algorithm::Secretbox, secretbox)];
    for (algorithm, file) in named {
        if let Some(file) = file {
            let field = format!("{field}.{}.keys", algorithm.field());
            if file.keys.is_empty() {
                errors.required(&field, "at least one keys is required");
            }

            let keys = file.keys.into_iter().enumerate();
            let keys = keys
                .filter_map(|(i, k)| validate_key(algorithm, k, &format!("{field}[{i}]"), errors))
                .collect();
            return Some(ProviderConfig::Keys { algorithm, keys });
        }
    }
    Some(ProviderConfig::Identity)
}

fn validate_key(algorithm: Algorithm, file: FileKey, field: &str, errors: &mut ValidationErrors) -> Option<NamedKey> {
    if file.name.is_empty() {
        errors.required(&format!("{field}.name"), "name is a mandatory field for a key");
    }

    let field = format!("{field}.secret");
    if file.secret.is_empty() {
        errors.required(&field, "secret is a mandatory field for a key");
        return None;
    }
    let Ok(secret) = decode_base64(&file.secret) else {
        errors.invalid(&field, "REDACTED", "secrets must be base64 encoded");
        return None;
    };

    let lens = algorithm.key_lens();
    let Ok(cipher) = algorithm.cipher(&secret) else {
        let lens: Vec<String> = lens.iter().map(usize::to_string).collect();
        let detail =
            format!("secret is not of the expected length, got {}, expected one of [{}]", secret.len(), lens.join(" "));
        errors.invalid(&field, "REDACTED", &detail);
        return None;
    };
    Some(NamedKey { name: file.name, cipher, nonce_key: NonceKey::new(&secret) })
}

fn validate_kms(
    file: FileKms,
    field: &str,
    names: &mut HashSet<String>,
    errors: &mut ValidationErrors,
) -> Option<ProviderConfig> {
    let before = errors.0.len();
    if file.name.is_empty() {
        errors.required(&format!("{field}.name"), "name is a mandatory field for a provider");
    }

    if file.name.contains(':') {
        let detail = format!("invalid KMS provider name {}, must not contain ':'", file.name);
        errors.invalid(&format!("{field}.name"), &file.name, &detail);
    }
    if !names.insert(file.name.clone()) {
        let detail = format!("duplicate KMS provider name {}, names must be unique", file.name);
        errors.invalid(&format!("{field}.name"), &file.name, &detail);
    }

    let timeout = match &file.timeout {
        None => Some(KMS_TIMEOUT),
        Some(text) => kuorum_schema::time::parse_duration(text)
            .ok()
            .filter(|timeout| !timeout.is_zero()),
    };
    if timeout.is_none() {
        errors.invalid(&format!("{field}.timeout"), &file.timeout, "timeout should be a positive value");
    }

    let socket = file.endpoint.strip_prefix("unix://").unwrap_or_default();
    if file.endpoint.is_empty() {
        errors.invalid(&format!("{field}.endpoint"), "", "endpoint is a mandatory field for a kms");
    } else if socket.is_empty() {
        let scheme = file.endpoint.split_once("://").map_or("", |(scheme, _)| scheme);
        let detail = format!("unsupported scheme {scheme:?} for KMS provider, only unix is supported");
        errors.invalid(&format!("{field}.endpoint"), &file.endpoint, &detail);
    }

    if let Some(size) = file.cachesize {
        errors.invalid(&format!("{field}.cachesize"), size, "cachesize is not supported in v2");
    }

    // The default is v1, which has been disabled since Kubernetes 1.29.
    if file.api_version != "v2" {
        let version = if file.api_version.is_empty() { "v1" } else { &file.api_version };
        let detail = format!("unsupported apiVersion {version} for KMS provider, only v2 is supported");
        errors.invalid(&format!("{field}.apiVersion"), version, &detail);
    }

    let socket = socket
        .strip_prefix("/@")
        .map_or_else(|| socket.to_owned(), |name| format!("@{name}"));
    (errors.0.len() == before).then(|| {
        ProviderConfig::Kms(KmsConfig {
            name: file.name,
            socket,
            timeout: timeout.unwrap_or(KMS_TIMEOUT),
        })
    })
}

#[cfg(test)]
mod tests;
