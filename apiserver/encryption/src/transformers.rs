//! Applies one configuration: finds the providers of a resource, encrypts with the first, and decrypts with any.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::cipher::Cipher;
use crate::config::{Algorithm, Config, IDENTITY, ProviderConfig, ResourcePattern, applicable_rules};
use crate::error::TransformError;
use crate::key_tag::{KeyTag, KeyTags};
use crate::keyring::Keyring;
use crate::kms::Kms;
use crate::nonce::NonceKey;

/// The prefix of every encrypted value.
pub const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";
/// The cache of providers is cleared at this size, which drops the prefixes of deleted CRDs.
const RESOLVED_MAX: usize = 4096;

/// All rules of a configuration.
pub struct Transformers {
    pub rules: Vec<(Vec<ResourcePattern>, Vec<Provider>)>,
    /// Caches the providers by resource prefix. `None` means that no rule matches.
    resolved: RwLock<HashMap<String, Option<Arc<Vec<Provider>>>>>,
    pub(crate) kms: Vec<Arc<Kms>>,
    pub(crate) keyring: Keyring,
}

#[derive(Clone)]
pub(crate) enum Provider {
    Identity,
    Keys { algorithm: Algorithm, keys: Arc<[Key]> },
    Kms { prefix: String, kms: Arc<Kms> },
}

pub(crate) struct Key {
    /// The prefix of values encrypted with this key: its algorithm and name.
    pub prefix: String,
    pub cipher: Cipher,
    pub nonce_key: NonceKey,
    key_tag: KeyTag,
}

/// A decrypted value and its key tag. The value is `None` if it was stored as plaintext.
pub type Decrypted = (Option<Vec<u8>>, KeyTag);

impl Transformers {
    /// For `arrivals`, see [`Kms::new`].
    pub fn new(config: Config, key_tags: &Arc<KeyTags>, arrivals: &watch::Sender<()>) -> Self {
        let keyring = Keyring::of(&config);
        let mut kms = Vec::new();
        let mut rules = Vec::new();
        for rule in config.rules {
            let providers = rule.providers.into_iter().map(|provider| match provider {
                ProviderConfig::Identity => Provider::Identity,
                ProviderConfig::Keys { algorithm, keys } => {
                    let keys = keys.into_iter().map(|key| {
                        let prefix = format!("{}{}:", algorithm.prefix(), key.name);
                        // Two keys may have the same name.
                        let key_tag = key_tags.tag_for(&format!("{prefix}{:?}", key.nonce_key.fingerprint()));
                        Key {
                            key_tag,
                            prefix,
                            cipher: key.cipher,
                            nonce_key: key.nonce_key,
                        }
                    });
                    Provider::Keys { algorithm, keys: keys.collect() }
                }
                ProviderConfig::Kms(config) => {
                    let provider = Arc::new(Kms::new(&config, key_tags.clone(), arrivals.clone()));
                    kms.push(provider.clone());
                    Provider::Kms { prefix: provider.prefix(), kms: provider }
                }
            });
            rules.push((rule.resources, providers.collect()));
        }
        Transformers { rules, resolved: RwLock::default(), kms, keyring }
    }

    /// The providers of a resource, by its store prefix: `/registry/<group>/<plural>/`.
    pub(crate) fn providers(&self, prefix: &str) -> Option<Arc<Vec<Provider>>> {
        if let Some(providers) = self.resolved.read().get(prefix) {
            return providers.clone();
        }
        let providers = self.find(prefix);

        let mut resolved = self.resolved.write();
        if resolved.len() >= RESOLVED_MAX {
            resolved.clear();
        }
        resolved.insert(prefix.to_owned(), providers.clone());
        providers
    }

    fn find(&self, prefix: &str) -> Option<Arc<Vec<Provider>>> {
        let (group, resource) = group_resource(prefix)?;
        let rules = applicable_rules(self.rules.iter().map(|(patterns, _)| patterns.as_slice()), group, resource);
        let providers: Vec<Provider> = rules.into_iter().flat_map(|index| self.rules[index].1.clone()).collect();
        (!providers.is_empty()).then(|| Arc::new(providers))
    }

