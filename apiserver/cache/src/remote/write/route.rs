//! Chooses the member for the write stream. That is the session's, which forwards it if it is a follower, so a
//! front-end need not reach the leader itself. If that member cannot forward, the stream takes a detour to the leader.

use std::time::Duration;

use kuorum_platform::backoff::Backoff;
use tokio::time::Instant;

use crate::remote::members::{LeaderHint, Members};
use crate::remote::rotation::Rotation;

/// The pause after all members were tried. Short, because every write waits for the next try after an election.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(80);
/// How long only the session's member is tried. It knows of a new leader first, and the others may be unreachable.
const ENTRANCE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a detour lasts. The time doubles whenever the session's member still cannot forward.
const DETOUR_MIN: Duration = Duration::from_secs(5);
const DETOUR_MAX: Duration = Duration::from_secs(640);

pub(super) struct Route {
    rotation: Rotation,
    failure: Option<Failure>,
    pub detour: Backoff,
    /// Whether the stream is returning from a detour, which gets one attempt.
    is_returning: bool,
}

/// The failed attempts at the session's member.
struct Failure {
    url: String,
    give_up_at: Instant,
    /// The leader that was known at the first of them.
    leader: LeaderHint,
}

impl Route {
    pub fn new() -> Self {
        Self {
            rotation: Rotation::new(BACKOFF_MIN, BACKOFF_MAX),
            failure: None,
            detour: Backoff::doubling(DETOUR_MIN, DETOUR_MAX),
            is_returning: false,
        }
    }

    pub async fn next(&mut self, members: &Members) -> String {
        if let Some(failure) = &self.failure
            && self.entrance(members).as_ref() == Some(&failure.url)
        {
            self.rotation.pause(members).await;
        }

        match self.entrance(members) {
            Some(url) => self.rotation.choose(members, url),
            None => self.rotation.next(members).await,
        }
    }

    /// Returns the session's member, unless the others are to be tried.
    fn entrance(&self, members: &Members) -> Option<String> {
        let url = members.entrance()?;
        let Some(failure) = self.failure.as_ref().filter(|failure| failure.url == url) else {
            return Some(url);
        };

        let hint = members.leader().borrow().clone();
        let has_new_leader = hint.confirmed && hint.url != url && hint != failure.leader;
        let is_given_up = has_new_leader || failure.give_up_at <= Instant::now();
        (!is_given_up).then_some(url)
    }

    /// Records the end of a stream to `url`. `is_referred` says that another member is known to take the writes.
    pub fn record_end(&mut self, members: &Members, url: &str, has_worked: bool, is_referred: bool) {
        let was_returning = std::mem::take(&mut self.is_returning);
        let is_final = is_referred || (was_returning && !has_worked);
        if has_worked {
            self.rotation.reset();
            self.failure = None;
        }
        if members.entrance().as_deref() != Some(url) {
            return;
        }

        if has_worked {
            self.detour.reset();
        }

        self.failure.take_if(|failure| failure.url != url);
        let now = Instant::now();
        let leader = members.leader().borrow().clone();
        let failure = self.failure.get_or_insert(Failure {
            url: url.to_owned(),
            give_up_at: now + ENTRANCE_TIMEOUT,
            leader,
        });
        if is_final {
            failure.give_up_at = now;
        }
    }

    /// Records that a detour was ended.
    pub fn record_return(&mut self) {
        self.failure = None;
        self.is_returning = true;
        self.detour.grow();
    }
}

#[cfg(test)]
mod tests {
    use tonic::transport::Endpoint;

    use super::*;
    use crate::remote::members::Entrance;
    use crate::remote::members::tests::members;

    const A: &str = "http://a";
    const B: &str = "http://b";

    fn open_session(members: &Members, url: &'static str) {
        let channel = Endpoint::from_static(url).connect_lazy();
        members.set_session(Some(Entrance { url: url.to_owned(), channel }));
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_stream_that_returns_from_a_detour_is_limited_to_one_attempt() {
        for is_referred in [false, true] {
            let members = members(&[A, B]);
            let mut route = Route::new();
            open_session(&members, A);
            route.record_return();
            route.record_end(&members, A, false, is_referred);
            assert_eq!(route.entrance(&members), None, "referred: {is_referred}");

            open_session(&members, B);
            route.record_end(&members, B, false, false);
            assert_eq!(route.entrance(&members).as_deref(), Some(B), "referred: {is_referred}");
        }
    }
}
