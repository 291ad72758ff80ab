//! The store session: lists all objects once, then watches for events, failing over between members.

mod background;
mod listing;
mod load;
mod refusal;

use std::sync::{Arc, Weak};
use std::time::Duration;

use kuorum_proto::error::failure_reason;
use kuorum_proto::v1;
use kuorum_proto::v1::session_response::Response;
use kuorum_proto::v1::store_client::StoreClient;
use kuorum_schema::features::Release;
use tokio::time::{Instant, MissedTickBehavior};

use self::background::BackgroundLoads;
use super::MESSAGE_BYTES_MAX;
use super::contact::{LeaderContact, PROBE_INTERVAL};
use super::fence::Fences;
use super::keyspace::Keyspace;
use super::leader_search::{SEARCH_INTERVAL, SILENCE};
use super::lineage::Lineage;
use super::members::Members;
use super::position::Position;
use super::rotation::Rotation;
use super::write::TxnWriter;
use crate::inner::StoreInner;
use crate::negotiation::Negotiation;

/// The pause after all members were tried. It starts short, because an election takes less than a second.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// How long a member may send nothing while a fence waits. A working member fails the fence itself after 3 s.
const FENCE_TIMEOUT: Duration = Duration::from_millis(3500);
/// Minimum interval between moves of a working session to the leader, where a fence takes one hop less.
const MOVE_INTERVAL: Duration = Duration::from_secs(2);
/// Interval for releasing expired snapshots.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(30);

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
    #[error("the history was compacted")]
    Compacted,
    #[error("{0}")]
    WrongPrefix(String),
    #[error("a restore or a drop of this cluster is unfinished; see `kuorum ctl prefix list`")]
    Incomplete,
    #[error("the session is moving to the leader")]
    Move,
    #[error("this front-end is shutting down")]
    Dropped,
}

/// Follows the store until it is dropped.
pub(crate) async fn run(
    store: Weak<StoreInner>,
    members: Arc<Members>,
    fences: Arc<Fences>,
    contact: Arc<LeaderContact>,
    writer: Arc<TxnWriter>,
) {
    let (position, keyspace, lineage) = (writer.position.clone(), writer.keyspace.clone(), Lineage::default());
    let mut session = Session {
        store,
        members,
        fences,
        contact,
        writer,
        position,
        keyspace,
        lineage,
        loaded: false,
        background: BackgroundLoads::default(),
    };
    if session.members.configured().is_empty() {
        tracing::error!("store has no configured member; set --storage-servers");
        return;
    }
    let mut rotation = Rotation::new(BACKOFF_MIN, BACKOFF_MAX);
    loop {
        let url = rotation.next(&session.members).await;
        let (started, revision) = (Instant::now(), session.revision());
        let end = session.follow(&url).await;
        session.members.set_session(None);
        session.fences.close(&end.to_string());
        if session.revision() > revision || session.contact.elapsed() < started.elapsed() {
            rotation.reset();
        }
        match end {
            SessionEnd::Dropped => return,
            SessionEnd::Move => continue,
            SessionEnd::Compacted => session.loaded = false,
            SessionEnd::Incomplete => {}
            SessionEnd::Connect(_)
            | SessionEnd::WrongPrefix(_)
            | SessionEnd::Status(_)
            | SessionEnd::OtherHistory(_)
            | SessionEnd::Closed
            | SessionEnd::Fence(_) => {
                session.members.discard(&url);
                session.members.clear_leader_hint(&url);
            }
        }
        tracing::warn!(%url, reason = %end, "store session lost; reconnecting");
    }
}

struct Session {
    store: Weak<StoreInner>,
    members: Arc<Members>,
    fences: Arc<Fences>,
    contact: Arc<LeaderContact>,
    writer: Arc<TxnWriter>,
    position: Arc<Position>,
    keyspace: Arc<Keyspace>,
    lineage: Lineage,
    loaded: bool,
    background: BackgroundLoads,
}

impl Session {
    fn revision(&self) -> u64 {
        self.store.upgrade().map_or(0, |store| store.context.progress.revision())
    }

    async fn follow(&mut self, url: &str) -> SessionEnd {
        loop {
            let Err(end) = self.try_follow(url).await;
            if let Err(end) = self.recover_from_refusal(url, end).await {
                return end;
            }
        }
    }

