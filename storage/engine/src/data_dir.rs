//! A member's data directory: locking, format version and identity.
//!
//! ```text
//! LOCK        held while a process uses the directory
//! FORMAT      version of the on-disk format, which rises with the cluster's feature level
//! DIRECTORY   random id that distinguishes this directory from the member's past and future ones
//! MEMBER      name, member id and cluster id, written once bootstrap has finished
//! RESTORED    when the member was restored, or else when the older history began that it has joined
//! proxy       an empty file that keeps etcd from starting here
//! raft-log/   log segments and the watermark
//! state/      the state machine's databases
//! snapshots/  raft snapshots, including those being built or received
//! saves/      backups being sent to an operator; emptied at every start
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use kuorum_proto::release::{BASE_LEVEL, SUPPORTED_LEVEL};
use serde::{Deserialize, Serialize};

use crate::durable::{sync_parent, write_durably};
use crate::{Error, Result};

/// The format of a new directory, and the oldest that this version reads.
const FORMAT_MIN: u32 = format_at(BASE_LEVEL);
const FORMAT_MAX: u32 = format_at(SUPPORTED_LEVEL);

const FORMAT_PREFIX: &str = "kuorum-storage ";

/// What a member's data consists of. `FORMAT` is last, because no member starts on a directory with data but without
/// it.
const PARTS: [&str; 6] = ["state", "raft-log", "DIRECTORY", "MEMBER", "RESTORED", "FORMAT"];

/// Each feature level has its own format, because that is what makes a release below the level reject the directory.
const fn format_at(feature_level: u64) -> u32 {
    feature_level as u32 + 1
}

/// The file `FORMAT` of a data directory.
#[derive(Debug)]
pub struct FormatFile(PathBuf);

impl FormatFile {
    fn read(&self) -> Result<u32> {
        let text = fs::read_to_string(&self.0).map_err(Error::io("read", &self.0))?;
        let format = text.trim().strip_prefix(FORMAT_PREFIX).and_then(|number| number.parse().ok());
        format.ok_or_else(|| Error::Corrupt(format!("{} is not a kuorum format file", self.0.display())))
    }

    fn write(&self, format: u32) -> Result<()> {
        write_durably(&self.0, format!("{FORMAT_PREFIX}{format}\n").as_bytes())
    }

    /// Returns whether releases below `feature_level` reject the directory.
    ///
    /// # Errors
    /// If the file is malformed or unreadable.
    pub fn requires(&self, feature_level: u64) -> Result<bool> {
        Ok(self.read()? >= format_at(feature_level))
    }

    /// Durably makes releases below `feature_level` reject the directory. Call this before a state of that level is
    /// written.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn require(&self, feature_level: u64) -> Result<()> {
        if self.requires(feature_level)? {
            Ok(())
        } else {
            self.write(format_at(feature_level))
        }
    }
}

/// The file `RESTORED` of a data directory, with a time in microseconds since the Unix epoch.
#[derive(Debug)]
pub struct RestoreMark(PathBuf);

impl RestoreMark {
    /// Returns the time, or 0 if there is none.
    ///
    /// # Errors
    /// If the file is malformed or unreadable.
    pub fn read(&self) -> Result<u64> {
        match fs::read_to_string(&self.0) {
            Ok(text) => text
                .trim()
                .parse()
                .map_err(|_| Error::Corrupt(format!("{} does not contain a number", self.0.display()))),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(e) => Err(Error::io("read", &self.0)(e)),
        }
    }

    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, time_us: u64) -> Result<()> {
        write_durably(&self.0, format!("{time_us}\n").as_bytes())
    }
}

/// The member that owns a data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub name: String,
    pub member_id: u64,
    pub cluster_id: u64,
    /// The initial members of a new cluster, by name. Written before this member starts Raft, and cleared once the
    /// membership is in its log.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub founders: BTreeMap<String, Founder>,
}

/// One of the first members of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founder {
    /// The id of its data directory; see [`DataDir::id`].
    pub directory_id: u64,
    pub client_urls: Vec<String>,
}

impl Identity {
    pub fn new(name: &str, member_id: u64, cluster_id: u64) -> Self {
        Self {
            name: name.to_string(),
            member_id,
            cluster_id,
            founders: BTreeMap::new(),
        }
    }
}

/// A directory that this process holds, until it is dropped.
#[derive(Debug)]
pub struct DataDir {
    root: PathBuf,
    _lock: File,
}

