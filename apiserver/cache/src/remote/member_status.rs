//! Queries every member's status, for diagnostics.

use std::time::Duration;

use futures_util::future::join_all;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{Member, MemberListRequest, StatusRequest, StatusResponse};

use super::members::Members;
use crate::backend::MemberState;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the status of each member listed by the most up-to-date known member. If none responds, reports the
/// known URLs.
pub(super) async fn query_all(members: &Members, request: StatusRequest) -> Vec<MemberState> {
    let urls = members.urls();
    let responses = join_all(urls.iter().map(|url| query_with(members, url, &request, TIMEOUT))).await;
    let Some((_, listed)) = responses.iter().flatten().max_by_key(|(status, _)| status.applied_index) else {
        let unreachable = urls.iter().cloned().zip(responses);
        return unreachable
            .map(|(name, response)| MemberState {
                name,
                is_voter: true,
                status: response.map(|(status, _)| status),
            })
            .collect();
    };

    let statuses: Vec<_> = responses.iter().flatten().map(|(status, _)| status).collect();
    join_all(listed.iter().map(|member| member_state(members, member, &request, &statuses))).await
}

/// Asks the member that serves the session. Alerts compare the size with the quota, which counts bytes before
/// compression.
pub(super) async fn size_bytes(members: &Members) -> Option<u64> {
    let channel = members.session().borrow().clone()?.channel;
    let mut client = ClusterClient::new(channel);
    let response = tokio::time::timeout(TIMEOUT, client.status(StatusRequest::default()))
        .await
        .ok()?;
    let status = response.ok()?.into_inner();
    Some(status.db_size_bytes.max(status.db_in_use_bytes))
}

async fn member_state(
    members: &Members,
    member: &Member,
    request: &StatusRequest,
    statuses: &[&StatusResponse],
) -> MemberState {
    let reported = statuses
        .iter()
        .find(|status| status.member.as_ref().is_some_and(|responder| responder.id == member.id));
    let status = match (reported, member.client_urls.first()) {
        (Some(status), _) => Ok((*status).clone()),
        (None, Some(url)) => query_with(members, url, request, TIMEOUT).await.map(|(status, _)| status),
        (None, None) => Err("has not started yet".to_owned()),
    };
    MemberState { name: member.name.clone(), is_voter: !member.learner, status }
}

pub(super) async fn query(
    members: &Members,
    url: &str,
    timeout: Duration,
) -> Result<(StatusResponse, Vec<Member>), String> {
    query_with(members, url, &StatusRequest::default(), timeout).await
}

async fn query_with(
    members: &Members,
    url: &str,
    request: &StatusRequest,
    timeout: Duration,
) -> Result<(StatusResponse, Vec<Member>), String> {
    let calls = async {
        let channel = members.connect(url).await.map_err(|_| format!("no connection to {url}"))?;
        let mut client = ClusterClient::new(channel).max_decoding_message_size(kuorum_proto::MESSAGE_BYTES_MAX);

        let to_message = |status: tonic::Status| status.message().to_owned();
        let status = client.status(request.clone()).await.map_err(to_message)?.into_inner();
        let list = client.member_list(MemberListRequest {}).await.map_err(to_message)?.into_inner();
        Ok((status, list.members))
    };

    tokio::time::timeout(timeout, calls)
        .await
        .unwrap_or_else(|_| Err(format!("no response from {url}")))
}
