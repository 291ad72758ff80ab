//! Decides which history a front-end follows (`docs/decisions/histories.md`).
//!
//! At the start, all members that respond must agree. Later, the front-end changes only to a successor: a history that
//! a restore, or a store that went back in time, has begun in place of the one in the caches.

use std::collections::{HashSet, VecDeque};
use std::num::NonZeroU64;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_proto::v1::{HistoryIdentity, Member};
use prost::Message;
use tonic::Code;

use super::member_status;
use super::members::Members;

/// A member that takes longer to report counts as unreachable. A frozen member delays the start by this much.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// How many of its earlier histories a front-end remembers.
const PREDECESSORS_MAX: usize = 16;

/// What a configured or learned member reports.
struct Report {
    url: String,
    history: HistoryIdentity,
    /// The ID of the leader that it follows.
    leader_id: Option<NonZeroU64>,
    members: Vec<Member>,
}

impl Report {
    fn voter_count(&self) -> usize {
        self.members.iter().filter(|member| !member.learner).count()
    }

    /// Returns whether this member is in the cluster of `other`, and follows the same leader.
    fn shares_leader_with(&self, other: &Report) -> bool {
        self.leader_id.is_some()
            && self.leader_id == other.leader_id
            && self.history.cluster_id == other.history.cluster_id
    }
}

/// Returns the history of a member that has refused a request because it has another one.
pub(super) fn refusing_history(status: &tonic::Status) -> Option<HistoryIdentity> {
    if status.code() != Code::FailedPrecondition || status.details().is_empty() {
        return None;
    }
    HistoryIdentity::decode(status.details()).ok()
}

/// Returns whether a member has refused a request because its store has gone back in time.
pub(super) fn is_rolled_back(status: &tonic::Status) -> bool {
    status.code() == Code::Aborted
}

#[derive(Default)]
pub(super) struct Lineage {
    /// The configured URLs that are known to have belonged to this front-end's store.
    own_urls: HashSet<String>,
    /// The histories that this front-end has left for a successor.
    predecessors: VecDeque<HistoryIdentity>,
}

impl Lineage {
    /// Returns the history for the first load, if a member reports one.
    ///
    /// # Errors
    /// Why the front-end must not start.
    pub async fn first(&mut self, members: &Members) -> Result<Option<HistoryIdentity>, String> {
        if members.configured().len() == 1 {
            return Ok(None);
        }

        let reports = collect_reports(members).await;
        let histories: Vec<_> = reports.iter().map(|report| (report.url.as_str(), report.history)).collect();
        if let Some(conflict) = HistoryIdentity::find_conflict(&histories) {
            return Err(format!(
                "the members in --storage-servers are not of one cluster: {conflict}; stop or remove the wrong ones"
            ));
        }

        self.own_urls.clear();
        for report in &reports {
            let listed = report.members.iter().flat_map(|member| &member.client_urls);
            for url in listed.chain([&report.url]) {
                self.record_own(members, url);
            }
        }

        // The reports agree, except that an ID is 0 at a member that does not know it yet. The greatest is complete.
        let reported = reports.iter().map(|report| report.history);
        Ok(reported.max_by_key(|history| (history.id, history.cluster_id)))
    }

    /// Records that `url` belongs to this front-end's store.
    pub fn record_own(&mut self, members: &Members, url: &str) {
        if members.configured().iter().any(|configured| configured == url) {
            self.own_urls.insert(url.to_owned());
        }
    }

    /// Records that the front-end has left `history` for a successor.
    pub fn record_predecessor(&mut self, history: HistoryIdentity) {
        self.predecessors.push_front(history);
        self.predecessors.truncate(PREDECESSORS_MAX);
    }

    /// Returns whether a store with `history` has gone back to before a restore or an earlier rollback.
    pub fn is_predecessor(&self, history: &HistoryIdentity) -> bool {
        history.id != 0 && self.predecessors.contains(history)
    }

    /// Checks that the history `other` has replaced `own`. The caches hold `own` up to `revision`, and the member at
    /// `url` has refused them because it has `other`.
    ///
    /// # Errors
    /// Why the front-end must not follow it.
    pub async fn check(
        &self,
        members: &Members,
        own: HistoryIdentity,
        revision: u64,
        url: &str,
        other: HistoryIdentity,
    ) -> Result<(), &'static str> {
        if other.first_revision <= revision && !self.is_predecessor(&other) {
            return Err("it is another cluster, a newly founded one, or an earlier state, and not a later restore");
        }