impl DataDir {
    /// Locks the directory, creating it if needed.
    ///
    /// # Errors
    /// [`Error::InUse`], [`Error::NewerFormat`], or a directory with foreign contents.
    pub fn open(root: &Path) -> Result<Self> {
        check_not_etcd(root)?;
        fs::create_dir_all(root).map_err(Error::io("create", root))?;
        restrict(root)?;

        let lock_path = root.join("LOCK");
        let lock = File::create(&lock_path).map_err(Error::io("create", &lock_path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(Error::InUse(root.to_path_buf())),
            Err(TryLockError::Error(e)) => return Err(Error::io("lock", &lock_path)(e)),
        }

        let directory = Self { root: root.to_path_buf(), _lock: lock };
        directory.check_format()?;
        keep_out_etcd(root)?;
        if root.join("MEMBER").exists()
            && let Some(part) = [directory.raft_log(), directory.state()].iter().find(|part| !part.exists())
        {
            // A member that lost its log or state must not be mistaken for a new member.
            return Err(Error::Corrupt(format!("{} is missing", part.display())));
        }

        let saves = directory.saves();
        if saves.exists() {
            fs::remove_dir_all(&saves).map_err(Error::io("empty", &saves))?;
        }
        for part in [directory.raft_log(), directory.state(), directory.snapshots(), saves] {
            fs::create_dir_all(&part).map_err(Error::io("create", &part))?;
        }
        Ok(directory)
    }

    /// Checks that `root` holds no data of kuorum or etcd. It need not exist.
    ///
    /// # Errors
    /// [`Error::Occupied`] or [`Error::EtcdDirectory`].
    pub fn check_vacant(root: &Path) -> Result<()> {
        check_not_etcd(root)?;
        match PARTS.iter().any(|part| root.join(part).exists()) {
            true => Err(Error::Occupied(root.to_path_buf())),
            false => Ok(()),
        }
    }

    /// Moves restored data to a vacant directory on the same file system, creating it if needed. The parts move one by
    /// one, because `root` may be a mount point.
    ///
    /// # Errors
    /// Those of [`Self::check_vacant`], and failures of the file system.
    pub fn move_to(self, root: &Path) -> Result<()> {
        Self::check_vacant(root)?;
        fs::create_dir_all(root).map_err(Error::io("create", root))?;
        restrict(root)?;
        for part in PARTS {
            let target = root.join(part);
            fs::rename(self.root.join(part), &target).map_err(Error::io("create", &target))?;
            sync_parent(&target)?;
        }
        sync_parent(root)
    }

    fn check_format(&self) -> Result<()> {
        let file = self.format_file();
        if !fs::exists(&file.0).map_err(Error::io("read", &file.0))? {
            if self.raft_log().exists() || self.state().exists() {
                return Err(Error::Corrupt(format!("{} is missing beside existing data", file.0.display())));
            }
            return file.write(FORMAT_MIN);
        }

        match file.read()? {
            found if found > FORMAT_MAX => Err(Error::NewerFormat { found, supported: FORMAT_MAX }),
            found if found < FORMAT_MIN => Err(Error::OlderFormat { found, supported: FORMAT_MIN }),
            _ => Ok(()),
        }
    }

    pub fn format_file(&self) -> FormatFile {
        FormatFile(self.root.join("FORMAT"))
    }

    pub fn restore_mark(&self) -> RestoreMark {
        RestoreMark(self.root.join("RESTORED"))
    }

    /// Returns the directory id, generating it randomly on first use. Never 0 or `u64::MAX`.
    ///
    /// # Errors
    /// If the file is malformed or cannot be written.
    pub fn id(&self) -> Result<u64> {
        let path = self.root.join("DIRECTORY");
        match fs::read_to_string(&path) {
            Ok(text) => u64::from_str_radix(text.trim(), 16)
                .map_err(|_| Error::Corrupt(format!("{} does not contain a hexadecimal number", path.display()))),
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let id = rand::random_range(1..u64::MAX);
                self.set_id(id)?;
                Ok(id)
            }
            Err(e) => Err(Error::io("read", &path)(e)),
        }
    }

    /// Durably stores the directory id.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_id(&self, id: u64) -> Result<()> {
        write_durably(&self.root.join("DIRECTORY"), format!("{id:016x}\n").as_bytes())
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the stored identity, or `None` before bootstrap has finished.
    ///
    /// # Errors
    /// If the file is malformed.
    pub fn identity(&self) -> Result<Option<Identity>> {
        let path = self.root.join("MEMBER");
        match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text)
                .map(Some)
                .map_err(|e| Error::Corrupt(format!("{} does not parse: {e}", path.display()))),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(Error::io("read", &path)(e)),
        }
    }

    /// Durably stores the identity.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_identity(&self, identity: &Identity) -> Result<()> {
        let path = self.root.join("MEMBER");
        let mut text = match serde_json::to_vec_pretty(identity) {
            Ok(text) => text,
            Err(error) => return Err(Error::Io { operation: "encode", path, source: error.into() }),
        };
        text.push(b'\n');
        write_durably(&path, &text)
    }

    pub fn raft_log(&self) -> PathBuf {
        self.root.join("raft-log")
    }

    pub fn state(&self) -> PathBuf {
        self.root.join("state")
    }

    pub fn saves(&self) -> PathBuf {
        self.root.join("saves")
    }

    pub fn snapshots(&self) -> PathBuf {
        self.root.join("snapshots")
    }
}

