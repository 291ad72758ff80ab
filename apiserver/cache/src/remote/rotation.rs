//! The order and pace in which the session tries the members: each once without a pause, the leader first.

use std::time::Duration;

use kuorum_platform::backoff::Backoff;
use rand::RngExt;

use super::members::Members;

pub(super) struct Rotation {
    /// The members that were tried in this round.
    tried: Vec<String>,
    /// The member that was tried last. The rotation continues after it.
    last: String,
    /// The term of the last leader hint that was seen. A newer leader is tried at once, even twice in a round.
    term: u64,
    /// The pause after this round.
    backoff: Backoff,
}

impl Rotation {
    pub fn new(backoff_min: Duration, backoff_max: Duration) -> Self {
        Self {
            tried: Vec::new(),
            last: String::new(),
            term: 0,
            backoff: Backoff::doubling(backoff_min, backoff_max),
        }
    }

    /// Starts over after the last member has worked for a while. That member has to wait for the next round.
    pub fn reset(&mut self) {
        self.tried = vec![self.last.clone()];
        self.backoff.reset();
    }

    /// Returns the next member to try. After a round it first waits for the backoff or for news of a leader.
    pub async fn next(&mut self, members: &Members) -> String {
        loop {
            if let Some(url) = self.untried(members) {
                return self.record_tried(url);
            }
            self.pause(members).await;
        }
    }

    /// Takes `url` out of turn, and returns it.
    pub fn choose(&mut self, members: &Members, url: String) -> String {
        self.term = members.leader().borrow().term;
        self.record_tried(url)
    }

    /// Ends the round, and waits for the backoff or for news of a leader.
    async fn pause(&mut self, members: &Members) {
        let mut leader = members.leader();
        let elected = leader.wait_for(|hint| hint.term > self.term);
        let _ = tokio::time::timeout(jittered(self.backoff.delay()), elected).await;
        self.backoff.grow();
        self.tried.clear();
    }

    fn record_tried(&mut self, url: String) -> String {
        if !self.tried.contains(&url) {
            self.tried.push(url.clone());
        }
        self.last.clone_from(&url);
        url
    }

    fn untried(&mut self, members: &Members) -> Option<String> {
        let hint = members.leader().borrow().clone();
        let is_newer = hint.term > std::mem::replace(&mut self.term, hint.term);
        if !hint.url.is_empty() && (is_newer || !self.tried.contains(&hint.url)) {
            return Some(hint.url);
        }

        let mut urls = members.urls();
        let after_last = urls.iter().position(|url| *url == self.last).map_or(0, |index| index + 1);
        urls.rotate_left(after_last);
        urls.into_iter().find(|url| !self.tried.contains(url))
    }
}

/// Returns 50 to 100 % of `pause`, so that front-ends that lost the same member do not reconnect in lockstep.
fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(rand::rng().random_range(0.5..1.0))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::super::members::tests::{leader, members};
    use super::*;

    #[tokio::test]
    async fn pauses_only_after_a_round_and_until_there_is_a_new_leader() {
        let members = members(&["http://a", "http://b", "http://c"]);
        let mut rotation = Rotation::new(Duration::from_secs(3600), Duration::from_secs(3600));
        members.set_leader_hint(&leader(2, 1, "http://b"));
        for expected in ["http://b", "http://c", "http://a"] {
            assert_eq!(rotation.next(&members).now_or_never().as_deref(), Some(expected));
        }

        let mut next = std::pin::pin!(rotation.next(&members));
        assert_eq!(next.as_mut().now_or_never(), None);

        members.set_leader_hint(&leader(3, 2, "http://c"));
        assert_eq!(next.now_or_never().as_deref(), Some("http://c"));
    }
}
