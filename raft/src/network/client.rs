//! The client side of the peer transport, which the Raft core calls to reach another member.

use std::{collections::HashMap, future::Future, io, sync::Arc, time::Duration};

use futures_util::Stream;
use kuorum_proto::release::Release;
use kuorum_proto::v1::{self, raft_client::RaftClient};
use openraft::{
    RaftNetworkFactory,
    base::{BoxFuture, BoxStream},
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};
use tonic::{Request, Status, metadata::MetadataValue, transport::Channel};

use super::{
    KEEPALIVE, MESSAGE_BYTES_MAX,
    addresses::Addresses,
    exchange::{AppendSession, AppendStream, PeerReporter, StreamError},
    header, id_from_wire, id_to_wire, vote_from_wire, vote_to_wire,
};
use crate::{
    config::NodeConfig,
    observed::{Observed, transfer::Direction},
    ports::{Connector, Member, NodeId, RequestMetadata, SnapshotVerifier},
    snapshot::SnapshotDir,
    types::{Snapshot, TypeConfig, Vote},
};

/// How long a follower may be silent while it owes a response. Longer than any fsync on a healthy disk.
pub(super) const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a vote or a leadership transfer. A later response is useless, because an election has happened by then.
const RPC_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a stream for reads could not be opened. Every read would otherwise dial a peer that is down.
const REOPEN_PAUSE: Duration = Duration::from_millis(50);
/// The pause between appends to a follower whose log has gone back. openraft would repeat them in a busy loop.
const REVERTED_PAUSE: Duration = Duration::from_millis(500);

/// Opens connections and addresses messages, for all peers of one member.
pub(crate) struct Transport {
    pub(crate) connector: Arc<dyn Connector>,
    addresses: Addresses,
    pub(crate) id: NodeId,
    cluster_id: u64,
    directory_id: u64,
    release: Release,
    metadata: Option<Arc<dyn RequestMetadata>>,
    /// One connection per peer for small messages, so that none of them waits behind entries or a snapshot.
    control: Mutex<HashMap<NodeId, (Member, Channel)>>,
    pub(crate) verifier: Option<Arc<dyn SnapshotVerifier>>,
    /// Where the outcomes of calls are recorded.
    pub(crate) observed: Arc<Observed>,
}

impl Transport {
    pub(crate) fn new(
        config: &NodeConfig,
        connector: Arc<dyn Connector>,
        status: watch::Receiver<crate::status::Status>,
        verifier: Option<Arc<dyn SnapshotVerifier>>,
        observed: Arc<Observed>,
    ) -> Self {
        Self {
            connector,
            addresses: Addresses { status, fallback: config.fallback_peer_urls.clone() },
            id: config.id,
            cluster_id: config.cluster_id,
            directory_id: config.directory_id,
            release: config.release.clone(),
            metadata: config.metadata.clone(),
            control: Mutex::default(),
            verifier,
            observed,
        }
    }

    /// Returns a client on the peer's control connection.
    ///
    /// # Errors
    /// If the peer's address is invalid.
    pub(crate) fn control(&self, to: NodeId, member: &Member) -> io::Result<RaftClient<Channel>> {
        let member = &self.addresses.locate(to, member);
        let mut control = self.control.lock();
        if let Some((known, channel)) = control.get(&to)
            && known == member
        {
            return Ok(RaftClient::new(channel.clone()));
        }

        let channel = self.connector.channel(to, member)?;
        // Otherwise each replaced member would leave a channel and its task behind.
        control.retain(|id, _| !self.observed.removals.contains(*id));
        control.insert(to, (member.clone(), channel.clone()));
        Ok(RaftClient::new(channel))
    }

    /// Returns a client on a new, dedicated connection.
    pub(crate) fn dedicated(&self, to: NodeId, member: &Member) -> io::Result<RaftClient<Channel>> {
        self.connector.channel(to, &self.addresses.locate(to, member)).map(bulk_client)
    }

    /// Addresses a message to `to`.
    pub(crate) fn request<T>(&self, to: NodeId, member: &Member, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        metadata.insert(header::CLUSTER, MetadataValue::from(self.cluster_id));
        metadata.insert(header::FROM, MetadataValue::from(self.id));
        metadata.insert(header::TO, MetadataValue::from(to));
        metadata.insert(header::FROM_DIRECTORY, MetadataValue::from(self.directory_id));
        metadata.insert(header::TO_DIRECTORY, MetadataValue::from(self.addresses.directory_id(to, member)));
        self.release.announce(metadata);
        self.metadata.iter().for_each(|further| further.add_to(metadata));
        request
    }
}

fn bulk_client(channel: Channel) -> RaftClient<Channel> {
    RaftClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Creates peer clients for the Raft core.
#[derive(Clone)]
pub(crate) struct Network(pub(crate) Arc<Transport>);

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> Peer {
        Peer::new(self.0.clone(), target, node.clone(), Traffic::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Member) -> Peer {
        Peer::new(self.0.clone(), target, node.clone(), Traffic::Heartbeats)
    }
}

/// What an append stream carries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Traffic {
    Entries,
    Heartbeats,
    Reads,
}

