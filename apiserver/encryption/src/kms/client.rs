//! The gRPC client for a KMS plugin's Unix socket.

use std::time::Duration;

use bytes::Bytes;
use kuorum_outbound::unix;
use tonic::Code;
use tonic::transport::Channel;

use super::proto;
use super::proto::key_management_service_client::KeyManagementServiceClient;
use crate::config::KmsConfig;
use crate::error::CallError;

/// Connects lazily, and reconnects when the connection breaks.
pub struct Client {
    client: KeyManagementServiceClient<Channel>,
    timeout: Duration,
}

impl Client {
    pub fn new(config: &KmsConfig) -> Self {
        let channel = unix::channel(&config.socket);
        Client { client: KeyManagementServiceClient::new(channel), timeout: config.timeout }
    }

    pub async fn status(&self) -> Result<proto::StatusResponse, CallError> {
        self.with_timeout(self.client.clone().status(proto::StatusRequest {})).await
    }

    pub async fn encrypt(&self, plaintext: Bytes) -> Result<proto::EncryptResponse, CallError> {
        self.with_timeout(self.client.clone().encrypt(proto::EncryptRequest { plaintext, uid: uid() })).await
    }

    /// Decrypts a DEK source, filling in the request's `uid`.
    pub async fn decrypt(&self, mut request: proto::DecryptRequest) -> Result<Bytes, CallError> {
        request.uid = uid();
        Ok(self.with_timeout(self.client.clone().decrypt(request)).await?.plaintext)
    }

    async fn with_timeout<T>(
        &self,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, CallError> {
        match tokio::time::timeout(self.timeout, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(CallError {
                message: format!("rpc error: code = {:?} desc = {}", status.code(), status.message()),
                is_transient: matches!(
                    status.code(),
                    Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted | Code::Cancelled
                ),
            }),
            Err(_) => Err(CallError {
                message: format!("the plugin did not respond within {:?}", self.timeout),
                is_transient: true,
            }),
        }
    }
}

/// Generates a request ID for the plugin's log.
fn uid() -> String {
    uuid::Uuid::new_v4().to_string()
}
