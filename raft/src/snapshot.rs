//! On-disk snapshot directories: creation, publication and cleanup.
//!
//! Only the newest finished snapshot is kept. A directory gets its final name once all its contents are durable, so a
//! directory with a partial name at start is left over from a crash.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use kuorum_proto::v1;
use parking_lot::Mutex;
use prost::Message;

use crate::{ports, types::SnapshotMeta};

/// The file that describes a finished snapshot: a format version, a checksum, a `SnapshotMeta` message.
const META_FILE: &str = "META";
const META_FORMAT: u32 = 1;
const FINISHED_PREFIX: &str = "snapshot-";
const PARTIAL_PREFIX: &str = "partial-";

/// Maximum files per snapshot. RocksDB creates about one per 64 MiB, so only a malicious sender exceeds this.
const FILES_MAX: usize = 100_000;
/// Maximum path components in a file name.
const DEPTH_MAX: usize = 4;

/// A snapshot's directory. It is deleted on drop unless `keep` is set.
#[derive(Debug)]
pub struct SnapshotDir {
    path: PathBuf,
    keep: AtomicBool,
}

impl SnapshotDir {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Marks the snapshot as unfinished, so that the next start removes it.
    pub(crate) fn discard(&self) {
        if let Err(error) = fs::remove_file(self.path.join(META_FILE)) {
            tracing::warn!("cannot discard the snapshot {}: {error}", self.path.display());
        }
    }

    /// The files that a receiver needs, those in subdirectories included, with their sizes in bytes, in a stable order.
    pub(crate) fn files(&self) -> io::Result<Vec<v1::SnapshotFile>> {
        let mut files = Vec::new();
        for path in walk(&self.path)?.files {
            let size_bytes = fs::metadata(&path)?.len();
            let name = path.strip_prefix(&self.path).map_err(io::Error::other)?;
            let name = name
                .to_str()
                .ok_or_else(|| io::Error::other("a file name is not UTF-8"))?
                .to_owned();
            if name != META_FILE {
                files.push(v1::SnapshotFile { name, size_bytes });
            }
        }

        files.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(files)
    }
}

impl Drop for SnapshotDir {
    fn drop(&mut self) {
        if !self.keep.load(Ordering::Relaxed)
            && let Err(error) = fs::remove_dir_all(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!("cannot remove {}: {error}", self.path.display());
        }
    }
}

/// A recursive directory listing.
struct DirListing {
    files: Vec<PathBuf>,
    /// Parents before children, starting with the root.
    dirs: Vec<PathBuf>,
}

fn walk(root: &Path) -> io::Result<DirListing> {
    let mut files = Vec::new();
    let mut dirs = vec![root.to_owned()];
    let mut next = 0;
    while let Some(dir) = dirs.get(next).cloned() {
        next += 1;
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let list = if entry.file_type()?.is_dir() { &mut dirs } else { &mut files };
            list.push(entry.path());
        }
    }
    Ok(DirListing { files, dirs })
}

/// The directory in which a member keeps its snapshots.
#[derive(Debug)]
pub(crate) struct SnapshotStore {
    root: PathBuf,
    current: Mutex<Option<(SnapshotMeta, Arc<SnapshotDir>)>>,
}

impl SnapshotStore {
    /// Finds the newest finished snapshot and removes everything else.
    pub(crate) fn open(root: &Path) -> io::Result<Self> {
        fs::create_dir_all(root)?;
        let mut newest: Option<(SnapshotMeta, PathBuf)> = None;
        for entry in fs::read_dir(root)? {
            let entry = entry?;
            let path = entry.path();
            let name = entry.file_name();
            let name = name.to_string_lossy();
            let meta = if name.starts_with(FINISHED_PREFIX) {
                read_meta(&path)
                    .inspect_err(|e| tracing::warn!("removing {}: {e}", path.display()))
                    .ok()
            } else if name.starts_with(PARTIAL_PREFIX) {
                None
            } else {
                continue; // not ours
            };

            // Of this directory and the newest so far, the older is removed. An unfinished one is never the newest.
            let newer = |meta: &SnapshotMeta| newest.as_ref().is_none_or(|(old, _)| meta.last_log_id > old.last_log_id);
            let superseded = match meta.filter(newer) {
                Some(meta) => newest.replace((meta, path)).map(|(_, old)| old),
                None => Some(path),
            };
            if let Some(path) = superseded {
                fs::remove_dir_all(path)?;
            }
        }

        let keep = |path| Arc::new(SnapshotDir { path, keep: AtomicBool::new(true) });
        let current = newest.map(|(meta, path)| (meta, keep(path)));
        Ok(Self { root: root.to_owned(), current: Mutex::new(current) })
    }

