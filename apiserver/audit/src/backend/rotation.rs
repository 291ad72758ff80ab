//! A log file that rotates by size, and compresses and deletes its backups.
//!
//! File names follow kube-apiserver's, so existing log shippers work: `audit.log` becomes
//! `audit-2026-01-31T10-20-30.123.log`, with `.gz` appended when compressed.
//!
//! Each new file takes the owner, group, mode and ACL of the one that it follows, so that a shipper can still read it. If
//! the path is a symbolic link, its target is rotated.
//!
//! During a takeover, two processes write the same log. Advisory locks order them, where the file system has such
//! locks.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Once, mpsc};
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use kuorum_platform::files::{self, AtomicFile, MODE_SECRET, create_private_dir, parent_of};

use crate::event::timestamp;

/// How far a backup's time may be ahead of the start of a clean-up, as after a rotation during it.
const CLOCK_LEAD_MAX: Duration = Duration::from_secs(60);
const GZIP: &str = ".gz";
/// Bounds the attempts to find the active file, for a file system whose inode numbers are not stable.
const REOPENS_MAX: usize = 8;

/// Which backups are kept. Zero means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub age_max: Duration,
    pub backups_max: usize,
}

/// When the log is rotated, and what becomes of its backups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RotationLimits {
    /// Zero means unlimited.
    pub bytes_max: u64,
    pub retention: Retention,
    pub compress: bool,
}

/// Wakes the cleanup thread, which exits when the last of these is dropped.
#[derive(Clone)]
pub struct Cleanup(mpsc::Sender<Request>);

enum Request {
    Run,
    RunWith(Retention),
}

impl Cleanup {
    fn start(path: PathBuf, mut limits: RotationLimits) -> io::Result<Self> {
        let (sender, requests) = mpsc::channel();
        std::thread::Builder::new().name("audit-cleanup".to_owned()).spawn(move || {
            for request in requests {
                if let Request::RunWith(retention) = request {
                    limits.retention = retention;
                }
                // A path such as /dev/stdout may lead to no name at all.
                let target = fs::canonicalize(&path).unwrap_or_else(|_| path.clone());
                if let Err(error) = clean_up_backups(&target, limits, SystemTime::now()) {
                    let path = path.display();
                    tracing::warn!(%error, %path, "old audit logs could not be removed or compressed; retrying at the next rotation");
                }
            }
        })?;
        Ok(Self(sender))
    }

    fn run(&self) {
        let _ = self.0.send(Request::Run);
    }

    /// Applies `retention` now and after every rotation.
    pub fn set_retention(&self, retention: Retention) {
        let _ = self.0.send(Request::RunWith(retention));
    }
}

/// The active log file.
pub struct RotatingFile {
    path: PathBuf,
    bytes_max: u64,
    /// The size at which the file is rotated next. It exceeds `bytes_max` after a rotation has failed.
    rotation_size: u64,
    file: File,
    inode: u64,
    pub cleanup: Cleanup,
}

impl RotatingFile {
    /// Opens the file, creating it with mode 0600 and its directory with 0700 if needed.
    pub fn open(path: &Path, limits: RotationLimits) -> io::Result<Self> {
        create_private_dir(&parent_of(path))?;
        let file = open(path)?;
        let inode = file.metadata()?.ino();

        // An earlier process may have left backups.
        let cleanup = Cleanup::start(path.to_owned(), limits)?;
        cleanup.run();

        let bytes_max = limits.bytes_max;
        Ok(RotatingFile {
            path: path.to_owned(),
            bytes_max,
            rotation_size: bytes_max,
            file,
            inode,
            cleanup,
        })
    }

    /// Appends whole lines.
    pub fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let len = lines.len() as u64;
        let max = self.bytes_max;
        if max == 0 {
            return self.file.write_all(lines);
        }
        if len > max {
            let message = format!("write length {len} exceeds maximum file size {max}");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }

