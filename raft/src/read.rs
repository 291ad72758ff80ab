//! Linearizable reads with ReadIndex. Concurrent callers share one round, and a follower forwards to the leader.
//!
//! openraft's own ReadIndex is not used. It sends a heartbeat to every member, through the Raft core at both ends. It
//! would also be unsafe with the commit updates that `network::pacing` holds back, because it cannot tell their
//! responses from those of earlier appends.

mod confirm;

use std::{sync::Arc, time::Duration};

use kuorum_proto::v1;
use openraft::{Instant as _, RaftMetrics, ServerState, async_runtime::watch::WatchReceiver};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use self::confirm::Confirmer;
use crate::{
    error::ReadError,
    machine::Raft,
    network::client::{Transport, with_timeout},
    ports::{Member, NodeId},
    types::TypeConfig,
};

/// Maximum reads queued for the next round. Callers limit themselves far below this.
const WAITING_MAX: usize = 64 * 1024;
/// How long a round retries while there is no leader. Longer than most elections; callers retry after that.
const ROUND_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a ReadIndex request forwarded to the leader.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum wait for a change of the Raft state before retrying.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

type Waiter = oneshot::Sender<Result<u64, ReadError>>;

/// Handle for ReadIndex requests. Cheap to clone.
///
/// All readers of a round share its outcome, so those that must not be forwarded have a queue and rounds of their own.
#[derive(Clone)]
pub(crate) struct ReadIndex {
    any: mpsc::Sender<Waiter>,
    local: mpsc::Sender<Waiter>,
}

impl ReadIndex {
    /// Starts the two tasks that run the rounds; they end when the last handle is dropped. For `lease`, see
    /// [`ReadRound::lease`].
    pub(crate) fn spawn(raft: Raft, transport: Arc<Transport>, lease: Duration) -> Self {
        let round = |forwarding| ReadRound {
            raft: raft.clone(),
            transport: transport.clone(),
            lease,
            forwarding,
        };
        let any = spawn_rounds(round(Forwarding::Allowed));
        let local = spawn_rounds(round(Forwarding::Never));
        Self { any, local }
    }

    /// Returns a read index from the current leader, forwarding if necessary.
    pub(crate) async fn any(&self) -> Result<u64, ReadError> {
        wait(&self.any).await
    }

    /// Returns a read index without forwarding. Fails unless this member is the leader.
    pub(crate) async fn local(&self) -> Result<u64, ReadError> {
        wait(&self.local).await
    }
}

async fn wait(queue: &mpsc::Sender<Waiter>) -> Result<u64, ReadError> {
    let (tx, rx) = oneshot::channel();
    queue.send(tx).await.map_err(|_| ReadError::Stopped)?;
    rx.await.unwrap_or(Err(ReadError::Stopped))
}

/// Starts the task that runs the rounds, and returns its queue.
fn spawn_rounds(round: ReadRound) -> mpsc::Sender<Waiter> {
    let (queue, waiting) = mpsc::channel(WAITING_MAX);
    crate::threads::spawn(run_rounds(round, waiting));
    queue
}

/// Runs rounds sequentially. Each round serves all readers that were queued when it started. A later reader waits for
/// the next round, because this one's index may lack a write that was acknowledged in between.
async fn run_rounds(round: ReadRound, mut queue: mpsc::Receiver<Waiter>) {
    let mut waiters = Vec::new();
    let mut confirmer = None;
    while queue.recv_many(&mut waiters, WAITING_MAX).await > 0 {
        let outcome = round.run(&mut confirmer).await;
        for waiter in waiters.drain(..) {
            let _ = waiter.send(outcome.clone());
        }
    }
}

/// Returns whether a quorum has acknowledged a leader within `lease`, or has yet to acknowledge a new one.
pub(crate) fn has_lease(metrics: &RaftMetrics<TypeConfig>, lease: Duration) -> bool {
    // A sole voter is its own quorum, however old the last acknowledgement is.
    let is_sole_voter = metrics.membership_config.voter_ids().all(|voter| voter == metrics.id);
    is_sole_voter || metrics.last_quorum_acked.is_none_or(|acked| acked.elapsed() < lease)
}

struct ReadRound {
    raft: Raft,
    transport: Arc<Transport>,
    /// A leader that no quorum has acknowledged for this long stops asking the voters, until one does again. The
    /// correctness of a read does not depend on this.
    lease: Duration,
    forwarding: Forwarding,
}

/// What a follower does with a read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Forwarding {
    /// It asks the leader.
    Allowed,
    /// It fails, because another member has already forwarded the read to it.
    Never,
}

/// What a member can do for a read.
enum Role<'a> {
    Leader(&'a mut Confirmer),
    /// A leader that has yet to commit an entry of its term, or to regain its quorum.
    Unready,
    Follower(NodeId, Member),
}

impl ReadRound {
    async fn run(&self, confirmer: &mut Option<Confirmer>) -> Result<u64, ReadError> {
        let deadline = Instant::now() + ROUND_TIMEOUT;
        loop {
            let mut metrics = self.raft.metrics();
            let role = self.prepare(&metrics.borrow_and_update(), confirmer);
            let is_unready = matches!(role, Ok(Role::Unready));
            let outcome = match role {
                Ok(Role::Leader(confirmer)) => self.read_as_leader(confirmer, deadline).await,
                Ok(Role::Unready) => Err(no_quorum()),
                Ok(Role::Follower(id, leader)) => Box::pin(self.forward(id, &leader)).await,
                Err(error) => Err(error),
            };

            // A forwarded read is retried here only while this member is an unready leader. Otherwise it fails at once,
            // so that the member that has forwarded it can look for the new leader.
            let may_wait = self.forwarding == Forwarding::Allowed || is_unready;
            let retries = may_wait && matches!(outcome, Err(ReadError::NoLeader(_)));
            if !retries || Instant::now() >= deadline {
                return outcome;
            }
            if let Ok(Err(_core_has_exited)) = tokio::time::timeout(RETRY_INTERVAL, metrics.changed()).await {
                return Err(ReadError::Stopped);
            }
        }
    }