/// Starting an empty store in an etcd directory would make every kubelet delete its pods.
fn check_not_etcd(root: &Path) -> Result<()> {
    match root.join("member/snap").exists() && !root.join("FORMAT").exists() {
        true => Err(Error::EtcdDirectory(root.to_path_buf())),
        false => Ok(()),
    }
}

/// Keeps etcd from founding an empty cluster here, if a manifest names its image by mistake. It takes a directory with
/// `proxy` for that of a v2 proxy, which it has dropped or cannot start on a file.
///
/// Earlier releases had a file `member` for this. kubeadm takes that name for all of etcd's data: if its copy has it, a
/// rollback removes it and copies the rest over the member's later files, which corrupts them.
fn keep_out_etcd(root: &Path) -> Result<()> {
    let guard = root.join("proxy");
    let former = root.join("member");
    if !guard.exists() {
        File::create(&guard).map_err(Error::io("create", &guard))?;
        sync_parent(&guard)?;
    }

    // The names are listed, because `member` also finds `MEMBER` on a file system that ignores case.
    let mut entries = fs::read_dir(root).map_err(Error::io("list", root))?.flatten();
    if entries.any(|entry| entry.file_name() == "member") && former.is_file() {
        fs::remove_file(&former).map_err(Error::io("remove", &former))?;
    }
    Ok(())
}

/// Restricts the directory to its owner, because it contains Secrets.
fn restrict(root: &Path) -> Result<()> {
    use std::os::unix::fs::PermissionsExt;
    fs::set_permissions(root, fs::Permissions::from_mode(0o700)).map_err(Error::io("restrict", root))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn open_checks_lock_identity_and_format() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDir::open(root.path()).unwrap();
        assert_matches!(DataDir::open(root.path()), Err(Error::InUse(_)));
        assert_eq!(directory.identity().unwrap(), None);

        let identity = Identity::new("a", 1, 2);
        directory.set_identity(&identity).unwrap();
        let id = directory.id().unwrap();
        drop(directory);
        let directory = DataDir::open(root.path()).unwrap();
        assert_eq!((directory.identity().unwrap(), directory.id().unwrap()), (Some(identity), id));

        drop(directory);
        fs::write(root.path().join("MEMBER"), r#"{"name": "a", "member_id": 1, "cluster_id": 2}"#).unwrap();
        assert!(DataDir::open(root.path()).unwrap().identity().unwrap().is_some(), "as the first version wrote it");

        fs::remove_dir_all(root.path().join("raft-log")).unwrap();
        assert_matches!(DataDir::open(root.path()), Err(Error::Corrupt(_)), "votes are gone");
        fs::create_dir(root.path().join("raft-log")).unwrap();
        fs::write(root.path().join("FORMAT"), "kuorum-storage 6\n").unwrap();
        let error = DataDir::open(root.path()).unwrap_err();
        assert_matches!(error, Error::NewerFormat { found: 6, supported: 5 }, "{error}");

        fs::write(root.path().join("FORMAT"), "kuorum-storage 1\n").unwrap();
        let error = DataDir::open(root.path()).unwrap_err();
        assert_matches!(error, Error::OlderFormat { found: 1, supported: 2 }, "{error}");
        fs::write(root.path().join("FORMAT"), "something else").unwrap();
        assert_matches!(DataDir::open(root.path()), Err(Error::Corrupt(_)));
        fs::remove_file(root.path().join("FORMAT")).unwrap();
        assert_matches!(DataDir::open(root.path()), Err(Error::Corrupt(_)));
    }

    #[test]
    fn etcd_data_directory_is_rejected_unmodified() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("member/snap")).unwrap();
        assert_matches!(DataDir::open(dir.path()), Err(Error::EtcdDirectory(_)));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn etcd_is_kept_out_without_the_name_that_kubeadm_rolls_back() {
        let dir = tempfile::tempdir().unwrap();
        let identity = Identity::new("a", 1, 2);
        DataDir::open(dir.path()).unwrap().set_identity(&identity).unwrap();

        // As release 0.3.0 does at each start.
        File::options()
            .create(true)
            .append(true)
            .open(dir.path().join("member"))
            .unwrap();
        assert_eq!(DataDir::open(dir.path()).unwrap().identity().unwrap(), Some(identity));
        assert!(
            fs::read_dir(dir.path())
                .unwrap()
                .all(|entry| entry.unwrap().file_name() != "member")
        );
        assert!(dir.path().join("proxy").is_file());
    }
}