        let written = self.lock_with_room(len).and_then(|()| self.file.write_all(lines));
        warn_of_lock_failure(self.file.unlock(), &self.path);
        written
    }

    /// Locks the file that is now at the path, after rotating it if it has no room for `len` bytes.
    fn lock_with_room(&mut self, len: u64) -> io::Result<()> {
        for _ in 0..REOPENS_MAX {
            warn_of_lock_failure(self.file.lock(), &self.path);
            if let Some(current) = fs::metadata(&self.path).ok().filter(|current| current.ino() == self.inode) {
                if current.len().saturating_add(len) <= self.rotation_size {
                    break;
                }
                if let Err(error) = rotate(&self.path) {
                    // The file may be a mount point, or in a read-only directory. That must not cost events.
                    let path = self.path.display();
                    tracing::warn!(%error, %path, "the audit log cannot be rotated, and grows beyond --audit-log-maxsize");
                    self.rotation_size = current.len().saturating_add(self.bytes_max);
                    break;
                }
                self.cleanup.run();
            }

            self.file = open(&self.path)?;
            self.inode = self.file.metadata()?.ino();
            self.rotation_size = self.bytes_max;
        }
        Ok(())
    }
}

/// Makes the log a backup, and puts an empty file with the same access in its place.
fn rotate(path: &Path) -> io::Result<()> {
    let path = files::resolve(path)?;
    let successor = AtomicFile::create_like(&path, &path)?;
    let backup = backup_name(&path, SystemTime::now());
    fs::rename(&path, &backup)?;

    // The next write creates the file if this fails, unless a process that has just started has done so.
    if let Err(error) = successor.commit_new() {
        tracing::warn!(%error, path = %path.display(), "the new audit log may lack the owner and mode of the last one");
    }
    Ok(())
}

/// A failed lock must not cost events, since it matters only during a takeover. The warning appears once, because a
/// file system without locks fails every call.
fn warn_of_lock_failure(result: io::Result<()>, path: &Path) {
    static WARNING: Once = Once::new();
    if let Err(error) = result {
        let path = path.display();
        WARNING.call_once(|| {
            tracing::warn!(%error, %path, "file locking failed, so audit log rotation is not coordinated during a takeover");
        });
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(MODE_SECRET).open(path)
}

/// Returns the text before and after the timestamp in a backup's name: `audit-` and `.log`.
fn affixes(path: &Path) -> (String, String) {
    let part = |text: Option<&std::ffi::OsStr>| text.map(|t| t.to_string_lossy().into_owned()).unwrap_or_default();
    let extension = part(path.extension());
    let extension = if extension.is_empty() { extension } else { format!(".{extension}") };
    (format!("{}-", part(path.file_stem())), extension)
}

fn backup_name(path: &Path, time: SystemTime) -> PathBuf {
    let (before, after) = affixes(path);
    path.with_file_name(format!("{before}{}{after}", stamp_of(time)))
}

/// These timestamps sort chronologically as strings.
fn stamp_of(time: SystemTime) -> String {
    timestamp(time, 3).trim_end_matches('Z').replace(':', "-")
}

/// Deletes backups beyond the age and count limits, and compresses the rest.
fn clean_up_backups(path: &Path, limits: RotationLimits, now: SystemTime) -> io::Result<()> {
    let (before, after) = affixes(path);
    let dir = &parent_of(path);
    let directory = File::open(dir)?;
    warn_of_lock_failure(directory.lock(), dir);
    let Retention { age_max, backups_max } = limits.retention;
    let oldest = (!age_max.is_zero()).then(|| now.checked_sub(age_max)).flatten();

    let oldest = oldest.map(stamp_of);
    let mut backups: Vec<(String, PathBuf)> = Vec::new();

    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path
            .file_name()
            .map(|name| name.to_string_lossy().into_owned())
            .unwrap_or_default();
        let plain = name.strip_suffix(GZIP).unwrap_or(&name);
        let stamp = plain.strip_circumfix(&before, &after);
        if let Some(stamp) = stamp.filter(|stamp| is_stamp(stamp)) {
            backups.push((stamp.to_owned(), path));
        }
    }

    // Backups from a clock that was ahead count as the oldest. Otherwise they would take the places of all new ones.
    let plausible = stamp_of(now + CLOCK_LEAD_MAX);
    backups.sort_by_cached_key(|(stamp, _)| (*stamp <= plausible, stamp.clone()));
    backups.reverse();
    for (index, (stamp, path)) in backups.iter().enumerate() {
        let too_many = backups_max > 0 && index >= backups_max;
        if too_many || oldest.as_ref().is_some_and(|oldest| stamp < oldest) {
            fs::remove_file(path)?;
        } else if limits.compress && path.extension().is_none_or(|extension| extension != "gz") {
            compress(path)?;
        }
    }
    Ok(())
}

