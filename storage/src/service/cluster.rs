//! The `Cluster` service: status and administration, for operators on the client listener and for members on the peer
//! listener. Leader-only requests are forwarded to the leader, at most once.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::cluster_server::Cluster;
use kuorum_proto::v1::{self, command};
use kuorum_raft::ports::{Connector, LogRead, Member, Membership, NO_DIRECTORY, NodeId};
use kuorum_raft::{AdminError, Leader, Node, ProposeError};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::backup::Backups;
use super::bootstrap::is_forwarded;
use super::clock_skew::ClockSkew;
use super::feature_level::UNCONFINED_ONLY;
use super::front_ends::FrontEnds;
use super::progress::election_to_wire;
use super::reports::Reports;
use super::slowness::Slowness;
use super::status::{NO_LEADER, from_admin, from_join, from_mvcc, from_propose, from_read, leadership_changing};
use super::store::corrupt_status;
use crate::config::{Address, Retention};
use crate::consensus::requirement::NAMELESS_MEMBER_LEVEL;
use crate::consensus::{Fences, propose};
use crate::engine::data_dir::Identity;
use crate::history::{History, LeftoverCheck, Refusal};
use crate::machine::Store;
use crate::mvcc::{Alarm, CommandResult};
use crate::tenant::PrefixRestriction;
use crate::timing::wall_clock_ms;
use crate::tls::{Certificates, Identity as TlsIdentity, Role};
use crate::transport::access::require_role;
use crate::transport::connect::PeerConnector;

/// Metadata key that marks a forwarded request. Prevents a loop between two members that each consider the other the
/// leader.
pub(super) const FORWARDED_KEY: &str = "kuorum-passed-on";
/// How long `HashKv` waits for this member to apply the requested revision.
const HASH_WAIT: Duration = Duration::from_secs(5);
/// How long a request waits for the feature level that a new cluster commits right after its first election.
const LEVEL_WAIT: Duration = Duration::from_secs(1);
/// Maximum members, including learners. More than seven voters only slow down writes.
const MEMBERS_MAX: usize = 15;

/// The `Cluster` service's state. Cheap to clone.
#[derive(Clone)]
pub struct ClusterService {
    pub node: Arc<Node>,
    pub store: Arc<Store>,
    pub log: Arc<dyn LogRead>,
    pub fences: Fences,
    pub history: History,
    pub leftovers: Arc<LeftoverCheck>,
    pub connector: Arc<PeerConnector>,
    pub identity: Identity,
    pub quota_bytes: u64,
    pub retention: Retention,
    /// Where snapshots are built for sending.
    pub saves: std::path::PathBuf,
    pub front_ends: FrontEnds,
    pub backups: Backups,
    pub clock_skew: ClockSkew,
    pub slowness: Slowness,
    pub reports: Reports,
    /// `None` if the program that runs this member cannot change its log level.
    pub set_verbosity: Option<fn(u32)>,
    pub certificates: Certificates,
    /// Held while the database is rewritten.
    pub defragmenting: Arc<tokio::sync::Mutex<()>>,
}

pub(super) const OPERATOR: &[Role] = &[Role::Operator, Role::Peer];

/// Why a request was not handled locally: it must be forwarded to the leader, or it failed.
pub(super) enum Unhandled {
    Forward(Leader),
    Fail(Status),
}

impl From<AdminError> for Unhandled {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::NotLeader(Some(leader)) => Self::Forward(leader),
            error => Self::Fail(from_admin(error)),
        }
    }
}

impl From<ProposeError> for Unhandled {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader(Some(leader)) => Self::Forward(leader),
            error => Self::Fail(from_propose(error)),
        }
    }
}

impl From<Status> for Unhandled {
    fn from(status: Status) -> Self {
        Self::Fail(status)
    }
}

impl ClusterService {
    pub(super) fn membership(&self) -> Membership {
        self.node.status().borrow().membership.membership.clone()
    }

    fn members(&self) -> v1::MemberListResponse {
        v1::MemberListResponse { members: members_to_wire(&self.membership()) }
    }

    /// Returns a client for the leader's peer listener. Fails if the request was already forwarded.
    fn leader_client(&self, leader: &Leader, forwarded: bool) -> Result<ClusterClient<Channel>, Status> {
        if forwarded {
            return Err(leadership_changing());
        }
        let channel = self.connector.channel(leader.id, &leader.member);
        Ok(ClusterClient::new(channel.map_err(|e| Status::unavailable(e.to_string()))?))
    }

