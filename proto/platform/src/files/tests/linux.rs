//! Tests of replacing files with other owners, ACLs and mounts, most of which need root.

use std::os::unix::fs::{chown, lchown};
use std::process::Command;

use nix::unistd::{Gid, Uid, geteuid, setfsgid, setfsuid};
use tempfile::TempDir;

use super::*;

const SERVER: u32 = 1001;
const SHIPPER: u32 = 1002;
const READERS: u32 = 1003;
const ACL: &str = "system.posix_acl_access";
const DEFAULT_ACL: &str = "system.posix_acl_default";

/// Returns a directory of `SERVER` with a file that has these properties, unless this process is not root.
fn installed(owner: u32, group: u32, mode: u32) -> Option<(TempDir, PathBuf)> {
    let dir = tempfile::tempdir().unwrap();
    if !geteuid().is_root() || chown(dir.path(), Some(SERVER), Some(SERVER)).is_err() {
        println!("SKIPPED: only root can give files to other users");
        return None;
    }

    let path = dir.path().join("file");
    install(&path, mode);
    chown(&path, Some(owner), Some(group)).unwrap();
    Some((dir, path))
}

fn access_of(path: &Path) -> (u32, u32, u32) {
    let metadata = path.metadata().unwrap();
    (metadata.uid(), metadata.gid(), mode_of(path))
}

/// Runs `action` on a thread that uses files as `SERVER`, which takes root's privileges over files from it.
fn as_server(action: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            setfsgid(Gid::from_raw(SERVER));
            setfsuid(Uid::from_raw(SERVER));
            action();
        });
    });
}

/// Encodes `user::rw-,user:READER:r--,group::---,mask::r--,other::OTHERS` as the kernel does.
fn acl(reader: u32, others: u16) -> Vec<u8> {
    const NO_ID: u32 = u32::MAX;
    let entries = [(0x01_u16, 6, NO_ID), (0x02, 4, reader), (0x04, 0, NO_ID), (0x10, 4, NO_ID), (0x20, others, NO_ID)];

    let mut encoded = 2_u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        encoded.extend(tag.to_le_bytes());
        encoded.extend(permissions.to_le_bytes());
        encoded.extend(id.to_le_bytes());
    }
    encoded
}

#[test]
fn the_owner_the_group_the_acl_and_the_attributes_stay() {
    let Some((_dir, path)) = installed(SERVER, READERS, 0o640) else {
        return;
    };
    xattr::set(&path, ACL, &acl(SHIPPER, 4)).unwrap();
    xattr::set(&path, "user.origin", b"ansible").unwrap();
    xattr::set(&path, "security.label", b"cert_t").unwrap();

    let file = AtomicFile::create(&path, MODE_SECRET).unwrap();
    assert_eq!(access_of(file.temporary.path()), (SERVER, READERS, 0o640), "before it has any content");
    drop(file);

    replace_secret(&path);
    assert_eq!(access_of(&path), (SERVER, READERS, 0o640));
    assert_eq!(xattr::get(&path, ACL).unwrap().unwrap(), acl(SHIPPER, 0));
    assert_eq!(xattr::get(&path, "user.origin").unwrap().unwrap(), b"ansible");
    assert_eq!(xattr::get(&path, "security.label").unwrap().unwrap(), b"cert_t");
}

#[test]
fn the_group_and_the_default_acl_of_a_directory_open_no_secret() {
    let Some((dir, path)) = installed(SERVER, READERS, 0o640) else {
        return;
    };
    xattr::set(dir.path(), DEFAULT_ACL, &acl(SHIPPER, 4)).unwrap();
    set_mode(dir.path(), 0o2755);

    replace_secret(&path);
    assert_eq!(access_of(&path), (SERVER, READERS, 0o640));
    assert_eq!(xattr::get(&path, ACL).unwrap(), None);

    let new = dir.path().join("new");
    replace_secret(&new);
    assert_eq!(access_of(&new), (0, SERVER, 0o600));
}

