//! The fields of an `EncryptionConfiguration` as they are written, before defaults and validation.

use std::fmt::Display;

use kuorum_schema::configuration;
use serde::{Deserialize, Serialize};

use super::ConfigError;

pub const API_VERSION: &str = "apiserver.config.k8s.io/v1";
pub const KIND: &str = "EncryptionConfiguration";
/// The accepted `apiVersion` and `kind` pairs. The second dates from before 1.13 and is still common.
const VERSIONS: [(&str, &str); 2] = [(API_VERSION, KIND), ("v1", "EncryptionConfig")];
/// The length of the shortest key in Base64, without its padding.
const SECRET_CHARS_MIN: usize = 22;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigFile {
    #[serde(default, rename = "apiVersion")]
    _api_version: String,
    #[serde(default, rename = "kind")]
    _kind: String,
    #[serde(default)]
    pub resources: Vec<FileRule>,
}

#[derive(Deserialize)]
pub struct FileRule {
    #[serde(default)]
    pub resources: Vec<String>,
    #[serde(default)]
    pub providers: Vec<FileProvider>,
}

#[derive(Deserialize)]
pub struct FileProvider {
    pub aesgcm: Option<FileKeys>,
    pub aescbc: Option<FileKeys>,
    pub secretbox: Option<FileKeys>,
    pub identity: Option<FileIdentity>,
    pub kms: Option<FileKms>,
}

#[derive(Deserialize)]
pub struct FileIdentity {}

#[derive(Deserialize)]
pub struct FileKeys {
    #[serde(default)]
    pub keys: Vec<FileKey>,
}

#[derive(Deserialize)]
pub struct FileKey {
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub secret: String,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct FileKms {
    #[serde(default, rename = "apiVersion")]
    pub api_version: String,
    #[serde(default)]
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cachesize: Option<i64>,
    #[serde(default)]
    pub endpoint: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<String>,
}

impl ConfigFile {
    pub fn decode(text: &[u8]) -> Result<Self, ConfigError> {
        if text.is_empty() {
            return Err(ConfigError::Malformed("encryption provider configuration file is empty".to_owned()));
        }

        let file = configuration::File::parse(text).map_err(malformed)?;
        let (version, kind) = file.version_and_kind();
        if !VERSIONS.contains(&(version, kind)) {
            let detail =
                format!("no kind {kind:?} is registered for version {version:?}: want {KIND} in {API_VERSION}");
            return Err(ConfigError::Malformed(detail));
        }
        file.decode_strictly().map_err(malformed)
    }
}

/// Hides whatever could be a key in a parser's error. Without its space, `secret: KEY` is an unknown field's name.
fn malformed(error: impl Display) -> ConfigError {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && !"+/-_".contains(c);
    let original = error.to_string();
    let mut message = original.clone();
    for word in original.split(is_separator).filter(|word| word.len() >= SECRET_CHARS_MIN) {
        message = message.replacen(word, "REDACTED", 1);
    }
    ConfigError::Malformed(message)
}
