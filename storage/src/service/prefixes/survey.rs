//! Finds the clusters in the store, and tells which keys belong to which.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_proto::Prefix;
use kuorum_proto::prefix::INCOMPLETE_KEY;
use kuorum_proto::v1::PrefixUsage;
use kuorum_raft::threads::spawn_blocking;
use tonic::Status;

use crate::machine::Store;
use crate::mvcc::{self, Bounds};
use crate::service::StoreService;
use crate::service::status::{from_join, from_mvcc};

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

#[derive(Clone)]
pub struct Survey {
    pub prefix: Prefix,
    pub content: Content,
    /// The clusters whose prefixes are nested in this one.
    nested: BTreeSet<Prefix>,
}

impl Survey {
    pub fn take(store: &Store, prefix: Prefix) -> mvcc::Result<Self> {
        let bounds = Bounds::new(prefix.as_bytes(), &prefix.end());
        let mut nested = clusters(store, &bounds)?;
        nested.retain(|cluster, _| prefix.contains(cluster.as_bytes()));
        let own = nested.remove(&prefix);
        let mut survey = Self { prefix, content: Content::Nothing, nested: nested.into_keys().collect() };
        match own {
            Some(usage) => survey.content = if usage.incomplete { Content::Incomplete } else { Content::Cluster },
            None => drop(store.scan(&bounds, |_, key, _, _| {
                if survey.owns(key) {
                    survey.content = Content::OtherKeys;
                }
                survey.content == Content::Nothing
            })?),
        }
        Ok(survey)
    }

    /// Returns whether `key` is under the prefix, and in no nested cluster.
    pub fn owns(&self, key: &[u8]) -> bool {
        self.prefix.contains(key) && Prefix::owner(&self.nested, key).is_none()
    }
}

/// Returns the clusters within `bounds`, without their sizes.
fn clusters(store: &Store, bounds: &Bounds) -> mvcc::Result<BTreeMap<Prefix, PrefixUsage>> {
    let mut clusters = BTreeMap::<Prefix, PrefixUsage>::new();
    store.scan(bounds, |_, key, _, _| {
        if let Some(prefix) = Prefix::identified_by(key) {
            let usage = clusters.entry(prefix.clone()).or_default();
            usage.incomplete |= key == prefix.key(INCOMPLETE_KEY);
            usage.prefix = prefix.to_string();
        }
        true
    })?;
    Ok(clusters)
}

/// Returns all clusters with their sizes.
pub(super) fn usage(store: &Store) -> mvcc::Result<Vec<PrefixUsage>> {
    let mut clusters = clusters(store, &Bounds::everything())?;
    let prefixes: Vec<Prefix> = clusters.keys().cloned().collect();
    store.scan(&Bounds::everything(), |_, key, _, value| {
        if let Some(usage) = Prefix::owner(&prefixes, key).and_then(|owner| clusters.get_mut(owner)) {
            usage.keys += 1;
            usage.bytes += (key.len() + value.len()) as u64;
        }
        true
    })?;
    Ok(clusters.into_values().collect())
}

/// Runs `read` on a blocking thread.
pub(super) async fn read<T: Send + 'static>(
    service: &StoreService,
    read: impl FnOnce(&Store) -> mvcc::Result<T> + Send + 'static,
) -> Result<T, Status> {
    let store = service.store.clone();
    spawn_blocking(move || read(&store)).await.map_err(from_join)?.map_err(from_mvcc)
}
