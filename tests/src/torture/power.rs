//! Disks that can lose power: ext4 on a loop device, which `xfs_io` shuts down without flushing, as the kernel's own
//! file system tests do. Whatever was only in the page cache or in the running journal transaction is then lost.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Result, ensure};

use super::sandbox::{self, find_program, run_tool};

/// `noauto_da_alloc` turns off the help that ext4 gives to programs which rename a file without syncing it.
const MOUNT_OPTIONS: &str = "loop,discard,noinit_itable,noauto_da_alloc";
const PAGE_BYTES: u64 = 4096;
/// A large file is written back in parts of several pages, so that the command line stays short.
const PARTS_MAX: u64 = 2048;

/// Creates a file system and mounts it at `disk`.
///
/// # Errors
/// If this machine cannot do that.
pub fn create_disk(disk: &Path, megabytes: u64) -> Result<()> {
    ensure!(sandbox::is_inside(), "there is no mount namespace");
    ensure!(find_program("xfs_io").is_some(), "xfs_io is missing (package xfsprogs)");
    fs::create_dir_all(disk)?;
    File::create(image(disk))?.set_len(megabytes << 20)?;
    run_tool(&["mkfs.ext4", "-q", "-m", "0", "-E", "lazy_itable_init,lazy_journal_init", &image(disk)], None)?;
    mount(disk)
}

/// Leaves on the disk of a killed process what a power failure could leave: all that was synced, and a random part of
/// the rest.
///
/// # Errors
/// If a tool fails.
pub fn cut(disk: &Path) -> Result<()> {
    if rand::random() {
        write_back_some_pages(disk)?;
    }
    if rand::random() {
        // This commits the journal, and so makes renames and deletions durable ahead of unsynced contents.
        File::create(disk.join("journal-commit"))?.sync_all()?;
    }

    let path = disk.to_string_lossy();
    run_tool(&["xfs_io", "-x", "-c", "shutdown", &path], None)?;
    run_tool(&["umount", &path], None)?;
    mount(disk)
}

/// The kernel may write dirty pages in any order, so a later write can survive an earlier one.
fn write_back_some_pages(path: &Path) -> Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| write_back_some_pages(&entry?.path()));
    }

    let length = fs::metadata(path)?.len();
    let part = (length / PARTS_MAX + 1).next_multiple_of(PAGE_BYTES);
    let mut commands = Vec::new();
    for offset in (0..length).step_by(part as usize) {
        if rand::random::<bool>() {
            commands.push(format!("-csync_range {offset} {part}"));
        }
    }

    if !commands.is_empty() {
        let file = path.to_string_lossy();
        // The last command waits for the writes that the others have started.
        let arguments = ["xfs_io"]
            .into_iter()
            .chain(commands.iter().map(String::as_str))
            .chain(["-csync_range -a 0 0", &file]);
        run_tool(&Vec::from_iter(arguments), None)?;
    }
    Ok(())
}

fn mount(disk: &Path) -> Result<()> {
    run_tool(&["mount", "-t", "ext4", "-o", MOUNT_OPTIONS, &image(disk), &disk.to_string_lossy()], None).map(drop)
}

fn image(disk: &Path) -> String {
    format!("{}.ext4", disk.display())
}
