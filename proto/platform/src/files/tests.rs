//! Tests of creating files, and of replacing them however they were installed.

use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;

use super::*;

#[cfg(target_os = "linux")]
mod linux;

fn count(directory: &Path) -> usize {
    fs::read_dir(directory).unwrap().count()
}

fn install(path: &Path, mode: u32) {
    fs::write(path, "the old content").unwrap();
    set_mode(path, mode);
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn mode_of(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

#[track_caller]
fn replace_secret(path: &Path) {
    replace(path, b"new", MODE_SECRET).unwrap();
    assert_eq!(fs::read(path).unwrap(), b"new");
}

#[test]
fn the_mode_stays_except_that_a_secret_is_closed_to_others() {
    let dir = tempfile::tempdir().unwrap();
    for (before, mode, after) in [
        (0o400, MODE_SECRET, 0o400),
        (0o640, MODE_SECRET, 0o640),
        (0o660, MODE_SECRET, 0o660),
        (0o644, MODE_SECRET, 0o640),
        (0o600, MODE_PUBLIC, 0o600),
        (0o664, MODE_PUBLIC, 0o664),
    ] {
        let path = dir.path().join(format!("{before:o}"));
        install(&path, before);
        let inode = path.metadata().unwrap().ino();

        replace(&path, b"new", mode).unwrap();
        assert_eq!(mode_of(&path), after, "{before:o}");
        assert_ne!(path.metadata().unwrap().ino(), inode, "the replacement is atomic");
    }
    assert_eq!(count(dir.path()), 6, "no temporary file is left");
}

#[test]
fn a_secret_below_a_private_directory_stays_readable_for_whoever_mounts_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("mounted/key");
    fs::create_dir(parent_of(&path)).unwrap();
    install(&path, 0o644);
    set_mode(dir.path(), 0o700);

    replace_secret(&path);
    assert_eq!(mode_of(&path), 0o644);
}

#[test]
fn symbolic_links_stay_and_their_target_is_replaced_or_created() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second, target] = ["first", "sub/second", "target"].map(|name| dir.path().join(name));
    fs::create_dir(dir.path().join("sub")).unwrap();
    symlink("sub/second", &first).unwrap();
    symlink("../target", &second).unwrap();

    replace_secret(&first);
    assert_eq!(mode_of(&target), MODE_SECRET);

    install(&target, 0o640);
    replace_secret(&first);
    assert_eq!(mode_of(&target), 0o640);
    assert!(first.is_symlink() && second.is_symlink());
}

#[test]
fn a_loop_of_links_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("loop");
    symlink("loop", &path).unwrap();
    assert_eq!(replace(&path, b"", MODE_SECRET).unwrap_err().raw_os_error(), Some(nix::libc::ELOOP));
}

#[test]
fn hard_links_show_replaced_content_but_keep_an_earlier_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let [path, other] = ["file", "other"].map(|name| dir.path().join(name));
    install(&path, 0o644);
    fs::hard_link(&path, &other).unwrap();

    replace_secret(&path);
    assert_eq!(fs::read(&other).unwrap(), b"new");
    assert_eq!(mode_of(&other), 0o640);

    let snapshot = AtomicFile::create(&path, MODE_SECRET).unwrap();
    assert_eq!(snapshot.lost, ["hard links"]);
    snapshot.commit_with(b"snapshot").unwrap();
    assert_eq!(fs::read(&other).unwrap(), b"new");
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
        assert_eq!(replace(path, b"", MODE_SECRET).unwrap_err().kind(), ErrorKind::InvalidInput);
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
