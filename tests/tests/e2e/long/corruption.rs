//! A member with a damaged table file leaves service, and the cluster goes on without it.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::lock_machine;

use super::resource_limits::{create_large, random_text};

/// Flips a bit of `text` in the table files of a database, and returns whether they had it.
fn flip_bit(database: &Path, text: &str) -> Result<bool> {
    let mut flipped = false;
    for path in fs::read_dir(database)?.flatten().map(|entry| entry.path()) {
        let mut bytes = fs::read(&path)?;
        if let Some(offset) = memchr::memmem::find(&bytes, &text.as_bytes()[text.len() / 2..][..64]) {
            bytes[offset] ^= 1;
            fs::write(&path, bytes)?;
            flipped = true;
        }
    }
    Ok(flipped)
}

#[test]
fn a_flipped_bit_stops_the_member_and_front_ends_load_from_the_others() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let kubectl = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    // A starting member reads the block of the first large value, and would find the damage before any front-end.
    ensure!(create_large(&cluster, "intact", &"a".repeat(500_000))?.is_empty());
    let text = random_text(500_000);
    ensure!(create_large(&cluster, "large", &text)?.is_empty());
    cluster.wait_for_equal_hashes()?;
    let front_end = cluster.crash("apiserver-1")?;

    // A starting front-end loads from the first member. A graceful stop moves that member's data into a table file.
    let member = cluster.terminate("storage-1", || Ok(()))?;
    ensure!(flip_bit(&cluster.dir().join("storage-1/state/1"), &text)?);
    member.start()?;

    front_end.start()?;
    ensure!(kubectl.json(&["get", "configmap", "large"])?["data"]["text"] == text.as_str());
    kubectl.run(&["create", "configmap", "afterwards"])?;
    cluster.wait_for_exit("storage-1")?;
    let log = fs::read_to_string(cluster.log("storage-1"))?;
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("corrupt")).collect();
    ensure!(matches!(lines[..], [line] if line.contains("run `kuorum ctl member replace storage-1`")), "{lines:#?}");

    // A service manager restarts it in vain.
    member.spawn()?;
    cluster.wait_for_exit("storage-1")?;

    let log = fs::read_to_string(cluster.log("storage-1"))?;
    ensure!(
        log.lines()
            .last()
            .context("a log")?
            .starts_with("kuorum: data directory is corrupt"),
        "{log}"
    );

    fs::remove_dir_all(cluster.dir().join("storage-1"))?;
    cluster.ctl(&["member", "replace", "storage-1"])?;
    member.start()?;
    cluster.wait_for_equal_hashes()?;
    cluster.check_logs()
}
