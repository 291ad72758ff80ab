//! What a front-end knows about the store's members: their addresses, the leader, and the channels to them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kuorum_proto::v1;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tonic::transport::Channel;

use super::connect::{Config, ConnectError};
use super::nearest::{MemberAddress, Reports};

/// How long a connection attempt may take, TLS included, before the next member is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum addresses learned from the store, which has at most 15 members.
const LEARNED_MAX: usize = 32;

/// The last reported leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaderHint {
    pub member_id: u64,
    /// Empty if unknown.
    pub url: String,
    /// 0 if the member that reported the leader is too old to report its term.
    pub term: u64,
    /// Whether the member at `url` has itself shown that it leads, and so is reachable.
    pub confirmed: bool,
}

pub(crate) struct Members {
    config: Config,
    /// The addresses of the current members that are not configured.
    learned: Mutex<Vec<String>>,
    leader: watch::Sender<LeaderHint>,
    channels: Mutex<HashMap<String, Channel>>,
    has_several: AtomicBool,
    reports: Mutex<Reports>,
    session: watch::Sender<Option<Entrance>>,
}

/// The member of the current session, which also gets the writes and the reads of past revisions.
#[derive(Clone)]
pub(crate) struct Entrance {
    pub url: String,
    pub channel: Channel,
}

impl Members {
    pub fn new(config: Config) -> Self {
        Members {
            config,
            learned: Mutex::default(),
            leader: watch::Sender::default(),
            channels: Mutex::default(),
            has_several: AtomicBool::new(false),
            reports: Mutex::default(),
            session: watch::Sender::default(),
        }
    }

    pub fn configured(&self) -> &[String] {
        &self.config.members
    }

    /// Returns the configured addresses, then the learned ones.
    pub fn urls(&self) -> Vec<String> {
        self.config.members.iter().chain(self.learned.lock().iter()).cloned().collect()
    }

    /// Replaces the learned addresses with those of the current members.
    pub fn learn(&self, current: &v1::session_response::Members) {
        let mut learned: Vec<String> = Vec::new();
        for url in current.members.iter().filter_map(|member| self.choose_url(&member.client_urls)) {
            if learned.len() < LEARNED_MAX && !self.config.members.contains(url) && !learned.contains(url) {
                learned.push(url.clone());
            }
        }

        let is_known = |url: &String| self.config.members.contains(url) || learned.contains(url);
        self.channels.lock().retain(|url, _| is_known(url));
        self.reports().retain(is_known);
        self.has_several.store(current.members.len() > 1, Ordering::Relaxed);

        let previous = std::mem::replace(&mut *self.learned.lock(), learned.clone());
        if previous != learned {
            tracing::info!(urls = ?learned, "learned the members that --storage-servers does not name");
        }
    }

    /// Returns whether the store is known to have members to choose from.
    pub fn has_several(&self) -> bool {
        self.has_several.load(Ordering::Relaxed)
    }

    pub(super) fn reports(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock()
    }

    /// Returns the best member for a session, which may be the `current` one. See [`Reports::choose`].
    pub fn choose(&self, current: Option<MemberAddress<'_>>) -> Option<String> {
        let hint = self.leader.borrow().clone();
        // The leader counts only at an address that is known to respond: the session's, or a confirmed one.
        let leader = match current {
            Some(current) if current.id == hint.member_id => Some(current),
            _ if hint.confirmed => Some(MemberAddress { id: hint.member_id, url: &hint.url }),
            _ => None,
        };

        self.reports()
            .choose(&self.config.members, leader, current.map(|current| current.url))
            .map(str::to_owned)
    }

