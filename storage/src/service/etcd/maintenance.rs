//! etcd's `Maintenance` service: status, alarms, hashes, leadership transfer, defragmentation and snapshots.

use futures_util::stream::BoxStream;
use kuorum_etcd::api::alarm_request::Action;
use kuorum_etcd::api::maintenance_server::Maintenance;
use kuorum_etcd::api::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, Empty, HashKvRequest, HashKvResponse, HashResponse,
    HeaderResponse, MemberIdRequest, SnapshotResponse, StatusResponse,
};
use kuorum_proto::v1;
use kuorum_proto::v1::cluster_server::Cluster as _;
use tonic::{Code, Request, Response, Status};

use super::{Caller, ETCD_API_VERSION, ETCD_VERSION, EtcdService, READERS, at_leader, errors, signed};
use crate::service::cluster::OPERATOR;
use crate::tls::Role;

const NO_ACTIVATION: &str = "kuorum raises its alarms itself and clears NOSPACE as soon as there is room, so an alarm \
                             cannot be activated: lower --quota-backend-bytes to reject writes";

#[tonic::async_trait]
impl Maintenance for EtcdService {
    async fn status(&self, request: Request<Empty>) -> Result<Response<StatusResponse>, Status> {
        self.admit(request, READERS)?;
        let status = self.cluster.local_status_with(errors::no_leader().message()).await;

        let alarms = status
            .alarms
            .iter()
            .map(|alarm| format!("memberID:{}", alarm.replacen(':', " alarm:", 1)));

        Ok(Response::new(StatusResponse {
            header: self.header(),
            version: ETCD_VERSION.into(),
            storage_version: ETCD_API_VERSION.into(),
            // Tools compare it with the size in use and the quota, which count bytes before compression.
            db_size: signed(status.db_size_bytes.max(status.db_in_use_bytes)),
            db_size_in_use: signed(status.db_in_use_bytes),
            db_size_quota: signed(status.quota_bytes),
            leader: status.leader_id,
            raft_term: status.term,
            // Raft's status publishes the end of the log with a delay.
            raft_index: status.last_log_index.max(status.applied_index),
            raft_applied_index: status.applied_index,
            is_learner: status.member.is_some_and(|member| member.learner),
            errors: status.errors.into_iter().chain(alarms).collect(),
        }))
    }

    async fn alarm(&self, request: Request<AlarmRequest>) -> Result<Response<AlarmResponse>, Status> {
        let (caller, AlarmRequest { action, member_id, alarm }) = self.admit(request, OPERATOR)?;
        let (Ok(action), Ok(kind)) = (Action::try_from(action), AlarmType::try_from(alarm)) else {
            return Err(Status::invalid_argument("unknown alarm or action"));
        };

        let alarms = match action {
            Action::Get => self.active_alarms(&caller, kind).await?,
            Action::Deactivate => self.disarm(&caller, member_id, kind).await?,
            Action::Activate => return Err(Status::unimplemented(NO_ACTIVATION)),
        };
        Ok(Response::new(AlarmResponse { header: self.header(), alarms }))
    }

    async fn hash(&self, request: Request<Empty>) -> Result<Response<HashResponse>, Status> {
        let hashed = self.hash_kv(request.map(|_| HashKvRequest { revision: 0 })).await?;
        Ok(hashed.map(|HashKvResponse { header, hash, .. }| HashResponse { header, hash }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Result<Response<HashKvResponse>, Status> {
        let (caller, request) = self.admit(request, OPERATOR)?;
        let revision = u64::try_from(request.revision).unwrap_or(0);
        let is_ahead = || revision > self.cluster.store.hub().current_progress().revision;
        if is_ahead() && (self.fence().await.is_err() || is_ahead()) {
            return Err(errors::future_revision());
        }

        let hashed = self.cluster.hash_kv(caller.request(v1::HashKvRequest { revision })).await;
        let hashed = hashed.map_err(|status| {
            if status.code() == Code::OutOfRange {
                errors::compacted()
            } else {
                status
            }
        })?;

        Ok(hashed.map(|hashed| HashKvResponse {
            header: self.header(),
            // The last eight digits of what `kuorum ctl hashkv` prints.
            hash: hashed.hash as u32,
            compact_revision: signed(hashed.compact_revision),
            hash_revision: signed(hashed.revision),
        }))
    }

    async fn move_leader(&self, request: Request<MemberIdRequest>) -> Result<Response<HeaderResponse>, Status> {
        let (caller, MemberIdRequest { id }) = self.admit(request, OPERATOR)?;
        self.fence().await?;
        if !self.applied_members()?.iter().any(|member| member.id == id && !member.learner) {
            return Err(errors::bad_transferee());
        }

        let status = at_leader(|| self.cluster.move_leader(caller.request(v1::MemberIdRequest { id }))).await?;
        // Another member may have won the election. The client then repeats the call.
        if status.leader_id != id {
            return Err(errors::leader_changed());
        }
        Ok(Response::new(HeaderResponse { header: self.header() }))
    }

    async fn defragment(&self, request: Request<Empty>) -> Result<Response<HeaderResponse>, Status> {
        self.admit(request, &[Role::Operator])?;
        self.cluster.defragment().await?;
        Ok(Response::new(HeaderResponse { header: self.header() }))
    }

    type SnapshotStream = BoxStream<'static, Result<SnapshotResponse, Status>>;

    async fn snapshot(&self, request: Request<Empty>) -> Result<Response<Self::SnapshotStream>, Status> {
        let (caller, _) = self.admit(request, &[Role::Operator])?;
        Ok(Response::new(self.stream_snapshot(&caller).await?))
    }
}

impl EtcdService {
    /// Returns the alarms of one type, or all for [`AlarmType::None`].
    async fn active_alarms(&self, caller: &Caller, kind: AlarmType) -> Result<Vec<AlarmMember>, Status> {
        let listed = self.cluster.alarm(caller.request(v1::AlarmRequest::default())).await?;
        let alarms = listed.into_inner().alarms.into_iter().map(|alarm| AlarmMember {
            member_id: alarm.member_id,
            alarm: AlarmType::from_str_name(&alarm.kind).unwrap_or_default().into(),
        });
        Ok(alarms
            .filter(|alarm| kind == AlarmType::None || alarm.alarm() == kind)
            .collect())
    }

    /// Returns the disarmed alarm, if it was active. Clients disarm all alarms by listing them first.
    async fn disarm(&self, caller: &Caller, member_id: u64, kind: AlarmType) -> Result<Vec<AlarmMember>, Status> {
        let mut alarms = self.active_alarms(caller, kind).await?;
        alarms.retain(|alarm| alarm.member_id == member_id && alarm.alarm() == kind);
        if !alarms.is_empty() {
            let disarm = v1::AlarmRequest { disarm: true, kind: kind.as_str_name().into(), member_id };
            at_leader(|| self.cluster.alarm(caller.request(disarm.clone()))).await?;
        }
        Ok(alarms)
    }
}
