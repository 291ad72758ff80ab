//! Describes which key a configuration writes each resource with, for `ctl reencrypt`.

use serde::{Deserialize, Serialize};

use crate::config::ResourcePattern;
use crate::keyring::{KeyId, Keyring};
use crate::transformers::group_resource;

/// The write key of each resource pattern, in the order of the rules. It holds no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteKeys(Vec<(ResourcePattern, KeyId)>);

impl Keyring {
    pub fn write_keys(&self) -> WriteKeys {
        let with_key = |pattern: &ResourcePattern| (pattern.clone(), self.write_key(pattern));
        WriteKeys(self.patterns().into_iter().map(with_key).collect())
    }
}

impl WriteKeys {
    /// Returns the key of a resource, by its store prefix.
    pub fn get(&self, prefix: &str) -> KeyId {
        let matches = |pattern: &ResourcePattern| group_resource(prefix).is_some_and(|(g, r)| pattern.matches(g, r));
        let best = self
            .0
            .iter()
            .filter(|(pattern, _)| matches(pattern))
            .min_by_key(|(pattern, _)| pattern.rank());
        best.map_or_else(KeyId::identity, |(_, key)| key.clone())
    }
}