/// `2026-01-31T10-20-30.123`
fn is_stamp(text: &str) -> bool {
    text.len() == "2026-01-31T10-20-30.123".len()
        && text.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'-' | b'T' | b'.'))
}

/// Replaces a backup with its compressed form. A crash never leaves a partial one.
fn compress(path: &Path) -> io::Result<()> {
    let mut target = path.to_path_buf();
    target.as_mut_os_string().push(GZIP);
    files::remove_abandoned(&target);
    let mut out = GzEncoder::new(AtomicFile::create_like(&target, path)?, Compression::default());
    io::copy(&mut File::open(path)?, &mut out)?;
    out.finish()?.commit()?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    const DAY: Duration = Duration::from_secs(86_400);
    const FOUR_BYTES: RotationLimits = RotationLimits { bytes_max: 4, ..keeping(Duration::ZERO, 0) };

    const fn keeping(age_max: Duration, backups_max: usize) -> RotationLimits {
        RotationLimits {
            bytes_max: 0,
            retention: Retention { age_max, backups_max },
            compress: false,
        }
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> = fs::read_dir(dir)
            .unwrap()
            .map(|e| e.unwrap().file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn full_file_is_rotated_without_losing_lines() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("logs/audit.log");
        let mut file =
            RotatingFile::open(&path, RotationLimits { bytes_max: 100, ..RotationLimits::default() }).unwrap();

        for i in 0..30 {
            file.write(format!("line {i:02} {}\n", "x".repeat(20)).as_bytes()).unwrap();
            // Backup names have millisecond resolution.
            let started = SystemTime::now();
            while timestamp(SystemTime::now(), 3) == timestamp(started, 3) {
                std::hint::spin_loop();
            }
        }
        let error = file.write(&[b'x'; 101]).map(drop).unwrap_err().to_string();
        assert!(error.contains("exceeds maximum file size"), "{error}");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::metadata(parent_of(&path)).unwrap().permissions().mode() & 0o777, 0o700);

        let names = names(&dir.path().join("logs"));
        assert_eq!(names.len(), 10, "{names:?}");

        let text: String = names[..9]
            .iter()
            .chain([&"audit.log".to_owned()])
            .map(|name| {
                let text = fs::read_to_string(dir.path().join("logs").join(name)).unwrap();
                assert!(text.len() <= 100);
                text
            })
            .collect();
        let lines: Vec<&str> = text.lines().map(|line| &line[..7]).collect();
        let mut sorted = lines.clone();
        sorted.sort();
        assert_eq!((lines.len(), &lines), (30, &sorted));

        // Reopening appends to the file.
        drop(file);
        let mut file =
            RotatingFile::open(&path, RotationLimits { bytes_max: 100, ..RotationLimits::default() }).unwrap();
        let before = fs::metadata(&path).unwrap().len();
        file.write(b"y\n").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), before + 2);

        // Without a size limit the file is never rotated.
        let mut file = RotatingFile::open(&path, RotationLimits::default()).unwrap();
        file.write(&[b'z'; 200]).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), before + 202);
    }

    #[test]
    fn the_new_log_and_the_compressed_one_keep_the_access_and_the_link_of_the_old() {
        let dir = tempfile::tempdir().unwrap();
        let [link, logs] = ["link.log", "logs"].map(|name| dir.path().join(name));
        let path = logs.join("audit.log");
        fs::create_dir(&logs).unwrap();
        fs::write(&path, "old\n").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o664)).unwrap();
        // Without root, the test covers only the mode.
        let _ = chown(&path, Some(1001), Some(1002));
        symlink(&path, &link).unwrap();
        let access = |path: &Path| fs::metadata(path).map(|file| (file.uid(), file.gid(), file.mode())).unwrap();
        let before = access(&path);

        RotatingFile::open(&link, FOUR_BYTES).unwrap().write(b"new\n").unwrap();
        clean_up_backups(&path, RotationLimits { compress: true, ..FOUR_BYTES }, SystemTime::now()).unwrap();

        let names = names(&logs);
        assert!(names.len() == 2 && names[0].ends_with(".log.gz"), "{names:?}");
        assert_eq!([access(&logs.join(&names[0])), access(&path)], [before; 2]);
        assert_eq!(fs::read(&link).unwrap(), b"new\n");
        assert!(link.is_symlink());
    }

    #[test]
    fn a_log_that_cannot_be_rotated_loses_no_lines() {
        let dir = tempfile::tempdir().unwrap();
        // The name of a backup would be too long, which stops root too.
        let path = dir.path().join("a".repeat(235));
        let mut file = RotatingFile::open(&path, FOUR_BYTES).unwrap();
        for line in ["one\n", "two\n", "six\n"] {
            file.write(line.as_bytes()).unwrap();
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), "one\ntwo\nsix\n");
        assert_eq!(names(dir.path()).len(), 1);
    }

    #[test]
    fn a_writer_follows_the_rotation_of_another() {
        let dir = tempfile::tempdir().unwrap();
        let mut writers = [(); 2].map(|()| RotatingFile::open(&dir.path().join("audit.log"), FOUR_BYTES).unwrap());
        for line in 0..4 {
            writers[line % 2].write(format!("{line}\n").as_bytes()).unwrap();
        }

        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(Vec::from_iter(names(dir.path()).into_iter().map(read)), ["0\n1\n", "2\n3\n"]);
    }

    #[test]
    fn backups_from_the_future_do_not_displace_new_ones() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let now = SystemTime::UNIX_EPOCH + DAY * 20_000;
        let backups = [now + DAY, now + DAY * 2, now].map(|time| backup_name(&path, time));
        backups.iter().for_each(|backup| fs::write(backup, "").unwrap());

        clean_up_backups(&path, keeping(Duration::ZERO, 2), now).unwrap();
        assert_eq!(backups.map(|backup| backup.exists()), [false, true, true]);
    }

    #[test]
    fn old_backups_are_removed_by_age_and_number_and_the_rest_compressed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let now = SystemTime::UNIX_EPOCH + DAY * 20_000;
        for age in [1, 2, 3, 10] {
            fs::write(backup_name(&path, now - DAY * age), format!("{age} days\n")).unwrap();
        }
        for other in ["audit.log", "audit-notes.log", "other-2026-01-31T10-20-30.123.log"] {
            fs::write(dir.path().join(other), "kept").unwrap();
        }

        clean_up_backups(&path, keeping(DAY * 5, 0), now).unwrap();
        assert_eq!(names(dir.path()).len(), 6);

        clean_up_backups(&path, RotationLimits { compress: true, ..keeping(Duration::ZERO, 2) }, now).unwrap();
        let remaining = names(dir.path());
        let compressed: Vec<&String> = remaining.iter().filter(|name| name.ends_with(".log.gz")).collect();
        assert_eq!((remaining.len(), compressed.len()), (5, 2), "{remaining:?}");

        let mut text = String::new();
        let newest = File::open(dir.path().join(compressed[1])).unwrap();
        io::Read::read_to_string(&mut flate2::read::GzDecoder::new(newest), &mut text).unwrap();
        assert_eq!(text, "1 days\n");

        // A second run changes nothing.
        clean_up_backups(&path, RotationLimits { compress: true, ..keeping(Duration::ZERO, 2) }, now).unwrap();
        assert_eq!(names(dir.path()), remaining);
    }
}