    async fn try_follow(&mut self, url: &str) -> Result<std::convert::Infallible, SessionEnd> {
        let channel =
            self.members.unless_superseded(url, self.members.channel(url)).await.ok_or(SessionEnd::Move)??;
        let mut client = StoreClient::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        if !self.loaded {
            self.check_resumable(&mut client).await?;
            super::load_guard::wait_for_permission(&self.store, &self.keyspace, &channel).await?;
            self.reload(&mut client).await?;
        }
        let after_revision = self.revision();
        let position = self.position.with_fingerprints();
        let (prefix, kubernetes_minor) = (self.keyspace.prefix.key(""), Release::LATEST.minor().into());
        let open = v1::session_request::Open { prefix, after_revision, position, kubernetes_minor };
        let opening = client.session(Negotiation::request(self.fences.open(open)));
        let response = self.members.unless_superseded(url, opening).await.ok_or(SessionEnd::Move)??;
        let mut responses = self.store.upgrade().ok_or(SessionEnd::Dropped)?.context.negotiation.accept(response);
        let mut member_id = 0;
        let (opened_at, mut heard_at) = (Instant::now(), Instant::now());
        let mut checks = tokio::time::interval_at(opened_at + SEARCH_INTERVAL, SEARCH_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut housekeeping = tokio::time::interval(HOUSEKEEPING_INTERVAL);
        let registered = self.store.upgrade().ok_or(SessionEnd::Dropped)?.registered.clone();
        let mut probe = tokio::time::interval(PROBE_INTERVAL);
        let reader = self.reader(&client);
        loop {
            let has_room = self.background.has_room();
            let message = tokio::select! {
                biased;
                () = self.background.finish_next(), if member_id != 0 => {
                    registered.notify_one();
                    continue;
                }
                message = responses.message(), if has_room || member_id == 0 => message?.ok_or(SessionEnd::Closed)?,
                _ = checks.tick() => {
                    self.check_member((member_id, url), opened_at.elapsed(), heard_at.elapsed())?;
                    continue;
                }
                () = registered.notified(), if member_id != 0 => {
                    self.reload_marked(&reader).await?;
                    let store = self.store.upgrade().ok_or(SessionEnd::Dropped)?;
                    self.background.start(&store, &reader, self.position.history_only());
                    heard_at = Instant::now();
                    continue;
                }
                _ = probe.tick() => {
                    if self.contact.elapsed() >= PROBE_INTERVAL {
                        self.fences.probe();
                    }
                    continue;
                }
                _ = housekeeping.tick() => {
                    let store = self.store.upgrade().ok_or(SessionEnd::Dropped)?;
                    store.resources().iter().for_each(|resource| resource.release_old_snapshots());
                    continue;
                }
            };
            let store = self.store.upgrade().ok_or(SessionEnd::Dropped)?;
            match message.response {
                Some(Response::Events(mut batch)) => {
                    if batch.events.iter().any(|event| event.key == self.keyspace.incomplete_key) {
                        return Err(self.suspend());
                    }
                    // Fingerprints are of the store's keys.
                    self.position.advance(&batch.events);
                    self.keyspace.map_events(&mut batch.events);
                    store.context.prepare_events(&batch.events).await;
                    self.background.record(&batch.events);
                    store.apply(&batch.events);
                }
                Some(Response::FenceAck(ack)) => {
                    store.context.progress.advance(ack.revision);
                    store.context.progress.compact(ack.compact_revision);
                    self.fences.acknowledged(ack.id, ack.revision);
                }
                Some(Response::FenceFailed(failed)) => return Err(SessionEnd::Fence(failed.message)),
                Some(Response::Opened(opened)) => {
                    member_id = opened.member_id;
                    self.lineage.record_own(&self.members, url);
                    store.context.progress.compact(opened.compact_revision);
                    self.members.set_session(Some(channel.clone()));
                    store.context.progress.set_ready(true);
                    metrics::counter!("kuorum_store_sessions_total").increment(1);
                    // Resources may have been registered while there was no session.
                    registered.notify_one();
                    tracing::info!(%url, member = member_id, after_revision, "store session established");
                }
                Some(Response::Leader(reported)) if reported.member_id == member_id && member_id != 0 => {
                    self.members.confirm_leader(member_id, reported.term, url);
                }
                Some(Response::Leader(reported)) => self.members.set_leader_hint(&reported),
                Some(Response::FeatureLevel(level)) => store.context.negotiation.set_cluster_level(level),
                Some(Response::History(history)) => self.position.identify(history),
                Some(Response::Members(current)) => self.members.learn(&current),
                Some(Response::Compacted(compacted)) => {
                    store.context.progress.compact(compacted.compact_revision);
                    return Err(SessionEnd::Compacted);
                }
                None => {}
            }
            heard_at = Instant::now();
        }
    }

    /// Ends a session of this `age`, whose member has been `quiet` for so long, if another member would serve better.
    fn check_member(&self, (member_id, url): (u64, &str), age: Duration, quiet: Duration) -> Result<(), SessionEnd> {
        let leader = self.members.leader().borrow().clone();
        let leads_elsewhere = leader.confirmed && leader.url != url && leader.member_id != member_id;
        let waited = self.fences.silence();
        if leads_elsewhere && (age >= MOVE_INTERVAL || waited.min(age) >= SILENCE) {
            Err(SessionEnd::Move)
        } else if waited.min(quiet) >= FENCE_TIMEOUT && self.members.urls().len() > 1 {
            Err(SessionEnd::Fence(format!("no response to a fence within {FENCE_TIMEOUT:?}")))
        } else {
            Ok(())
        }
    }
}
