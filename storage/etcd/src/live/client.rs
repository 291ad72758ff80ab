//! The requests of a live import, with timeouts and retries. All of them are reads, and so safe to repeat.

use std::time::Duration;

use bytes::Bytes;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::api::kv_client::KvClient;
use crate::api::lease_client::LeaseClient;
use crate::api::{LeaseTimeToLiveRequest, RangeRequest, RangeResponse};
use crate::source::unsigned;
use crate::{Error, Result};

/// The limit for one response. A page that exceeds it is requested again with fewer keys.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// kine counts a large table for each page, which takes a while.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The pauses between attempts, which together outlast an election.
const RETRY_DELAYS: [Duration; 3] = [Duration::from_millis(100), Duration::from_secs(1), Duration::from_secs(3)];

/// The keys from `start` up to, and without, `end`.
#[derive(Debug, Clone)]
pub struct KeyRange {
    pub start: Bytes,
    pub end: Bytes,
}

impl KeyRange {
    fn request(&self, revision: i64) -> RangeRequest {
        RangeRequest {
            key: self.start.clone(),
            range_end: self.end.clone(),
            revision,
            ..RangeRequest::default()
        }
    }
}

pub struct Count {
    pub keys: u64,
    pub current_revision: i64,
}

#[derive(Debug)]
pub struct Client {
    channel: Channel,
    is_kine: bool,
}

impl Client {
    /// Recognizes kine by its lack of leases. The version in its status is that of an etcd.
    pub async fn connect(channel: Channel) -> Result<Self> {
        let client = Self { channel, is_kine: false };
        let is_kine = match client.granted_ttl(0).await {
            Ok(_) => false,
            Err(status) if status.code() == Code::Unimplemented || status.message().contains("not supported") => true,
            Err(status) => return Err(status.into()),
        };
        Ok(Self { is_kine, ..client })
    }

    pub fn is_kine(&self) -> bool {
        self.is_kine
    }

    /// Counts the keys at `revision`, where 0 is the current one.
    pub async fn count(&self, range: &KeyRange, revision: i64) -> Result<Count> {
        let response = self.range(RangeRequest { count_only: true, ..range.request(revision) }).await?;
        let current = response.header.map(|header| header.revision).filter(|&revision| revision > 0);
        let current_revision = current.ok_or_else(|| Error::Inconsistent("one has no revision".into()))?;
        Ok(Count { keys: unsigned(response.count), current_revision })
    }

    /// Returns up to `limit` keys from the start of the range.
    pub async fn page(&self, range: &KeyRange, revision: i64, limit: i64) -> Result<RangeResponse> {
        self.range(RangeRequest { limit, ..range.request(revision) }).await
    }

    /// Returns the TTL of the keys with this lease.
    pub async fn ttl_seconds(&self, lease: i64) -> Result<u64> {
        let granted = if self.is_kine { lease } else { self.granted_ttl(lease).await? };
        // etcd reports 0 for a lease that has expired since the revision. Its keys must not become permanent.
        Ok(unsigned(granted).max(1))
    }

    async fn granted_ttl(&self, id: i64) -> Result<i64, Status> {
        let request = LeaseTimeToLiveRequest { id };
        let send = || async { LeaseClient::new(self.channel.clone()).lease_time_to_live(request).await };
        Ok(with_retries(send).await?.granted_ttl)
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let client = KvClient::new(self.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
        with_retries(|| async { client.clone().range(request.clone()).await })
            .await
            .map_err(|status| {
                // etcd's own clients also recognize this error by its text.
                if status.message().ends_with("required revision has been compacted") {
                    Error::Compacted(unsigned(request.revision))
                } else {
                    status.into()
                }
            })
    }
}

/// Returns whether a response exceeded the size limit of the server, of a proxy, or of this client.
pub fn is_too_large(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted
        || (status.code() == Code::OutOfRange && status.message().contains("message length too large"))
}

async fn with_retries<T, F: Future<Output = Result<Response<T>, Status>>>(send: impl Fn() -> F) -> Result<T, Status> {
    let mut delays = RETRY_DELAYS.into_iter();
    loop {
        let timed_out = |_| Status::deadline_exceeded(format!("no response within {TIMEOUT:?}"));
        let status = match tokio::time::timeout(TIMEOUT, send()).await.map_err(timed_out)? {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) => status,
        };
        match delays.next() {
            Some(delay) if status.code() == Code::Unavailable => tokio::time::sleep(delay).await,
            _ => return Err(status),
        }
    }
}
