//! The server side of the peer transport: authenticates the sender and passes the message to the Raft core.

mod progress;
mod receiver;
mod validate;

use std::{pin::Pin, sync::Arc, time::Duration};

use futures_util::{Stream, StreamExt, TryStreamExt};
use kuorum_proto::release::Release;
use kuorum_proto::v1::{self, append_response::Result as AppendResult, raft_server::RaftServer};
use openraft::{
    async_runtime::watch::WatchReceiver,
    raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest},
};
use prost::Message;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming, metadata::MetadataMap};

pub use self::progress::WithProgress;
use self::{progress::Arrivals, receiver::SnapshotReceiver, validate::check_leader_log};
use crate::{
    core_state,
    machine::Raft,
    network::{MESSAGE_BYTES_MAX, header, id_from_wire, id_to_wire, snapshot, vote_from_wire, vote_to_wire},
    observed::{
        Observed,
        byte_counters::ByteCounters,
        leader_link::{OpenStream, Streams},
    },
    ports::{self, DiskSpace, NodeId, PeerIdentity},
    read::ReadIndex,
    snapshot::SnapshotStore,
    types::{TypeConfig, Vote},
};

type AppendRequests = Pin<Box<dyn Stream<Item = Result<v1::AppendRequest, Status>> + Send>>;
type AppendResponses = Pin<Box<dyn Stream<Item = Result<v1::AppendResponse, Status>> + Send>>;

/// How long `LeaderLost` waits for this member's own evidence, which follows the sender's closely if the leader is
/// gone.
const LEADER_LOST_WAIT: Duration = Duration::from_millis(50);

/// The ids that incoming messages must be addressed to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LocalIds {
    pub(crate) cluster_id: u64,
    pub(crate) id: NodeId,
    pub(crate) directory_id: u64,
}

/// Serves the raft messages of the other members.
pub struct RaftService {
    raft: Raft,
    local: LocalIds,
    release: Release,
    reads: ReadIndex,
    observed: Arc<Observed>,
    receiver: SnapshotReceiver,
}

impl RaftService {
    pub(crate) fn new(
        raft: Raft,
        local: LocalIds,
        release: Release,
        reads: ReadIndex,
        snapshots: Arc<SnapshotStore>,
        verifier: Option<Arc<dyn ports::SnapshotVerifier>>,
        observed: Arc<Observed>,
    ) -> WithProgress<RaftServer<Self>> {
        let receiver = SnapshotReceiver::new(raft.clone(), snapshots, verifier, observed.clone());
        let server = RaftServer::new(Self { raft, local, release, reads, observed, receiver });
        WithProgress(
            server
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX),
        )
    }

    /// Accepts an append stream, and announces this member's release.
    fn announce(
        &self,
        from: NodeId,
        responses: impl Stream<Item = Result<v1::AppendResponse, Status>> + Send + 'static,
    ) -> Response<AppendResponses> {
        let counters = ByteCounters::new(from);
        let responses = responses.inspect_ok(move |response| counters.record_sent(response.encoded_len()));
        let mut response = Response::<AppendResponses>::new(Box::pin(responses));
        self.release.announce(response.metadata_mut());
        response
    }

    /// Authenticates the request and returns the sender's member id.
    fn authenticate<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        let metadata = request.metadata();
        if metadata_u64(metadata, header::CLUSTER)? != self.local.cluster_id {
            return Err(Status::permission_denied("the message is for another cluster"));
        }
        if metadata_u64(metadata, header::TO)? != self.local.id {
            return Err(Status::permission_denied("the message is for another member"));
        }

        // A directory id that is missing counts as unknown, and so contradicts none.
        let directory = |key| metadata_u64(metadata, key).unwrap_or_default();
        if ports::directories_differ(directory(header::TO_DIRECTORY), self.local.directory_id) {
            return Err(Status::permission_denied("the id of this member belongs to another data directory"));
        }

        let from = metadata_u64(metadata, header::FROM)?;
        let identity = request
            .extensions()
            .get::<PeerIdentity>()
            .ok_or_else(|| Status::unauthenticated("the connection has no peer certificate"))?;

        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        check_identity(membership, from, identity)?;
        if membership
            .get_node(&from)
            .is_some_and(|member| member.has_other_directory(directory(header::FROM_DIRECTORY)))
        {
            return Err(Status::permission_denied("the sender's id belongs to another data directory"));
        }

        // A leader that has removed itself still hands over. `sender_vote` limits that to its term.
        if metrics.vote.leader_id.node_id != from {
            self.observed.removals.admit(from)?;
        }
        let admitted = self.observed.announcements.admit(&Release::from_metadata(metadata));
        admitted.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(from)
    }
}

