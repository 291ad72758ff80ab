//! Finds out which cluster a chain belongs to.
//!
//! A restore begins a new history, and the store does not record where its data came from. The data shows it: objects
//! have random UIDs, so two histories with an identical version of one object have a common origin.

use std::collections::HashSet;

use kuorum_proto::v1::Change;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128_with_seed};

use super::{Backup, BaseReader, Frames};
use crate::catalog::{Chain, Range};
use crate::error::{Error, Result};
use crate::frame;
use crate::identity::{Id, Identity};
use crate::moment::Moment;
use crate::name::{Content, Segment};

/// How many files of a chain are tried before its history counts as unknown.
const ATTEMPTS_MAX: usize = 8;

/// Hashes of the versions of objects.
#[derive(Default)]
pub(crate) struct Versions(HashSet<u128>);

impl Versions {
    pub fn extend(&mut self, changes: &[Change]) {
        self.0.extend(changes.iter().filter_map(hash));
    }

    fn has_any(&self, changes: &[Change]) -> bool {
        changes.iter().filter_map(hash).any(|hash| self.0.contains(&hash))
    }
}

/// Returns `None` for kuorum's internal keys, which have no UID and can be equal in unrelated clusters. A prefix may be
/// named `kuorum` too, and its Namespaces then suffice.
fn hash(change: &Change) -> Option<u128> {
    let has = |part: &[u8]| change.key.windows(part.len()).any(|window| window == part);
    let is_object = !change.is_delete() && (!has(b"/kuorum/") || has(b"/core/namespaces/"));
    is_object.then(|| xxh3_128_with_seed(&change.value, xxh3_64_with_seed(&change.key, change.revision)))
}

/// A damaged file proves nothing.
fn unless_damaged<T: Default>(result: Result<T>) -> Result<T> {
    match result {
        Err(Error::Damaged { .. }) => Ok(T::default()),
        result => result,
    }
}

impl Backup {
    /// Returns the cluster of the chains that have this history.
    pub(crate) fn cluster_with_history(&self, identity: &Identity) -> Option<Id> {
        let same = self
            .identities
            .values()
            .find(|other| identity.is_known() && other.history == identity.history);
        same.map(|other| other.cluster)
    }

    /// Returns the cluster of the newest of the `candidates` that has one of `versions`.
    pub(crate) async fn cluster_with_any(&self, versions: &Versions, candidates: &[&Range]) -> Result<Option<Id>> {
        for range in candidates.iter().rev() {
            let last_base = range.end().base();
            if unless_damaged(self.base_has_any(range, last_base, versions).await)?
                || unless_damaged(self.changes_have_any(range, last_base, versions).await)?
                || (range.first != last_base && unless_damaged(self.base_has_any(range, range.first, versions).await)?)
            {
                return Ok(self.identities.get(&range.chain).map(|identity| identity.cluster));
            }
        }
        Ok(None)
    }

    async fn base_has_any(&self, range: &Range, base: Moment, versions: &Versions) -> Result<bool> {
        let mut reader = BaseReader::open(self, range, base).await?;
        while let Some(keys) = reader.next().await? {
            if versions.has_any(&keys) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn changes_have_any(&self, range: &Range, start: Moment, versions: &Versions) -> Result<bool> {
        let mut frames = Frames::new(self, range, Segment { start, end: range.last });
        while let Some(changes) = frames.next().await? {
            if versions.has_any(&changes) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn first_versions(&self, range: &Range) -> Result<Versions> {
        let mut reader = BaseReader::open(self, range, range.first).await?;
        let mut versions = Versions::default();
        while let Some(keys) = reader.next().await? {
            versions.extend(&keys);
        }
        Ok(versions)
    }

    /// Identifies a chain whose manifest does not, as one that release 0.2.0 has written. Every frame has the history.
    pub(crate) async fn derive_identity(&self, chain: &Chain) -> Result<Option<Identity>> {
        let Some(own) = self.read_history(chain).await? else {
            return Ok(None);
        };

        let mut cluster = self.cluster_with_history(&own);
        let may_be_related = |range: &&Range| match self.identities.get(&range.chain) {
            Some(earlier) if range.chain < chain.number => own.may_continue(earlier),
            Some(later) => later.may_continue(&own),
            None => false,
        };

        let candidates: Vec<&Range> = self.ranges().iter().filter(may_be_related).collect();
        let first = self.ranges().iter().find(|range| range.chain == chain.number);
        if let Some(first) = first
            && cluster.is_none()
            && !candidates.is_empty()
        {
            let versions = unless_damaged(self.first_versions(first).await)?;
            cluster = self.cluster_with_any(&versions, &candidates).await?;
        }
        Ok(Some(Identity { cluster: cluster.unwrap_or(own.cluster), ..own }))
    }

    async fn read_history(&self, chain: &Chain) -> Result<Option<Identity>> {
        let segments = chain
            .segments
            .iter()
            .rev()
            .take(ATTEMPTS_MAX)
            .map(|segment| Content::Segment(*segment));

        let parts = chain.bases.iter().rev().take(ATTEMPTS_MAX).map(|base| Content::Part(*base, 0));
        for content in segments.chain(parts) {
            let file = self.location.get(chain.name(content)).await?;
            if let Some(batch) = file.and_then(|mut file| frame::decode(&mut file).ok()) {
                return Ok(Some(Identity::of(&batch)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_identical_version_of_an_object_shows_a_common_origin() {
        let change = |key: &'static str, value: &'static str, revision| Change {
            key: key.into(),
            value: value.into(),
            revision,
            version: 1,
            ..Change::default()
        };

        let shares = |a: Change, b: Change| {
            let mut versions = Versions::default();
            versions.extend(&[a]);
            versions.has_any(&[b])
        };

        for (key, is_object) in [
            ("/registry/core/pods/a/b", true),
            ("/kuorum/core/namespaces/default", true),
            ("/registry/kuorum/cluster/version", false),
            ("/registry/kuorum/nodeports/30000", false),
        ] {
            assert_eq!(shares(change(key, "uid 1", 2), change(key, "uid 1", 2)), is_object, "{key}");
            assert!(!shares(change(key, "uid 1", 2), change(key, "uid 2", 2)), "{key}");
            assert!(!shares(change(key, "uid 1", 2), change(key, "uid 1", 3)), "{key}");
        }
    }
}
