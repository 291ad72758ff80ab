//! Both ends of a write stream that a follower forwards to the leader, over the peer network.
//!
//! The follower decides nothing. The leader sees the front-end's own client id, sequence numbers, position and prefix,
//! and treats the stream like a direct one. It never forwards it again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use kuorum_proto::MESSAGE_BYTES_MAX;
use kuorum_proto::error::failure_reason;
use kuorum_proto::forwarding::{FORWARD_KEY, PREFIX_KEY, REFUSED_KEY};
use kuorum_proto::v1::forwarding_client::ForwardingClient;
use kuorum_proto::v1::forwarding_server::Forwarding;
use kuorum_proto::v1::{self, ForwardedWrite, WriteRequest, WriteResponse};
use kuorum_raft::Leader;
use kuorum_raft::network::header;
use kuorum_raft::ports::Connector;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};

use super::{Arrivals, disconnected, refuse, shutting_down};
use crate::service::StoreService;
use crate::service::range::{Responses, Sender};
use crate::tenant::PrefixRestriction;
use crate::tls::{Identity, Role};
use crate::transport::access::{is_raft_message, metadata_number};
use crate::transport::connect::PeerConnector;

/// How long the leader may take to accept a stream. Until then nothing is sent, so a failure is a definite one.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// How this member reaches its peers, and recognizes them.
#[derive(Clone)]
pub struct Peering {
    pub connector: Arc<PeerConnector>,
    pub cluster_id: u64,
}

/// The follower's end.
pub struct Forwarder {
    service: StoreService,
    restriction: PrefixRestriction,
    leader: Leader,
}

impl Forwarder {
    /// Returns `None` unless the front-end allows forwarding, and another member is known to lead.
    pub fn for_request<T>(service: &StoreService, request: &Request<T>) -> Option<Self> {
        if !request.metadata().contains_key(FORWARD_KEY) {
            return None;
        }

        let status = service.node.status().borrow().clone();
        let id = status.leader.filter(|id| *id != service.member_id)?;
        let leader = Leader {
            id,
            member: status.membership.membership.members.get(&id)?.clone(),
        };
        Some(Self {
            service: service.clone(),
            restriction: PrefixRestriction::of(request),
            leader,
        })
    }

    /// Responds once the leader has accepted the stream, so that a front-end knows that the whole path works.
    pub async fn serve(self, request: Request<Streaming<WriteRequest>>) -> Response<Responses<WriteResponse>> {
        let (to_leader, queued) = mpsc::channel(1);
        let opened = tokio::select! {
            biased;
            opened = tokio::time::timeout(OPEN_TIMEOUT, self.open(queued)) => {
                opened.unwrap_or_else(|_| Err(Status::unavailable(format!("no response within {OPEN_TIMEOUT:?}"))))
            }
            interruption = self.interrupted() => Err(interruption),
        };
        let from_leader = match opened {
            Ok(from_leader) => from_leader,
            Err(status) => {
                tracing::debug!("{}", self.explain(&status));
                return refuse(self.refusal(&status));
            }
        };
        tracing::debug!(leader = self.leader.member.name, "forwarding a front-end's writes");

        let (responses, receiver) = self.restriction.channel(super::MESSAGES_AHEAD);
        let mut response = Response::new(Arrivals::of(&request).report_in(receiver, || false));
        response.metadata_mut().insert(FORWARD_KEY, MetadataValue::from(1));
        kuorum_raft::threads::spawn(async move {
            let ended = tokio::select! {
                biased;
                ended = self.relay_responses(from_leader, &responses) => ended,
                Err(status) = self.relay_requests(request.into_inner(), to_leader) => Err(status),
                interruption = self.interrupted() => Err(interruption),
                () = responses.closed() => Ok(()),
            };
            if let Err(status) = ended {
                tracing::debug!(reason = status.message(), "forwarding has ended");
                let _ = responses.send(Err(status)).await;
            }
        });
        response
    }

