//! Describes the keys of a configuration without their secrets, so that files and front-ends can be compared.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::config::{Config, IDENTITY, ProviderConfig, ResourcePattern, applicable_rules};

/// The rules of a configuration, in their order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Keyring {
    pub(crate) rules: Vec<KeyringRule>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyringRule {
    pub resources: Vec<ResourcePattern>,
    /// The first key encrypts, and all can decrypt.
    pub keys: Vec<KeyId>,
}

/// Identifies a key, a KMS provider or `identity`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyId {
    /// Such as `aesgcm:v1:key2`.
    pub provider: String,
    /// Tells keys of the same name apart. 0 for a provider whose key is not in the file.
    fingerprint: u32,
}

/// A key that one keyring has for some resources, and another has not.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference {
    pub resources: ResourcePattern,
    pub key: KeyId,
}

impl KeyId {
    pub(crate) fn identity() -> Self {
        Self { provider: IDENTITY.to_owned(), fingerprint: 0 }
    }

    fn all_of(provider: &ProviderConfig) -> Vec<Self> {
        match provider {
            ProviderConfig::Identity => vec![Self::identity()],
            ProviderConfig::Kms(kms) => vec![Self { provider: format!("kms:v2:{}", kms.name), fingerprint: 0 }],
            ProviderConfig::Keys { algorithm, keys } => keys
                .iter()
                .map(|key| {
                    let hash = digest(&SHA256, &key.nonce_key.fingerprint());
                    Self {
                        provider: format!("{}:v1:{}", algorithm.field(), key.name),
                        fingerprint: u32::from_be_bytes(std::array::from_fn(|index| hash.as_ref()[index])),
                    }
                })
                .collect(),
        }
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.provider)
    }
}

impl Keyring {
    pub(crate) fn of(config: &Config) -> Self {
        let rules = config.rules.iter().map(|rule| KeyringRule {
            resources: rule.resources.clone(),
            keys: rule.providers.iter().flat_map(KeyId::all_of).collect(),
        });
        Self { rules: rules.collect() }
    }

    /// Returns each pattern of the rules once. Every resource that a rule covers is treated like one of them.
    pub fn patterns(&self) -> Vec<&ResourcePattern> {
        let mut patterns = Vec::new();
        for pattern in self.rules.iter().flat_map(|rule| &rule.resources) {
            if !patterns.contains(&pattern) {
                patterns.push(pattern);
            }
        }
        patterns
    }

    /// Returns the key with which these resources are written.
    pub fn write_key(&self, resources: &ResourcePattern) -> KeyId {
        self.keys(resources).into_iter().next().unwrap_or_else(KeyId::identity)
    }

    /// Whether any rule applies to these resources.
    pub fn covers(&self, resources: &ResourcePattern) -> bool {
        !self.applicable_rules(resources).is_empty()
    }

    /// Whether these resources have a key with the name `provider`, as in [`KeyId::provider`].
    pub fn has_provider(&self, resources: &ResourcePattern, provider: &str) -> bool {
        self.keys(resources).iter().any(|key| key.provider == provider)
    }

    /// Finds a key with which `other` can read some resources, and this keyring cannot.
    pub fn missing_key(&self, other: &Self) -> Option<Difference> {
        [self.patterns(), other.patterns()].concat().into_iter().find_map(|resources| {
            let own = self.keys(resources);
            let key = other.keys(resources).into_iter().find(|key| !own.contains(key))?;
            Some(Difference { resources: resources.clone(), key })
        })
    }

    /// Finds a key with which this keyring writes some resources, and `other` does not.
    pub fn other_write_key(&self, other: &Self) -> Option<Difference> {
        [self.patterns(), other.patterns()].concat().into_iter().find_map(|resources| {
            let key = self.write_key(resources);
            (key != other.write_key(resources)).then(|| Difference { resources: resources.clone(), key })
        })
    }

    /// Returns the indexes of the rules that apply to these resources.
    pub(crate) fn applicable_rules(&self, resources: &ResourcePattern) -> Vec<usize> {
        let patterns = self.rules.iter().map(|rule| rule.resources.as_slice());
        applicable_rules(patterns, &resources.group, &resources.resource)
    }

    /// Resources without a rule are stored as plaintext.
    fn keys(&self, resources: &ResourcePattern) -> Vec<KeyId> {
        let rules = self.applicable_rules(resources);
        if rules.is_empty() {
            return vec![KeyId::identity()];
        }
        rules.into_iter().flat_map(|index| self.rules[index].keys.clone()).collect()
    }
}
