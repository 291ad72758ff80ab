//! The gRPC client for a KMS plugin's Unix socket.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_outbound::unix;
use tokio::time::Instant;
use tonic::Code;
use tonic::transport::Channel;

use super::dek_source::DekSource;
use super::envelope::Envelope;
use super::proto;
use super::proto::key_management_service_client::KeyManagementServiceClient;
use crate::cipher::CipherError;
use crate::config::KmsConfig;
use crate::error::CallError;

/// The pause before another attempt to reach a plugin that is restarting.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// Connects lazily, and reconnects when the connection breaks.
#[derive(Clone)]
pub struct Client {
    client: KeyManagementServiceClient<Channel>,
    timeout: Duration,
}

impl Client {
    pub fn new(config: &KmsConfig) -> Self {
        let channel = unix::channel(&config.socket);
        Client {
            client: KeyManagementServiceClient::new(channel),
            timeout: config.timeout,
        }
    }

    pub async fn status(&self) -> Result<proto::StatusResponse, CallError> {
        self.with_timeout(self.client.clone().status(proto::StatusRequest {})).await
    }

    pub async fn encrypt(&self, plaintext: Bytes) -> Result<proto::EncryptResponse, CallError> {
        self.with_timeout(self.client.clone().encrypt(proto::EncryptRequest { plaintext, uid: uid() }))
            .await
    }

    /// Decrypts a DEK source. Within the timeout, it waits for a plugin that is not there. Upstream: `WaitForReady`.
    pub async fn decrypt_seed(&self, envelope: &Envelope) -> Result<Arc<DekSource>, CallError> {
        let request = proto::DecryptRequest { uid: uid(), ..envelope.clone().into_request() };
        let last_attempt = Instant::now() + self.timeout.saturating_sub(2 * RECONNECT_PAUSE);
        let call = async {
            loop {
                match self.client.clone().decrypt(request.clone()).await {
                    Err(status) if is_disconnected(&status) && Instant::now() < last_attempt => {}
                    result => return result,
                }
                tokio::time::sleep(RECONNECT_PAUSE).await;
            }
        };

        let plaintext = self.with_timeout(call).await?.plaintext;
        let invalid = |error: CipherError| CallError { message: error.to_string(), is_transient: false };
        let source = if envelope.is_seed() {
            DekSource::from_seed(&plaintext)
        } else {
            DekSource::from_key(&plaintext)
        };
        source.map(Arc::new).map_err(invalid)
    }

    async fn with_timeout<T>(
        &self,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, CallError> {
        match tokio::time::timeout(self.timeout, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(CallError {
                message: format!("rpc error: code = {:?} desc = {}", status.code(), status.message()),
                is_transient: is_disconnected(&status)
                    || matches!(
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

/// Only a status that the transport has made up has a source.
fn is_disconnected(status: &tonic::Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// Generates a request ID for the plugin's log.
fn uid() -> String {
    uuid::Uuid::new_v4().to_string()
}