    /// Prepares one attempt, and returns this member's role in it. `confirmer` keeps a leader's connections from one
    /// round to the next, and is replaced when the vote or the membership has changed.
    fn prepare<'a>(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        confirmer: &'a mut Option<Confirmer>,
    ) -> Result<Role<'a>, ReadError> {
        let vote = metrics.vote;
        let stored = &metrics.membership_config;
        confirmer.take_if(|confirmer| !confirmer.is_for(vote, stored));
        if metrics.running_state.is_err() {
            return Err(ReadError::Stopped);
        }
        if !self.is_ready_leader(metrics) {
            return self.role_without_leadership(metrics);
        }

        // The read index is taken from the recorded commit index, which must cover the entry of this leader's term.
        if let Some(committed) = &metrics.local_committed {
            self.transport.observed.record_commit(committed.index);
        }
        let connect = || Confirmer::new(self.transport.clone(), vote, stored.clone());
        Ok(Role::Leader(confirmer.get_or_insert_with(connect)))
    }

    /// Returns the role of a member that is not a ready leader.
    fn role_without_leadership(&self, metrics: &RaftMetrics<TypeConfig>) -> Result<Role<'static>, ReadError> {
        let stored = &metrics.membership_config;
        match self.leader(metrics).and_then(|id| Some((id, stored.get_node(&id)?))) {
            Some((id, _)) if id == self.transport.id => Ok(Role::Unready),
            Some((id, leader)) if self.forwarding == Forwarding::Allowed => Ok(Role::Follower(id, leader.clone())),
            Some((_, leader)) => Err(ReadError::NoLeader(format!("{} is the leader", leader.name))),
            None => Err(ReadError::NoLeader("no leader is known".to_owned())),
        }
    }

    /// Returns the newest leader known. The transport sees a new leader's appends even while the Raft core is blocked
    /// on the disk, so it takes precedence over `metrics`.
    fn leader(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<NodeId> {
        let announced = self.transport.observed.leader.announced(metrics.vote.into());
        announced.map(|leader| leader.node_id).or(metrics.current_leader)
    }

    /// Returns whether this member leads, its commit index covers everything that earlier leaders have committed, and
    /// it has not lost its quorum.
    fn is_ready_leader(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let id = self.transport.id;
        if metrics.state != ServerState::Leader || self.leader(metrics) != Some(id) {
            return false;
        }

        // A new leader knows how far its predecessors have committed only once it has committed an entry of its own.
        let has_committed = metrics
            .local_committed
            .is_some_and(|entry| entry.leader_id == metrics.vote.leader_id);
        has_committed && has_lease(metrics, self.lease)
    }

    async fn read_as_leader(&self, confirmer: &mut Confirmer, deadline: Instant) -> Result<u64, ReadError> {
        // The recorded commit index covers every write that this leader has acknowledged, whereas the metrics may lag.
        // The confirmation then shows that no newer leader had acknowledged any when the read began.
        let index = self.transport.observed.committed_below().saturating_sub(1);
        let keep_waiting = || Instant::now() < deadline && self.is_ready_leader(&self.raft.metrics().borrow_watched());
        let is_confirmed = confirmer.confirm(keep_waiting).await;
        if is_confirmed { Ok(index) } else { Err(no_quorum()) }
    }

    async fn forward(&self, id: NodeId, leader: &Member) -> Result<u64, ReadError> {
        // A frozen leader does not respond, so the request is abandoned as soon as there is a new leader: one that
        // has sent this member an append, or one that the Raft core reports.
        let mut link = self.transport.observed.leader.subscribe();
        let other_leader_appends = link.wait_for(|link| link.leader.is_some_and(|leader| leader.node_id != id));
        tokio::select! {
            biased;
            index = forward_to_leader(&self.transport, id, leader) => return index,
            _ = other_leader_appends => {}
            () = self.leadership_leaves(id) => {}
        }
        Err(ReadError::NoLeader(format!("{} is no longer the leader", leader.name)))
    }

    /// Resolves when the Raft core no longer follows `leader`, for example because this member was elected.
    async fn leadership_leaves(&self, leader: NodeId) {
        let mut metrics = self.raft.server_metrics();
        while metrics.borrow_watched().current_leader == Some(leader) && metrics.changed().await.is_ok() {}
    }
}

fn no_quorum() -> ReadError {
    ReadError::NoLeader("no quorum has confirmed this member's leadership".to_owned())
}

async fn forward_to_leader(transport: &Transport, id: NodeId, leader: &Member) -> Result<u64, ReadError> {
    let no_response = |reason: String| ReadError::NoLeader(format!("{} is not responding: {reason}", leader.name));
    let mut client = transport.control(id, leader).map_err(|e| no_response(e.to_string()))?;

    // A read index below this member's commit index shows that the leader has lost entries. The commit index is read
    // before the request, because by the time of a correct response it may have passed that.
    let committed = transport.observed.commit_guard.committed();
    let response = client.read_index(transport.request(id, leader, v1::ReadIndexRequest {}));
    let response = with_timeout(FORWARD_TIMEOUT, response)
        .await
        .map_err(|e| no_response(e.message().to_owned()))?;
    transport
        .observed
        .commit_guard
        .check_read_index(response.index, committed)
        .map_err(|_| ReadError::Stopped)?;
    Ok(response.index)
}
