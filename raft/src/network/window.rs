//! The appends of one session that have no answer yet: which to send when, and what an answer proves.
//!
//! After each commit the core sends a *notice*, an append without entries. Two rules are about those.
//!
//! A notice for a follower that was sent everything is held back, and the next append makes it needless: writes that follow
//! each other cost one round trip each instead of two.
//!
//! The core matches answers to requests by their last entry, so it would take the answer to an append for the answer to the
//! notice behind it, and believe that the follower still followed when the notice was made. Reads rely on that time. Such an
//! answer is therefore passed on as one to the requests before it.

use std::collections::VecDeque;

use kuorum_proto::v1::append_response::{Matched, Result as Answer};
use kuorum_proto::v1::{AppendRequest, AppendResponse};
use prost::Message;

use super::{APPEND_WINDOW, APPEND_WINDOW_BYTES};

#[derive(Default)]
pub(super) struct Window {
    sent: VecDeque<Sent>,
    held: Option<AppendRequest>,
}

struct Sent {
    bytes: usize,
    /// The entry before its first; `None` for a notice.
    before: Option<Matched>,
    followed_by_notice: bool,
}

impl Window {
    pub(super) fn has_room(&self) -> bool {
        self.sent.len() < APPEND_WINDOW && self.sent.iter().map(|sent| sent.bytes).sum::<usize>() < APPEND_WINDOW_BYTES
    }

    pub(super) fn awaits_answer(&self) -> bool {
        !self.sent.is_empty()
    }

    pub(super) fn holds_notice(&self) -> bool {
        self.held.is_some()
    }

    /// Takes a request of the core. Returns it if it is to be sent now.
    pub(super) fn offer(&mut self, request: AppendRequest) -> Option<AppendRequest> {
        let is_notice = request.entries.is_empty();
        if let Some(last) = self.sent.back_mut() {
            last.followed_by_notice |= is_notice;
        }
        // While something is not committed, its commit may be waiting for the answer.
        let can_wait = is_notice && request.commit.map(|id| id.index) >= request.prev.map(|id| id.index);
        self.held = Some(request);
        if can_wait { None } else { self.release() }
    }

    /// What was held back, to be sent now.
    pub(super) fn release(&mut self) -> Option<AppendRequest> {
        let request = self.held.take()?;
        let before = (!request.entries.is_empty()).then_some(Matched { last: request.prev });
        self.sent.push_back(Sent { bytes: request.encoded_len(), before, followed_by_notice: false });
        Some(request)
    }

    /// What the core may know of the answer to the oldest request.
    pub(super) fn answered(&mut self, answer: AppendResponse) -> Option<AppendResponse> {
        let sent = self.sent.pop_front()?;
        match answer.result {
            Some(Answer::Matched(_)) if sent.followed_by_notice => {
                Some(AppendResponse { result: Some(Answer::Matched(sent.before?)), ..answer })
            }
            _ => Some(answer),
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_proto::v1::{LogEntry, LogId};

    use super::*;

    fn id(index: u64) -> Option<LogId> {
        Some(LogId { index, ..LogId::default() })
    }

    fn notice(last: u64, commit: u64) -> AppendRequest {
        AppendRequest { prev: id(last), commit: id(commit), ..AppendRequest::default() }
    }

    fn append(index: u64) -> AppendRequest {
        AppendRequest { entries: vec![LogEntry::default()], ..notice(index - 1, index - 1) }
    }

    fn matched(index: u64) -> AppendResponse {
        AppendResponse { result: Some(Answer::Matched(Matched { last: id(index) })), short_of_disk: false }
    }

    #[test]
    fn the_next_append_replaces_a_notice() {
        let mut window = Window::default();
        assert_eq!(window.offer(notice(4, 4)), None);
        assert_eq!(window.offer(append(5)), Some(append(5)));
        assert_eq!(window.release(), None);
        assert_eq!(window.answered(matched(5)), Some(matched(5)));
        assert!(!window.awaits_answer());
    }

    #[test]
    fn an_answer_never_stands_for_a_younger_request() {
        let mut window = Window::default();
        window.offer(append(5));
        assert_eq!(window.offer(notice(5, 4)), Some(notice(5, 4)), "entry 5 needs this answer");
        assert_eq!(window.offer(notice(5, 5)), None);
        assert_eq!(window.answered(matched(5)), Some(matched(4)));
        assert_eq!(window.answered(matched(5)), None);
        assert_eq!(window.release(), Some(notice(5, 5)));
        assert_eq!(window.answered(matched(5)), Some(matched(5)));
    }

    #[test]
    fn refusals_pass() {
        let mut window = Window::default();
        window.offer(append(5));
        window.offer(notice(5, 5));
        let conflict = AppendResponse { result: id(4).map(Answer::Conflict), short_of_disk: false };
        assert_eq!(window.answered(conflict), Some(conflict));
    }
}
