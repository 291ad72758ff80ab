//! Logs why a member is outside its cluster: it cannot reach the other voters, or they have another address for it.

use std::time::Duration;

use tokio::time::Instant;

use kuorum_platform::shell;

use super::Housekeeping;
use crate::timing::ticks;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member has no leader before it reports that. Longer than an election with default flags.
const LEADERLESS_MIN: Duration = Duration::from_secs(3);
/// Interval between repetitions of an unchanged warning.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

const WITHOUT_QUORUM: &str = "Start them; if they have moved, put their new URLs in --initial-cluster; if a majority is \
     lost for good, run `kuorum ctl snapshot save --allow-no-quorum` at this member and restore the file";
const AFTER_RESTORE: &str = "This member was restored, and needs a majority of members that were restored from the same \
     snapshot file or the same moment of a backup. Start them. If they reject it, they were restored from another one, or \
     not at all: restore all members again from one file, or with one --revision";

impl Housekeeping {
    pub(super) async fn report_peer_problems(self) {
        let mut address = Warning::default();
        let mut leader = Warning::default();
        let mut had_leader_at = Instant::now();
        let mut ticks = ticks(CHECK_INTERVAL);

        loop {
            ticks.tick().await;
            address.set(self.address_problem());
            if self.node.status().borrow().leader.is_some() {
                had_leader_at = Instant::now();
                leader.set(None);
            } else if had_leader_at.elapsed() >= LEADERLESS_MIN {
                leader.set(self.quorum_problem().await);
            }
        }
    }

    fn address_problem(&self) -> Option<String> {
        let stored = self.node.status().borrow().membership.clone();
        let recorded = stored.membership.members.get(&self.identity.member_id)?.peer_urls.join(",");
        let name = &self.member.name;
        let advertised = self.member.peer_urls.join(",");
        (recorded != advertised).then(|| {
            let update = shell::command(&["kuorum", "ctl", "member", "update", name, "--peer-urls", &advertised]);
            format!(
                "this member advertises the peer URL {advertised}, but the cluster has recorded {recorded}. If the \
                 member has moved and does not rejoin, run `{update}`"
            )
        })
    }

    async fn quorum_problem(&self) -> Option<String> {
        if let Some(problem) = self.leftovers.problem() {
            return Some(problem.to_owned());
        }

        let unreachable: Vec<String> = self.node.unreachable_voters().await.iter().map(ToString::to_string).collect();
        let remedy = if self.store.counters().history.is_unstarted_restore() {
            AFTER_RESTORE
        } else {
            WITHOUT_QUORUM
        };
        (!unreachable.is_empty()).then(|| {
            format!("this member has no leader and cannot reach other voters: {}. {remedy}", unreachable.join("; "))
        })
    }
}

/// A warning that is logged when its text changes, and every [`REPEAT_INTERVAL`] while it applies.
#[derive(Default)]
struct Warning(Option<(String, Instant)>);

impl Warning {
    fn set(&mut self, text: Option<String>) {
        match (text, &self.0) {
            (None, _) => self.0 = None,
            (Some(text), Some((logged, at))) if text == *logged && at.elapsed() < REPEAT_INTERVAL => {}
            (Some(text), _) => {
                tracing::warn!("{text}");
                self.0 = Some((text, Instant::now()));
            }
        }
    }
}
