//! Asks a member who fills the store, for the status page.

use std::time::Duration;

use kuorum_proto::v1::inspect_client::InspectClient;
use kuorum_proto::v1::{UsageReport, UsageRequest};
use tokio::time::Instant;

use super::Remote;

/// A report takes a scan of the member's data, so all viewers of the page share one for this long.
const REPORT_LIFETIME: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(45);
const ROWS: u32 = 5;

/// The last report, and when it arrived. The lock is held during a scan, so that only one runs.
pub(super) type LastUsage = tokio::sync::Mutex<Option<ReceivedUsage>>;

pub(super) struct ReceivedUsage {
    at: Instant,
    report: Box<UsageReport>,
}

impl Remote {
    pub(super) async fn recent_usage(&self) -> Result<UsageReport, String> {
        let mut last = self.last_usage.lock().await;
        if let Some(received) = last.as_ref().filter(|received| received.at.elapsed() < REPORT_LIFETIME) {
            return Ok(UsageReport::clone(&received.report));
        }

        let fetched = tokio::time::timeout(TIMEOUT, self.fetch_usage()).await;
        let report = fetched
            .map_err(|_| "the member took too long")?
            .map_err(|status| status.message().to_owned())?;
        *last = Some(ReceivedUsage { at: Instant::now(), report: Box::new(report.clone()) });
        Ok(report)
    }

    async fn fetch_usage(&self) -> Result<UsageReport, tonic::Status> {
        let unavailable = || tonic::Status::unavailable("no member is responding");
        let channel = self.members.session().borrow().clone().ok_or_else(unavailable)?.channel;
        let request = UsageRequest {
            prefix: self.keyspace.prefix.to_string(),
            limit: ROWS,
            recursive: false,
        };
        let mut responses = InspectClient::new(channel).usage(request).await?.into_inner();
        loop {
            if let Some(report) = responses.message().await?.ok_or_else(unavailable)?.report {
                return Ok(report);
            }
        }
    }
}