    /// Encrypts a value. Returns `None` if it is stored as plaintext.
    pub fn encrypt(&self, prefix: &str, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, TransformError> {
        let Some(providers) = self.providers(prefix) else { return Ok(None) };
        let mut out = Vec::new();
        match providers.first() {
            None | Some(Provider::Identity) => return Ok(None),
            Some(Provider::Keys { keys, .. }) => {
                let first = keys.first().ok_or(TransformError::NoKeys)?;
                out.reserve(first.prefix.len() + value.len() + 64);
                out.extend_from_slice(first.prefix.as_bytes());
                first.cipher.encrypt(value, key, &mut out)?;
            }
            Some(Provider::Kms { prefix, kms }) => {
                out.extend_from_slice(prefix.as_bytes());
                kms.encrypt(value, key, &mut out)?;
            }
        }
        Ok(Some(out))
    }

    /// Decrypts a stored value with the provider that its prefix names.
    pub fn decrypt(&self, prefix: &str, key: &[u8], stored: &Bytes) -> Result<Decrypted, TransformError> {
        let is_encrypted = stored.starts_with(ENCRYPTED_PREFIX);
        let Some(providers) = self.providers(prefix) else {
            return if is_encrypted {
                Err(TransformError::IdentityReadEncrypted)
            } else {
                Ok((None, KeyTag::PLAIN))
            };
        };

        let mut errors = Vec::new();
        for provider in providers.iter() {
            match provider.decrypt(key, stored, is_encrypted) {
                Some(Ok(decrypted)) => return Ok(decrypted),
                Some(Err(error)) => errors.push(error),
                None => {}
            }
        }

        errors.dedup();
        Err(match errors.len() {
            0 => TransformError::NoMatchingPrefix,
            1 => errors.remove(0),
            _ => TransformError::Several(errors),
        })
    }

    /// Names the provider and key that encrypt a resource, such as `aesgcm:v1:key2`, or `None` if no rule covers it.
    pub fn provider(&self, prefix: &str) -> Option<String> {
        self.providers(prefix)?.first()?.name()
    }

    /// Names the provider and key whose prefix a value has. A key's name may contain a colon, so the value does not
    /// tell where it ends.
    pub fn provider_of(&self, prefix: &str, stored: &[u8]) -> Option<String> {
        let providers = self.providers(prefix)?;
        let prefixes = providers.iter().flat_map(Provider::value_prefixes);
        let matching = prefixes.filter(|prefix| stored.starts_with(prefix.as_bytes()));
        provider_name(matching.max_by_key(|prefix| prefix.len())?)
    }

    /// Whether a value with this key tag would now be written with a different key.
    pub fn is_stale(&self, prefix: &str, key_tag: KeyTag) -> bool {
        let Some(providers) = self.providers(prefix) else { return false };
        let now = match providers.first() {
            None | Some(Provider::Identity) => Some(KeyTag::PLAIN),
            Some(Provider::Keys { keys, .. }) => keys.first().map(|key| key.key_tag),
            Some(Provider::Kms { kms, .. }) => kms.write_key_tag(),
        };
        // Many keys share `OTHER`, so it does not prove that the key is the current one.
        key_tag == KeyTag::OTHER || now.is_some_and(|now| now != key_tag)
    }

    /// Has the KMS plugin decrypt the DEK source that [`Transformers::decrypt`] needs. See [`Kms::prepare`].
    pub fn prepare(&self, prefix: &str, stored: &Bytes, timeout: Duration) -> Option<BoxFuture<'static, ()>> {
        if self.kms.is_empty() {
            return None;
        }

        let call = |provider: &Provider| match provider {
            Provider::Kms { prefix, kms } if stored.starts_with(prefix.as_bytes()) => {
                kms.prepare(&stored.slice(prefix.len()..), timeout)
            }
            _ => None,
        };
        let calls: Vec<_> = self.providers(prefix)?.iter().filter_map(call).collect();
        (!calls.is_empty()).then(|| join_all(calls).map(drop).boxed())
    }
}

impl Provider {
    /// Names the provider and the key that it encrypts with.
    pub(crate) fn name(&self) -> Option<String> {
        match self {
            Provider::Identity => Some(IDENTITY.to_owned()),
            _ => provider_name(self.value_prefixes().first()?),
        }
    }

    /// Returns the prefix of the values of each key.
    fn value_prefixes(&self) -> Vec<&str> {
        match self {
            Provider::Identity => Vec::new(),
            Provider::Keys { keys, .. } => keys.iter().map(|key| key.prefix.as_str()).collect(),
            Provider::Kms { prefix, .. } => vec![prefix],
        }
    }

    /// Returns `None` if the value belongs to another provider.
    fn decrypt(&self, key: &[u8], stored: &Bytes, is_encrypted: bool) -> Option<Result<Decrypted, TransformError>> {
        match self {
            Provider::Identity if is_encrypted => Some(Err(TransformError::IdentityReadEncrypted)),
            Provider::Identity => Some(Ok((None, KeyTag::PLAIN))),
            Provider::Keys { algorithm, keys } => {
                if !stored.starts_with(algorithm.prefix().as_bytes()) {
                    return None;
                }

                let mut failure = TransformError::NoMatchingKey(algorithm.family());
                for candidate in keys.iter() {
                    let Some(data) = stored.strip_prefix(candidate.prefix.as_bytes()) else {
                        continue;
                    };
                    match candidate.cipher.decrypt(data, key) {
                        Ok(plaintext) => return Some(Ok((Some(plaintext), candidate.key_tag))),
                        Err(error) => failure = error.into(),
                    }
                }
                Some(Err(failure))
            }
            Provider::Kms { prefix, kms } => stored.starts_with(prefix.as_bytes()).then(|| {
                kms.decrypt(&stored.slice(prefix.len()..), key)
                    .map(|(plaintext, key_tag)| (Some(plaintext), key_tag))
            }),
        }
    }
}

fn provider_name(value_prefix: &str) -> Option<String> {
    Some(value_prefix.get(ENCRYPTED_PREFIX.len()..)?.strip_suffix(':')?.to_owned())
}

/// Returns the group and plural of a store prefix, or `None` for internal keys (`/registry/kuorum/…`).
pub(crate) fn group_resource(prefix: &str) -> Option<(&str, &str)> {
    let (group, resource) = prefix.strip_circumfix("/registry/", '/')?.split_once('/')?;
    match group {
        "kuorum" => None,
        "core" => Some(("", resource)),
        group => Some((group, resource)),
    }
}

#[cfg(test)]
mod tests;