#[test]
fn a_process_that_may_not_change_owners_writes_in_place() {
    for (owner, group) in [(SERVER, READERS), (SHIPPER, SERVER)] {
        let Some((dir, path)) = installed(owner, group, 0o660) else {
            return;
        };
        as_server(|| replace_secret(&path));
        assert_eq!(access_of(&path), (owner, group, 0o660));
        assert_eq!(count(dir.path()), 1);
    }
}

#[test]
fn permissions_of_a_group_that_cannot_be_kept_do_not_pass_to_another() {
    for (mode, before, after) in [(MODE_SECRET, 0o440, 0o600), (MODE_PUBLIC, 0o664, 0o644)] {
        let Some((_dir, path)) = installed(SHIPPER, READERS, before) else {
            return;
        };
        as_server(|| {
            assert_eq!(AtomicFile::create(&path, mode).unwrap().lost, ["group 1003", "owner 1002"]);
            replace(&path, b"new", mode).unwrap();
        });
        assert_eq!(access_of(&path), (SERVER, SERVER, after));
    }
}

#[test]
fn a_file_in_a_read_only_directory_is_written_in_place() {
    let Some((dir, path)) = installed(SERVER, SERVER, 0o640) else {
        return;
    };
    set_mode(dir.path(), 0o555);
    as_server(|| {
        replace_secret(&path);
        assert_eq!(replace(&dir.path().join("new"), b"", MODE_SECRET).unwrap_err().kind(), ErrorKind::PermissionDenied);
    });
    assert_eq!(access_of(&path), (SERVER, SERVER, 0o640));
}

#[test]
fn another_users_link_leads_only_to_that_users_file() {
    let Some((dir, path)) = installed(0, 0, 0o600) else { return };
    let link = dir.path().join("link");
    symlink(&path, &link).unwrap();
    lchown(&link, Some(SERVER), None).unwrap();

    let error = replace(&link, b"new", MODE_SECRET).unwrap_err().to_string();
    assert!(error.contains("belongs to user 1001, and links to another user's file"), "{error}");
    assert_eq!(fs::read(&path).unwrap(), b"the old content");

    chown(&path, Some(SERVER), None).unwrap();
    replace_secret(&link);
}

#[test]
fn another_users_file_in_a_shared_directory_receives_no_secret() {
    let Some((dir, path)) = installed(SHIPPER, SHIPPER, 0o666) else {
        return;
    };
    set_mode(dir.path(), 0o1777);

    let error = replace(&path, b"new", MODE_SECRET).unwrap_err().to_string();
    assert!(error.contains("belongs to user 1002, and is in a directory that all users can write to"), "{error}");
    assert_eq!(fs::read(&path).unwrap(), b"the old content");
}

/// Runs itself again in a mount namespace of its own.
#[test]
fn a_mounted_file_is_written_in_place() {
    const MOUNT_POINT: &str = "KUORUM_TEST_MOUNT_POINT";
    if let Some(path) = std::env::var_os(MOUNT_POINT) {
        return replace_secret(path.as_ref());
    }

    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount"]);
        command
    };
    if !unshare().arg("true").status().is_ok_and(|status| status.success()) {
        return println!("SKIPPED: no mount namespaces here");
    }

    let dir = tempfile::tempdir().unwrap();
    let [source, mount_point] = ["source", "mount-point"].map(|name| dir.path().join(name));
    install(&source, 0o640);
    install(&mount_point, 0o600);

    let output = unshare()
        .args(["sh", "-c", r#"mount --bind "$1" "$2" && exec "$0" a_mounted_file_is_written_in_place"#])
        .args([&std::env::current_exe().unwrap(), &source, &mount_point])
        .env(MOUNT_POINT, &mount_point)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(fs::read(&source).unwrap(), b"new");
    assert_eq!(count(dir.path()), 2);
}
