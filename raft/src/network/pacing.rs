//! Decides when one follower is sent entries and the commit index. A follower with *subscribers* gets both at once,
//! because its front-ends authorize and send events from what it has applied. Nobody waits for another follower, unless
//! a majority needs it. Such a follower can get entries in batches, and applies them in batches.
//!
//! A follower is *redundant* if its last entries were committed before it acknowledged them. It gets the next ones once
//! per interval, or earlier if one stays uncommitted. Once a commit has needed it, it gets each entry at once again.
//!
//! After each commit the Raft core sends a *commit update*, an append without entries. It is held back, and merged with
//! the next append. The commit index is removed from most appends, and *announced* about once per interval.

use std::time::Duration;

use kuorum_proto::v1::AppendRequest;
use prost::Message;
use tokio::time::Instant;

/// The interval between the batches of a follower whose events nobody waits for.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// If a follower of the committing majority stalls, writes wait this long for a redundant one.
const HEDGE_DELAY: Duration = Duration::from_millis(25);
/// A batch of this size is sent at once, so that a follower catches up at full speed.
const BATCH_BYTES: usize = 1 << 20;
/// The commit index is announced early after this many bytes, so that applying them does not hold up the next append.
const APPLY_BATCH_BYTES: usize = 128 << 10;

/// Whether the commit of the entries that a follower has last acknowledged depended on it.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    #[default]
    Needed,
    Redundant,
}

#[derive(Default)]
pub(super) struct Pacer {
    role: Role,
    /// As the follower has last reported. Until its first response, it counts as having subscribers.
    has_no_subscribers: bool,
    /// Whether a read on the follower waits for the commit index.
    is_urgent: bool,
    held: Option<Held>,
    entries_sent_at: Option<Instant>,
    /// When the commit index was last sent.
    announced_at: Option<Instant>,
    /// The bytes that were sent since then, including the request that has carried it.
    unannounced_bytes: usize,
}

/// The requests of the Raft core that are not sent yet, merged into one.
struct Held {
    request: AppendRequest,
    bytes: usize,
    /// When the commit index last advanced, or a request arrived while no uncommitted entry was held. Later entries do
    /// not move it, or a steady flow of writes would hide that nothing is committed.
    progress_at: Instant,
}

impl Held {
    fn new(request: AppendRequest, now: Instant) -> Self {
        Self { bytes: request.encoded_len(), request, progress_at: now }
    }

    /// The requests of one session have the same vote, and each continues where the previous one ends.
    fn merge(&mut self, mut next: AppendRequest, now: Instant) {
        if next.commit != self.request.commit || self.is_committed() {
            self.progress_at = now;
        }
        self.bytes += next.entries.iter().map(Message::encoded_len).sum::<usize>();
        self.request.entries.append(&mut next.entries);
        self.request.commit = next.commit;
    }

    fn has_entries(&self) -> bool {
        !self.request.entries.is_empty()
    }

    /// Returns whether all of its entries are committed, which is also true if it has none.
    fn is_committed(&self) -> bool {
        let last_index = self.request.entries.last().and_then(|entry| entry.id).map(|id| id.index);
        last_index <= self.request.commit.map(|id| id.index)
    }
}

impl Pacer {
    /// Ends all delays until the follower has been sent the commit index.
    pub(super) fn hurry(&mut self) {
        self.is_urgent = true;
    }

    pub(super) fn set_role(&mut self, role: Role) {
        self.role = role;
    }

    pub(super) fn set_no_subscribers(&mut self, has_no_subscribers: bool) {
        self.has_no_subscribers = has_no_subscribers;
    }

    /// Accepts a request from the Raft core.
    pub(super) fn hold(&mut self, request: AppendRequest, now: Instant) {
        match &mut self.held {
            Some(held) => held.merge(request, now),
            None => self.held = Some(Held::new(request, now)),
        }
    }

    /// Returns when the held request must be sent, which may be in the past. Returns `None` if nothing is held, or only
    /// a commit update that can wait for the next entries, since heartbeats carry the commit index too.
    pub(super) fn due_at(&self) -> Option<Instant> {
        let held = self.held.as_ref()?;
        let at_once = Some(held.progress_at);
        if self.is_awaited() || held.bytes >= BATCH_BYTES {
            return at_once;
        }
        if !held.has_entries() {
            return None;
        }

        if self.role == Role::Needed {
            return at_once;
        }
        let Some(sent_at) = self.entries_sent_at else { return at_once };

        // Entries that stay uncommitted show that a follower of the usual majority has stalled, so they are sent early.
        let batch_at = sent_at + BATCH_INTERVAL;
        if held.is_committed() {
            Some(batch_at)
        } else {
            Some(batch_at.min(held.progress_at + HEDGE_DELAY))
        }
    }

    /// Takes the held request if it is due.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<AppendRequest> {
        if self.due_at()? <= now { self.take(now) } else { None }
    }

    /// Takes the held request, whether or not it is due, and removes its commit index unless that is to be announced.
    pub(super) fn take(&mut self, now: Instant) -> Option<AppendRequest> {
        let mut held = self.held.take()?;
        if held.has_entries() {
            self.entries_sent_at = Some(now);
        }

        // The Raft core sends no commit update after entries that are committed already. Their request must therefore
        // keep its commit index, even if no announcement is due.
        if held.is_committed() || self.is_announcement_due(now) {
            self.announced_at = Some(now);
            self.unannounced_bytes = held.bytes;
            self.is_urgent = false;
        } else {
            self.unannounced_bytes += held.bytes;
            held.request.commit = None;
        }
        Some(held.request)
    }

    fn is_announcement_due(&self, now: Instant) -> bool {
        let is_recent = self.announced_at.is_some_and(|at| now < at + BATCH_INTERVAL);
        self.is_awaited() || !is_recent || self.unannounced_bytes >= APPLY_BATCH_BYTES
    }

    /// Returns whether a subscriber or a read waits for what the follower applies.
    fn is_awaited(&self) -> bool {
        self.is_urgent || !self.has_no_subscribers
    }
}

#[cfg(test)]
mod tests;
