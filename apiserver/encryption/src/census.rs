//! Counts stored values by their resource and their key. A front-end takes the count, and the commands judge it.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::config::{IDENTITY, ResourcePattern};
use crate::encryption::Encryption;
use crate::transformers::{ENCRYPTED_PREFIX, group_resource};

/// Where a front-end serves a [`Page`].
pub const PATH: &str = "/debug/encryption";
/// Bounds what is quoted of a damaged value.
const PROVIDER_LEN_MAX: usize = 128;

/// The counts of some stored values, in the order of their store keys.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Census {
    /// The resources that the cluster has, even without objects, named as in a configuration.
    pub resources: BTreeSet<String>,
    pub counts: Vec<Count>,
}

/// The part of a census that one request has taken.
#[derive(Debug, Serialize, Deserialize)]
pub struct Page {
    #[serde(flatten)]
    pub census: Census,
    /// The query parameter `continue` for the next page, if there is one.
    #[serde(rename = "continue")]
    pub next: Option<String>,
}

/// The values of one resource that have the same key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    pub resource: String,
    /// As the values name it, such as `aesgcm:v1:key2`, or `identity`.
    pub provider: String,
    pub state: State,
    pub objects: u64,
    /// The first of them, as `NAMESPACE/NAME` or `NAME`.
    pub example: String,
}

/// What a front-end makes of a value. The provider does not tell, because different keys can have one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// It would be written with the same key again.
    Current,
    /// It can be read, and would be written with another key.
    Outdated,
    Unreadable,
}

impl Census {
    /// Counts a value under the resource `prefix`, by decrypting it. kuorum's internal values are left out.
    pub fn record(&mut self, encryption: Option<&Encryption>, prefix: &str, key: &[u8], stored: &Bytes) {
        let Some(resource) = resource_name(prefix) else { return };
        let state = match encryption {
            Some(encryption) => match encryption.decrypt(prefix, key, stored) {
                Ok((_, key_tag)) if encryption.is_stale(prefix, key_tag) => State::Outdated,
                Ok(_) => State::Current,
                Err(_) => State::Unreadable,
            },
            None if stored.starts_with(ENCRYPTED_PREFIX) => State::Unreadable,
            None => State::Current,
        };
        let known = encryption.and_then(|encryption| encryption.provider_of(prefix, stored));
        let provider = known.unwrap_or_else(|| provider_of(stored));

        let example = String::from_utf8_lossy(key.get(prefix.len()..).unwrap_or_default()).into_owned();
        self.add(Count { resource, provider, state, objects: 1, example });
    }

    /// Adds the census of the values that follow.
    pub fn append(&mut self, later: Self) {
        self.resources.extend(later.resources);
        for count in later.counts {
            self.add(count);
        }
    }

    fn add(&mut self, count: Count) {
        let mut of_resource = self.counts.iter_mut().rev().take_while(|own| own.resource == count.resource);
        if let Some(own) = of_resource.find(|own| own.provider == count.provider && own.state == count.state) {
            own.objects += count.objects;
        } else {
            self.resources.insert(count.resource.clone());
            self.counts.push(count);
        }
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe(self.objects, &self.provider))
    }
}

/// Says how some objects are stored.
pub fn describe(objects: u64, provider: &str) -> String {
    if provider == IDENTITY {
        format!("{objects} objects are not encrypted")
    } else {
        format!("{objects} objects are stored with {provider}")
    }
}

/// Returns the name that a configuration has for the resource with this store prefix. Internal keys have none.
pub fn resource_name(prefix: &str) -> Option<String> {
    let (group, resource) = group_resource(prefix)?;
    Some(ResourcePattern { resource: resource.to_owned(), group: group.to_owned() }.to_string())
}

/// Reads the provider from a value's prefix, such as `k8s:enc:aescbc:v1:key1:`.
fn provider_of(stored: &[u8]) -> String {
    let Some(rest) = stored.strip_prefix(ENCRYPTED_PREFIX) else {
        return IDENTITY.to_owned();
    };

    let colons = rest
        .iter()
        .take(PROVIDER_LEN_MAX)
        .enumerate()
        .filter(|(_, byte)| **byte == b':');
    match colons.map(|(offset, _)| offset).nth(2) {
        Some(end) => rest[..end].escape_ascii().to_string(),
        None => "an unknown provider".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_add_up_and_quote_no_more_than_a_values_prefix() {
        let page = |values: &[(&str, &str, &'static str)]| {
            let mut census = Census::default();
            for (resource, name, value) in values {
                let prefix = format!("/registry/{resource}/");
                census.record(None, &prefix, format!("{prefix}{name}").as_bytes(), &Bytes::from(*value));
            }
            census
        };
        let mut census = page(&[
            ("apps/deployments", "a/a", "{}"),
            ("core/secrets", "a/a", "k8s:enc:aesgcm:v1:old:a:b"),
            ("core/secrets", "a/b", "{}"),
        ]);
        census.append(page(&[
            ("core/secrets", "b/a", "k8s:enc:aesgcm:v1:old:c"),
            ("core/secrets", "b/b", "k8s:enc:damaged"),
            ("kuorum/nodeports", "30000", "{}"),
        ]));

        let line = |count: &Count| format!("{} {} {:?}: {count}", count.resource, count.example, count.state);
        let expected = [
            "deployments.apps a/a Current: 1 objects are not encrypted",
            "secrets a/a Unreadable: 2 objects are stored with aesgcm:v1:old",
            "secrets a/b Current: 1 objects are not encrypted",
            "secrets b/b Unreadable: 1 objects are stored with an unknown provider",
        ];
        assert_eq!(Vec::from_iter(census.counts.iter().map(line)), expected);
        assert_eq!(Vec::from_iter(&census.resources), ["deployments.apps", "secrets"]);
    }
}
