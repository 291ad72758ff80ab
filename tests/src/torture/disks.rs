//! Places and damages data directories. Rolling a member's directory back to an earlier copy is equivalent to a power
//! failure on a member that acknowledges writes before syncing them.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;

use super::cluster::Cluster;
use super::sandbox;

/// Mounts a subdirectory of `directory` over the in-memory disk of each member, before any has started.
///
/// # Errors
/// Outside the sandbox, or if a mount fails.
pub fn mount_real_disk(cluster: &Cluster, directory: &Path) -> Result<()> {
    ensure!(sandbox::is_inside(), "--disk needs root; without root, the data is in $TMPDIR");
    for member in cluster.voters() {
        let source = directory.join(&member);
        std::fs::create_dir(&source)?;
        let target = cluster.disk(&member);
        sandbox::run_tool(&["mount", "--bind", &source.to_string_lossy(), &target.to_string_lossy()], None)?;
    }
    Ok(())
}

/// Takes crash-consistent copies of running members' data directories, all of the same instant.
///
/// # Errors
/// If a directory cannot be copied.
pub fn save_copies(cluster: &Cluster, members: &[String]) -> Result<()> {
    let copy = |member: &String| copy_tree(&cluster.data(member), &cluster.dir().join(format!("{member}.copy")));
    members.iter().try_for_each(|member| cluster.signal(member, Signal::SIGSTOP))?;
    let copied = members.iter().try_for_each(copy);
    members.iter().try_for_each(|member| cluster.signal(member, Signal::SIGCONT))?;
    copied
}

/// Rolls a stopped member's data directory back to the saved copy.
///
/// # Errors
/// If the directory cannot be copied.
pub fn roll_back(cluster: &Cluster, member: &str) -> Result<()> {
    let data = cluster.data(member);
    std::fs::remove_dir_all(&data).context("remove the newer data")?;
    copy_tree(&cluster.dir().join(format!("{member}.copy")), &data)
}

/// Like [`roll_back`], for the Raft log only.
///
/// # Errors
/// If the directory cannot be copied.
pub fn roll_back_log(cluster: &Cluster, member: &str) -> Result<()> {
    copy_tree(&cluster.dir().join(format!("{member}.copy/raft-log")), &cluster.data(member).join("raft-log"))
}

fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        std::fs::remove_dir_all(to)?;
    }
    let output = Command::new("cp").arg("-a").args([from, to]).output().context("start cp")?;
    ensure!(output.status.success(), "copy {}: {}", from.display(), String::from_utf8_lossy(&output.stderr));
    // Otherwise a later power loss would damage files that the member has never written.
    Ok(nix::unistd::syncfs(std::fs::File::open(to)?)?)
}

/// Opens the database in a data directory that no member uses.
///
/// # Errors
/// If it cannot be opened.
pub fn open_state(data_dir: &std::path::Path) -> Result<rocksdb::DB> {
    let states = data_dir.join("state");
    let current = std::fs::read_to_string(states.join("CURRENT-STATE"))?;
    Ok(rocksdb::DB::open(&rocksdb::Options::default(), states.join(current.trim()))?)
}

/// Flips a bit in a stopped member's stored value for the object called `name`.
///
/// # Errors
/// If the database cannot be written or has no such object.
pub fn corrupt(cluster: &Cluster, member: &str, name: &str) -> Result<()> {
    let database = open_state(&cluster.data(member))?;
    let mut corrupted = false;
    for entry in database.iterator(rocksdb::IteratorMode::Start) {
        let (key, mut value) = entry?;
        if let Some(offset) = value.windows(name.len()).rposition(|part| part == name.as_bytes()) {
            value[offset] ^= 1;
            database.put(key, value)?;
            corrupted = true;
        }
    }

    ensure!(corrupted, "{member} has no object {name}");
    Ok(database.flush()?)
}
