//! The CA bundle that controllers copy into ConfigMaps and Secrets, which follows its file.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kuorum_apiserver_core::app::App;
use kuorum_certificates::Roots;
use parking_lot::Mutex;

use crate::runtime::Queue;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The PEM file of the CA that signed the serving certificates.
pub struct CaFile {
    path: PathBuf,
    /// The last content that had a certificate.
    content: Mutex<Option<Arc<str>>>,
    /// Whether the last read has failed. Only the first of several failures is logged.
    is_invalid: AtomicBool,
}

impl CaFile {
    /// Returns `None` if no CA is configured.
    pub fn new(app: &App) -> Option<Self> {
        let path = app.config.root_ca_file.clone().or_else(|| app.config.client_ca_file.clone())?;
        Some(Self { path, content: Mutex::default(), is_invalid: AtomicBool::new(false) })
    }

    /// Returns the bundle, and fails until the file has had one.
    pub fn content(&self) -> io::Result<Arc<str>> {
        self.content.lock().clone().ok_or_else(|| io::Error::other(format!("{} is not loaded", self.path.display())))
    }

    /// Resyncs `queue` whenever the bundle changes.
    pub async fn follow(&self, queue: &Queue) {
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            if self.reload().await {
                queue.request_resync();
            }
        }
    }

    /// Returns whether the bundle has changed. An invalid file, which may be half written, would cut every pod off, and
    /// is ignored.
    pub async fn reload(&self) -> bool {
        let read = self.read().await;
        let was_invalid = self.is_invalid.swap(read.is_err(), Ordering::Relaxed);
        match read {
            Ok(new) => self.content.lock().replace(new.clone()) != Some(new),
            Err(_) if was_invalid => false,
            Err(error) => {
                tracing::error!(path = %self.path.display(), %error, "root CA failed to load; not publishing it");
                false
            }
        }
    }

    async fn read(&self) -> io::Result<Arc<str>> {
        let text = tokio::fs::read_to_string(&self.path).await?;
        Roots::from_pem_lossy(text.as_bytes()).map_err(io::Error::other)?;
        Ok(text.into())
    }
}