/// Checks that the certificate belongs to member `from`, as far as the local membership tells. That may be outdated,
/// and only the leader can update it. An unknown id is therefore accepted even with a known name, which a replacement
/// keeps.
fn check_identity(membership: &crate::types::Membership, from: NodeId, peer: &PeerIdentity) -> Result<(), Status> {
    let PeerIdentity { name } = peer;
    let Some(sender) = membership.get_node(&from) else { return Ok(()) };
    let is_unused = || membership.nodes().all(|(_, member)| member.name != *name);
    if sender.name == *name || (sender.is_nameless(from) && is_unused()) {
        return Ok(());
    }
    Err(Status::permission_denied(format!("certificate name {name:?} does not match member {:?}", sender.name)))
}

fn metadata_u64(metadata: &MetadataMap, key: &str) -> Result<u64, Status> {
    let value = metadata
        .get(key)
        .and_then(|value| value.to_str().ok())
        .and_then(|value| value.parse().ok());
    value.ok_or_else(|| Status::invalid_argument(format!("metadata {key} is missing or not a number")))
}

/// Decodes a vote, and checks that it is for the sender itself and that the sender may hold it.
fn sender_vote(observed: &Observed, vote: Option<v1::VoteState>, from: NodeId) -> Result<Vote, Status> {
    let vote = vote_from_wire(vote).map_err(invalid)?;
    if vote.leader_id.node_id != from {
        return Err(Status::permission_denied("the vote does not belong to the sender"));
    }

    // A leader that has removed itself passes the authentication until it has a successor. Other removed members could
    // elect it again meanwhile, so it is not admitted in a later term than this member knows.
    if observed.saved_vote.precedes(vote) {
        observed.removals.admit(from)?;
    }
    Ok(vote)
}

/// Rejects entries that the disk cannot take; the leader resends them. On a full disk a failed log write would be
/// fatal, and on a stalled one they would pile up in memory.
fn check_disk(observed: &Observed) -> Result<(), Status> {
    if observed.disk.get() == DiskSpace::Full {
        Err(Status::resource_exhausted("its disk is full"))
    } else if observed.log_writes.is_stalled() {
        Err(Status::unavailable("its disk is stalled"))
    } else {
        Ok(())
    }
}

fn invalid(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the member has stopped: {error}"))
}

fn append_from_wire(
    observed: &Observed,
    request: v1::AppendRequest,
    from: NodeId,
) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
    let entry = |entry: v1::LogEntry| {
        let entry = ports::LogEntry::try_from(entry).map_err(invalid)?;
        crate::types::Entry::try_from(entry).map_err(invalid)
    };
    let vote = sender_vote(observed, request.vote, from)?;
    let leader_commit = request.commit.map(id_from_wire);
    let prev_log_id = request.prev.map(id_from_wire);
    let entries = request.entries.into_iter().map(entry).collect::<Result<Vec<_>, _>>()?;

    let entry_ids = entries.iter().map(|entry| entry.log_id);
    check_leader_log(vote, prev_log_id.into_iter().chain(entry_ids))?;
    check_leader_log(vote, leader_commit)?;

    let first = prev_log_id.map_or(0, |id| id.index + 1);
    if entries.iter().zip(first..).any(|(entry, index)| entry.log_id.index != index) {
        return Err(Status::invalid_argument("entry indexes are not contiguous"));
    }

    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

/// Serves a stream that is marked with [`header::READS`], until this member stops.
fn confirm_reads(
    requests: AppendRequests,
    from: NodeId,
    observed: Arc<Observed>,
) -> impl Stream<Item = Result<v1::AppendResponse, Status>> {
    requests.take_until(observed.saved_vote.closed()).map(move |request| {
        let vote = sender_vote(&observed, request?.vote, from)?;
        let result = match observed.saved_vote.newer_than(vote).map_err(stopped)? {
            Some(newer) => AppendResult::HigherVote(vote_to_wire(newer)),
            None => AppendResult::Matched(v1::append_response::Matched::default()),
        };
        Ok(v1::AppendResponse { result: Some(result), ..v1::AppendResponse::default() })
    })
}

