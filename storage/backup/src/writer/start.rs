//! Finds where a session starts: at the end of a chain that the store can continue, or else with a new chain.

use kuorum_proto::v1::{BaseRequest, ChangeBatch};
use tonic::{Code, Streaming};

use super::session::{READ_TIMEOUT, SILENCE_MAX, Session, ended, within};
use crate::catalog::{Chain, Listing, Range};
use crate::error::{Error, Result};
use crate::frame;
use crate::identity::{Id, Identity};
use crate::manifest::{self, ChainManifest};
use crate::moment::Moment;
use crate::name::Content;
use crate::reader::Backup;
use crate::reader::origin::Versions;

const RESTORED: &str = "the cluster was restored or replaced";
/// How far the clocks of a cluster and of its successor may differ.
const SKEW_MAX_MS: u64 = 5000;

struct ChainEnd {
    chain: u32,
    history: Option<Id>,
    moment: Moment,
}

pub(super) struct Start {
    /// The chain that is continued, if any.
    pub chain: Option<u32>,
    /// Why a new chain does not continue the previous one.
    pub gap: Option<String>,
    /// The batch after which the stream begins.
    pub last: ChangeBatch,
    pub stream: Streaming<ChangeBatch>,
}

impl Session<'_> {
    /// Tries the last chain of the store's history, which is not the last of all if a copy has written meanwhile.
    pub(super) async fn find_start(&mut self, chains: &[Chain]) -> Result<Start> {
        let mut gap = None;
        let has_data = |chain: &&Chain| !chain.segments.is_empty() || !chain.bases.is_empty();
        for chain in chains.iter().rev().filter(has_data) {
            let reason = match self.last_batch(chain).await? {
                Ok(last) => match self.follow(last.position.clone()).await {
                    Ok(stream) => return Ok(Start { chain: Some(chain.number), gap: None, last, stream }),
                    // The chain is of another history, but an earlier one may be the store's.
                    Err(status) if status.code() == Code::FailedPrecondition => {
                        gap = Some(RESTORED.to_owned());
                        continue;
                    }
                    Err(status) => gap_reason(status.code()).ok_or(status)?.to_owned(),
                },
                Err(damage) => damage,
            };
            gap = gap.or(Some(reason));
            break;
        }

        let mut stream = self.follow(None).await?;
        let last = within(SILENCE_MAX, stream.message()).await?.ok_or_else(ended)?;
        Ok(Start { chain: None, gap, last, stream })
    }

    /// Returns the chain's last frame, or why it has none.
    async fn last_batch(&self, chain: &Chain) -> Result<Result<ChangeBatch, String>> {
        let Some(&segment) = chain.segments.last() else {
            return Ok(Err("the segments are missing".into()));
        };

        let name = chain.name(Content::Segment(segment));
        let content = self.writer.location.get(name).await?;
        let mut rest = content.ok_or("it was deleted").map_err(Error::io("read", name))?;
        loop {
            match frame::decode(&mut rest) {
                Ok(last) if Moment::end_of(&last) == segment.end => return Ok(Ok(last)),
                Ok(_) => {}
                Err(problem) => return Ok(Err(format!("{name} {problem}"))),
            }
        }
    }

    /// Returns the identity of the chain that begins at `start`.
    ///
    /// # Errors
    /// [`Error::OtherCluster`] if the location has a backup, and the store has not come from it.
    pub(super) async fn identify(&self, backup: &Backup, start: &Start) -> Result<Identity> {
        let own = Identity::of(&start.last);
        let continued = start
            .chain
            .and_then(|chain| backup.identities.get(&chain))
            .map(|chain| chain.cluster);

        let mut cluster = continued.or_else(|| backup.cluster_with_history(&own));
        let candidates: Vec<&Range> = backup
            .ranges()
            .iter()
            .filter(|range| own.may_continue(&range.identity))
            .collect();
        if cluster.is_none() && !candidates.is_empty() {
            cluster = backup.cluster_with_any(&self.current_versions().await?, &candidates).await?;
        }

        if cluster.is_none() && own.restored && self.writer.options.follow_restores {
            cluster = backup.ranges().last().map(|range| range.identity.cluster);
        }

        match backup.ranges().last() {
            Some(other) if cluster.is_none() && !self.writer.may_take_over.get() => Err(Error::OtherCluster {
                location: self.writer.location.to_string(),
                cluster: other.identity.cluster,
                history: own.history,
                is_restored: own.restored,
            }),
            _ => Ok(Identity { cluster: cluster.unwrap_or(own.cluster), ..own }),
        }
    }

    /// Refuses a restored store whose original was still being backed up after this store had begun, and had last been
    /// backed up itself. A drill's copy would otherwise get the location as soon as the original's writer pauses.
    pub(super) fn refuse_copy(&self, listing: &Listing, backup: &Backup, start: &ChangeBatch) -> Result<()> {
        let writer = self.writer;
        let own = Identity::of(start);
        if !own.restored || writer.may_take_over.get() || writer.is_last_claimant(listing) {
            return Ok(());
        }

        let history = start
            .position
            .as_ref()
            .and_then(|position| position.history)
            .unwrap_or_default();

        let related = listing.chains.iter().filter(|chain| self.own_chains.contains(&chain.number));
        let ends = related.filter_map(|chain| {
            let history = backup.identities.get(&chain.number).map(|identity| identity.history);
            Some(ChainEnd {
                chain: chain.number,
                history,
                moment: chain.segments.last()?.end,
            })
        });
        let (own_ends, other_ends): (Vec<_>, Vec<_>) = ends.partition(|end| end.history == Some(own.history));
        // The first revision of a restored history is the time in microseconds.
        let since_ms = own_ends
            .iter()
            .map(|end| end.moment.time_ms)
            .fold(history.first_revision / 1000, u64::max);

        // A time in the future is from a wrong clock.
        let later = since_ms.saturating_add(SKEW_MAX_MS)..crate::now_ms().saturating_add(SKEW_MAX_MS);
        let first_own = own_ends.first().map_or(u32::MAX, |end| end.chain);
        let mut older = of_older_histories(&other_ends, first_own, history.first_revision);
        match older.find(|end| later.contains(&end.time_ms)) {
            Some(until) => Err(Error::Copy { location: writer.location.to_string(), until }),
            None => Ok(()),
        }
    }

    /// Adds the identity to the manifests of this cluster that lack it, since deriving it can mean reading whole bases.
    pub(super) async fn record_identities(&self, backup: &Backup) -> Result<()> {
        let location = &self.writer.location;
        let is_derived = |range: &&Range| backup.derived.contains(&range.chain) && range.identity.is_known();
        let is_own = |range: &&Range| self.own_chains.contains(&range.chain);
        for range in backup.ranges().iter().filter(is_derived).filter(is_own) {
            let name = range.name(Content::Chain);
            if let Ok(ChainManifest { gap, .. }) = manifest::read(location, name).await {
                manifest::write(location, name, &ChainManifest { gap, identity: Some(range.identity) }).await?;
            }
        }
        Ok(())
    }

    async fn current_versions(&self) -> Result<Versions> {
        let mut stream = within(READ_TIMEOUT, self.client.clone().base(BaseRequest {}))
            .await?
            .into_inner();
        let mut versions = Versions::default();
        loop {
            match within(READ_TIMEOUT, stream.message()).await?.ok_or_else(ended)?.changes {
                keys if keys.is_empty() => return Ok(versions),
                keys => versions.extend(&keys),
            }
        }
    }
}

