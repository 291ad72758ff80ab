//! Creates and replaces the files that hold secrets or data, and keeps what their owner has set up.
//!
//! Content goes to a new file with a random name. That file starts private, takes on the owner, group, mode and extended
//! attributes of the one that it replaces, and is renamed when it is complete. A symbolic link stays, and its target is
//! replaced.

mod access;
mod links;

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::libc::O_NOFOLLOW;
use tempfile::{NamedTempFile, PersistError};
use tracing::subscriber::NoSubscriber;

use access::{Access, OTHERS};
pub use links::resolve;

/// The mode of keys, tokens, kubeconfigs and stored data: owner only.
pub const MODE_SECRET: u32 = 0o600;
/// The mode of certificates and public keys: world-readable.
pub const MODE_PUBLIC: u32 = 0o644;

/// A temporary file is named `.NAME.RANDOM.part`.
const SUFFIX: &str = ".part";
const RANDOM_CHARS: usize = 8;

const CLOSED_TO_OTHERS: &str = "it holds a secret, so it is no longer open to all users";

/// Durably gives an operator's file new content. A new file gets `mode`, less the umask.
///
/// An existing file keeps its owner, group, mode, ACL, extended attributes and links, except that a secret is closed to
/// other users. It is replaced atomically if a rename can keep all that. Otherwise it is overwritten in place: if it has
/// hard links, is a mount point or is in a read-only directory, or if this process may not change owners. If it is not
/// writable either, a warning says what the new file lacks.
///
/// # Errors
/// Those of [`AtomicFile`].
pub fn replace(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let open_existing = || {
        File::options()
            .read(true)
            .write(true)
            .custom_flags(O_NOFOLLOW)
            .open(resolve(path)?)
    };

    let renamed = match AtomicFile::create(path, mode) {
        Ok(file) => {
            if !file.lost.is_empty()
                && let Ok(existing) = open_existing()
            {
                return overwrite(existing, path, content, mode);
            }
            file.commit_with(content)
        }
        Err(error) => Err(error),
    };

    if renamed.as_ref().is_err_and(forbids_rename)
        && let Ok(existing) = open_existing()
    {
        return overwrite(existing, path, content, mode);
    }
    renamed
}

/// Whether an error means that the directory cannot be written, or that the file is a mount point.
fn forbids_rename(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::ResourceBusy)
}

/// Truncates last, so that the file is never empty, and its old content still fits if the disk is full.
fn overwrite(mut file: File, path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let old_mode = file.metadata()?.mode();
    if is_exposed(path, old_mode, mode) {
        match file.set_permissions(Permissions::from_mode(old_mode & !OTHERS)) {
            Ok(()) => warn(path, CLOSED_TO_OTHERS),
            Err(_) => warn(path, "it holds a secret, and is open to all users"),
        }
    }

    let mut old = Vec::new();
    file.read_to_end(&mut old)?;
    let write = |content: &[u8]| {
        file.write_all_at(content, 0)?;
        file.set_len(content.len() as u64)?;
        file.sync_all()
    };
    write(content).inspect_err(|_| {
        if write(&old).is_err() {
            warn(path, "its previous content could not be restored");
        }
    })
}

/// Whether a file with `old_mode` would show a secret to all users. That is usually the umask's doing, not the owner's.
/// Below a private directory it is the owner's, so that a container's user can read the file through a mount.
fn is_exposed(path: &Path, old_mode: u32, mode: u32) -> bool {
    if mode != MODE_SECRET || old_mode & OTHERS == 0 {
        return false;
    }
    let Ok(path) = path.canonicalize() else { return true };
    let mut directories = path.ancestors().skip(1).filter_map(|directory| directory.metadata().ok());
    directories.all(|directory| directory.mode() & OTHERS != 0)
}

/// Warns in a server's log, or on the standard error of a command, which has no log.
fn warn(path: &Path, message: &str) {
    let path = path.display();
    if tracing::dispatcher::get_default(|dispatch| dispatch.is::<NoSubscriber>()) {
        eprintln!("warning: {path}: {message}");
    } else {
        tracing::warn!(%path, "a file was replaced: {message}");
    }
}

/// A file that gets its name only when it is committed, and is removed otherwise. It is for content that must not
/// be overwritten in place, such as a snapshot, whose other hard links may be backups.
#[derive(Debug)]
pub struct AtomicFile {
    temporary: NamedTempFile,
    path: PathBuf,
    /// What the file that it replaces has, and this one cannot have.
    lost: Vec<String>,
    is_closed_to_others: bool,
}