/// A pre-vote asks whether a vote would be granted, and changes no state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ElectionPhase {
    PreVote,
    Vote,
}

/// A client for one peer, owned by one task.
pub(crate) struct Peer {
    transport: Arc<Transport>,
    id: NodeId,
    member: Member,
    traffic: Traffic,
    /// The append stream, while it is idle.
    stream: Option<AppendStream>,
    /// When the stream for reads may be opened again, if the last attempt failed.
    reopen_at: Option<Instant>,
}

pub(super) fn unreachable(error: impl std::fmt::Display) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(error))
}

impl Peer {
    fn new(transport: Arc<Transport>, id: NodeId, member: Member, traffic: Traffic) -> Self {
        Self {
            transport,
            id,
            member,
            traffic,
            stream: None,
            reopen_at: None,
        }
    }

    /// Returns a client for [`Self::confirms`].
    pub(crate) fn for_reads(transport: Arc<Transport>, id: NodeId, member: Member) -> Self {
        Self::new(transport, id, member, Traffic::Reads)
    }

    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    /// Returns whether the peer responds that it has voted for no newer leader than `vote`.
    pub(crate) async fn confirms(&mut self, vote: Vote) -> bool {
        if let Some(reopen_at) = self.reopen_at {
            tokio::time::sleep_until(reopen_at).await;
        }

        let opened = self.take_or_open_stream().await;
        let Ok(mut stream) = opened else {
            self.reopen_at = Some(Instant::now() + REOPEN_PAUSE);
            return false;
        };
        self.reopen_at = None;

        let request = v1::AppendRequest {
            vote: Some(vote_to_wire(vote)),
            ..v1::AppendRequest::default()
        };
        let response = stream.call(request).await.map(|response| response.result);
        let confirms = matches!(response, Ok(Some(v1::append_response::Result::Matched(_))));

        // After a failure, a late response could be taken for the answer to the next request, so the stream is closed.
        self.stream = confirms.then_some(stream);
        confirms
    }

    fn control(&self) -> Result<RaftClient<Channel>, RPCError<TypeConfig>> {
        self.transport.control(self.id, &self.member).map_err(unreachable)
    }

    fn reporter(&self) -> PeerReporter {
        let carries_entries = self.traffic == Traffic::Entries;
        PeerReporter {
            observed: self.transport.observed.clone(),
            id: self.id,
            carries_entries,
        }
    }

    async fn take_or_open_stream(&mut self) -> Result<AppendStream, StreamError> {
        if let Some(stream) = self.stream.take().filter(AppendStream::is_open) {
            return Ok(stream);
        }
        // Boxed, because every read would otherwise allocate room for it.
        let stream = Box::pin(self.open_stream()).await?;
        self.transport.observed.announcements.admit(&stream.release)?;
        Ok(stream)
    }

    async fn open_stream(&mut self) -> Result<AppendStream, StreamError> {
        let client = match self.traffic {
            Traffic::Entries => self.transport.dedicated(self.id, &self.member),
            Traffic::Heartbeats | Traffic::Reads => self.transport.control(self.id, &self.member),
        };
        let open = AppendStream::open(client?, self.id, |stream| {
            let mut request = self.transport.request(self.id, &self.member, stream);
            match self.traffic {
                Traffic::Entries => request.metadata_mut().insert(header::PROGRESS, MetadataValue::from(1)),
                Traffic::Heartbeats => None,
                Traffic::Reads => request.metadata_mut().insert(header::READS, MetadataValue::from(1)),
            };
            request
        });

        let opened = tokio::time::timeout(APPEND_TIMEOUT, open)
            .await
            .map_err(|_| StreamError::OpenTimeout)?;
        opened
            .inspect_err(|status| self.transport.observed.removals.inspect(status))
            .map_err(StreamError::Status)
    }

    /// Resolves when the peer has not answered a heartbeat for as long as a keepalive ping would allow. A snapshot's
    /// connection has no pings, which would wait behind its data, whereas heartbeats have another connection.
    async fn heartbeats_stop(&self) {
        let mut heard_at = Instant::now();
        loop {
            tokio::time::sleep_until(heard_at + 2 * KEEPALIVE).await;
            match self.transport.observed.last_response_at(self.id) {
                Some(responded_at) if responded_at > heard_at => heard_at = responded_at,
                _ => return,
            }
        }
    }

    async fn request_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        phase: ElectionPhase,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = v1::VoteRequest {
            vote: Some(vote_to_wire(rpc.vote)),
            last: rpc.last_log_id.map(id_to_wire),
            pre: phase == ElectionPhase::PreVote,
            leader_transfer: rpc.leadership_transfer_from.is_some(),
        };