    /// Chooses one of a member's addresses: a configured one, or else one with a configured scheme, so that a front-end
    /// never drops TLS.
    fn choose_url<'a>(&self, urls: &'a [String]) -> Option<&'a String> {
        let configured = &self.config.members;
        let has_scheme = |url: &str| configured.iter().any(|known| known.split(':').next() == url.split(':').next());
        urls.iter()
            .find(|url| configured.contains(url))
            .or_else(|| urls.iter().find(|url| has_scheme(url)))
    }

    /// Records the leader that another member has named.
    pub fn set_leader_hint(&self, leader: &v1::Leader) {
        if let Some(url) = self.choose_url(&leader.client_urls).cloned() {
            self.offer(LeaderHint {
                member_id: leader.member_id,
                url,
                term: leader.term,
                confirmed: false,
            });
        }
    }

    /// Records that the member at `url` says that it is the leader.
    pub fn confirm_leader(&self, member_id: u64, term: u64, url: &str) {
        self.offer(LeaderHint { member_id, url: url.to_owned(), term, confirmed: true });
    }

    /// Replaces the hint, unless `hint` is outdated or adds nothing.
    fn offer(&self, hint: LeaderHint) {
        self.leader.send_if_modified(|current| {
            let is_same_leader = hint.term == current.term && hint.member_id == current.member_id;
            let is_news = if is_same_leader {
                hint.confirmed && !current.confirmed
            } else {
                hint.term >= current.term
            };
            if is_news {
                *current = hint;
            }
            is_news
        });
    }

    /// Clears the leader hint if it points to `url`, which has failed. Any term is accepted afterwards, because a
    /// restored store starts again at a low one.
    pub fn clear_leader_hint(&self, url: &str) {
        self.leader.send_if_modified(|current| {
            let same = current.url == url;
            if same {
                *current = LeaderHint::default();
            }
            same
        });
    }

    /// Runs `call` to the member at `url`, and abandons it as soon as another member has shown that it leads.
    pub async fn unless_superseded<T>(&self, url: &str, call: impl Future<Output = T>) -> Option<T> {
        let mut leader = self.leader();
        let before = leader.borrow().clone();
        tokio::select! {
            biased;
            output = call => Some(output),
            _ = leader.wait_for(|hint| hint.confirmed && hint.url != url && *hint != before) => None,
        }
    }

    pub fn leader(&self) -> watch::Receiver<LeaderHint> {
        self.leader.subscribe()
    }

    /// Returns the cached channel to a member, and opens it if there is none.
    pub async fn channel(&self, url: &str) -> Result<Channel, ConnectError> {
        if let Some(channel) = self.channels.lock().get(url) {
            return Ok(channel.clone());
        }
        let channel = self.connect(url).await?;
        self.channels.lock().insert(url.to_owned(), channel.clone());
        Ok(channel)
    }

    /// Opens a new, uncached channel.
    pub async fn connect(&self, url: &str) -> Result<Channel, ConnectError> {
        tokio::time::timeout(CONNECT_TIMEOUT, self.config.connect.connect(url.to_owned()))
            .await
            .map_err(|_| ConnectError::Other(format!("{url}: connection timed out after {CONNECT_TIMEOUT:?}")))?
    }

    /// Drops a failed channel, so that the next use reconnects. The channel to the session's member is kept, because
    /// the session itself detects whether it has failed.
    pub fn discard(&self, url: &str) {
        if self.entrance().as_deref() != Some(url) {
            self.channels.lock().remove(url);
        }
    }

    pub fn set_session(&self, entrance: Option<Entrance>) {
        self.session.send_replace(entrance);
    }

    pub fn session(&self) -> watch::Receiver<Option<Entrance>> {
        self.session.subscribe()
    }

    /// Returns the URL of the session's member.
    pub fn entrance(&self) -> Option<String> {
        self.session.borrow().as_ref().map(|entrance| entrance.url.clone())
    }

    /// Returns the session's member, as soon as there is a session.
    pub async fn wait_for_entrance(&self) -> Entrance {
        let mut session = self.session();
        loop {
            let current = session.borrow_and_update().clone();
            if let Some(entrance) = current {
                return entrance;
            }
            // `self` owns the sender, so this cannot fail.
            let _ = session.changed().await;
        }
    }

    /// Resolves when the session is with another member than the one at `url`.
    pub async fn entrance_moves_elsewhere(&self, url: &str) {
        let mut session = self.session();
        let is_elsewhere = |entrance: &Entrance| entrance.url != url;
        // `self` owns the sender, so this cannot fail.
        let _ = session.wait_for(|entrance| entrance.as_ref().is_some_and(is_elsewhere)).await;
    }
}

#[cfg(test)]
pub(super) mod tests {
    use kuorum_proto::v1::session_response::Addresses;

    use super::super::connect::PlainText;
    use super::*;

    pub fn members(urls: &[&str]) -> Members {
        Members::new(Config::new(urls.iter().map(|url| (*url).to_owned()).collect(), PlainText))
    }

    pub fn leader(member_id: u64, term: u64, url: &str) -> v1::Leader {
        v1::Leader { member_id, term, client_urls: vec![url.to_owned()] }
    }

    #[test]
    fn learned_members_are_replaced_and_configured_ones_stay() {
        let members = members(&["https://a"]);
        let learn = |urls: &[String]| {
            let current = urls.iter().map(|url| Addresses { client_urls: vec![url.clone()] }).collect();
            members.learn(&v1::session_response::Members { members: current });
            members.urls()
        };
        let grown = ["https://a", "https://b", "http://plaintext"].map(String::from);
        assert_eq!(learn(&grown), ["https://a", "https://b"]);
        assert_eq!(learn(&["https://c".to_owned()]), ["https://a", "https://c"]);

        let many: Vec<String> = (0..1000).map(|i| format!("https://{i}")).collect();
        assert_eq!(learn(&many).len(), 1 + LEARNED_MAX);
    }

    #[test]
    fn outdated_hint_counts_only_after_the_newer_leader_has_failed() {
        let members = members(&["http://a", "http://b"]);
        let url = || members.leader().borrow().url.clone();
        members.confirm_leader(2, 5, "http://b");
        members.set_leader_hint(&leader(1, 4, "http://a"));
        members.set_leader_hint(&leader(2, 5, "http://alias-of-b"));
        assert_eq!(url(), "http://b");

        members.clear_leader_hint("http://b");
        members.set_leader_hint(&leader(1, 4, "http://a"));
        assert_eq!(url(), "http://a");
    }
}
