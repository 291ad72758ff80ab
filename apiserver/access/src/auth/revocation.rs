//! The revoked client certificates of `--client-ca-crl-file`, or of the list beside the client CA.

use std::future::ready;
use std::sync::atomic::{AtomicU64, Ordering};

use kuorum_certificates::{RevocationList, VerifiedPath};
use kuorum_platform::reloading::{Contents, ReloadError, WatchedFiles};
use kuorum_tls::{LoadError, RevocationFile};
use tokio::sync::watch;

use super::auth_metrics::record_reload;

pub struct Revocations {
    file: WatchedFiles,
    list: watch::Sender<RevocationList>,
    /// Counts the lists, so that a request reads only this number.
    generation: AtomicU64,
}

impl Revocations {
    pub(super) fn load(source: RevocationFile) -> Result<Self, LoadError> {
        let file = source.watch();
        let list = source.parse_initial(&file.contents())?;
        Ok(Revocations {
            file,
            list: watch::Sender::new(list),
            generation: AtomicU64::new(0),
        })
    }

    /// Reloads the file whenever it changes.
    pub async fn watch_file(&self) {
        self.file
            .watch(|contents| ready(record_reload("revocation", self.reload(&contents))))
            .await;
    }

    fn reload(&self, contents: &Contents) -> Result<(), ReloadError> {
        let list = RevocationList::parse(contents.single()?).map_err(ReloadError::invalid)?;
        // The list is counted before its receivers are woken.
        self.list.send_modify(|current| {
            *current = list;
            self.generation.fetch_add(1, Ordering::AcqRel);
        });
        Ok(())
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(super) fn revokes(&self, path: &VerifiedPath) -> bool {
        path.is_revoked_by(&self.list.borrow())
    }

    /// Resolves once `condition` holds. It is evaluated now and after each reload.
    pub(super) async fn until(&self, condition: impl Fn() -> bool) {
        let mut lists = self.list.subscribe();
        while !condition() && lists.changed().await.is_ok() {}
    }
}
