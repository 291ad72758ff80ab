//! The store of `kuorum dev --from`: a copy of a snapshot or a backup, which lasts as long as the process.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use kuorum_ctl::cli::signals;
use kuorum_ctl::{ClusterData, MomentArgs};

/// Marks a directory whose store is a copy, and is locked while that is served.
const MARK: &str = "READ_ONLY_COPY";

/// Removes the store when it is dropped, because it has a cluster's Secrets.
pub struct StoreCopy {
    store: PathBuf,
    _mark: File,
    /// Which state the store has.
    pub description: String,
}

impl StoreCopy {
    /// Creates `store` in `dir`, in place of an earlier copy.
    pub async fn restore(dir: &Path, store: &Path, data: &ClusterData, moment: &MomentArgs) -> Result<Self> {
        let mark = dir.join(MARK);
        let name = dir.display();

        // The credentials of a cluster in this directory would log in.
        let is_unused = !store.exists() && !dir.join("pki").exists();
        ensure!(mark.exists() || is_unused, "{name} has a cluster of its own: choose another --data-dir");

        let is_within = data
            .source
            .canonicalize()
            .is_ok_and(|source| source.starts_with(store) || dir.starts_with(source));
        ensure!(!is_within, "{name} and the source overlap: choose another --data-dir");
        let mark = File::create(&mark).with_context(|| format!("create {}", mark.display()))?;
        ensure!(mark.try_lock().is_ok(), "another process serves {name}: choose another --data-dir");
        remove(store).with_context(|| format!("remove {}", store.display()))?;

        signals::remove_on_forced_exit(store.to_owned());
        let mut copy = StoreCopy {
            store: store.to_owned(),
            _mark: mark,
            description: String::new(),
        };
        eprintln!("Reading {}", data.source.display());
        copy.description = data.restore(moment, store).await?;
        Ok(copy)
    }

    /// Fails for the directory of a copy. Its process may have been killed, and controllers must not act on its data.
    pub fn check_absent(dir: &Path) -> Result<()> {
        ensure!(!dir.join(MARK).exists(), "{} is a directory of `kuorum dev --from`: choose another", dir.display());
        Ok(())
    }
}

impl Drop for StoreCopy {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.store) {
            tracing::warn!(%error, "cannot remove the copy in {}", self.store.display());
        }
    }
}

fn remove(store: &Path) -> std::io::Result<()> {
    fs::remove_dir_all(store).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
