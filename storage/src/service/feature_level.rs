//! Administers the cluster's feature level, which rises at an operator's request, and by itself in a new cluster.

use std::time::Duration;

use futures_util::future::join_all;
use kuorum_proto::release::{BASE_LEVEL, Release, SUPPORTED_LEVEL};
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{self, command};
use kuorum_raft::ProposeError;
use kuorum_raft::ports::{Connector, Member, NO_DIRECTORY, NodeId};
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

use super::cluster::{ClusterService, Unhandled};
use crate::consensus::propose;
use crate::timing::RetryLog;

/// Timeout for another member's status. Shorter than the default timeout of `ctl`.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between the attempts of a founder.
const FOUNDER_RETRY: Duration = Duration::from_millis(50);

/// In the metadata of a status request, it leaves out the confined front-ends. What they announce is not trusted, and
/// must not block a raise.
pub(super) const UNCONFINED_ONLY: &str = "kuorum-unconfined-only";

/// A member's name, and its status or why there is none.
struct Report {
    name: String,
    status: Result<v1::StatusResponse, String>,
}

impl ClusterService {
    /// Raises the level to that of the newest member, if every member and unconfined front-end supports it. A raise
    /// cannot be undone, so all members are asked now, and earlier announcements do not count.
    pub(super) async fn raise(&self) -> Result<v1::RaiseFeatureLevelResponse, Unhandled> {
        if !self.node.is_leader() {
            return Err(ProposeError::NotLeader(self.node.leader()).into());
        }

        let previous_level = self.node.feature_level();
        let reports = self.query_members(|_| true).await;
        let supported = reports
            .iter()
            .filter_map(|report| Some(report.status.as_ref().ok()?.supported_feature_level));
        let level = supported.fold(SUPPORTED_LEVEL, u64::max);

        if level > previous_level {
            let obstacles: Vec<String> = reports.iter().flat_map(|report| obstacles(report, level)).collect();
            if !obstacles.is_empty() {
                let message = format!("cannot raise the feature level to {level}: {}", obstacles.join("; "));
                return Err(Status::failed_precondition(message).into());
            }
            self.commit_level(level).await?;
        }
        Ok(v1::RaiseFeatureLevelResponse { previous_level, level })
    }

    /// Commits the lowest level of a new cluster's founders. Every founder runs this, because any of them may become
    /// the leader. Each asks the others once, so that upgrading an older founder later does not raise the level.
    pub async fn commit_level_of_founders(self) {
        let level = loop {
            match self.lowest_level_of_founders().await {
                Some(level) => break level,
                None => tokio::time::sleep(FOUNDER_RETRY).await,
            }
        };

        let mut status = self.node.status();
        let mut retries = RetryLog::default();
        while self.node.feature_level() < level {
            if !self.node.is_leader() {
                if status.changed().await.is_err() {
                    return;
                }
            } else if let Err(error) = self.commit_level(level).await {
                retries.record_failure("the founders' feature level was not committed", &error);
                tokio::time::sleep(FOUNDER_RETRY).await;
            }
        }
    }

    /// Returns `None` until all founders respond.
    async fn lowest_level_of_founders(&self) -> Option<u64> {
        let reports = self.query_members(|member| member.directory_id != NO_DIRECTORY).await;
        reports
            .into_iter()
            .map(|report| Some(report.status.ok()?.supported_feature_level))
            .min()
            .flatten()
    }

    async fn commit_level(&self, level: u64) -> Result<(), ProposeError> {
        propose(&self.node, command::Body::FeatureLevel(command::FeatureLevel { level }))
            .await
            .map(drop)
    }

    /// Asks the selected members for their status.
    async fn query_members(&self, select: impl Fn(&Member) -> bool) -> Vec<Report> {
        let stored = self.node.status().borrow().membership.clone();
        let mut queries = Vec::new();
        for (id, member) in &stored.membership.members {
            if select(member) {
                queries.push(async move {
                    let status = self.status_of(*id, member).await;
                    Report { name: member.name.clone(), status }
                });
            }
        }
        join_all(queries).await
    }

    async fn status_of(&self, id: NodeId, member: &Member) -> Result<v1::StatusResponse, String> {
        if id == self.identity.member_id {
            let status = self.local_status().await;
            return Ok(v1::StatusResponse { front_ends: self.front_ends.list_unconfined(), ..status });
        }

        let mut client = ClusterClient::new(self.connector.channel(id, member).map_err(|error| error.to_string())?);
        let mut request = Request::new(v1::StatusRequest::default());
        request
            .metadata_mut()
            .insert(UNCONFINED_ONLY, MetadataValue::from_static("true"));

        let response = tokio::time::timeout(STATUS_TIMEOUT, client.status(request)).await;
        let response = response.map_err(|_| format!("timed out after {STATUS_TIMEOUT:?}"))?;
        response
            .map(tonic::Response::into_inner)
            .map_err(|status| status.message().to_owned())
    }

    /// Checks that a member without data supports the cluster's level, before an id is bound to its directory.
    pub(super) fn admit_level(&self, supported: u64) -> Result<(), Status> {
        let level = self.node.feature_level();
        if supported.max(BASE_LEVEL) < level {
            let message = format!("the cluster is at feature level {level}: upgrade this member");
            return Err(Status::failed_precondition(message));
        }
        Ok(())
    }

    /// Fills in the feature levels, and the releases of the followers and front-ends.
    pub(super) fn fill_releases(&self, status: &mut v1::StatusResponse) {
        status.feature_level = self.store.counters().feature_level;
        status.supported_feature_level = SUPPORTED_LEVEL;
        status.front_ends = self.front_ends.list();
        status.guards_kubernetes_version = true;
        for follower in &mut status.followers {
            if let Some(release) = self.node.announced_release(follower.member_id) {
                follower.version = release.version.to_string();
                follower.supported_feature_level = release.level;
            }
        }
    }
}

/// Returns why one member, or the front-ends connected to it, prevent a raise to `level`.
fn obstacles(Report { name, status }: &Report, level: u64) -> Vec<String> {
    let status = match status {
        Ok(status) => status,
        Err(error) => return vec![format!("member {name} does not respond ({error})")],
    };
    let member = (format!("member {name}"), Release::new(status.supported_feature_level, &status.version));
    let front_ends = status.front_ends.iter().map(|front_end| {
        let release = Release::new(front_end.supported_feature_level, &front_end.version);
        (format!("front-end {:?}, connected to {name},", front_end.name), release)
    });

    let older = std::iter::once(member)
        .chain(front_ends)
        .filter(|(_, release)| release.level < level);
    older
        .map(|(process, release)| format!("{process} runs {release} and must be upgraded first"))
        .collect()
}