/// Builds the response to an append, with what else the leader needs to know about this member.
fn respond_to_append(observed: &Observed, result: AppendResult) -> v1::AppendResponse {
    if matches!(result, AppendResult::Conflict(_)) {
        observed.leader.linger_after_conflict();
    }

    v1::AppendResponse {
        result: Some(result),
        short_of_disk: observed.disk.get() != DiskSpace::Sufficient,
        has_no_subscribers: observed.subscribers.is_empty(),
    }
}

/// The requests of one append stream.
struct IncomingAppends {
    input: AppendRequests,
    from: NodeId,
    observed: Arc<Observed>,
    /// Set by the first request, which names the leader's term.
    open: Option<OpenStream>,
}

impl IncomingAppends {
    async fn next(&mut self) -> Result<Option<AppendEntriesRequest<TypeConfig>>, Status> {
        let Some(message) = self.input.try_next().await? else {
            return Ok(None);
        };

        let prev_digest = message.prev_digest;
        let request = append_from_wire(&self.observed, message, self.from)?;
        if !request.entries.is_empty() {
            Self::wait_for_apply(&self.observed).await;
        }

        let checked = self
            .observed
            .commit_guard
            .check(&request, prev_digest, &self.observed.saved_vote);
        checked.map_err(|rejection| Status::unavailable(rejection.to_string()))?;
        self.observed.record_leader_contact(self.from, Instant::now());
        self.open.get_or_insert_with(|| self.observed.leader.open(request.vote.into()));

        // The disk is checked after the contact is recorded, so that a member that refuses entries knows its leader.
        if !request.entries.is_empty() {
            check_disk(&self.observed)?;
        }

        if let Some(committed) = &request.leader_commit {
            self.observed.record_commit(committed.index);
        }
        Ok(Some(request))
    }

    /// Waits while the state machine is far behind, unless the member stops. Heartbeats and reads have another
    /// connection, so they do not wait behind this stream.
    async fn wait_for_apply(observed: &Observed) {
        let committed = observed.commit_guard.committed().map_or(0, |id| id.index);
        tokio::select! {
            biased;
            () = observed.apply_backlog.wait_for_room(committed) => {}
            () = observed.saved_vote.closed() => {}
        }
    }
}

#[tonic::async_trait]
impl v1::raft_server::Raft for RaftService {
    type AppendStream = AppendResponses;

    async fn append(
        &self,
        request: Request<Streaming<v1::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let from = self.authenticate(&request)?;
        let arrivals = request.extensions().get::<Arrivals>().cloned();
        let is_for_reads = request.metadata().contains_key(header::READS);
        let counters = ByteCounters::new(from);
        let input = request
            .into_inner()
            .inspect_ok(move |request| counters.record_received(request.encoded_len()))
            .boxed();
        if is_for_reads {
            return Ok(self.announce(from, confirm_reads(input, from, self.observed.clone())));
        }

        // The core's input stream cannot carry errors. It ends at an invalid message, and the error is sent after the
        // pending responses.
        let (rejected_tx, mut rejected) = tokio::sync::oneshot::channel();
        let appends = IncomingAppends { input, from, observed: self.observed.clone(), open: None };
        let requests = futures_util::stream::unfold((appends, rejected_tx), |(mut appends, rejected)| async move {
            match appends.next().await {
                Ok(Some(request)) => Some((request, (appends, rejected))),
                Ok(None) => None,
                Err(rejection) => {
                    let _ = rejected.send(rejection);
                    None
                }
            }
        });

        let responses = self.raft.stream_append(requests).map(|response| match response {
            Ok(Ok(last)) => Ok(AppendResult::Matched(v1::append_response::Matched { last: last.map(id_to_wire) })),
            Ok(Err(AppendError::Conflict { log_id, hint: _ })) => Ok(AppendResult::Conflict(id_to_wire(log_id))),
            Ok(Err(AppendError::HigherVote(vote))) => Ok(AppendResult::HigherVote(vote_to_wire(vote))),
            Err(fatal) => Err(stopped(fatal)),
        });

        let observed = self.observed.clone();
        let responses = responses.map(move |response| response.map(|result| respond_to_append(&observed, result)));

        let rejection =
            futures_util::stream::poll_fn(move |_| std::task::Poll::Ready(rejected.try_recv().ok().map(Err)));
        let responses = responses.chain(rejection);
        Ok(match arrivals {
            Some(arrivals) => self.announce(from, arrivals.report_in(responses)),
            None => self.announce(from, responses),
        })
    }

