//! etcd's `Cluster` service: the member list and its changes.

use std::time::Duration;

use kuorum_etcd::api::{
    self, MemberAddRequest, MemberAddResponse, MemberIdRequest, MemberListRequest, MemberListResponse,
    MemberUpdateRequest,
};
use kuorum_proto::v1;
use kuorum_proto::v1::cluster_server::Cluster as _;
use kuorum_raft::ports::NO_DIRECTORY;
use tonic::{Code, Request, Response, Status};

use super::{EtcdService, READERS, at_leader, errors};
use crate::service::cluster::{OPERATOR, members_to_wire};
use crate::service::status::from_mvcc;

/// How long a list that need not be linearizable waits to become so. Shorter than kubeadm's timeout of a call.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);

type ListResult = Result<Response<MemberListResponse>, Status>;

#[tonic::async_trait]
impl api::cluster_server::Cluster for EtcdService {
    async fn member_list(&self, request: Request<MemberListRequest>) -> ListResult {
        let (_, request) = self.admit(request, READERS)?;
        match (request.linearizable, self.has_leader()) {
            (true, true) => self.fence().await?,
            // The client then tries its other endpoints in time. A removed member never has a leader again.
            (true, false) => return Err(errors::no_leader()),
            // Clients before 3.5 cannot ask for a linearizable list, and expect to see their change in it.
            (false, true) => drop(tokio::time::timeout(CATCH_UP_WAIT, self.fence()).await),
            (false, false) => {}
        }

        match self.applied_members()? {
            members if members.is_empty() => Err(errors::no_leader()),
            members => self.list(members),
        }
    }

    async fn member_add(&self, request: Request<MemberAddRequest>) -> Result<Response<MemberAddResponse>, Status> {
        let (caller, MemberAddRequest { peer_urls, is_learner }) = self.admit(request, OPERATOR)?;
        let add = v1::MemberAddRequest { peer_urls, learner: is_learner, ..Default::default() };
        let added = at_leader(|| self.cluster.member_add(caller.request(add.clone()))).await;
        let added = added.map_err(|status| match status.code() {
            Code::AlreadyExists => errors::peer_url_exists(),
            _ => to_etcd(status),
        })?;
        let members: Vec<_> = added.members.into_iter().map(member_to_etcd).collect();
        let member = members.iter().find(|member| member.peer_urls == add.peer_urls).cloned();
        Ok(Response::new(MemberAddResponse { header: self.header(), member, members }))
    }

    async fn member_promote(&self, request: Request<MemberIdRequest>) -> ListResult {
        let (caller, MemberIdRequest { id }) = self.admit(request, OPERATOR)?;
        let promoted = at_leader(|| self.cluster.member_promote(caller.request(v1::MemberIdRequest { id }))).await;
        let promoted = promoted.map_err(|status| match status.code() {
            Code::AlreadyExists => errors::not_a_learner(),
            Code::FailedPrecondition => errors::learner_not_ready(),
            _ => to_etcd(status),
        })?;
        self.list(promoted.members)
    }

    async fn member_update(&self, request: Request<MemberUpdateRequest>) -> ListResult {
        let (caller, MemberUpdateRequest { id, peer_urls }) = self.admit(request, OPERATOR)?;
        self.fence().await?;
        let (mut matching, others): (Vec<_>, Vec<_>) = self.applied_members()?.into_iter().partition(|m| m.id == id);
        let member = matching.pop().ok_or_else(errors::member_not_found)?;

        // kuorum's own call permits this, because members that swap their addresses publish them one after the other.
        let is_taken = |url: &String| others.iter().any(|other| other.peer_urls.contains(url));
        if peer_urls.iter().any(is_taken) {
            return Err(errors::peer_url_exists());
        }

        let member = v1::Member { peer_urls, ..member };
        let updated = at_leader(|| self.cluster.member_update(caller.request(member.clone()))).await;
        self.list(updated.map_err(to_etcd)?.members)
    }

    async fn member_remove(&self, request: Request<MemberIdRequest>) -> ListResult {
        let (caller, MemberIdRequest { id }) = self.admit(request, OPERATOR)?;
        let removed = at_leader(|| self.cluster.member_remove(caller.request(v1::MemberIdRequest { id }))).await;
        self.list(removed.map_err(to_etcd)?.members)
    }
}

impl EtcdService {
    pub(super) fn applied_members(&self) -> Result<Vec<v1::Member>, Status> {
        Ok(members_to_wire(&self.cluster.store.membership().map_err(from_mvcc)?))
    }

    fn list(&self, members: Vec<v1::Member>) -> ListResult {
        let members = members.into_iter().map(member_to_etcd).collect();
        Ok(Response::new(MemberListResponse { header: self.header(), members }))
    }
}

/// etcd's tools recognize a member that has not started by its empty name.
fn member_to_etcd(member: v1::Member) -> api::Member {
    let v1::Member { id, name, peer_urls, client_urls, learner, directory_id } = member;
    let (name, client_urls) = if directory_id == NO_DIRECTORY {
        Default::default()
    } else {
        (name, client_urls)
    };
    api::Member { id, name, peer_urls, client_urls, is_learner: learner }
}

/// Other errors keep kuorum's text, which names the members that are in the way.
fn to_etcd(status: Status) -> Status {
    match status.code() {
        Code::NotFound => errors::member_not_found(),
        Code::InvalidArgument => errors::bad_urls(),
        _ => status,
    }
}
