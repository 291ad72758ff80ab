//! The key prefix of one Kubernetes cluster (`--etcd-prefix`), and the keys by which members, front-ends and `ctl`
//! recognize a cluster and its state (`docs/decisions/shared-store.md`).

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use prost::bytes::Bytes;

/// The default prefix. Within a front-end, every key starts with it.
pub const REGISTRY: &str = "/registry/";

/// What the next three keys start with. Like all of the following, it is relative to the prefix.
pub const STATE_KEYS: &str = "kuorum/prefix/state/";
/// Exists while a restore or a drop of the cluster is unfinished.
pub const INCOMPLETE_KEY: &str = "kuorum/prefix/state/incomplete";
/// Was written by the last transaction of a restore. For the cluster's clients, earlier revisions are compacted.
pub const RESTORED_KEY: &str = "kuorum/prefix/state/restored";
/// Exists once a certificate that is confined to the prefix has created a nested cluster. The leader writes it.
pub const OWNS_NESTED_KEY: &str = "kuorum/prefix/state/owns-nested";
/// Exists if the cluster's Kubernetes version is too new for the front-ends that do not read it. Members refuse those.
pub const VERSION_GUARD_KEY: &str = "kuorum/cluster/guard";
const SERVICE_KEY: &str = "core/services/default/kubernetes";
const NAMESPACE_KEY: &str = "core/namespaces/kube-system";

/// Leaves room for the longest key of an object within the store's limit of 4 KiB.
const BYTES_MAX: usize = 1024;

/// A normalized prefix. It starts and ends with a slash, so that `/a` does not contain `/ab`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Prefix(String);

impl Prefix {
    /// Returns the prefix with its trailing slash.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    pub fn is_default(&self) -> bool {
        self.0 == REGISTRY
    }

    /// Returns the first key after all keys with this prefix.
    pub fn end(&self) -> Bytes {
        format!("{}0", &self.0[..self.0.len() - 1]).into()
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        key.starts_with(self.as_bytes())
    }

    /// Returns the key that has this prefix, followed by `relative`.
    pub fn key(&self, relative: impl AsRef<[u8]>) -> Bytes {
        [self.as_bytes(), relative.as_ref()].concat().into()
    }

    /// Returns the prefix of the cluster whose existence `key` shows, if it is one of the few keys that do.
    pub fn identified_by(key: &[u8]) -> Option<Self> {
        let before = |relative: &str| {
            let text = std::str::from_utf8(key.strip_suffix(relative.as_bytes())?).ok()?;
            text.parse::<Self>().ok().filter(|prefix| prefix.0 == text)
        };

        // The Namespace cannot be deleted, but its key could also be that of a custom resource with the plural `core`,
        // whose group has a dot. The other keys have too many segments for that.
        let is_group = |prefix: &Self| prefix.0.rsplit('/').nth(1).is_some_and(|last| last.contains('.'));
        let certain = [INCOMPLETE_KEY, RESTORED_KEY, OWNS_NESTED_KEY, SERVICE_KEY]
            .into_iter()
            .find_map(before);
        certain.or_else(|| before(NAMESPACE_KEY).filter(|prefix| !is_group(prefix)))
    }

    /// Returns the innermost of `clusters` that contains `key`.
    pub fn owner<'a>(clusters: &'a BTreeSet<Self>, key: &[u8]) -> Option<&'a Self> {
        Self::candidates(key).find_map(|prefix| clusters.get(prefix))
    }

    /// Returns the text of each prefix that could contain `key`, the innermost first.
    pub fn candidates(key: &[u8]) -> impl Iterator<Item = &str> {
        let start = key[..key.len().min(BYTES_MAX)].utf8_chunks().next();
        let text = start.map_or("", |start| start.valid());
        text.rmatch_indices('/').map(move |(slash, _)| &text[..=slash])
    }
}

impl Borrow<str> for Prefix {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl Default for Prefix {
    fn default() -> Self {
        Self(REGISTRY.to_owned())
    }
}

impl FromStr for Prefix {
    type Err = String;

    /// Normalizes as kube-apiserver does, with Go's `path.Join("/", text)`.
    fn from_str(text: &str) -> Result<Self, String> {
        if text.contains(char::is_control) {
            return Err("a prefix must not contain control characters".to_owned());
        }

        let mut segments = Vec::new();
        for segment in text.split('/') {
            match segment {
                "" | "." => {}
                ".." => drop(segments.pop()),
                _ => segments.push(segment),
            }
        }

        let path = segments.iter().fold("/".to_owned(), |path, segment| path + segment + "/");
        match path.len() > BYTES_MAX {
            true => Err(format!("a prefix must have at most {BYTES_MAX} bytes")),
            false => Ok(Self(path)),
        }
    }
}

/// Formats the prefix as users write it, without the trailing slash.
impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0[..(self.0.len() - 1).max(1)])
    }
}