    /// Each stream has a connection of its own, so that none is blocked by the flow control of another tenant's.
    async fn open(&self, queued: mpsc::Receiver<ForwardedWrite>) -> Result<Streaming<WriteResponse>, Status> {
        let Peering { connector, cluster_id } = &self.service.peering;
        let mut request = Request::new(ReceiverStream::new(queued));
        let metadata = request.metadata_mut();
        metadata.insert(header::CLUSTER, MetadataValue::from(*cluster_id));
        metadata.insert(header::FROM, MetadataValue::from(self.service.member_id));
        if let Some(prefix) = self.restriction.prefix() {
            metadata.insert_bin(PREFIX_KEY, MetadataValue::from_bytes(prefix.as_bytes()));
        }

        let channel = connector.channel(self.leader.id, &self.leader.member)?;
        let mut client = ForwardingClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let response = client.forward(request).await?;
        if response.metadata().contains_key(REFUSED_KEY) {
            return Err(Status::unavailable("it has lost its quorum or its leadership"));
        }
        Ok(response.into_inner())
    }

    /// Names no leader, so that the front-end tries this member again.
    fn refusal(&self, status: &Status) -> WriteResponse {
        let history = Some(self.service.history.identity());
        WriteResponse {
            not_leader: Some(v1::Leader::default()),
            history,
            reason: self.explain(status),
            ..WriteResponse::default()
        }
    }

    fn explain(&self, status: &Status) -> String {
        format!("a follower cannot forward to the leader {}: {}", self.leader.member.name, failure_reason(status))
    }

    /// Resolves when this member stops, or no longer follows the leader. A frozen leader closes no connection.
    async fn interrupted(&self) -> Status {
        let mut changes = self.service.changes.clone();
        let replaced = changes.wait_for(|()| self.service.node.status().borrow().leader != Some(self.leader.id));
        match self.service.stop.run_until_cancelled(replaced).await {
            Some(Ok(_)) => Status::unavailable(format!("{} is no longer the leader", self.leader.member.name)),
            _ => shutting_down(),
        }
    }

    async fn relay_requests(
        &self,
        mut requests: Streaming<WriteRequest>,
        to_leader: mpsc::Sender<ForwardedWrite>,
    ) -> Result<(), Status> {
        while let Some(request) = requests.message().await? {
            // A forwarded request is encoded and buffered as a response is, so it counts as one against the tenant.
            self.restriction.reserve_response(&request)?;
            if to_leader.send(ForwardedWrite::new(&request)).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    async fn relay_responses(
        &self,
        mut from_leader: Streaming<WriteResponse>,
        responses: &Sender<WriteResponse>,
    ) -> Result<(), Status> {
        let explain = |status: Status| Status::new(status.code(), self.explain(&status));
        while let Some(mut response) = from_leader.message().await.map_err(explain)? {
            // This member is about to learn of the next leader, and the front-end may be unable to reach that one.
            if let Some(leader) = &mut response.not_leader {
                *leader = v1::Leader::default();
            }
            self.restriction.reserve_response(&response)?;
            responses.send(Ok(response)).await.map_err(|_| disconnected())?;
        }
        Ok(())
    }
}

/// The leader's end. [`crate::tenant::limit_calls`] has given the call the prefix and the limits of its front-end.
#[tonic::async_trait]
impl Forwarding for StoreService {
    type ForwardStream = Responses<WriteResponse>;

    async fn forward(
        &self,
        request: Request<Streaming<ForwardedWrite>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let restriction = self.check_access(&request, &[Role::Peer])?;
        if !is_from_member(self, &request) {
            return Err(Status::permission_denied("the sender is not a member of this cluster"));
        }

        let arrivals = Arrivals::of(&request);
        let caller = restriction.clone();
        let requests = request.into_inner().map(move |forwarded| {
            let forwarded = forwarded?;
            caller.reserve_request(forwarded.request.len())?;
            forwarded.into_request()
        });
        Ok(super::serve(self.clone(), restriction, arrivals, requests.boxed()))
    }
}

/// Returns whether a current member has sent `request`.
fn is_from_member<T>(service: &StoreService, request: &Request<T>) -> bool {
    let stored = service.node.status().borrow().membership.clone();
    let member = metadata_number(request, header::FROM).and_then(|id| stored.membership.members.get(&id));
    let (Some(member), Some(identity)) = (member, request.extensions().get::<Identity>()) else {
        return false;
    };

    // Only a certificate with the role of a peer names a member. The other callers that get here may act as any.
    let may_act_as_member = identity.role != Some(Role::Peer) || identity.name == member.name;
    may_act_as_member && is_raft_message(request, service.peering.cluster_id)
}
