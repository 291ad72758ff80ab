//! Disks that forget: a member's directory as it was some time before a crash is what a power cut leaves of a member that
//! has acknowledged before its writes were on the disk.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;

use super::super::cluster::Cluster;

/// What a member's disk holds now, as a power cut would leave it. The member does not notice.
///
/// # Errors
/// It cannot be copied.
pub fn remember(cluster: &Cluster, member: &str) -> Result<PathBuf> {
    let copy = cluster.dir().join(format!("{member}.copy"));
    cluster.signal(member, Signal::SIGSTOP)?;
    let copied = copy_tree(&cluster.data(member), &copy);
    cluster.signal(member, Signal::SIGCONT)?;
    copied.map(|()| copy)
}

/// Puts a member that is not running back to what its disk held then.
///
/// # Errors
/// It cannot be copied.
pub fn forget(cluster: &Cluster, member: &str) -> Result<()> {
    let data = cluster.data(member);
    std::fs::remove_dir_all(&data).context("remove the newer data")?;
    copy_tree(&cluster.dir().join(format!("{member}.copy")), &data)
}

fn copy_tree(from: &PathBuf, to: &PathBuf) -> Result<()> {
    if to.exists() {
        std::fs::remove_dir_all(to)?;
    }
    let output = Command::new("cp").arg("-a").args([from, to]).output().context("start cp")?;
    ensure!(output.status.success(), "copy {}: {}", from.display(), String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Changes what a member that is not running has stored for the object called `name`.
///
/// # Errors
/// Its database cannot be written, or has no such object.
pub fn alter(cluster: &Cluster, member: &str, name: &str) -> Result<()> {
    let states = cluster.data(member).join("state");
    let current = std::fs::read_to_string(states.join("CURRENT-STATE"))?;
    let database = rocksdb::DB::open(&rocksdb::Options::default(), states.join(current.trim()))?;
    let mut altered = false;
    for row in database.iterator(rocksdb::IteratorMode::Start) {
        let (key, mut value) = row?;
        if let Some(at) = value.windows(name.len()).rposition(|part| part == name.as_bytes()) {
            value[at] ^= 1;
            database.put(key, value)?;
            altered = true;
        }
    }
    ensure!(altered, "{member} has no object {name}");
    Ok(database.flush()?)
}
