//! The `Store` service, which front-ends call. The methods are implemented in the sibling modules.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use kuorum_proto::release::Release;
use kuorum_proto::v1::session_response::{Addresses, Members};
use kuorum_proto::v1::store_server::Store as StoreApi;
use kuorum_proto::v1::{
    EventBatch, HistoryRequest, Leader, RangeRequest, RangeResponse, SessionRequest, SessionResponse, WriteRequest,
    WriteResponse,
};
use kuorum_raft::Node;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::backup::Backups;
use super::clock_skew::ClockSkew;
use super::front_ends::FrontEnds;
use super::inspect::RecentRevisions;
use super::status::from_read;
use super::write::{Arrivals, Forwarder, Peering};
use super::{changes, range, session, write};
use crate::consensus::{Fences, Proposer};
use crate::history::History;
use crate::machine::Store;
use crate::mvcc::{Alarm, PrefixEnds};
use crate::tenant::PrefixRestriction;
use crate::tls::Role;
use crate::transport::access::require_role;

/// Maximum concurrent reads of ranges and past events by the callers that are not confined. Each holds a thread and an
/// engine view; further reads wait.
const READS_MAX: usize = 8;

type Responses<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The `Store` service's state. Cheap to clone.
#[derive(Clone)]
pub struct StoreService {
    pub(super) node: Arc<Node>,
    pub(super) store: Arc<Store>,
    pub(super) fences: Fences,
    pub(super) proposer: Proposer,
    pub(super) history: History,
    pub(super) member_id: u64,
    pub(super) peering: Peering,
    pub(super) request_bytes_max: u64,
    pub(super) reads: Arc<Semaphore>,
    pub(crate) front_ends: FrontEnds,
    pub(crate) backups: Backups,
    pub(crate) clock_skew: ClockSkew,
    pub(super) recent_revisions: RecentRevisions,
    /// See [`changes::watch`].
    pub(super) changes: watch::Receiver<()>,
    /// Ends sessions and write streams, which have no end of their own.
    pub(super) stop: CancellationToken,
}

impl StoreService {
    pub fn new(
        node: Arc<Node>,
        store: Arc<Store>,
        fences: Fences,
        proposer: Proposer,
        history: History,
        peering: Peering,
        stop: CancellationToken,
    ) -> Self {
        let changes = changes::watch(node.clone(), &store, history.clone());
        let recent_revisions = RecentRevisions::start(&store, &stop);
        Self {
            member_id: node.id(),
            node,
            store,
            fences,
            proposer,
            history,
            peering,
            request_bytes_max: kuorum_proto::DEFAULT_REQUEST_BYTES_MAX,
            reads: Arc::new(Semaphore::new(READS_MAX)),
            front_ends: FrontEnds::default(),
            backups: Backups::default(),
            clock_skew: ClockSkew::default(),
            recent_revisions,
            changes,
            stop,
        }
    }

    /// Sets the limit that sessions announce. Front-ends enforce it, because it applies to an object's size in
    /// protobuf.
    #[must_use]
    pub fn with_request_limit(self, request_bytes_max: u64) -> Self {
        Self { request_bytes_max, ..self }
    }

    /// Checks that the caller has one of `roles` and that this member is not corrupt. Returns the keys that it may use.
    ///
    /// # Errors
    /// PERMISSION_DENIED, or DATA_LOSS while this member has a CORRUPT alarm.
    pub(super) fn check_access<T>(&self, request: &Request<T>, roles: &[Role]) -> Result<PrefixRestriction, Status> {
        require_role(request, roles)?;
        if Alarm::is_corrupt(&self.store.alarms().borrow(), self.member_id) {
            return Err(corrupt_status());
        }
        Ok(PrefixRestriction::of(request))
    }

    /// Returns the ends that a read must respect. Call it once this member has the revisions that are to be read.
    ///
    /// # Errors
    /// UNAVAILABLE, if a confined caller has just connected and this member cannot confirm that it is up to date.
    pub(super) async fn prefix_ends(&self, restriction: &PrefixRestriction) -> Result<Arc<PrefixEnds>, Status> {
        if let Some(tenant) = restriction.tenant() {
            tenant.fence_new_connections(self.fences.read()).await.map_err(from_read)?;
        }
        Ok(self.store.prefix_ends())
    }

    /// Resolves when a CORRUPT alarm is raised for this member.
    pub(super) async fn corruption_detected(&self) {
        let mut alarms = self.store.alarms();
        if alarms
            .wait_for(|alarms| Alarm::is_corrupt(alarms, self.member_id))
            .await
            .is_err()
        {
            // The store is being dropped, which ends everything by itself.
            std::future::pending::<()>().await;
        }
    }

    /// Returns the known leader, with id 0 if there is none.
    pub(super) fn leader(&self) -> Leader {
        let status = self.node.status();
        let status = status.borrow();
        let leader = status
            .leader
            .and_then(|id| status.membership.membership.members.get_key_value(&id));
        leader.map_or_else(Leader::default, |(id, member)| Leader {
            member_id: *id,
            client_urls: member.client_urls.clone(),
            term: status.term,
        })
    }

    /// Returns the addresses of all members.
    pub(super) fn members(&self) -> Members {
        let stored = self.node.status().borrow().membership.clone();
        let members = stored.membership.members.values();
        Members {
            members: members
                .map(|member| Addresses { client_urls: member.client_urls.clone() })
                .collect(),
        }
    }
}

/// Returns the error that a member with a CORRUPT alarm responds with.
pub(super) fn corrupt_status() -> Status {
    Status::data_loss("alarm CORRUPT: the data of this member differs from the others'")
}

#[tonic::async_trait]
impl StoreApi for StoreService {
    type SessionStream = Responses<SessionResponse>;
    type WriteStream = Responses<WriteResponse>;
    type RangeStream = Responses<RangeResponse>;
    type HistoryStream = Responses<EventBatch>;

    async fn session(
        &self,
        request: Request<Streaming<SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let restriction = self.check_access(&request, &[Role::FrontEnd, Role::Confined])?;
        let front_end = self.front_ends.register(&request);
        let mut response = Response::new(session::serve(self.clone(), front_end, restriction, request.into_inner()));
        Release::current().announce(response.metadata_mut());
        Ok(response)
    }

    async fn write(&self, request: Request<Streaming<WriteRequest>>) -> Result<Response<Self::WriteStream>, Status> {
        let restriction = self.check_access(&request, &[Role::FrontEnd, Role::Confined])?;
        if let Some(forwarder) = Forwarder::for_request(self, &request) {
            return Ok(forwarder.serve(request).await);
        }
        let arrivals = Arrivals::of(&request);
        Ok(write::serve(self.clone(), restriction, arrivals, request.into_inner().boxed()))
    }

    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<Self::RangeStream>, Status> {
        let restriction = self.check_access(&request, &[Role::FrontEnd, Role::Confined, Role::Operator])?;
        Ok(Response::new(range::serve_range(self.clone(), &restriction, request.into_inner()).await?))
    }

    async fn history(&self, request: Request<HistoryRequest>) -> Result<Response<Self::HistoryStream>, Status> {
        let restriction = self.check_access(&request, &[Role::FrontEnd, Role::Confined, Role::Operator])?;
        Ok(Response::new(range::serve_past_events(self.clone(), &restriction, request.into_inner()).await?))
    }
}