    pub(super) async fn local_status(&self) -> v1::StatusResponse {
        self.local_status_with(NO_LEADER).await
    }

    /// Reports a missing leader with the text `no_leader`, because etcd's tools expect their own.
    pub(super) async fn local_status_with(&self, no_leader: &str) -> v1::StatusResponse {
        let status = self.node.status().borrow().clone();
        let progress = self.store.hub().current_progress();
        let counters = self.store.counters();
        let store = self.store.clone();
        let size = kuorum_raft::threads::spawn_blocking(move || store.size_bytes())
            .await
            .unwrap_or_default();

        let membership = &status.membership.membership;
        let id = self.identity.member_id;
        let mut errors = self.certificates.problems();
        if let Some(reason) = self.node.fatal().borrow().clone() {
            errors.push(reason);
        }

        if status.leader.is_none() {
            errors.push(no_leader.to_string());
            errors.extend(self.leftovers.problem().map(str::to_owned));
        }
        if counters.history.is_unstarted_restore() {
            errors.push(Refusal::UnstartedRestore.to_string());
        }

        let mut response = v1::StatusResponse {
            history: Some(self.history.identity_of(counters.history)),
            member: Some(match membership.members.get(&id) {
                Some(member) => member_to_wire(id, member, !membership.is_voter(id)),
                None => v1::Member {
                    id,
                    name: self.identity.name.clone(),
                    learner: true,
                    ..Default::default()
                },
            }),
            version: env!("CARGO_PKG_VERSION").to_string(),
            leader_id: status.leader.unwrap_or(0),
            term: status.term,
            last_log_index: status.last_log_index.unwrap_or(0),
            applied_index: progress.applied_index,
            revision: progress.revision,
            compact_revision: progress.compact_revision,
            db_size_bytes: size,
            db_in_use_bytes: counters.used_bytes,
            live_bytes: counters.live_bytes,
            live_keys: counters.live_keys,
            quota_bytes: self.quota_bytes,
            retention_ms: match self.retention {
                Retention::Period(period) => period.as_millis() as u64,
                Retention::Revisions(_) => 0,
            },
            alarms: counters.alarms.iter().map(|a| format!("{}:{}", a.member_id, a.kind)).collect(),
            errors,
            certificates: self.certificates.to_wire(),
            failed_reloads: kuorum_platform::reloading::failures(),
            backups: self.backups.list(),
            wall_time_ms: wall_clock_ms(),
            clock_skew_ms: self.clock_skew.get().ms,
            diagnosis: Some(v1::Diagnosis {
                warnings: self.slowness.warnings(),
                elections: self.node.elections().into_iter().map(election_to_wire).collect(),
                reports: Vec::new(),
            }),
            ..Default::default()
        };

        super::progress::fill_status(&self.node, &mut response);
        self.fill_releases(&mut response);
        response
    }

    async fn add(&self, request: &v1::MemberAddRequest) -> Result<v1::MemberListResponse, Unhandled> {
        check_peer_urls(&request.peer_urls)?;
        if request.name.is_empty() {
            self.require_nameless_members().await?;
        }

        let membership = self.membership();
        if membership.members.values().any(|m| m.name == request.name) {
            return Err(Status::already_exists(format!("a member named {:?} exists", request.name)).into());
        }
        if membership.members.len() >= MEMBERS_MAX {
            return Err(Status::failed_precondition(format!("the cluster has {MEMBERS_MAX} members already")).into());
        }

        let id = self.new_id(&request.name);
        let member = Member {
            name: if request.name.is_empty() {
                Member::placeholder_name(id)
            } else {
                request.name.clone()
            },
            peer_urls: request.peer_urls.clone(),
            client_urls: request.client_urls.clone(),
            directory_id: NO_DIRECTORY,
            // Unless `learner` is set, the leader promotes the member once it has caught up. A voter that has not
            // started yet would count against the quorum.
            promote: !request.learner,
        };
        self.node.add_learner(id, member).await?;
        Ok(self.members())
    }

