//! A mock KMS v2 plugin on a Unix socket. It keeps its keys in memory and counts calls.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use kuorum_encryption::cipher::Cipher;
use kuorum_encryption::kms::proto::key_management_service_server::{KeyManagementService, KeyManagementServiceServer};
use kuorum_encryption::kms::proto::{
    DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse, StatusRequest, StatusResponse,
};
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status};

/// A running plugin, which stops when dropped.
pub struct Kms {
    state: Arc<Mutex<KmsState>>,
    socket: PathBuf,
    _runtime: tokio::runtime::Runtime,
}

#[derive(Default)]
struct KmsState {
    key_id: String,
    /// Keys by ID.
    keys: HashMap<String, [u8; 32]>,
    unhealthy: bool,
    throttled_calls: usize,
    encrypted: usize,
    decrypted: usize,
}

impl KmsState {
    fn cipher(&self, key_id: &str) -> Option<Cipher> {
        Cipher::gcm(self.keys.get(key_id)?).ok()
    }
}

impl Kms {
    /// Listens on `socket`, with one key.
    pub fn start(socket: &Path) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;

        let state = Arc::<Mutex<KmsState>>::default();
        let service = KeyManagementServiceServer::new(Plugin(state.clone()));
        let _guard = runtime.enter();
        let listener = UnixListener::bind(socket).context("bind the KMS socket")?;
        runtime.spawn(async move {
            let incoming = UnixListenerStream::new(listener);
            tonic::transport::Server::builder()
                .add_service(service)
                .serve_with_incoming(incoming)
                .await
        });
        drop(_guard);

        let kms = Kms { state, socket: socket.to_path_buf(), _runtime: runtime };
        kms.rotate("key-1");
        Ok(kms)
    }

    /// `unix:///…`
    pub fn endpoint(&self) -> String {
        format!("unix://{}", self.socket.display())
    }

    /// Creates a key and makes it current. Older keys are kept.
    pub fn rotate(&self, key_id: &str) {
        let mut state = self.lock();
        state.key_id = key_id.to_owned();
        state.keys.insert(key_id.to_owned(), rand::random());
    }

    /// While `unhealthy` is set, the plugin reports an unhealthy status and fails to decrypt.
    pub fn set_unhealthy(&self, unhealthy: bool) {
        self.lock().unhealthy = unhealthy;
    }

    /// Rejects the next `calls` decrypt calls as a busy plugin does, while the status stays healthy.
    pub fn throttle(&self, calls: usize) {
        self.lock().throttled_calls = calls;
    }

    /// Returns the number of encrypt calls.
    pub fn encrypt_calls(&self) -> usize {
        self.lock().encrypted
    }

    /// Returns the number of decrypt calls.
    pub fn decrypt_calls(&self) -> usize {
        self.lock().decrypted
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, KmsState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Plugin(Arc<Mutex<KmsState>>);

impl Plugin {
    fn lock(&self) -> std::sync::MutexGuard<'_, KmsState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[tonic::async_trait]
impl KeyManagementService for Plugin {
    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let state = self.lock();
        let healthz = if state.unhealthy { "unhealthy" } else { "ok" }.to_owned();
        Ok(Response::new(StatusResponse {
            version: "v2".to_owned(),
            healthz,
            key_id: state.key_id.clone(),
        }))
    }

    async fn encrypt(&self, request: Request<EncryptRequest>) -> Result<Response<EncryptResponse>, Status> {
        let mut state = self.lock();
        state.encrypted += 1;
        let key_id = state.key_id.clone();
        let cipher = state.cipher(&key_id).ok_or_else(|| Status::not_found("no key"))?;
        let mut ciphertext = Vec::new();
        let plaintext = request.into_inner().plaintext;
        cipher
            .encrypt(&plaintext, b"kms", &mut ciphertext)
            .map_err(|e| Status::internal(e.to_string()))?;

        // Several annotations, so that tests notice if their order in a stored value varies.
        let annotations = ["a", "b", "c", "d"]
            .map(|name| (format!("{name}.kms.example.com"), name.into()))
            .into();
        Ok(Response::new(EncryptResponse { ciphertext: ciphertext.into(), key_id, annotations }))
    }

    async fn decrypt(&self, request: Request<DecryptRequest>) -> Result<Response<DecryptResponse>, Status> {
        let mut state = self.lock();
        state.decrypted += 1;
        if state.unhealthy {
            return Err(Status::unavailable("unhealthy"));
        }
        if state.throttled_calls > 0 {
            state.throttled_calls -= 1;
            return Err(Status::resource_exhausted("throttled"));
        }

        let request = request.into_inner();
        let cipher = state.cipher(&request.key_id).ok_or_else(|| Status::not_found("no such key"))?;
        let plaintext = cipher
            .decrypt(&request.ciphertext, b"kms")
            .map_err(|e| Status::invalid_argument(e.to_string()))?;
        Ok(Response::new(DecryptResponse { plaintext: plaintext.into() }))
    }
}
