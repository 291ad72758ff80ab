//! Decides when one follower is sent entries and the commit index. A write waits for neither the slower followers nor
//! any follower's apply, so both are done in batches, which costs a fraction of a round per entry.
//!
//! A follower that acknowledges entries after they were committed gets the next ones only every [`BATCH_INTERVAL`]. As
//! soon as it acknowledges an entry that is not committed, it gets each one at once again. The followers that committed
//! the latest entry are therefore never paused, whatever the membership.
//!
//! After each commit the Raft core sends a *commit update*, an append without entries. It is deferred, and the next
//! append supersedes it. Appends carry the commit index only once per interval, so that the follower applies a batch.

use std::time::Duration;

use kuorum_proto::v1::AppendRequest;
use prost::Message;
use tokio::time::Instant;

/// If a follower of the committing majority stalls, writes wait at most this long for another one.
const BATCH_INTERVAL: Duration = Duration::from_millis(25);
/// The commit index is announced early after this many bytes, so that applying them does not hold up the next append.
const APPLY_BATCH_BYTES: usize = 128 << 10;

#[derive(Default)]
pub(super) struct Pacer {
    /// Whether the entries that the follower last acknowledged were committed without it.
    is_redundant: bool,
    /// Whether a read on the follower waits for the commit index.
    is_urgent: bool,
    /// Whether entries were sent since `caught_up_at`.
    has_sent_entries: bool,
    /// When the last batch of entries was sent completely.
    caught_up_at: Option<Instant>,
    /// When the commit index was last sent.
    announced_at: Option<Instant>,
    /// The bytes that were sent since then.
    unannounced_bytes: usize,
    /// The deferred commit update, and when it is due.
    commit_update: Option<(AppendRequest, Instant)>,
}

impl Pacer {
    /// Ends all delays until the follower has been sent the commit index.
    pub(super) fn hurry(&mut self) {
        self.is_urgent = true;
    }

    /// Records the follower's acknowledgement of entries.
    pub(super) fn record_ack(&mut self, was_committed: bool) {
        self.is_redundant = was_committed;
    }

    /// Records that the Raft core has nothing more to send.
    pub(super) fn record_caught_up(&mut self, now: Instant) {
        if std::mem::take(&mut self.has_sent_entries) {
            self.caught_up_at = Some(now);
        }
    }

    /// Returns the time before which no request should be taken from the Raft core. Its next request then holds all
    /// entries that were appended meanwhile.
    pub(super) fn paused_until(&self, now: Instant) -> Option<Instant> {
        let until = self.caught_up_at? + BATCH_INTERVAL;
        (self.is_redundant && !self.is_urgent && now < until).then_some(until)
    }

    /// Accepts a request from the Raft core. Returns it if it must be sent now.
    pub(super) fn offer(&mut self, mut request: AppendRequest, now: Instant) -> Option<AppendRequest> {
        if request.entries.is_empty() {
            self.commit_update = Some((request, now + BATCH_INTERVAL));
            return None;
        }
        self.commit_update = None;
        self.has_sent_entries = true;

        // No commit update follows entries that are committed already.
        let last = request.entries.last().and_then(|entry| entry.id);
        let is_committed = request
            .commit
            .zip(last)
            .is_some_and(|(commit, last)| commit.index >= last.index);
        let may_defer = !self.is_urgent && !is_committed;

        let is_recent = self.announced_at.is_some_and(|at| now < at + BATCH_INTERVAL);
        if may_defer && is_recent && self.unannounced_bytes < APPLY_BATCH_BYTES {
            self.unannounced_bytes += request.encoded_len();
            request.commit = None;
        } else {
            self.record_announcement(now, request.encoded_len());
        }
        Some(request)
    }

    /// Records that the commit index is sent, along with `bytes` of entries.
    fn record_announcement(&mut self, now: Instant, bytes: usize) {
        self.announced_at = Some(now);
        self.unannounced_bytes = bytes;
        self.is_urgent = false;
    }

    pub(super) fn commit_update_due(&self) -> Option<Instant> {
        self.commit_update.as_ref().map(|(_, due)| *due)
    }