    async fn update(&self, message: &v1::Member) -> Result<v1::MemberListResponse, Unhandled> {
        let stored = match self.membership().members.get(&message.id) {
            Some(stored) if stored.name == message.name => stored.clone(),
            Some(_) => return Err(Status::invalid_argument("a member's name cannot change").into()),
            None => return Err(Status::not_found(format!("no member {:016x}", message.id)).into()),
        };
        check_peer_urls(&message.peer_urls)?;

        // Operators, and members that predate directory ids, send 0.
        let directory_id = if message.directory_id == 0 {
            stored.directory_id
        } else {
            message.directory_id
        };
        if stored.has_other_directory(directory_id) {
            let message = format!("the id of member {:?} belongs to another data directory", stored.name);
            return Err(Status::failed_precondition(message).into());
        }

        if message.peer_urls != stored.peer_urls {
            self.step_down_before_move(message.id).await?;
        }

        let member = Member {
            peer_urls: message.peer_urls.clone(),
            client_urls: message.client_urls.clone(),
            directory_id,
            ..stored
        };
        self.node.update_member(message.id, member).await?;
        Ok(self.members())
    }

    async fn require_nameless_members(&self) -> Result<(), Status> {
        let mut progress = self.store.hub().progress();
        let reached = progress.wait_for(|_| self.store.counters().feature_level >= NAMELESS_MEMBER_LEVEL);
        tokio::time::timeout(LEVEL_WAIT, reached).await.map(drop).map_err(|_| {
            Status::failed_precondition(format!(
                "a member without a name needs feature level {NAMELESS_MEMBER_LEVEL}: run `kuorum ctl feature-level \
                 raise`, or add it by name with `kuorum ctl member add`"
            ))
        })
    }

    /// Leaves the change of the leader's own URLs to the next leader. Followers would call it at the new ones at once.
    async fn step_down_before_move(&self, id: NodeId) -> Result<(), AdminError> {
        let has_other_voters = self.membership().voters.iter().flatten().any(|voter| *voter != id);
        if id == self.identity.member_id && self.node.is_leader() && has_other_voters {
            self.node.transfer_leader(None, "its peer URLs are being changed").await?;
            return Err(AdminError::NotLeader(self.node.leader()));
        }
        Ok(())
    }

    /// An id that no member has ever had.
    fn new_id(&self, name: &str) -> NodeId {
        kuorum_raft::member_id(self.identity.cluster_id, name, rand::random())
    }

    async fn replace(&self, id: NodeId) -> Result<v1::MemberListResponse, Unhandled> {
        let Some(old) = self.membership().members.get(&id).cloned() else {
            return Err(Status::not_found(format!("no member {id:016x}")).into());
        };
        if old.is_nameless(id) {
            return Err(
                Status::failed_precondition(format!("member {id:x} has never started: start or remove it")).into()
            );
        }

        let new_id = self.new_id(&old.name);
        let new = Member {
            client_urls: Vec::new(),
            directory_id: NO_DIRECTORY,
            promote: true,
            ..old
        };
        let name = new.name.clone();
        self.node.replace(id, new_id, new).await?;
        tracing::info!(name, "member {id:016x} is replaced by {new_id:016x}, which has not started yet");
        Ok(self.members())
    }

    async fn propose_compaction(&self, revision: u64) -> Result<v1::CompactResponse, Unhandled> {
        match propose(&self.node, command::Body::Compact(command::Compact { revision })).await? {
            CommandResult::Compacted(compact_revision) => Ok(v1::CompactResponse { compact_revision }),
            CommandResult::FutureRevision { current } => {
                let message = format!("revision {revision} is in the future (current revision is {current})");
                Err(Status::out_of_range(message).into())
            }
            _ => Err(Status::internal("unexpected result for a compaction").into()),
        }
    }

    async fn disarm_alarm(&self, request: &v1::AlarmRequest) -> Result<v1::AlarmResponse, Unhandled> {
        let set = command::SetAlarm {
            member_id: request.member_id,
            kind: request.kind.clone(),
            active: false,
        };
        match propose(&self.node, command::Body::Alarm(set)).await? {
            CommandResult::Alarms(alarms) => Ok(v1::AlarmResponse { alarms }),
            _ => Err(Status::internal("unexpected result for an alarm").into()),
        }
    }
}

fn check_peer_urls(urls: &[String]) -> Result<(), Status> {
    if urls.is_empty() {
        return Err(Status::invalid_argument("a member needs a peer URL"));
    }
    let parsed = urls.iter().try_for_each(|url| Address::parse("peer-urls", url).map(drop));
    parsed.map_err(|error| Status::invalid_argument(error.to_string()))
}