        let mut reports = collect_reports(members).await;
        // A quorum has confirmed the refusal, so it overrides a missing or different report of that member.
        if !reports.iter().any(|report| report.url == url && report.history == other) {
            reports.retain(|report| report.url != url);
            reports.push(Report {
                url: url.to_owned(),
                history: other,
                leader_id: None,
                members: Vec::new(),
            });
        }
        self.check_reports(&reports, members.configured(), own, other)
    }

    fn check_reports(
        &self,
        reports: &[Report],
        configured: &[String],
        own: HistoryIdentity,
        other: HistoryIdentity,
    ) -> Result<(), &'static str> {
        let successors: Vec<_> = reports.iter().filter(|report| report.history == other).collect();
        // A member that follows the successor's leader only lags, for example because its disk is full.
        let lags = |report: &Report| successors.iter().any(|successor| report.shares_leader_with(successor));

        let ours: Vec<_> = reports
            .iter()
            .filter(|report| !report.history.conflicts_with(&own) && !lags(report))
            .collect();
        if ours.iter().any(|report| report.leader_id.is_some()) {
            return Err("this front-end's history still has a leader");
        }

        // A majority without a leader may be in an election, after which its history goes on.
        let voter_count = ours.iter().map(|report| report.voter_count()).max().unwrap_or(0);
        if voter_count > 0 && 2 * ours.len() > voter_count {
            return Err("a majority of this front-end's members still runs");
        }

        // An address that is not configured was learned from the store itself.
        let was_member = |report: &&Report| self.own_urls.contains(&report.url) || !configured.contains(&report.url);
        if successors.iter().any(was_member) || 2 * successors.len() > configured.len() {
            return Ok(());
        }
        Err("it was not found at a former member, or at a majority of --storage-servers")
    }
}

async fn collect_reports(members: &Members) -> Vec<Report> {
    let report = async |url: &String| {
        let (status, members) = member_status::query(members, url, STATUS_TIMEOUT).await.ok()?;
        Some(Report {
            url: url.clone(),
            history: status.known_history()?,
            leader_id: NonZeroU64::new(status.leader_id),
            members,
        })
    };

    join_all(members.urls().iter().map(report))
        .await
        .into_iter()
        .flatten()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: HistoryIdentity = HistoryIdentity { cluster_id: 1, id: 1, first_revision: 0 };
    const RESTORED: HistoryIdentity = HistoryIdentity { cluster_id: 2, id: 2, first_revision: 1000 };

    /// Checks reports from three configured members, of which only "a" is known to have been part of the store.
    fn follows(reports: &[(&str, HistoryIdentity, u64)]) -> bool {
        let report = |&(url, history, leader_id): &(&str, _, _)| Report {
            url: url.into(),
            history,
            leader_id: NonZeroU64::new(leader_id),
            members: vec![Member::default(); 3],
        };

        let lineage = Lineage { own_urls: HashSet::from(["a".into()]), ..Lineage::default() };
        let configured = ["a", "b", "c"].map(String::from);
        lineage
            .check_reports(&reports.iter().map(report).collect::<Vec<_>>(), &configured, OWN, RESTORED)
            .is_ok()
    }

    #[test]
    fn restore_is_followed_only_where_it_replaces_the_store() {
        assert!(follows(&[("a", RESTORED, 7)]), "restored to one member");
        assert!(follows(&[("b", RESTORED, 7), ("c", RESTORED, 7)]), "a majority");
        assert!(follows(&[("a", RESTORED, 7), ("b", OWN, 0)]), "a survivor without a quorum still runs");
        assert!(follows(&[("learned", RESTORED, 7)]), "restored to a member that was added later");
        assert!(!follows(&[("b", RESTORED, 7)]), "a stray endpoint, while the store is down");
        assert!(!follows(&[("a", RESTORED, 7), ("b", OWN, 8)]), "one member was restored by mistake");
        assert!(!follows(&[("a", RESTORED, 7), ("b", OWN, 0), ("c", OWN, 0)]), "the same, during an election");
    }

    #[test]
    fn lagging_member_does_not_hold_back_a_new_history() {
        let report = |url: &str, history| Report {
            url: url.into(),
            history,
            leader_id: NonZeroU64::new(7),
            members: Vec::new(),
        };
        let renewed = HistoryIdentity { cluster_id: OWN.cluster_id, ..RESTORED };
        let reports = [report("a", renewed), report("b", renewed), report("c", OWN)];
        assert_eq!(
            Lineage::default().check_reports(&reports, &["a", "b", "c"].map(String::from), OWN, renewed),
            Ok(())
        );
    }
}