    /// Takes the deferred commit update if it is due, or if no other request will follow it, as after a heartbeat.
    pub(super) fn take_commit_update(&mut self, now: Instant, is_last: bool) -> Option<AppendRequest> {
        let (request, _) = self
            .commit_update
            .take_if(|(_, due)| is_last || self.is_urgent || *due <= now)?;
        self.record_announcement(now, 0);
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use kuorum_proto::v1::{LogEntry, LogId, log_entry::Payload};

    use super::*;

    fn commit_update(index: u64) -> AppendRequest {
        AppendRequest {
            commit: Some(LogId { index, ..LogId::default() }),
            ..AppendRequest::default()
        }
    }

    fn append(commit: u64, bytes: usize) -> AppendRequest {
        let entry = LogEntry {
            id: None,
            payload: Some(Payload::Command(vec![0; bytes].into())),
        };
        AppendRequest { entries: vec![entry], ..commit_update(commit) }
    }

    fn announces(pacer: &mut Pacer, bytes: usize, now: Instant) -> bool {
        pacer
            .offer(append(1, bytes), now)
            .expect("entries are not deferred")
            .commit
            .is_some()
    }

    #[test]
    fn commit_update_is_deferred_and_superseded() {
        let mut pacer = Pacer::default();
        let now = Instant::now();
        let later = now + BATCH_INTERVAL;
        assert_eq!(pacer.offer(commit_update(4), now), None);
        assert_eq!(pacer.offer(append(4, 1), now), Some(append(4, 1)));
        assert_eq!(pacer.take_commit_update(later, true), None);

        pacer.offer(commit_update(5), now);
        assert_eq!(pacer.take_commit_update(now, false), None);
        assert_eq!(pacer.commit_update_due(), Some(later));
        assert_eq!(pacer.take_commit_update(later, false), Some(commit_update(5)));

        pacer.offer(commit_update(6), later);
        assert_eq!(pacer.take_commit_update(later, true), Some(commit_update(6)), "a heartbeat");
    }

    #[test]
    fn commit_index_is_announced_once_per_interval_or_batch() {
        let mut pacer = Pacer::default();
        let now = Instant::now();
        let later = now + BATCH_INTERVAL;
        assert!(announces(&mut pacer, 1, now));
        assert!(!announces(&mut pacer, 1, now));
        assert!(announces(&mut pacer, 1, later));
        assert!(!announces(&mut pacer, APPLY_BATCH_BYTES, later));
        assert!(announces(&mut pacer, 1, later));
    }

    #[test]
    fn committed_entries_always_carry_the_commit_index() {
        let mut pacer = Pacer::default();
        let now = Instant::now();
        assert!(announces(&mut pacer, 1, now));
        let mut committed = append(2, 1);
        committed.entries[0].id = committed.commit;
        assert_eq!(pacer.offer(committed.clone(), now), Some(committed));
    }

    #[test]
    fn only_a_redundant_follower_that_has_caught_up_is_paused() {
        let mut pacer = Pacer::default();
        let now = Instant::now();
        let later = now + BATCH_INTERVAL;
        pacer.offer(append(1, 1), now);
        pacer.record_ack(true);
        assert_eq!(pacer.paused_until(now), None, "more entries are waiting");

        pacer.record_caught_up(now);
        assert_eq!(pacer.paused_until(now), Some(later));
        pacer.record_caught_up(later);
        assert_eq!(pacer.paused_until(later), None, "the first entry after a quiet interval is sent at once");
        pacer.record_ack(false);
        assert_eq!(pacer.paused_until(now), None, "a commit needed it");
    }

    #[test]
    fn a_read_ends_every_delay_once() {
        let mut pacer = Pacer::default();
        let now = Instant::now();
        pacer.offer(append(1, 1), now);
        pacer.record_ack(true);
        pacer.record_caught_up(now);
        pacer.hurry();
        assert_eq!(pacer.paused_until(now), None);
        assert!(announces(&mut pacer, 1, now));
        assert!(pacer.paused_until(now).is_some());

        pacer.hurry();
        pacer.offer(commit_update(2), now);
        assert_eq!(pacer.take_commit_update(now, false), Some(commit_update(2)));
        assert!(!announces(&mut pacer, 1, now));
    }
}
