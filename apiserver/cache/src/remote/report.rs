//! Delivers a front-end's report to a member.

use std::time::Duration;

use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{FrontEndReport, ReportResponse};

use super::members::Members;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Tries the member of the session first. The report matters most when that one does not respond.
pub(super) async fn send(members: &Members, report: FrontEndReport) -> Result<ReportResponse, String> {
    let entrance = members.entrance();
    let mut urls = members.urls();
    urls.sort_by_key(|url| Some(url) != entrance.as_ref());

    let mut failures = Vec::new();
    for url in urls {
        match tokio::time::timeout(TIMEOUT, send_to(members, &url, report.clone())).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => failures.push(format!("{url}: {error}")),
            Err(_) => failures.push(format!("{url}: no response")),
        }
    }
    Err(failures.join("; "))
}

async fn send_to(members: &Members, url: &str, report: FrontEndReport) -> Result<ReportResponse, String> {
    let session = members.session().borrow().clone();
    let channel = match session {
        Some(entrance) if entrance.url == url => entrance.channel,
        // A cached channel that has failed would delay the next session.
        _ => members.connect(url).await.map_err(|error| error.to_string())?,
    };
    let response = ClusterClient::new(channel).report(report).await;
    response
        .map(tonic::Response::into_inner)
        .map_err(|status| status.message().to_owned())
}
