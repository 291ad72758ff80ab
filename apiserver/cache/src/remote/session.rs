//! The store session: lists all objects once, then watches for events, failing over between members.
//!
//! Each attempt loads the caches if they need it (`load`), and opens a stream after their revision. One task handles
//! its messages in order, so the caches have a fence's events when its readers wake up. The way in which a session ends
//! decides on the next member, and on a reload. `refusal` handles members with another history, and `background` loads
//! single resources meanwhile.

mod background;
mod listing;
mod load;
mod refusal;

use std::sync::{Arc, Weak};
use std::time::Duration;

use kuorum_proto::error::failure_reason;
use kuorum_proto::v1;
use kuorum_proto::v1::session_response::Response;
use kuorum_schema::features::Release;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::transport::Channel;

use self::background::BackgroundLoads;
use super::contact::{LeaderContact, PROBE_INTERVAL};
use super::fence::Fences;
use super::keyspace::Keyspace;
use super::lineage::Lineage;
use super::members::{Entrance, Members};
use super::nearest::MemberAddress;
use super::position::Position;
use super::read_client::read_client;
use super::rotation::Rotation;
use super::survey::{self, SEARCH_INTERVAL, SILENCE};
use super::write::TxnWriter;
use crate::inner::CacheInner;
use crate::invariants::{Violation, check_event_order};
use crate::memory::reserve::Room;
use crate::negotiation::Negotiation;
use crate::resource::Resource;

/// The pause after all members were tried. It starts short, because an election takes less than a second.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The pause before the reload that follows invalid events. A reload counts as progress, so it resets the backoff.
const VIOLATION_PAUSE: Duration = Duration::from_secs(1);
/// How long a member may send nothing while a fence waits. A working member fails the fence itself after 3 s.
const FENCE_TIMEOUT: Duration = Duration::from_millis(3500);
/// Minimum interval between moves of a working session to a better member.
const MOVE_INTERVAL: Duration = Duration::from_secs(2);
/// Interval for releasing old versions, and for loading the evicted resources that fit again.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(30);
/// How long all events wait for a KMS plugin to decrypt a new seed. After that, only its values do.
const KEY_TIMEOUT: Duration = Duration::from_millis(250);

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
enum SessionEnd {
    #[error("{0}")]
    Connect(#[from] super::connect::ConnectError),
    #[error("{}", failure_reason(.0))]
    Status(#[from] tonic::Status),
    #[error("{0}")]
    OtherHistory(String),
    #[error("the member closed the session")]
    Closed,
    #[error("{0}")]
    Fence(String),
    #[error("the member's events are invalid: {0}")]
    Invalid(#[from] Violation),
    #[error("the history was compacted")]
    Compacted,
    #[error("{0}")]
    WrongPrefix(String),
    #[error("a restore or a drop of this cluster is unfinished; see `kuorum ctl prefix list`")]
    Incomplete,
    #[error("the member lags or has lost the leader")]
    Lagging { leader: String },
    #[error("the member cannot forward writes to the leader")]
    NotForwarding { leader: String },
    #[error("the member is silent, and {other} has responded")]
    Silent { other: String },
    /// To this member, or else to the leader.
    #[error("the session is moving to another member")]
    Move(Option<String>),
    #[error("this front-end is shutting down")]
    Dropped,
}

/// Follows the store until it is dropped.
pub(crate) async fn run(
    cache: Weak<CacheInner>,
    members: Arc<Members>,
    fences: Arc<Fences>,
    contact: Arc<LeaderContact>,
    writer: Arc<TxnWriter>,
) {
    let mut session = Session {
        cache,
        members,
        fences,
        contact,
        position: writer.position.clone(),
        keyspace: writer.keyspace.clone(),
        writer,
        lineage: Lineage::default(),
        loaded: false,
        background: BackgroundLoads::default(),
    };
    if session.members.configured().is_empty() {
        tracing::error!("store has no configured member; set --storage-servers");
        return;
    }

    let mut rotation = Rotation::new(BACKOFF_MIN, BACKOFF_MAX);
    let mut chosen = None;
    loop {
        let members = session.members.clone();
        let url = match chosen.take() {
            Some(url) => rotation.choose(&members, url),
            None => rotation.next(&members).await,
        };
        let started = Instant::now();
        let revision = session.revision();
        let end = session.follow(&url).await;
        members.set_session(None);
        session.fences.close(&end.to_string());
        session.writer.record_session_end(&end.to_string());

        let has_worked = session.revision() > revision || session.contact.elapsed() < started.elapsed();
        if has_worked {
            rotation.reset();
        }

        match &end {
            SessionEnd::Dropped => return,
            SessionEnd::Move(target) => {
                let reason = move_reason(&members, target.as_deref());
                tracing::info!(from = %url, to = target, reason, "moving the store session");
                chosen.clone_from(target);
                continue;
            }
            SessionEnd::Lagging { leader } | SessionEnd::NotForwarding { leader } => {
                members.reports().avoid(&url);
                chosen = Some(leader.clone());
            }
            SessionEnd::Silent { other } => {
                members.reports().avoid(&url);
                members.clear_leader_hint(&url);
                chosen = Some(other.clone());
            }
            SessionEnd::Compacted => session.loaded = false,
            SessionEnd::Invalid(violation) => {
                violation.report();
                members.clear_leader_hint(&url);
                members.reports().avoid(&url);

                // The caches may lack an earlier event, which no session would send again.
                session.loaded = false;
                tokio::time::sleep(VIOLATION_PAUSE).await;
            }
            SessionEnd::Incomplete => {}
            SessionEnd::Connect(_)
            | SessionEnd::WrongPrefix(_)
            | SessionEnd::Status(_)
            | SessionEnd::OtherHistory(_)
            | SessionEnd::Closed
            | SessionEnd::Fence(_) => {
                members.discard(&url);
                members.clear_leader_hint(&url);
                members.reports().avoid(&url);
                chosen = if has_worked { members.choose(None) } else { None };
            }
        }
        tracing::warn!(%url, reason = %end, "store session lost; reconnecting");
    }
}

fn move_reason(members: &Members, target: Option<&str>) -> &'static str {
    match target {
        None => "another member has become the leader",
        Some(url) if members.leader().borrow().url == url => "that member is the leader",
        Some(_) => "that member is nearer",
    }
}

/// Returns how long a follower may hold up fences or writes, given the leader's `round_trip`. A fence takes two round
/// trips, and may wait as long for that of another front-end. A forwarded stream takes as many to open.
fn follower_timeout(round_trip: Duration) -> Duration {
    2 * SILENCE + 4 * round_trip
}

/// The member of an open session.
struct Current<'a> {
    url: &'a str,
    channel: Channel,
    /// The session delivers the events after this revision.
    after_revision: u64,
    /// 0 until the member has accepted the session.
    id: u64,
    opened_at: Instant,
    heard_at: Instant,
    /// The leader that the member follows, and since when.
    leader_id: u64,
    leader_since: Instant,
}

impl Current<'_> {
    fn has_accepted(&self) -> bool {
        self.id != 0
    }
}

