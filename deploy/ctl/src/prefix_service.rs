//! The client of a member's `Prefixes` service, which lists, saves, restores and drops single clusters.

use anyhow::Result;
use kuorum_proto::MESSAGE_BYTES_MAX;
use kuorum_proto::v1::prefixes_client::PrefixesClient;
use tonic::Status;
use tonic::transport::Channel;

use super::client::{Client, rpc_error};
use super::failure::StreamTimeout;

/// A connection to the `Prefixes` service of one member. Its calls read whole clusters, so their callers apply
/// `timeout` to each step.
pub(super) struct PrefixService {
    pub endpoint: String,
    pub client: PrefixesClient<Channel>,
    pub timeout: StreamTimeout,
}

impl PrefixService {
    pub async fn connect(client: &Client, endpoint: String) -> Result<Self> {
        let channel = client.channel(&endpoint, None).await?;
        Ok(Self {
            endpoint,
            client: PrefixesClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX),
            timeout: client.stream_timeout,
        })
    }

    pub fn error(&self, status: Status) -> anyhow::Error {
        rpc_error(&self.endpoint, status)
    }
}