pub(super) fn members_to_wire(membership: &Membership) -> Vec<v1::Member> {
    membership
        .members
        .iter()
        .map(|(id, member)| member_to_wire(*id, member, !membership.is_voter(*id)))
        .collect()
}

fn member_to_wire(id: NodeId, member: &Member, learner: bool) -> v1::Member {
    v1::Member {
        id,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        learner,
        directory_id: member.directory_id,
    }
}

fn alarm_response(alarms: impl IntoIterator<Item = Alarm>) -> v1::AlarmResponse {
    v1::AlarmResponse { alarms: alarms.into_iter().map(Into::into).collect() }
}

pub(super) fn forwarded<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request
        .metadata_mut()
        .insert(FORWARDED_KEY, tonic::metadata::MetadataValue::from_static("1"));
    request
}

/// Checks that a peer updates only its own entry, unless it forwards a request that it has authorized.
///
/// # Errors
/// PERMISSION_DENIED if it names another member.
fn authorize_update(request: &Request<v1::Member>) -> Result<(), Status> {
    match request.extensions().get::<TlsIdentity>() {
        Some(TlsIdentity { role: Some(Role::Peer), name, .. })
            if *name != request.get_ref().name && !is_forwarded(request) =>
        {
            Err(Status::permission_denied(format!("member {name:?} may change its own addresses only")))
        }
        _ => Ok(()),
    }
}