struct Session {
    cache: Weak<CacheInner>,
    members: Arc<Members>,
    fences: Arc<Fences>,
    contact: Arc<LeaderContact>,
    writer: Arc<TxnWriter>,
    position: Arc<Position>,
    keyspace: Arc<Keyspace>,
    lineage: Lineage,
    /// Whether events can bring the caches up to date. Otherwise the next attempt reloads them.
    loaded: bool,
    background: BackgroundLoads,
}

impl Session {
    /// The session holds the store only briefly, so that dropping the store ends the session.
    fn store(&self) -> Result<Arc<CacheInner>, SessionEnd> {
        self.cache.upgrade().ok_or(SessionEnd::Dropped)
    }

    fn revision(&self) -> u64 {
        self.cache.upgrade().map_or(0, |cache| cache.context.progress.revision())
    }

    async fn follow(&mut self, url: &str) -> SessionEnd {
        loop {
            let Err(end) = self.try_follow(url).await;
            if let Err(end) = self.recover_from_refusal(url, end).await {
                return end;
            }
        }
    }

    /// Runs a step of opening a session with the member at `url`. A frozen or cut-off member takes seconds to time out,
    /// so the others are dialed meanwhile.
    async fn unless_overtaken<T>(&self, url: &str, step: impl Future<Output = T>) -> Result<T, SessionEnd> {
        let other_responds = async {
            tokio::time::sleep(SILENCE).await;
            survey::find_usable(&self.members, &self.contact, &self.position, url).await
        };
        tokio::select! {
            biased;
            output = self.members.unless_superseded(url, step) => output.ok_or(SessionEnd::Move(None)),
            other = other_responds => Err(SessionEnd::Silent { other }),
        }
    }

