//! Asks every member how it is, for people to look at.

use std::time::Duration;

use futures_util::future::join_all;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{Member, MemberListRequest, StatusRequest, StatusResponse};

use super::members::Members;

const TIMEOUT: Duration = Duration::from_secs(1);

/// What a member says of itself, or why it does not.
pub struct MemberState {
    /// Its URL, if nobody can tell.
    pub name: String,
    pub status: Result<StatusResponse, String>,
}

/// The members that the most advanced of the configured ones knows; the configured ones, if none answers.
pub(super) async fn survey(members: &Members) -> Vec<MemberState> {
    let urls = members.configured();
    let answers = join_all(urls.iter().map(|url| ask(members, url))).await;
    let Some((_, known)) = answers.iter().flatten().max_by_key(|(status, _)| status.applied_index) else {
        let silent = urls.iter().cloned().zip(answers);
        return silent.map(|(name, answer)| MemberState { name, status: answer.map(|(status, _)| status) }).collect();
    };
    let heard: Vec<_> = answers.iter().flatten().map(|(status, _)| status).collect();
    join_all(known.iter().map(|member| state(members, member, &heard))).await
}

async fn state(members: &Members, member: &Member, heard: &[&StatusResponse]) -> MemberState {
    let heard = heard.iter().find(|status| status.member.as_ref().is_some_and(|of| of.id == member.id));
    let status = match (heard, member.client_urls.first()) {
        (Some(status), _) => Ok((*status).clone()),
        (None, Some(url)) => ask(members, url).await.map(|(status, _)| status),
        (None, None) => Err("has not started yet".to_owned()),
    };
    MemberState { name: member.name.clone(), status }
}

async fn ask(members: &Members, url: &str) -> Result<(StatusResponse, Vec<Member>), String> {
    let asking = async {
        let mut client = ClusterClient::new(members.connect(url).await.map_err(|_| format!("no connection to {url}"))?);
        let refused = |status: tonic::Status| status.message().to_owned();
        let status = client.status(StatusRequest {}).await.map_err(refused)?.into_inner();
        Ok((status, client.member_list(MemberListRequest {}).await.map_err(refused)?.into_inner().members))
    };
    tokio::time::timeout(TIMEOUT, asking).await.unwrap_or_else(|_| Err(format!("no answer from {url}")))
}