/// Handles the request locally, or forwards it to the leader once.
macro_rules! handle_or_forward {
    ($self:expr, $request:expr, $method:ident, $here:expr) => {{
        require_role(&$request, OPERATOR)?;
        let was_forwarded = is_forwarded(&$request);
        let message = $request.into_inner();
        #[allow(clippy::redundant_closure_call)]
        let outcome: Result<_, Unhandled> = $here(&message).await;
        match outcome {
            Ok(response) => Ok(Response::new(response)),
            Err(Unhandled::Fail(status)) => Err(status),
            Err(Unhandled::Forward(leader)) => {
                $self.leader_client(&leader, was_forwarded)?.$method(forwarded(message)).await
            }
        }
    }};
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn status(&self, request: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
        require_role(&request, &[Role::Operator, Role::Peer, Role::FrontEnd, Role::Confined, Role::Backup])?;
        let mut status = self.local_status().await;
        if request.metadata().contains_key(UNCONFINED_ONLY) {
            status.front_ends = self.front_ends.list_unconfined();
        }

        let restriction = PrefixRestriction::of(&request);
        status
            .front_ends
            .retain(|front_end| restriction.check_key(front_end.prefix.as_bytes()).is_ok());

        let prefix = &request.get_ref().reports_of;
        if !prefix.is_empty() {
            status.diagnosis.get_or_insert_default().reports =
                self.reports.list(prefix, &restriction, &self.store.prefix_ends())?;
        }
        restriction.reserve_response(&status)?;
        Ok(Response::new(status))
    }

    async fn report(&self, request: Request<v1::FrontEndReport>) -> Result<Response<v1::ReportResponse>, Status> {
        require_role(&request, &[Role::FrontEnd, Role::Confined])?;
        let caller = PrefixRestriction::of(&request);
        let revision = self.store.hub().current_progress().revision;
        self.reports.put(request.into_inner(), &caller, revision)?;
        Ok(Response::new(v1::ReportResponse {
            used_bytes: self.store.counters().used_bytes,
            quota_bytes: self.quota_bytes,
        }))
    }

    async fn set_verbosity(
        &self,
        request: Request<v1::SetVerbosityRequest>,
    ) -> Result<Response<v1::SetVerbosityResponse>, Status> {
        require_role(&request, &[Role::Operator])?;
        let set = self
            .set_verbosity
            .ok_or_else(|| Status::failed_precondition("this member's log level is fixed"))?;
        let verbosity = request.get_ref().verbosity;
        set(verbosity);

        let user = request.extensions().get::<TlsIdentity>().map(|identity| &identity.name);
        tracing::warn!(verbosity, user, "log verbosity changed");
        Ok(Response::new(v1::SetVerbosityResponse {}))
    }

    async fn member_list(
        &self,
        request: Request<v1::MemberListRequest>,
    ) -> Result<Response<v1::MemberListResponse>, Status> {
        require_role(&request, &[Role::Operator, Role::Peer, Role::FrontEnd, Role::Confined, Role::Backup])?;
        let list = self.members();
        if list.members.is_empty() {
            return Err(Status::unavailable("this member has not received the membership yet"));
        }
        Ok(Response::new(list))
    }

    async fn member_add(
        &self,
        request: Request<v1::MemberAddRequest>,
    ) -> Result<Response<v1::MemberListResponse>, Status> {
        handle_or_forward!(self, request, member_add, async |message| self.add(message).await)
    }

    async fn member_promote(
        &self,
        request: Request<v1::MemberIdRequest>,
    ) -> Result<Response<v1::MemberListResponse>, Status> {
        handle_or_forward!(self, request, member_promote, async |message: &v1::MemberIdRequest| {
            self.node.promote(message.id).await?;
            Ok(self.members())
        })
    }

    async fn member_remove(
        &self,
        request: Request<v1::MemberIdRequest>,
    ) -> Result<Response<v1::MemberListResponse>, Status> {
        handle_or_forward!(self, request, member_remove, async |message: &v1::MemberIdRequest| {
            self.node.remove(message.id).await?;
            Ok(self.members())
        })
    }

    async fn member_replace(
        &self,
        request: Request<v1::MemberIdRequest>,
    ) -> Result<Response<v1::MemberListResponse>, Status> {
        handle_or_forward!(self, request, member_replace, async |message: &v1::MemberIdRequest| {
            self.replace(message.id).await
        })
    }

    async fn member_update(&self, request: Request<v1::Member>) -> Result<Response<v1::MemberListResponse>, Status> {
        // A member may change only its own addresses. An operator may change any member's.
        authorize_update(&request)?;
        handle_or_forward!(self, request, member_update, async |message| self.update(message).await)
    }

    async fn move_leader(&self, request: Request<v1::MemberIdRequest>) -> Result<Response<v1::StatusResponse>, Status> {
        handle_or_forward!(self, request, move_leader, async |message: &v1::MemberIdRequest| {
            let to = (message.id != 0).then_some(message.id);
            self.node.transfer_leader(to, "an operator has asked for it").await?;
            Ok(self.local_status().await)
        })
    }

    async fn raise_feature_level(
        &self,
        request: Request<v1::RaiseFeatureLevelRequest>,
    ) -> Result<Response<v1::RaiseFeatureLevelResponse>, Status> {
        handle_or_forward!(self, request, raise_feature_level, async |_| self.raise().await)
    }

    async fn compact(&self, request: Request<v1::CompactRequest>) -> Result<Response<v1::CompactResponse>, Status> {
        handle_or_forward!(self, request, compact, async |message: &v1::CompactRequest| self
            .propose_compaction(message.revision)
            .await)
    }

    async fn hash_kv(&self, request: Request<v1::HashKvRequest>) -> Result<Response<v1::HashKvResponse>, Status> {
        require_role(&request, OPERATOR)?;
        let revision = request.into_inner().revision;
        let mut progress = self.store.hub().progress();
        let _ = tokio::time::timeout(HASH_WAIT, progress.wait_for(|p| p.revision >= revision)).await;
        let store = self.store.clone();
        let hashed = kuorum_raft::threads::spawn_blocking(move || store.hash(revision))
            .await
            .map_err(from_join)?;
        hashed.map(Response::new).map_err(from_mvcc)
    }

    async fn alarm(&self, request: Request<v1::AlarmRequest>) -> Result<Response<v1::AlarmResponse>, Status> {
        if !request.get_ref().disarm {
            require_role(&request, OPERATOR)?;
            self.fences.read().await.map_err(from_read)?;
            return Ok(Response::new(alarm_response(self.store.counters().alarms.clone())));
        }
        handle_or_forward!(self, request, alarm, async |message| self.disarm_alarm(message).await)
    }

    type SnapshotStream = Pin<Box<dyn Stream<Item = Result<v1::SnapshotChunk, Status>> + Send>>;

    async fn snapshot(&self, request: Request<v1::SnapshotRequest>) -> Result<Response<Self::SnapshotStream>, Status> {
        require_role(&request, &[Role::Operator])?;
        if Alarm::is_corrupt(&self.store.alarms().borrow(), self.identity.member_id) {
            return Err(corrupt_status());
        }

        let local = request.get_ref().local;
        if !local {
            // The snapshot must contain every write acknowledged before this call.
            self.fences.read().await.map_err(from_read)?;
        }
        Ok(Response::new(Box::pin(self.stream_snapshot(local))))
    }
}