/// Returns why a chain of the store's history cannot be continued, if that is what the leader's refusal means.
fn gap_reason(code: Code) -> Option<&'static str> {
    match code {
        Code::Aborted => Some("the store has gone back in time"),
        Code::OutOfRange => Some("the backup fell behind compaction"),
        _ => None,
    }
}

/// Returns the ends of the histories that began before the one with `first_chain` and `first_revision`. One early chain
/// shows that for all chains of its history, whose later revisions may have skipped past `first_revision`.
fn of_older_histories(ends: &[ChainEnd], first_chain: u32, first_revision: u64) -> impl Iterator<Item = Moment> {
    let is_early = move |end: &ChainEnd| end.chain < first_chain || end.moment.revision < first_revision;
    let older = Vec::from_iter(ends.iter().filter(|end| is_early(end)).filter_map(|end| end.history));
    ends.iter()
        .filter(move |end| is_early(end) || end.history.is_some_and(|history| older.contains(&history)))
        .map(|end| end.moment)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_original_stays_older_than_its_copy_after_it_has_skipped_revisions() {
        let end = |chain, history, revision| ChainEnd {
            chain,
            history: Some(Id(history)),
            moment: Moment { revision, time_ms: 0 },
        };
        // The copy has chain 2, and begins at 1000. Chain 3 is the original's again, and chain 4 that of a successor.
        let ends = [end(1, 7, 10), end(3, 7, 2000), end(4, 8, 3000)];
        assert_eq!(Vec::from_iter(of_older_histories(&ends, 2, 1000).map(|end| end.revision)), [10, 2000]);
    }
}