    async fn try_follow(&mut self, url: &str) -> Result<std::convert::Infallible, SessionEnd> {
        let channel = self.unless_overtaken(url, self.members.channel(url)).await??;
        let mut client = read_client(channel.clone(), &self.contact);
        if !self.loaded {
            self.check_resumable(&mut client).await?;
            self.reload(&mut client).await?;
        }

        let after_revision = self.revision();
        let open = v1::session_request::Open {
            prefix: self.keyspace.prefix.key(""),
            after_revision,
            position: self.position.with_fingerprints(),
            kubernetes_minor: Release::LATEST.minor().into(),
            sends_reports: true,
        };
        let opening = client.session(Negotiation::request(self.fences.open(open)));
        let response = self.unless_overtaken(url, opening).await??;
        let mut responses = Negotiation::accept(response);

        let opened_at = Instant::now();
        let mut member = Current {
            url,
            channel,
            after_revision,
            id: 0,
            opened_at,
            heard_at: opened_at,
            leader_id: 0,
            leader_since: opened_at,
        };

        let mut checks = tokio::time::interval_at(opened_at + SEARCH_INTERVAL, SEARCH_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut housekeeping = tokio::time::interval_at(opened_at + HOUSEKEEPING_INTERVAL, HOUSEKEEPING_INTERVAL);
        housekeeping.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let registered = self.store()?.registered.clone();
        let mut probe = tokio::time::interval(PROBE_INTERVAL);
        let reader = self.reader(&client);
        let mut leader = self.members.leader();

        loop {
            // While a background load has too many events waiting, an accepted session receives no further ones.
            let may_receive = self.background.has_room() || !member.has_accepted();
            let message = tokio::select! {
                biased;
                () = self.background.finish_next(&self.cache), if member.has_accepted() => {
                    registered.notify_one();
                    continue;
                }
                message = responses.message(), if may_receive => message?.ok_or(SessionEnd::Closed)?,
                // A deposed leader may never say so, and all writes wait until the session has left it. A follower
                // gets until the next check to learn of the new leader.
                Ok(()) = leader.changed(), if member.leader_id == member.id => {
                    self.check_member(&member)?;
                    continue;
                }
                _ = checks.tick() => {
                    self.check_member(&member)?;
                    let cache = self.store()?;
                    // A ring also grows without new events, when late watchers read older ones into it.
                    cache.limit_recent_events();
                    if self.background.reconsider_unloaded(&cache) {
                        registered.notify_one();
                    }
                    continue;
                }
                () = registered.notified(), if member.has_accepted() => {
                    let cache = self.store()?;
                    cache.resources().iter().for_each(Resource::retry_unreadable);
                    self.background.start(&cache, &reader, self.position.history_only());
                    continue;
                }
                _ = probe.tick() => {
                    if self.contact.elapsed() >= PROBE_INTERVAL {
                        self.fences.probe();
                    }
                    continue;
                }
                _ = housekeeping.tick() => {
                    let cache = self.store()?;
                    cache.release_old_versions();
                    self.background.reconsider_evicted(&cache);
                    registered.notify_one();
                    continue;
                }
            };

            self.handle(&mut member, message).await?;
            member.heard_at = Instant::now();
        }
    }

    async fn handle(&mut self, member: &mut Current<'_>, message: v1::SessionResponse) -> Result<(), SessionEnd> {
        let cache = self.store()?;
        match message.response {
            Some(Response::Events(batch)) => self.receive_events(&cache, batch.events).await?,
            Some(Response::FenceAck(ack)) => {
                cache.context.progress.advance(ack.revision);
                cache.context.progress.compact(ack.compact_revision);
                self.fences.acknowledged(ack.id, ack.revision);
            }
            Some(Response::FenceFailed(failed)) => return Err(SessionEnd::Fence(failed.message)),
            Some(Response::Opened(opened)) => {
                member.id = opened.member_id;
                self.begin_service(&cache, member, &opened);
            }
            Some(Response::Leader(reported)) => {
                member.leader_id = reported.member_id;
                member.leader_since = Instant::now();
                if reported.member_id == member.id && member.has_accepted() {
                    self.members.confirm_leader(member.id, reported.term, member.url);
                } else {
                    self.members.set_leader_hint(&reported);
                }
            }
            Some(Response::FeatureLevel(level)) => cache.context.negotiation.set_cluster_level(level),
            Some(Response::Room(room)) => {
                let bytes = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
                cache.context.set_quota(Room {
                    free: bytes(room.free_bytes),
                    reserve: bytes(room.reserve_bytes),
                });
            }
            Some(Response::Skips(skips)) => *cache.context.progress.skips.write() = skips,
            Some(Response::MedianTimeMs(time_ms)) => self.fences.compare_clock(time_ms),
            Some(Response::History(history)) => self.position.identify(history),
            Some(Response::Members(current)) => self.members.learn(&current),
            Some(Response::Compacted(compacted)) => {
                cache.context.progress.compact(compacted.compact_revision);
                return Err(SessionEnd::Compacted);
            }
            // The codec has unwrapped it.
            Some(Response::Compressed(_)) | None => {}
        }
        Ok(())
    }

    /// Directs writes and reads to a member that has accepted the session.
    fn begin_service(&mut self, cache: &CacheInner, member: &Current<'_>, opened: &v1::session_response::Opened) {
        let url = member.url;
        cache.context.negotiation.set_request_limit(opened.request_bytes_max);
        cache.context.memory.ledgers.lock().quota.forget_room();
        self.lineage.record_own(&self.members, url);
        cache.context.progress.compact(opened.compact_revision);

        let entrance = Entrance { url: url.to_owned(), channel: member.channel.clone() };
        self.members.set_session(Some(entrance));
        self.writer.clear_failure();
        cache.context.progress.set_ready(true);
        metrics::counter!("kuorum_store_sessions_total").increment(1);

        // Resources may have been registered while there was no session.
        cache.registered.notify_one();
        tracing::info!(%url, member = member.id, after_revision = member.after_revision, "store session established");
    }

    /// Applies a batch of events. No part of an invalid batch reaches the caches or the position.
    async fn receive_events(&mut self, cache: &CacheInner, mut events: Vec<v1::Event>) -> Result<(), SessionEnd> {
        check_event_order(events.iter().map(|event| event.revision), 0)?;
        if events.iter().any(|event| event.key == self.keyspace.incomplete_key) {
            return Err(self.suspend());
        }

        let reached = cache.context.progress.revision();
        let first_new = events.partition_point(|event| event.revision <= reached);
        let (repeated, new) = events.split_at_mut(first_new);
        self.keyspace.map_events(repeated);
        cache.check_repeated(repeated)?;

        // Fingerprints are of the store's keys.
        self.position.advance(new);
        self.keyspace.map_events(new);
        cache.context.prepare_events(new, KEY_TIMEOUT).await;

        self.background.record(new);
        cache.apply(new);
        Ok(())
    }

    /// Ends the session if another member would serve better.
    fn check_member(&self, member: &Current<'_>) -> Result<(), SessionEnd> {
        // A fence that waits behind bulk data says nothing about the member.
        let waited = self.fences.silence().min(self.contact.since_progress());
        if let Some(leader) = self.leader_ahead_of(member, waited) {
            return Err(SessionEnd::Lagging { leader });
        }
        if let Some(leader) = self.leader_beyond_reach_of(member) {
            return Err(SessionEnd::NotForwarding { leader });
        }
        if waited.min(member.heard_at.elapsed()) >= FENCE_TIMEOUT && self.members.urls().len() > 1 {
            return Err(SessionEnd::Fence(format!("no response to a fence within {FENCE_TIMEOUT:?}")));
        }

        self.fences.set_compression(self.members.reports().is_far(member.url));
        if member.opened_at.elapsed() < MOVE_INTERVAL {
            return Ok(());
        }

        let current = MemberAddress { id: member.id, url: member.url };
        match self.members.choose(Some(current)) {
            Some(url) if url != member.url => Err(SessionEnd::Move(Some(url))),
            _ => Ok(()),
        }
    }

    /// Returns the leader's URL if it responds, while a fence has `waited` too long for another member.
    fn leader_ahead_of(&self, member: &Current<'_>, waited: Duration) -> Option<String> {
        let leader = self.members.leader().borrow().clone();
        let round_trip = self.members.reports().recent_round_trip(&leader, waited)?;
        let is_behind = if member.leader_id == leader.member_id {
            waited.min(member.leader_since.elapsed()) >= follower_timeout(round_trip)
        } else {
            waited.min(member.opened_at.elapsed()) >= SILENCE
        };
        (is_behind && leader.member_id != member.id && leader.url != member.url).then_some(leader.url)
    }

    /// Returns the leader's URL if it responds, while write streams keep failing at a member that follows it. Without a
    /// leader that responds, no other member is known to do better, so the session stays.
    fn leader_beyond_reach_of(&self, member: &Current<'_>) -> Option<String> {
        let failures = self.writer.failures()?;
        let leader = self.members.leader().borrow().clone();
        if leader.member_id != member.leader_id || leader.member_id == member.id {
            return None;
        }

        // Streams fail at every member during an election, so only those under the present leader count.
        let since = failures.first.max(member.leader_since);
        let round_trip = self.members.reports().recent_round_trip(&leader, since.elapsed())?;
        // The time ends with the last failure, because a later stream may be open and have had nothing to prove it.
        let failed_for = failures.last.saturating_duration_since(since);
        (failed_for >= follower_timeout(round_trip)).then_some(leader.url)
    }
}
