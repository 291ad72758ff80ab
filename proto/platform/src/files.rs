//! Creates the files that hold secrets or data, privately and atomically.
//!
//! Content goes to a new file with a random name, which is renamed when it is complete. No existing file or symbolic
//! link is ever opened, so whoever else can write to the directory can neither read the content nor redirect it.

use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// The mode of keys, tokens, kubeconfigs and stored data: owner only.
pub const MODE_SECRET: u32 = 0o600;
/// The mode of certificates and public keys: world-readable.
pub const MODE_PUBLIC: u32 = 0o644;

/// A temporary file is named `.NAME.RANDOM.part`.
const SUFFIX: &str = ".part";
const RANDOM_CHARS: usize = 8;

/// A file that gets its name only when it is committed, and is removed otherwise.
#[derive(Debug)]
pub struct AtomicFile {
    temporary: NamedTempFile,
    path: PathBuf,
}

impl AtomicFile {
    /// Starts the file `path`, with `mode` less the umask.
    ///
    /// # Errors
    /// If the directory cannot be written, or `path` is a directory, a device or the like, which must not be replaced.
    pub fn create(path: &Path, mode: u32) -> io::Result<Self> {
        if path.metadata().is_ok_and(|existing| !existing.is_file()) {
            return Err(io::Error::new(ErrorKind::InvalidInput, "it exists, and is not a regular file"));
        }

        let temporary = tempfile::Builder::new()
            .prefix(&temporary_prefix(path)?)
            .rand_bytes(RANDOM_CHARS)
            .suffix(SUFFIX)
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(parent_of(path))?;
        // Protects it from `remove_abandoned`, which removes nothing on a file system without locks.
        let _ = temporary.as_file().try_lock();
        Ok(Self { temporary, path: path.to_path_buf() })
    }

    /// The name that the file will have.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn as_file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Durably gives the file its name. It replaces a file or a symbolic link of that name.
    ///
    /// # Errors
    /// Failures of the file system.
    pub fn commit(self) -> io::Result<()> {
        self.as_file().sync_all()?;
        self.temporary.persist(&self.path)?;
        File::open(parent_of(&self.path))?.sync_all()
    }

    /// Like [`Self::commit`], but replaces nothing.
    ///
    /// # Errors
    /// [`ErrorKind::AlreadyExists`] if the name is taken.
    pub fn commit_new(self) -> io::Result<()> {
        self.as_file().sync_all()?;
        self.temporary.persist_noclobber(&self.path)?;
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

/// Durably replaces `path` with `content`.
///
/// # Errors
/// Those of [`AtomicFile`].
pub fn write_atomic(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut file = AtomicFile::create(path, mode)?;
    file.write_all(content)?;
    file.commit()
}

/// Removes the temporary files that killed writers of `path` have left, as far as that is permitted.
pub fn remove_abandoned(path: &Path) {
    let (Ok(prefix), Ok(entries)) = (temporary_prefix(path), fs::read_dir(parent_of(path))) else {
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

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;

    use super::*;

    fn count(directory: &Path) -> usize {
        fs::read_dir(directory).unwrap().count()
    }

    #[test]
    fn existing_files_and_links_neither_receive_the_content_nor_pass_on_their_mode() {
        let dir = tempfile::tempdir().unwrap();
        let [victim, open, link] = ["victim", "open", "link"].map(|name| dir.path().join(name));
        for path in [&victim, &open] {
            fs::write(path, "old").unwrap();
            fs::set_permissions(path, Permissions::from_mode(0o666)).unwrap();
        }
        for name in ["link", "link.part", "open.part"] {
            symlink(&victim, dir.path().join(name)).unwrap();
        }

        for path in [&open, &link] {
            write_atomic(path, b"secret", MODE_SECRET).unwrap();
            assert_eq!(fs::read(path).unwrap(), b"secret");
            assert_eq!(path.symlink_metadata().unwrap().permissions().mode() & 0o777, MODE_SECRET);
        }
        assert_eq!(fs::read(&victim).unwrap(), b"old");
        assert_eq!(count(dir.path()), 5, "no temporary file is left");
    }

    #[test]
    fn only_a_commit_leaves_something_behind() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let [first, second, dropped] = [(); 3].map(|()| AtomicFile::create(&path, MODE_SECRET).unwrap());
        drop(dropped);
        first.commit_new().unwrap();
        assert_eq!(second.commit_new().unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(count(dir.path()), 1);
    }

    #[test]
    fn directories_and_special_files_are_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let _listener = UnixListener::bind(&socket).unwrap();
        for path in [dir.path(), &socket] {
            assert_eq!(write_atomic(path, b"", MODE_SECRET).unwrap_err().kind(), ErrorKind::InvalidInput);
        }
    }

    #[test]
    fn files_of_killed_writers_are_removed_and_those_of_running_ones_stay() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        for name in [".file.AbCd1234.part", ".file.old.AbCd1234.part", "file.part"] {
            fs::write(dir.path().join(name), "").unwrap();
        }

        let running = AtomicFile::create(&path, MODE_SECRET).unwrap();
        remove_abandoned(&path);
        running.commit().unwrap();
        assert!(!dir.path().join(".file.AbCd1234.part").exists());
        assert_eq!(count(dir.path()), 3);
    }
}
