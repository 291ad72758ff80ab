//! Keeps a reader from choosing among clusters and histories for the operator.

use super::Backup;
use crate::catalog::Range;
use crate::error::{Error, Result};
use crate::moment::{When, format_time};

impl Range {
    /// Returns whether the revisions say that `later` comes after this range, whatever the clocks have shown.
    pub(super) fn is_continued_by(&self, later: &Self) -> bool {
        self.chain == later.chain || (self.identity == later.identity && self.last.revision < later.first.revision)
    }

    /// Returns whether one chain was still being written after the other had begun, as by a cluster and its copy.
    fn overlaps(&self, other: &Self) -> bool {
        let (earlier, later) = if self.chain < other.chain { (self, other) } else { (other, self) };
        earlier.chain != later.chain && earlier.last.time_ms > later.first.time_ms && !earlier.is_continued_by(later)
    }
}

impl Backup {
    /// Leaves only the ranges of one chain.
    ///
    /// # Errors
    /// If it has none.
    pub fn choose(mut self, chain: u32) -> Result<Self> {
        self.ranges.retain(|range| range.chain == chain);
        if self.ranges.is_empty() {
            Err(Error::NoChain(chain))
        } else {
            Ok(self)
        }
    }

    pub fn has_several_clusters(&self) -> bool {
        self.ranges
            .array_windows()
            .any(|[a, b]| a.identity.cluster != b.identity.cluster)
    }

    /// Returns the ranges that form one past with `chosen`, in order. Revisions repeat after a rollback, and in a copy.
    pub fn lineage(&self, chosen: &Range) -> Vec<Range> {
        let is_related = |range: &&Range| {
            let is_contested = self.ranges.iter().any(|other| range.overlaps(other));
            range.identity == chosen.identity || (range.identity.cluster == chosen.identity.cluster && !is_contested)
        };
        let related: Vec<Range> = self.ranges.iter().filter(is_related).cloned().collect();
        let mut runs = related.chunk_by(|earlier, later| earlier.last.revision <= later.first.revision);
        let is_chosen = |range: &Range| (range.chain, range.first) == (chosen.chain, chosen.first);
        runs.find(|run| run.iter().any(is_chosen)).unwrap_or_default().to_vec()
    }

    /// Returns the last range, unless another one could be meant as well.
    pub(super) fn latest(&self) -> Result<&Range> {
        let last = &self.ranges[self.ranges.len() - 1];
        let is_rival = |range: &&Range| range.identity.cluster != last.identity.cluster || range.overlaps(last);
        let candidates: Vec<&Range> = self.ranges.iter().filter(is_rival).chain([last]).collect();
        if candidates.len() == 1 {
            Ok(last)
        } else {
            Err(ambiguous(When::Latest, &candidates))
        }
    }
}

/// Fails unless the ranges that have `when` are parts of one history.
pub(super) fn require_one_history(when: When, found: &[&Range]) -> Result<()> {
    if found.array_windows().all(|[earlier, later]| earlier.is_continued_by(later)) {
        Ok(())
    } else {
        Err(ambiguous(when, found))
    }
}

fn ambiguous(when: When, candidates: &[&Range]) -> Error {
    let line = |Range { chain, identity, first, last, .. }: &&Range| {
        let cluster = identity.cluster;
        let history = identity.history;
        let from = format_time(first.time_ms);
        let to = format_time(last.time_ms);
        format!("\n  --chain {chain}: cluster {cluster}, history {history}, from {from} to {to}")
    };
    Error::Ambiguous { when, choices: candidates.iter().map(line).collect() }
}