    /// The newest finished snapshot.
    pub(crate) fn current(&self) -> Option<(SnapshotMeta, Arc<SnapshotDir>)> {
        self.current.lock().clone()
    }

    /// A new empty directory to build a snapshot in, or to receive one.
    pub(crate) fn create_partial(&self) -> io::Result<SnapshotDir> {
        // Unique per process, because a member may restart in-process while its last transfer is still ending.
        static PARTIALS: AtomicU64 = AtomicU64::new(0);
        let number = PARTIALS.fetch_add(1, Ordering::Relaxed);
        let path = self.root.join(format!("{PARTIAL_PREFIX}{number}"));
        fs::create_dir(&path)?;
        Ok(SnapshotDir { path, keep: AtomicBool::new(false) })
    }

    /// Durably makes `dir` the current snapshot. The previous snapshot is deleted when its last user drops it.
    pub(crate) fn publish(&self, dir: SnapshotDir, meta: SnapshotMeta) -> io::Result<Arc<SnapshotDir>> {
        write_meta(&dir.path, &meta)?;
        let DirListing { files, dirs } = walk(&dir.path)?;
        files
            .iter()
            .chain(dirs.iter().rev())
            .try_for_each(|path| File::open(path)?.sync_all())?;

        let mut current = self.current.lock();
        if let Some((old, dir)) = current.as_ref()
            && old.last_log_id >= meta.last_log_id
        {
            return Ok(dir.clone());
        }

        let id = meta.last_log_id.map(ports::LogId::from).unwrap_or_default();
        let path = self.root.join(format!("{FINISHED_PREFIX}{id}"));
        fs::rename(&dir.path, &path)?;
        File::open(&self.root)?.sync_all()?;

        let new = Arc::new(SnapshotDir { path, keep: AtomicBool::new(true) });
        if let Some((_, old)) = current.replace((meta, new.clone())) {
            old.keep.store(false, Ordering::Relaxed);
        }
        Ok(new)
    }
}

/// Returns the last entry of the newest finished snapshot below `root`, without changing anything there.
pub fn last_snapshot_entry(root: &Path) -> Option<ports::LogId> {
    let entries = fs::read_dir(root).ok()?.flatten();
    let finished = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(FINISHED_PREFIX));
    finished
        .filter_map(|entry| read_meta(&entry.path()).ok()?.last_log_id)
        .max()
        .map(Into::into)
}

/// Validates a file list received from a peer.
///
/// # Errors
/// If there are too many files, or a name escapes the directory, shadows the metadata file, or conflicts with
/// another name.
pub(crate) fn check_files(files: &[v1::SnapshotFile]) -> Result<(), String> {
    if files.len() > FILES_MAX {
        return Err(format!("too many files: {}", files.len()));
    }

    let mut names = BTreeSet::new();
    for file in files {
        let name = file.name.as_str();
        if name == META_FILE || name.split('/').count() > DEPTH_MAX || !name.split('/').all(is_safe_component) {
            return Err(format!("invalid file name {name:?}"));
        }
        if !names.insert(name) {
            return Err(format!("duplicate file {name:?}"));
        }
    }

    for name in &names {
        let mut parents = name.match_indices('/').map(|(slash, _)| &name[..slash]);
        if parents.any(|parent| names.contains(parent)) {
            return Err(format!("file {name:?} is below another file"));
        }
    }
    Ok(())
}

/// Returns whether `name` is a single, safe path component.
fn is_safe_component(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    !name.is_empty() && name.len() <= 255 && !name.starts_with('.') && name.bytes().all(allowed)
}

/// Encodes snapshot metadata as protobuf.
pub(crate) fn meta_to_wire(meta: &SnapshotMeta, files: Vec<v1::SnapshotFile>) -> v1::SnapshotMeta {
    v1::SnapshotMeta {
        last: meta.last_log_id.map(|id| ports::LogId::from(id).into()),
        membership: Some(ports::StoredMembership::from(meta.last_membership.clone()).into()),
        files,
    }
}

