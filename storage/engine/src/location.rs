//! The location of a member's state, and its atomic replacement by a snapshot. Databases are in numbered directories,
//! and a pointer file that is replaced by rename selects the current one.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::durable::{sync, write_durably};
use crate::{Engine, Error, Result, RocksEngine};

/// Names the current directory.
const CURRENT: &str = "CURRENT-STATE";

/// Where a state machine is stored.
#[derive(Debug, Clone)]
pub enum StateLocation {
    /// Below this directory, which exists.
    Disk(PathBuf),
    /// Anywhere else, such as on a simulated disk.
    Volume(Arc<dyn StateVolume>),
}

/// Keeps a state in something other than RocksDB.
pub trait StateVolume: std::fmt::Debug + Send + Sync {
    fn open(&self) -> Box<dyn Engine>;

    /// Durably replaces the state with a checkpoint if `accept` succeeds on that, and opens it.
    ///
    /// # Errors
    /// If the checkpoint is unreadable, and those of `accept`.
    fn install(&self, checkpoint: &Path, accept: &dyn Fn(&dyn Engine) -> Result<()>) -> Result<Box<dyn Engine>>;
}

impl StateLocation {
    /// Opens the existing state, or creates an empty one.
    ///
    /// # Errors
    /// If the state is corrupt or unreadable.
    pub fn open(&self) -> Result<Box<dyn Engine>> {
        match self {
            Self::Volume(volume) => Ok(volume.open()),
            Self::Disk(root) => {
                let number = match read_current(root)? {
                    Some(number) => number,
                    None => {
                        write_current(root, 1)?;
                        1
                    }
                };
                remove_others(root, &[number])?;
                Ok(Box::new(RocksEngine::open(&root.join(number.to_string()))?))
            }
        }
    }

    /// Moves a checkpoint's files into place as the new state, atomically across a crash. The old files are deleted
    /// with their last reader (see [`Engine::retire`]) or at the next start.
    ///
    /// # Errors
    /// If the files are not a database or the disk cannot be written.
    pub fn install(&self, files: &Path) -> Result<Box<dyn Engine>> {
        self.install_if(files, |_| Ok(()))
    }

    /// Like [`Self::install`], but the old state stays in place unless `accept` succeeds on the new one.
    ///
    /// # Errors
    /// Also those of `accept`.
    pub fn install_if(&self, files: &Path, accept: impl Fn(&dyn Engine) -> Result<()>) -> Result<Box<dyn Engine>> {
        match self {
            Self::Volume(volume) => volume.install(files, &accept),
            Self::Disk(root) => {
                let old = read_current(root)?.unwrap_or(0);
                remove_others(root, &[old])?;
                let number = old + 1;
                let target = root.join(number.to_string());
                fs::rename(files, &target).map_err(Error::io("install", &target))?;
                for file in fs::read_dir(&target).map_err(Error::io("list", &target))? {
                    let path = file.map_err(Error::io("list", &target))?.path();
                    sync(&path)?;
                }

                sync(&target)?;
                let engine = RocksEngine::open(&target)?;
                accept(&engine)?;
                write_current(root, number)?;
                Ok(Box::new(engine))
            }
        }
    }
}

/// Returns the directory of the current database below `root`.
pub(super) fn current_directory(root: &Path) -> Result<PathBuf> {
    let number = read_current(root)?.ok_or_else(|| Error::NotFound(root.join(CURRENT).display().to_string()))?;
    Ok(root.join(number.to_string()))
}

fn read_current(root: &Path) -> Result<Option<u64>> {
    let path = root.join(CURRENT);
    match fs::read_to_string(&path) {
        Ok(text) => {
            let number = text
                .trim()
                .parse()
                .map_err(|_| Error::Corrupt(format!("{} does not contain a number", path.display())))?;
            Ok(Some(number))
        }
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(Error::io("read", &path)(e)),
    }
}

fn write_current(root: &Path, number: u64) -> Result<()> {
    write_durably(&root.join(CURRENT), format!("{number}\n").as_bytes())
}

/// Removes the databases that are no longer, or never became, current.
fn remove_others(root: &Path, keep: &[u64]) -> Result<()> {
    for entry in fs::read_dir(root).map_err(Error::io("list", root))? {
        let entry = entry.map_err(Error::io("list", root))?;
        let number: Option<u64> = entry.file_name().to_str().and_then(|name| name.parse().ok());
        if number.is_some_and(|n| !keep.contains(&n)) {
            let path = entry.path();
            fs::remove_dir_all(&path).map_err(Error::io("remove", &path))?;
        }
    }
    Ok(())
}
