//! The revoked client certificates of `--client-ca-crl-file`.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context;
use kuorum_certificates::RevocationList;
use rustls_pki_types::CertificateDer;
use tokio::sync::watch;

use super::watched_file::WatchedFile;

pub struct Revocations {
    file: WatchedFile,
    list: watch::Sender<Arc<RevocationList>>,
    /// Counts the lists, so that a request reads only this number.
    generation: AtomicU64,
}

/// The generation of the last list that has spared a connection's chain.
#[derive(Default)]
pub(super) struct LastCheck(AtomicU64);

impl Revocations {
    pub(super) fn load(path: &Path) -> anyhow::Result<Self> {
        let file = WatchedFile::new("revocation", path);
        let content = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        let list = RevocationList::parse(&content).with_context(|| path.display().to_string())?;
        Ok(Revocations { file, list: watch::Sender::new(Arc::new(list)), generation: AtomicU64::new(1) })
    }

    /// Reloads the file whenever it changes. One that cannot be read leaves the last list in force.
    pub async fn watch_file(&self) {
        self.file
            .watch(async |content| RevocationList::parse(&content).map(|list| self.set(list)).map_err(Into::into))
            .await;
    }

    pub(super) fn set(&self, list: RevocationList) {
        // The list is counted before its receivers are woken.
        self.list.send_modify(|current| {
            *current = Arc::new(list);
            self.generation.fetch_add(1, Ordering::AcqRel);
        });
    }

    pub(super) fn revokes(&self, chain: &[CertificateDer<'_>], last_check: &LastCheck) -> bool {
        let generation = self.generation.load(Ordering::Acquire);
        if last_check.0.load(Ordering::Relaxed) == generation {
            return false;
        }
        let is_revoked = self.list.borrow().revokes_any(chain);
        if !is_revoked {
            last_check.0.store(generation, Ordering::Relaxed);
        }
        is_revoked
    }

    /// Resolves once a list revokes the chain.
    pub(super) async fn revoked(&self, chain: &[CertificateDer<'_>], last_check: &LastCheck) {
        let mut lists = self.list.subscribe();
        while !self.revokes(chain, last_check) && lists.changed().await.is_ok() {}
    }
}