    async fn vote(&self, request: Request<v1::VoteRequest>) -> Result<Response<v1::VoteResponse>, Status> {
        let from = self.authenticate(&request)?;
        let message = request.into_inner();
        let vote = sender_vote(&self.observed, message.vote, from)?;

        let mut rpc = VoteRequest::new(vote, message.last.map(id_from_wire));
        if message.leader_transfer {
            // The message does not say which leader has asked for the election. openraft needs that only to protect
            // reads under a lease, which kuorum does not serve, so the transfer overrides the lease of any leader.
            rpc.leadership_transfer_from = core_state::read(&self.raft, |state| *state.vote_ref()).await;
        }

        let response = if message.pre {
            self.raft.pre_vote(rpc).await
        } else {
            self.raft.vote(rpc).await
        };
        let response = response.map_err(stopped)?;
        Ok(Response::new(v1::VoteResponse {
            vote: Some(vote_to_wire(response.vote)),
            granted: response.vote_granted,
            last: response.last_log_id.map(id_to_wire),
            last_digest: self.observed.commit_guard.digest(response.last_log_id),
        }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<v1::RaftSnapshotChunk>>,
    ) -> Result<Response<v1::VoteState>, Status> {
        let from = self.authenticate(&request)?;
        let name = request
            .extensions()
            .get::<PeerIdentity>()
            .map_or_else(String::new, |peer| peer.name.clone());

        let mut stream = request.into_inner();
        let snapshot_header = snapshot::SnapshotHeader::read(&mut stream).await?;
        let vote = sender_vote(&self.observed, Some(snapshot_header.vote), from)?;
        check_leader_log(vote, snapshot_header.meta.last_log_id)?;

        // Spawned so that it outlives a disconnected sender: the outcome is still recorded, and a fully received
        // snapshot is still installed.
        let installing = tokio::spawn(self.receiver.clone().install(from, name, vote, snapshot_header, stream));
        let response = installing.await.map_err(|e| Status::internal(e.to_string()))??;
        Ok(Response::new(vote_to_wire(response)))
    }

    async fn read_index(
        &self,
        request: Request<v1::ReadIndexRequest>,
    ) -> Result<Response<v1::ReadIndexResponse>, Status> {
        let from = self.authenticate(&request)?;
        let index = self.reads.local().await.map_err(|e| Status::unavailable(e.to_string()))?;
        self.observed.reads(from).notify_one();
        Ok(Response::new(v1::ReadIndexResponse { index }))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let from = self.authenticate(&request)?;
        let message = request.into_inner();
        let leader = sender_vote(&self.observed, message.from, from)?;
        self.observed.elections.expect_transfer(&message.reason);
        let rpc = TransferLeaderRequest::new(leader, message.to, message.last.map(id_from_wire));
        let outcome = self.raft.handle_transfer_leader(rpc).await.map_err(stopped)?;
        Ok(Response::new(v1::TransferLeaderResponse {
            accepted: outcome.is_ok(),
            reason: outcome.err().map(|e| e.to_string()).unwrap_or_default(),
        }))
    }

    async fn leader_lost(
        &self,
        request: Request<v1::LeaderLostRequest>,
    ) -> Result<Response<v1::LeaderLostResponse>, Status> {
        self.authenticate(&request)?;
        let leader = vote_from_wire(request.into_inner().leader).map_err(invalid)?;
        let streams = self.observed.leader.wait_lost(leader.into(), LEADER_LOST_WAIT).await;

        // A member that has voted since is in an election already, and one with a stalled disk cannot vote.
        let can_vote =
            self.raft.server_metrics().borrow_watched().vote == leader && !self.observed.log_writes.is_stalled();
        Ok(Response::new(match streams {
            Some(Streams::Lost { last }) if can_vote => {
                v1::LeaderLostResponse { lost: true, last: last.map(Into::into) }
            }
            _ => v1::LeaderLostResponse::default(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::Member;

    #[test]
    fn sender_certificate_must_match_claimed_member() {
        let member = |name: &str| Member { name: name.into(), ..Member::default() };
        let nameless = Member {
            directory_id: ports::NO_DIRECTORY,
            ..member(&Member::placeholder_name(4))
        };
        let membership = crate::types::Membership::new(
            vec![[1, 2].into()],
            std::collections::BTreeMap::from([(1, member("a")), (2, member("b")), (4, nameless)]),
        )
        .unwrap();

        let check = |from, name: &str| check_identity(&membership, from, &PeerIdentity { name: name.into() });
        assert!(check(1, "a").is_ok());
        assert_eq!(check(1, "b").unwrap_err().message(), r#"certificate name "b" does not match member "a""#);
        assert!(check(3, "b").is_ok(), "it may have replaced member 2");
        assert!(check(3, "newcomer").is_ok());
        assert!(check(4, "newcomer").is_ok(), "it may lead before this member has the entry with its name");
        assert!(check(4, "4").is_ok(), "a connection without a certified name is given the recorded one");
        assert_eq!(check(4, "b").unwrap_err().message(), r#"certificate name "b" does not match member "4""#);
    }

    #[test]
    fn a_removed_leader_is_admitted_only_in_its_own_term() {
        let vote = |term| Some(v1::VoteState { term, node_id: 7, committed: true });
        let observed = Observed::default();
        observed.saved_vote.set(vote_from_wire(vote(3)).unwrap());
        assert!(sender_vote(&observed, vote(4), 7).is_ok());

        observed.removals.set(&[7]);
        assert!(sender_vote(&observed, vote(3), 7).is_ok());
        let rejection = sender_vote(&observed, vote(4), 7).unwrap_err();
        assert_eq!(rejection.message(), "the sender was removed from the cluster");
    }

    #[test]
    fn malformed_appends_are_rejected() {
        let vote = Some(v1::VoteState { term: 1, node_id: 7, committed: true });
        let entry = |index| v1::LogEntry {
            id: Some(v1::LogId { term: 1, node_id: 7, index }),
            payload: Some(v1::log_entry::Payload::Blank(v1::log_entry::Blank {})),
        };

        let prev = Some(v1::LogId { term: 1, node_id: 7, index: 4 });
        let good = v1::AppendRequest {
            vote,
            prev,
            entries: vec![entry(5), entry(6)],
            ..Default::default()
        };

        let observed = Observed::default();
        assert!(append_from_wire(&observed, good.clone(), 7).is_ok());

        let refusal = |change: fn(&mut v1::AppendRequest)| {
            let mut request = good.clone();
            change(&mut request);
            append_from_wire(&observed, request, 7).err().unwrap().message().to_owned()
        };
        assert_eq!(refusal(|r| r.vote = None), "a raft message has no vote");
        assert_eq!(refusal(|r| r.vote.as_mut().unwrap().node_id = 8), "the vote does not belong to the sender");
        assert_eq!(refusal(|r| r.vote.as_mut().unwrap().committed = false), "the sender was not elected");
        assert_eq!(refusal(|r| r.vote.as_mut().unwrap().term = 0), "an entry is newer than its sender's vote");
        assert!(refusal(|r| r.vote.as_mut().unwrap().term = u64::MAX).ends_with("is out of range"));

        assert_eq!(refusal(|r| r.prev = None), "entry indexes are not contiguous");
        assert!(refusal(|r| r.prev.as_mut().unwrap().index = u64::MAX).ends_with("is out of range"));

        assert_eq!(refusal(|r| r.entries[1].payload = None), "a raft message has no entry payload");
        assert_eq!(refusal(|r| r.entries[1].id.as_mut().unwrap().index = 7), "entry indexes are not contiguous");
        assert_eq!(refusal(|r| r.entries[1].id.as_mut().unwrap().term = 0), "entry terms do not ascend");
    }
}
