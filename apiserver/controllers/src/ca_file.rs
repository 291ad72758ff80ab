//! The CA bundle that controllers copy into ConfigMaps and Secrets, which follows its file.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_core::app::App;
use kuorum_certificates::Roots;
use parking_lot::Mutex;

use super::queue::Queue;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The PEM file of the CA that signed the serving certificates.
pub struct CaFile {
    path: PathBuf,
    /// The last content that had a certificate.
    content: Mutex<Option<Arc<str>>>,
}

impl CaFile {
    /// Returns `None` if no CA is configured.
    pub fn new(app: &App) -> Option<Self> {
        let path = app.config.root_ca_file.clone().or_else(|| app.config.client_ca_file.clone())?;
        Some(Self { path, content: Mutex::default() })
    }

    /// Returns the bundle, and fails until the file has had one.
    pub fn content(&self) -> io::Result<Arc<str>> {
        self.content.lock().clone().ok_or_else(|| io::Error::other(format!("{} is not loaded", self.path.display())))
    }

    /// Runs `work` with the current bundle, and adds every namespace to `queue` when the file changes.
    pub async fn follow_during(&self, app: &App, queue: &Queue, work: impl Future<Output = ()>) {
        // A front-end that becomes the leader again must not publish what it read in its last term.
        let mut is_valid = self.reload(true).await.is_some();
        let follow = async {
            loop {
                tokio::time::sleep(RELOAD_INTERVAL).await;
                let is_changed = self.reload(is_valid).await;
                is_valid = is_changed.is_some();
                if is_changed == Some(true) {
                    super::for_each_namespace(app, |name| queue.add(name));
                }
            }
        };
        tokio::select! {
            () = work => {}
            () = follow => {}
        }
    }

    /// Returns whether the bundle has changed, or `None` if the file is invalid. Publishing such a file, which may be
    /// half written, would cut every pod off.
    async fn reload(&self, logs_errors: bool) -> Option<bool> {
        match self.read().await {
            Ok(new) => Some(self.content.lock().replace(new.clone()) != Some(new)),
            Err(error) if logs_errors => {
                tracing::error!(path = %self.path.display(), %error, "root CA failed to load; not publishing it");
                None
            }
            Err(_) => None,
        }
    }

    async fn read(&self) -> io::Result<Arc<str>> {
        let text = tokio::fs::read_to_string(&self.path).await?;
        Roots::from_pem_lossy(text.as_bytes()).map_err(io::Error::other)?;
        Ok(text.into())
    }
}
