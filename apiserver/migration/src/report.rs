//! The account of an import or export, in which every key of the source is counted once. It holds no values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kuorum_proto::prefix::Prefix;
use serde::{Serialize, Serializer};

use crate::keys;

/// Beyond this many groups of keys, further ones are counted under [`ELSEWHERE`].
const GROUPS_MAX: usize = 1000;
const ELSEWHERE: &str = "(elsewhere)";
/// How many keys of a group are named.
const EXAMPLES_MAX: usize = 10;

/// What an import or export did, or would do.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// The highest revision of the sources.
    pub revision: u64,
    pub prefix: String,
    /// The release that an imported cluster will serve, if its data shows one.
    pub kubernetes_version: Option<String>,
    /// By name, such as `pods` or `deployments.apps`.
    pub resources: BTreeMap<String, ResourceCounts>,
    /// The node ports that an import has marked as allocated.
    pub node_ports: u64,
    /// The IPAddress objects that an import has created for cluster IPs without one.
    pub ip_addresses_created: u64,
    /// Keys whose values were copied byte for byte.
    pub kept: KeyGroups,
    pub left_out: KeyGroups,
    /// The prefixes of further clusters in the source, which were not converted.
    pub other_clusters: BTreeSet<String>,
    pub unreadable: Vec<Unreadable>,
}

/// The converted objects of one resource.
#[derive(Debug, Default, Serialize)]
pub struct ResourceCounts {
    pub objects: u64,
    /// The size of their keys and values in the result.
    #[serde(skip)]
    pub bytes: u64,
    /// How many are encrypted in the result.
    pub encrypted: u64,
    /// How many were encrypted in the source and are not now, because the write provider is `identity`.
    pub decrypted: u64,
    /// How many the source of an import has in each API version.
    pub versions: BTreeMap<String, u64>,
    /// How many had a field that the current API lacks, by field.
    pub dropped_fields: BTreeMap<String, u64>,
    /// Set for a custom resource that is not served until its CRD is created again.
    pub crd_missing: bool,
}

/// A value that cannot be converted.
#[derive(Debug, Serialize)]
pub struct Unreadable {
    pub key: String,
    /// Shared between neighbors, since a missing encryption key makes very many values fail alike.
    #[serde(serialize_with = "serialize_shared")]
    pub cause: Arc<str>,
}

/// Why keys were not converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    Foreign,
    UnknownResource,
    Reserved,
    ServerLease,
    Bitmap,
    Compaction,
    Overridden,
    NotOverridden,
    Internal,
    OtherCluster,
    Superseded,
}

impl Reason {
    pub fn description(self) -> &'static str {
        match self {
            Reason::Foreign => "not part of this cluster",
            Reason::UnknownResource => "not an object of a resource that kuorum serves",
            Reason::Reserved => "not an object, and stored below kuorum/foreign/, where front-ends do not read",
            Reason::ServerLease => "leases of running API servers",
            Reason::Bitmap => "allocation bitmaps, which are rebuilt from the Services",
            Reason::Compaction => "kube-apiserver's note of its last compaction",
            Reason::Overridden => "stale copies of a resource that --etcd-servers-overrides takes from elsewhere",
            Reason::NotOverridden => "in a source of --etcd-servers-overrides, but not of its resources",
            Reason::Internal => "kuorum's internal keys",
            Reason::OtherCluster => "another cluster in kuorum's format",
            Reason::Superseded => "kept by an import before their kind was served, and since created again",
        }
    }
}

/// Keys, grouped by reason and directory.
#[derive(Debug, Default)]
pub struct KeyGroups(BTreeMap<(Reason, String), KeyGroup>);

/// Keys with a common first segment, not counting the cluster's prefix.
#[derive(Debug, Serialize)]
pub struct KeyGroup {
    pub directory: String,
    pub reason: Reason,
    pub count: u64,
    pub examples: Vec<String>,
}

impl KeyGroups {
    pub fn iter(&self) -> impl Iterator<Item = &KeyGroup> {
        self.0.values()
    }

    pub(crate) fn add(&mut self, reason: Reason, prefix: &Prefix, key: &[u8]) {
        let start = keys::path(prefix, key).map_or(1, |path| key.len() - path.len());
        let slash = key.iter().skip(start).position(|byte| *byte == b'/');
        let mut id = (reason, printable(slash.map_or(key, |slash| &key[..=start + slash])));
        if self.0.len() >= GROUPS_MAX && !self.0.contains_key(&id) {
            id.1 = ELSEWHERE.to_owned();
        }

        let new = |(_, directory): &(Reason, String)| KeyGroup {
            directory: directory.clone(),
            reason,
            count: 0,
            examples: Vec::new(),
        };
        let group = self.0.entry(id).or_insert_with_key(new);
        group.count += 1;
        if group.examples.len() < EXAMPLES_MAX {
            group.examples.push(printable(key));
        }
    }
}

impl Serialize for KeyGroups {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl ResourceCounts {
    pub(crate) fn add_dropped_field(&mut self, field: String) {
        let is_listed = self.dropped_fields.len() < GROUPS_MAX || self.dropped_fields.contains_key(&field);
        *self
            .dropped_fields
            .entry(if is_listed { field } else { ELSEWHERE.to_owned() })
            .or_default() += 1;
    }
}

impl Report {
    pub(crate) fn new(prefix: &Prefix, revision: u64) -> Self {
        Report { revision, prefix: prefix.to_string(), ..Report::default() }
    }

    pub(crate) fn add_other_cluster(&mut self, prefix: Option<Prefix>) {
        if self.other_clusters.len() < GROUPS_MAX {
            self.other_clusters.extend(prefix.map(|prefix| prefix.to_string()));
        }
    }

    pub(crate) fn add_unreadable(&mut self, key: &[u8], cause: String) {
        let same = self
            .unreadable
            .last()
            .map(|last| last.cause.clone())
            .filter(|last| **last == *cause);
        self.unreadable.push(Unreadable {
            key: printable(key),
            cause: same.unwrap_or_else(|| cause.into()),
        });
    }
}

/// Escapes what a terminal should not receive. Keys are arbitrary bytes.
pub(crate) fn printable(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) if !text.contains(char::is_control) => text.to_owned(),
        _ => key.escape_ascii().to_string(),
    }
}

fn serialize_shared<S: Serializer>(text: &Arc<str>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(text)
}
