//! Finds the clusters in the store, and tells which keys belong to which.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_proto::Prefix;
use kuorum_proto::prefix::{INCOMPLETE_KEY, OWNS_NESTED_KEY};
use kuorum_proto::v1::PrefixUsage;
use kuorum_raft::threads::spawn_blocking;
use tonic::Status;

use crate::machine::Store;
use crate::mvcc::{self, Bounds};
use crate::service::StoreService;
use crate::service::status::{from_join, from_mvcc};

/// Maximum nested clusters that are listed for a prefix that owns them, which could otherwise make the list too long
/// for a message. The keys of further ones are counted for that prefix.
const OWNED_LISTED_MAX: usize = 100;

/// What a prefix holds, apart from nested clusters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Content {
    Nothing,
    /// A part of another cluster, or the keys of another program.
    OtherKeys,
    Cluster,
    /// What a restore or a drop has left so far.
    Incomplete,
}

/// What a scan has found under one prefix.
pub struct PrefixInfo {
    pub prefix: Prefix,
    pub content: Content,
    /// The clusters whose prefixes are nested in this one.
    pub nested: BTreeSet<Prefix>,
    /// Whether a certificate that is confined to the prefix has created nested clusters.
    pub owns_nested: bool,
    /// Makes [`PrefixInfo::owns`] true for every key under the prefix.
    pub is_recursive: bool,
}

impl PrefixInfo {
    pub fn read(store: &Store, prefix: Prefix) -> mvcc::Result<Self> {
        let bounds = Bounds::new(prefix.as_bytes(), &prefix.end());
        let mut nested = clusters(store, &bounds)?;
        nested.retain(|cluster, _| prefix.contains(cluster.as_bytes()));

        let own = nested.remove(&prefix);
        let nested = nested.into_keys().collect();
        let owns_nested = own.as_ref().is_some_and(|own| own.owns_nested);
        let mut info = Self {
            prefix,
            content: Content::Nothing,
            nested,
            owns_nested,
            is_recursive: false,
        };

        match own {
            Some(usage) => info.content = if usage.incomplete { Content::Incomplete } else { Content::Cluster },
            None => drop(store.scan_keys(&bounds, |key, _| {
                if info.owns(key) {
                    info.content = Content::OtherKeys;
                }
                info.content == Content::Nothing
            })?),
        }
        Ok(info)
    }

    /// Returns whether `key` is under the prefix, and in no nested cluster. The record of who owns those goes with
    /// them.
    pub fn owns(&self, key: &[u8]) -> bool {
        let is_nested = || Prefix::owner(&self.nested, key).is_some() || is_owns_nested_key(&self.prefix, key);
        self.prefix.contains(key) && (self.is_recursive || !is_nested())
    }
}

pub fn is_owns_nested_key(prefix: &Prefix, key: &[u8]) -> bool {
    key.strip_prefix(prefix.as_bytes()) == Some(OWNS_NESTED_KEY.as_bytes())
}

/// Returns the clusters within `bounds`, without their sizes.
fn clusters(store: &Store, bounds: &Bounds) -> mvcc::Result<BTreeMap<Prefix, PrefixUsage>> {
    let mut clusters = BTreeMap::<Prefix, PrefixUsage>::new();
    store.scan_keys(bounds, |key, _| {
        if let Some(prefix) = Prefix::identified_by(key) {
            let usage = clusters.entry(prefix.clone()).or_default();
            usage.incomplete |= key == prefix.key(INCOMPLETE_KEY);
            usage.owns_nested |= is_owns_nested_key(&prefix, key);
            usage.prefix = prefix.to_string();
        }
        true
    })?;
    Ok(clusters)
}

/// Returns all clusters with their sizes. That takes two scans, because the key that identifies a cluster sorts after
/// some of its other keys.
pub(super) fn usage(store: &Store) -> mvcc::Result<Vec<PrefixUsage>> {
    let mut clusters = clusters(store, &Bounds::everything())?;
    omit_excess_nested(&mut clusters);
    let prefixes = clusters.keys().cloned().collect();
    store.scan_keys(&Bounds::everything(), |key, value_bytes| {
        let owner = Prefix::owner(&prefixes, key).filter(|owner| !is_owns_nested_key(owner, key));
        if let Some(usage) = owner.and_then(|owner| clusters.get_mut(owner)) {
            usage.keys += 1;
            usage.bytes += (key.len() + value_bytes) as u64;
        }
        true
    })?;

    let with_quota = |(prefix, usage)| PrefixUsage {
        quota: store.prefix_quotas().and_then(|all| all.get(&prefix)),
        ..usage
    };
    Ok(clusters.into_iter().map(with_quota).collect())
}

fn omit_excess_nested(clusters: &mut BTreeMap<Prefix, PrefixUsage>) {
    // In key order, the nested prefixes directly follow the one that contains them.
    let mut owner = None::<Prefix>;
    let mut listed = 0;
    clusters.retain(|prefix, usage| {
        if owner.as_ref().is_some_and(|owner| owner.contains(prefix.as_bytes())) {
            listed += 1;
        } else {
            owner = usage.owns_nested.then(|| prefix.clone());
            listed = 0;
        }
        listed <= OWNED_LISTED_MAX
    });
}

/// Runs `read` on a blocking thread.
pub(super) async fn read<T: Send + 'static>(
    service: &StoreService,
    read: impl FnOnce(&Store) -> mvcc::Result<T> + Send + 'static,
) -> Result<T, Status> {
    let store = service.store.clone();
    spawn_blocking(move || read(&store))
        .await
        .map_err(from_join)?
        .map_err(from_mvcc)
}
