//! The `Bootstrap` service of a cluster member, which decides whether a member without data may use an id. An id is
//! bound to one data directory permanently, because another directory would lack that member's votes and writes.

use std::time::Duration;

use kuorum_proto::v1::bootstrap_client::BootstrapClient;
use kuorum_proto::v1::bootstrap_server::Bootstrap;
use kuorum_proto::v1::meet_response::Place;
use kuorum_proto::v1::{Founder, MeetRequest, MeetResponse};
use kuorum_raft::Leader;
use kuorum_raft::ports::{Connector, Member, Membership, NO_DIRECTORY, NodeId, StoredMembership};
use tonic::{Request, Response, Status};

use super::cluster::{ClusterService, FORWARDED_KEY, Unhandled, forwarded};
use super::status::{leadership_changing, no_leader};
use crate::tls::{Identity, Role};
use crate::transport::access::require_role;

/// Timeout for forwarding to the leader. Shorter than the caller's own timeout.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether another member forwarded this request.
pub fn is_forwarded<T>(request: &Request<T>) -> bool {
    request.metadata().contains_key(FORWARDED_KEY)
}

/// Checks that the caller is a peer of this cluster and is asking about itself.
///
/// # Errors
/// PERMISSION_DENIED.
pub fn authorize_meet(request: &Request<MeetRequest>, is_of_this_cluster: bool) -> Result<(), Status> {
    require_role(request, &[Role::Peer])?;
    let message = request.get_ref();
    if !is_of_this_cluster {
        return Err(Status::permission_denied("the member belongs to another cluster (--initial-cluster-token)"));
    }

    let founder = message
        .founder
        .as_ref()
        .filter(|founder| !founder.name.is_empty() && ![0, NO_DIRECTORY].contains(&founder.directory_id));
    let Some(Founder { name, .. }) = founder else {
        return Err(Status::invalid_argument("a member name and a data directory id are required"));
    };

    match request.extensions().get::<Identity>() {
        // A forwarding member asks on behalf of another.
        Some(Identity { role: Some(Role::Peer), name: certificate_name, .. })
            if certificate_name != name && !is_forwarded(request) =>
        {
            Err(Status::permission_denied(format!(
                "certificate name {certificate_name:?} does not match member {name:?}"
            )))
        }
        _ => Ok(()),
    }
}

#[tonic::async_trait]
impl Bootstrap for ClusterService {
    async fn meet(&self, request: Request<MeetRequest>) -> Result<Response<MeetResponse>, Status> {
        authorize_meet(&request, self.is_of_this_cluster(request.get_ref()))?;
        self.admit_level(request.get_ref().supported_feature_level)?;

        // Forward to the leader, which has the newest membership. Respond locally if the leader does not respond, or if
        // the caller is the former leader and has lost its data.
        if !is_forwarded(&request)
            && let Some(leader) = self.node.leader()
            && leader.id != self.identity.member_id
            && request
                .get_ref()
                .founder
                .as_ref()
                .is_some_and(|founder| founder.name != leader.member.name)
            && let Ok(response) = self.forward_to_leader(&leader, request.get_ref().clone()).await
        {
            return Ok(response);
        }

        let MeetRequest { founder, peer_urls, .. } = request.into_inner();
        match self.resolve_member(founder.unwrap_or_default(), &peer_urls).await {
            Ok(response) => Ok(Response::new(MeetResponse { cluster_id: self.identity.cluster_id, ..response })),
            Err(Unhandled::Fail(status)) => Err(status),
            Err(Unhandled::Forward(_)) => Err(leadership_changing()),
        }
    }
}

impl ClusterService {
    /// A member that was added without a name needs no cluster token, as in etcd: `etcdctl member add` prints none. It
    /// asks again if it stops before it has stored the response, and is then known by its directory.
    fn is_of_this_cluster(&self, message: &MeetRequest) -> bool {
        let membership = self.membership();
        let is_caller = |member: &Member| {
            message
                .founder
                .as_ref()
                .is_some_and(|founder| founder.directory_id == member.directory_id)
                && member.has_peer_url(&message.peer_urls)
        };
        message.cluster_id == self.identity.cluster_id
            || find_nameless(&membership, &message.peer_urls).is_some()
            || membership.members.values().any(is_caller)
    }

    async fn forward_to_leader(&self, leader: &Leader, message: MeetRequest) -> Result<Response<MeetResponse>, Status> {
        let channel = self.connector.channel(leader.id, &leader.member);
        let mut client = BootstrapClient::new(channel.map_err(|e| Status::unavailable(e.to_string()))?);
        let response = tokio::time::timeout(LEADER_TIMEOUT, client.meet(forwarded(message))).await;
        response.unwrap_or_else(|_| Err(Status::unavailable("the leader is not responding")))
    }

    /// Responds from the local membership. Without a leader, existing bindings are reported but no new id is bound.
    async fn resolve_member(&self, founder: Founder, peer_urls: &[String]) -> Result<MeetResponse, Unhandled> {
        let stored = self.node.status().borrow().membership.clone();
        let members = &stored.membership.members;
        if members.is_empty() {
            return Err(Status::unavailable("this member has no data yet").into());
        }

        let response = |place: Place, member_id| MeetResponse { place: place as i32, member_id, ..Default::default() };
        let named = members.iter().find(|(_, member)| member.name == founder.name);
        match named.or_else(|| find_nameless(&stored.membership, peer_urls)) {
            Some((id, member)) if member.directory_id == founder.directory_id => Ok(assigned_response(*id, &stored)),
            Some((id, member)) if is_unbound(member) => {
                let Founder { name, directory_id, client_urls } = founder;
                let member = Member { name, directory_id, client_urls, ..member.clone() };
                self.node.update_member(*id, member).await?;
                Ok(response(Place::Yours, *id))
            }
            Some((id, _)) => Ok(response(Place::Taken, *id)),
            None if self.node.is_leader() => Ok(response(Place::None, 0)),
            None => Err(no_leader().into()),
        }
    }
}

fn find_nameless<'a>(membership: &'a Membership, peer_urls: &[String]) -> Option<(&'a NodeId, &'a Member)> {
    membership
        .members
        .iter()
        .find(|(id, member)| member.is_nameless(**id) && member.has_peer_url(peer_urls))
}

/// Returns whether the member's id is not bound to a directory. For members that predate directory ids, published
/// client URLs show that the member has started.
fn is_unbound(member: &Member) -> bool {
    member.directory_id == NO_DIRECTORY || (member.directory_id == 0 && member.client_urls.is_empty())
}

/// Builds the response that assigns `member_id`. While the initial membership is in effect it includes the founders, so
/// that the member can recreate it if no other member has it.
fn assigned_response(member_id: NodeId, stored: &StoredMembership) -> MeetResponse {
    let is_first = stored.log_id.is_some_and(|id| id.index == 0);
    let founder = |member: &Member| Founder {
        name: member.name.clone(),
        directory_id: member.directory_id,
        client_urls: member.client_urls.clone(),
    };
    let founders = if is_first {
        stored.membership.members.values().map(founder).collect()
    } else {
        Vec::new()
    };
    MeetResponse {
        place: Place::Yours as i32,
        member_id,
        founders,
        ..Default::default()
    }
}