        let mut client = self.control()?;
        let response = client.vote(self.transport.request(self.id, &self.member, message));
        let response = with_timeout(RPC_TIMEOUT, response).await;
        let observed = &self.transport.observed;
        let response = response
            .inspect_err(|status| observed.removals.inspect(status))
            .map_err(unreachable)?;
        let vote = vote_from_wire(response.vote).map_err(unreachable)?;
        let last = response.last.map(id_from_wire);

        // If the two logs differ, a majority was rolled back, and neither member knows which log that majority has. So
        // neither stops here. Whichever leader is elected will stop the member whose log contradicts its own.
        if observed.commit_guard.differs(last, response.last_digest) {
            tracing::warn!(
                "the vote of {} does not count: its log has other entries under the same ids",
                self.member.name
            );
            return Ok(VoteResponse::new(vote, last, false));
        }
        Ok(VoteResponse::new(vote, last, response.granted))
    }
}

/// Runs a call with a deadline.
pub(crate) async fn with_timeout<T>(
    timeout: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(timeout, call).await {
        Ok(response) => response.map(tonic::Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded(format!("no response within {timeout:?}"))),
    }
}

impl NetBackoff<TypeConfig> for Peer {
    /// The backoff of [`NodeConfig`] applies.
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetStreamAppend<TypeConfig> for Peer {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResponses<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let reporter = self.reporter();
            if reporter.carries_entries && reporter.observed.has_reverted(self.id) {
                tokio::time::sleep(REVERTED_PAUSE).await;
            }

            let stream = self
                .take_or_open_stream()
                .await
                .inspect_err(|reason| reporter.record_failure(reason))
                .map_err(unreachable)?;
            let responses: AppendResponses<'s> =
                Box::pin(AppendSession::new(&mut self.stream, stream, input, reporter));
            Ok(responses)
        })
    }
}

impl NetVote<TypeConfig> for Peer {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(rpc, ElectionPhase::Vote).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(rpc, ElectionPhase::PreVote).await
    }
}

impl NetSnapshot<TypeConfig> for Peer {
    type SnapshotData = Arc<SnapshotDir>;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Arc<SnapshotDir>>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.transport
            .observed
            .announcements
            .admit_by_id(self.id)
            .map_err(unreachable)?;
        let member = self.transport.addresses.locate(self.id, &self.member);
        let client = self
            .transport
            .connector
            .snapshot_channel(self.id, &member)
            .map(bulk_client)
            .map_err(unreachable)?;

        let envelope = self.transport.request(self.id, &self.member, ());
        let files = snapshot.snapshot.files().map_err(unreachable)?;
        let to = (Direction::Sending, self.id, member.name.as_str());
        let last = snapshot.meta.last_log_id;
        let last_index = last.map_or(0, |id| id.index);
        let bytes = files.iter().map(|file| file.size_bytes).sum();
        let attempt = self.transport.observed.transfers.attempt(to, last_index, bytes);

        let dir = snapshot.snapshot;
        let outgoing = super::snapshot::OutgoingSnapshot { vote, meta: snapshot.meta, files, dir: dir.clone() };
        let sent = tokio::select! {
            sent = super::snapshot::send(client, envelope, outgoing, attempt.clone()) => sent,
            () = self.heartbeats_stop() => Err(Status::unavailable("it does not respond to heartbeats")),
            closed = cancel => return Err(StreamingError::Closed(closed)),
        };
        let response = sent.and_then(|state| vote_from_wire(Some(state)).map_err(|e| Status::internal(e.to_string())));

        match response {
            Ok(response) => {
                // A higher vote means that the snapshot was rejected. The Raft core handles the step-down.
                if response <= vote {
                    attempt.succeed();
                }
                Ok(SnapshotResponse::new(response))
            }
            Err(status) => {
                attempt.fail(status.message());
                self.reporter().record_failure(status.message());

                // If the peer has found the snapshot corrupt, the cause may be this member's own disk.
                if status.code() == tonic::Code::DataLoss
                    && let Some(verifier) = self.transport.verifier.clone()
                {
                    let verify = move || verifier.verify_rejected(dir.path(), last.map(Into::into), &|| dir.discard());
                    let _ = crate::threads::spawn_blocking(verify).await;
                }
                Err(unreachable(status).into())
            }
        }
    }
}

impl NetTransferLeader<TypeConfig> for Peer {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = v1::TransferLeaderRequest {
            from: Some(vote_to_wire(*req.from_leader())),
            to: *req.to_node_id(),
            last: req.last_log_id().copied().map(id_to_wire),
            reason: self.transport.observed.elections.transfer_reason(),
        };

        let mut client = self.control()?;
        let response = client.transfer_leader(self.transport.request(self.id, &self.member, message));
        let response = with_timeout(RPC_TIMEOUT, response).await.map_err(unreachable)?;
        if response.accepted {
            Ok(Ok(()))
        } else {
            Err(unreachable(response.reason))
        }
    }
}

type AppendResponses<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;
