//! Describes which key a configuration writes each resource with, so that front-ends can be compared.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::config::ResourcePattern;
use crate::transformers::{IDENTITY, Provider, Transformers, group_resource};

/// The write key of each resource pattern, in the order of the rules. It holds no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteKeys(Vec<(ResourcePattern, WriteKey)>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteKey {
    /// Such as `aesgcm:v1:key2`.
    pub provider: String,
    /// Tells keys of the same name apart. 0 for a provider whose key is not in the file.
    fingerprint: u32,
}

impl WriteKey {
    fn of(provider: &Provider) -> Option<Self> {
        let fingerprint = match provider {
            Provider::Keys { keys, .. } => {
                u32::from_be_bytes(*digest(&SHA256, &keys.first()?.nonce_key.fingerprint()).as_ref().first_chunk()?)
            }
            Provider::Identity | Provider::Kms { .. } => 0,
        };
        Some(Self { provider: provider.name()?, fingerprint })
    }
}

impl fmt::Display for WriteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.provider)
    }
}

impl WriteKeys {
    pub(crate) fn of(transformers: &Transformers) -> Self {
        let keyed = transformers
            .rules
            .iter()
            .filter_map(|(patterns, providers)| Some((patterns, WriteKey::of(providers.first()?)?)));
        Self(
            keyed
                .flat_map(|(patterns, key)| patterns.iter().map(move |pattern| (pattern.clone(), key.clone())))
                .collect(),
        )
    }

    /// Returns the key of a resource, by its store prefix.
    pub fn get(&self, prefix: &str) -> WriteKey {
        let matches = |pattern: &ResourcePattern| group_resource(prefix).is_some_and(|(g, r)| pattern.matches(g, r));
        let best = self
            .0
            .iter()
            .filter(|(pattern, _)| matches(pattern))
            .min_by_key(|(pattern, _)| pattern.rank());
        best.map_or_else(|| WriteKey { provider: IDENTITY.to_owned(), fingerprint: 0 }, |(_, key)| key.clone())
    }
}