impl AtomicFile {
    /// Starts the file `path`, with the access of the one that is there, or else with `mode` less the umask. A secret is
    /// closed to other users.
    ///
    /// # Errors
    /// If the directory cannot be written, if [`resolve`] fails, or if `path` is a directory, a device or the like, which
    /// must not be replaced.
    pub fn create(path: &Path, mode: u32) -> io::Result<Self> {
        if path.metadata().is_ok_and(|existing| !existing.is_file()) {
            return Err(io::Error::new(ErrorKind::InvalidInput, "it exists, and is not a regular file"));
        }

        let path = resolve(path)?;
        let existing = match path.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Self::start(&path, mode),
            existing => existing?,
        };

        let mut access = Access::of(&path, &existing)?;
        let is_closed_to_others = is_exposed(&path, existing.mode(), mode);
        if is_closed_to_others {
            access.close_to_others();
        }

        let mut file = Self { is_closed_to_others, ..Self::with_access(&path, &access)? };
        if existing.nlink() > 1 {
            file.lost.push("hard links".to_owned());
        }
        Ok(file)
    }

    /// Starts the file `path` with exactly the access of `model`, such as a log that it follows or compresses.
    ///
    /// # Errors
    /// If the directory cannot be written, or `model` is not a regular file.
    pub fn create_like(path: &Path, model: &Path) -> io::Result<Self> {
        Self::with_access(path, &Access::of(model, &model.symlink_metadata()?)?)
    }

    fn with_access(path: &Path, access: &Access) -> io::Result<Self> {
        let file = Self::start(path, MODE_SECRET)?;
        let lost = access.give_to(file.as_file())?;
        Ok(Self { lost, ..file })
    }

    fn start(path: &Path, mode: u32) -> io::Result<Self> {
        let temporary = tempfile::Builder::new()
            .prefix(&temporary_prefix(path)?)
            .rand_bytes(RANDOM_CHARS)
            .suffix(SUFFIX)
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(parent_of(path))?;
        // Protects it from `remove_abandoned`, which removes nothing on a file system without locks.
        let _ = temporary.as_file().try_lock();
        Ok(Self {
            temporary,
            path: path.to_path_buf(),
            lost: Vec::new(),
            is_closed_to_others: false,
        })
    }

    /// The name that the file will have.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn as_file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Durably gives the file its name, and warns if its access is not that of the file that it replaces.
    ///
    /// # Errors
    /// Failures of the file system.
    pub fn commit(self) -> io::Result<()> {
        self.persist(|temporary, path| temporary.persist(path))
    }

    /// Like [`Self::commit`], but replaces nothing.
    ///
    /// # Errors
    /// [`ErrorKind::AlreadyExists`] if the name is taken.
    pub fn commit_new(self) -> io::Result<()> {
        self.persist(|temporary, path| temporary.persist_noclobber(path))
    }

    /// Writes `content`, and commits.
    ///
    /// # Errors
    /// Failures of the file system.
    pub fn commit_with(mut self, content: &[u8]) -> io::Result<()> {
        self.write_all(content)?;
        self.commit()
    }

    fn persist(self, rename: fn(NamedTempFile, &Path) -> Result<File, PersistError>) -> io::Result<()> {
        self.as_file().sync_all()?;
        rename(self.temporary, &self.path)?;

        if self.is_closed_to_others {
            warn(&self.path, CLOSED_TO_OTHERS);
        }
        if !self.lost.is_empty() {
            warn(&self.path, &format!("the new file could not keep the previous one's {}", self.lost.join(", ")));
        }
        File::open(parent_of(&self.path))?.sync_all()
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.as_file().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.as_file().flush()
    }
}

/// Creates `dir` and its parents with mode 0700. Existing directories are unchanged.
///
/// # Errors
/// Failures of the file system.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Removes the temporary files that killed writers of `path` have left, as far as that is permitted.
pub fn remove_abandoned(path: &Path) {
    let Ok(path) = resolve(path) else { return };
    let (Ok(prefix), Ok(entries)) = (temporary_prefix(&path), fs::read_dir(parent_of(&path))) else {
        return;
    };

    for entry in entries.flatten() {
        let name = entry.file_name();
        let rest = name.as_encoded_bytes().strip_prefix(prefix.as_encoded_bytes());
        let random = rest.and_then(|rest| rest.strip_suffix(SUFFIX.as_bytes()));
        if random.is_some_and(|random| random.len() == RANDOM_CHARS)
            && entry.file_type().is_ok_and(|kind| kind.is_file())
            && File::open(entry.path()).is_ok_and(|file| file.try_lock_shared().is_ok())
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Returns the parent directory of `path`, or `.` for a bare file name.
pub fn parent_of(path: &Path) -> PathBuf {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
        .to_path_buf()
}

fn temporary_prefix(path: &Path) -> io::Result<OsString> {
    let name = path
        .file_name()
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, "not a file name"))?;
    Ok([".".as_ref(), name, ".".as_ref()].into_iter().collect())
}