/// Decodes snapshot metadata from protobuf.
///
/// # Errors
/// If the membership is invalid.
pub(crate) fn meta_from_wire(meta: v1::SnapshotMeta) -> Result<SnapshotMeta, String> {
    let membership = ports::StoredMembership::from(meta.membership.unwrap_or_default());
    Ok(SnapshotMeta {
        last_log_id: meta.last.map(|id| ports::LogId::from(id).into()),
        last_membership: membership
            .try_into()
            .map_err(|e: crate::types::InvalidMembership| e.to_string())?,
    })
}

fn write_meta(dir: &Path, meta: &SnapshotMeta) -> io::Result<()> {
    let message = meta_to_wire(meta, Vec::new()).encode_to_vec();
    let mut file = File::create(dir.join(META_FILE))?;
    file.write_all(&META_FORMAT.to_le_bytes())?;
    file.write_all(&crc32fast::hash(&message).to_le_bytes())?;
    file.write_all(&message)
}

fn read_meta(dir: &Path) -> io::Result<SnapshotMeta> {
    let mut file = File::open(dir.join(META_FILE))?;
    let mut word = [0; 4];
    file.read_exact(&mut word)?;
    let format = u32::from_le_bytes(word);
    if format != META_FORMAT {
        return Err(io::Error::other(format!("snapshot format {format}, expected {META_FORMAT}")));
    }

    file.read_exact(&mut word)?;
    let mut message = Vec::new();
    file.read_to_end(&mut message)?;
    if crc32fast::hash(&message) != u32::from_le_bytes(word) {
        return Err(io::Error::other("snapshot metadata checksum mismatch"));
    }

    let message = v1::SnapshotMeta::decode(&message[..])?;
    meta_from_wire(message).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::StoredMembership;

    fn meta(index: u64) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: Some(ports::LogId { term: 1, node_id: 1, index }.into()),
            last_membership: StoredMembership::default(),
        }
    }

    fn build(store: &SnapshotStore, index: u64) -> Arc<SnapshotDir> {
        let dir = store.create_partial().unwrap();
        fs::create_dir(dir.path().join("state")).unwrap();
        fs::write(dir.path().join("state/data"), b"abc").unwrap();
        store.publish(dir, meta(index)).unwrap()
    }

    fn directories(root: &Path) -> usize {
        fs::read_dir(root).unwrap().count()
    }

    #[test]
    fn keeps_the_newest_and_those_in_use() {
        let root = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(root.path()).unwrap();
        let first = build(&store, 5);
        let second = build(&store, 9);
        assert_eq!(directories(root.path()), 2);
        assert_eq!(first.files().unwrap(), [v1::SnapshotFile { name: "state/data".into(), size_bytes: 3 }]);

        drop(first);
        assert_eq!(directories(root.path()), 1);
        assert!(second.path().exists());
        let older = build(&store, 7);
        assert_eq!(older.path(), second.path());
        assert_eq!(store.current().unwrap().0, meta(9));
    }

    #[test]
    fn reopen_finds_newest_snapshot_and_removes_partial_ones() {
        let root = tempfile::tempdir().unwrap();
        {
            let store = SnapshotStore::open(root.path()).unwrap();
            build(&store, 5);
            std::mem::forget(store.create_partial().unwrap());
        }

        fs::create_dir(root.path().join("snapshot-1-1-99")).unwrap();
        fs::write(root.path().join("snapshot-1-1-99").join(META_FILE), b"\x01\0\0\0damaged").unwrap();
        assert_eq!(last_snapshot_entry(root.path()).unwrap().index, 5);

        let store = SnapshotStore::open(root.path()).unwrap();
        assert_eq!(store.current().unwrap().0, meta(5));
        assert_eq!(directories(root.path()), 1);
    }

    #[test]
    fn rejects_file_names_that_escape_the_directory() {
        let file = |name: &str| v1::SnapshotFile { name: name.into(), size_bytes: 1 };
        assert!(check_files(&[file("000012.sst"), file("state/MANIFEST-000004"), file("OPTIONS_1")]).is_ok());
        for bad in ["", "..", "../x", "a/../../b", "a//b", "a/", "/etc/passwd", ".hidden", "a/.b", META_FILE, "a\0b"] {
            assert_eq!(check_files(&[file(bad)]), Err(format!("invalid file name {bad:?}")));
        }
        assert_eq!(check_files(&[file("a"), file("a")]).unwrap_err(), r#"duplicate file "a""#);

        let nested = check_files(&[file("a"), file("b"), file("a/b/c")]);
        assert_eq!(nested.unwrap_err(), r#"file "a/b/c" is below another file"#);
    }
}
