//! The data directories and the snapshot that release 0.1 wrote (`tests/fixtures/generate`), opened by this release.
//! `make upgrade-test` runs both releases together.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::{isolated, paths, script, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The members' addresses are part of their data. A cluster in an empty network namespace gets the same ports.
const FIXTURE_PEER_PORT: usize = 12_200;
const FIXTURE_KINDS: &str = "namespaces,configmaps,secrets,services,deployments,pods,crds,widgets.example.com";

fn unpack_fixture() -> Result<TempDir> {
    let dir = tempfile::tempdir()?;
    let archive = paths::repository().join("tests/fixtures/0.1.tar.xz");
    script::run(
        "tar",
        Command::new("tar")
            .args(["--no-same-owner", "-xf"])
            .arg(archive)
            .arg("-C")
            .arg(dir.path()),
    )?;
    Ok(dir)
}

fn read_json(path: &Path) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

/// Starts three members on the directories that `create` makes, given a member's name and its data directory.
fn start_on(create: impl Fn(&Cluster, &str, &Path) -> Result<()>) -> Result<Cluster> {
    let cluster = Cluster::start(3, 1)?;
    wait_for_level(&cluster, 4)?;
    cluster.restart_after(|dir| {
        cluster.store_names().iter().try_for_each(|name| {
            fs::remove_dir_all(dir.join(name))?;
            create(&cluster, name, &dir.join(name))
        })
    })?;
    Ok(cluster)
}

/// Checks that the objects are exactly those that release 0.1 served, including their resource versions.
fn check_objects(cluster: &Cluster, fixture: &Path) -> Result<()> {
    let kubectl = Kubectl::newest(&cluster.kubeconfig())?;
    let list = ["get", FIXTURE_KINDS, "--all-namespaces", "--selector=fixture", "--show-managed-fields", "-o=json"];
    let served = wait::until("the custom resource to be served", || Ok(kubectl.json(&list).ok()))?;
    let expected = read_json(&fixture.join("objects.json"))?;
    ensure!(expected["items"].as_array().is_some_and(|items| items.len() == 27), "the fixture has changed");
    assert_eq!(served["items"], expected["items"]);
    Ok(())
}

/// Waits until every member reports `level`, and checks the format of its directory.
fn wait_for_level(cluster: &Cluster, level: u64) -> Result<()> {
    for name in cluster.store_names() {
        wait::until(format!("{name} at feature level {level}"), || {
            Ok(cluster
                .statuses()
                .get(&name)
                .filter(|status| status["featureLevel"] == level)
                .map(drop))
        })?;
        let format = fs::read_to_string(cluster.dir().join(&name).join("FORMAT"))?;
        assert_eq!(format, format!("kuorum-storage {}\n", level + 1));
    }
    Ok(())
}

#[test]
fn directories_of_release_0_1_open_and_stay_at_their_level_until_it_is_raised() -> Result<()> {
    isolated::run(|| {
        let fixture = unpack_fixture()?;
        let cluster = start_on(|_, name, data| Ok(fs::rename(fixture.path().join(name), data)?))?;
        check_objects(&cluster, fixture.path())?;

        // The hash covers every key, also those that the list above leaves out.
        let expected = read_json(&fixture.path().join("hash.json"))?[0]["HashKV"].take();
        let hashes = wait::until("a hash from every member", || {
            let hashes = cluster
                .ctl(&["hashkv", "--rev", &expected["hash_revision"].to_string()])
                .unwrap_or_default();
            Ok(hashes.as_array().filter(|hashes| hashes.len() == 3).cloned())
        })?;
        hashes
            .iter()
            .for_each(|entry| assert_eq!(entry["HashKV"]["hash"], expected["hash"]));
        wait_for_level(&cluster, 1)?;

        let crashed = cluster.crash("storage-2")?;
        wait::until("a refusal that names the member", || {
            let outcome = cluster.ctl(&["feature-level", "raise"]);
            ensure!(outcome.is_err(), "the level was raised without storage-2");
            Ok(format!("{outcome:?}")
                .contains("member storage-2 does not respond")
                .then_some(()))
        })?;
        crashed.start()?;
        let raised = wait::until("the raise", || Ok(cluster.ctl(&["feature-level", "raise"]).ok()))?;
        assert_eq!(raised["featureLevel"], 4);

        wait_for_level(&cluster, 4)?;
        let shown = cluster.ctl(&["feature-level", "show"])?;
        assert_eq!((&shown["featureLevel"], &shown["members"][2]["supportedFeatureLevel"]), (&json!(4), &json!(4)));

        let kubectl = Kubectl::newest(&cluster.kubeconfig())?;
        wait::until("the front-end to learn the level", || {
            Ok(kubectl
                .run(&["get", "--raw=/metrics"])?
                .contains("\nkuorum_store_feature_level 4\n")
                .then_some(()))
        })?;

        cluster.restart()?;
        check_objects(&cluster, fixture.path())?;
        cluster.check_logs()
    })
}

#[test]
fn snapshot_of_release_0_1_is_restored_at_the_current_level() -> Result<()> {
    isolated::run(|| {
        let fixture = unpack_fixture()?;
        let snapshot = fixture.path().join("snapshot.db").display().to_string();
        let peers = [1, 2, 3]
            .map(|i| format!("storage-{i}=https://127.0.0.1:{}", FIXTURE_PEER_PORT + i))
            .join(",");
        let cluster = start_on(|cluster, name, data| {
            let data = data.display().to_string();
            let restore = ["snapshot", "restore", &snapshot];
            let options = ["--name", name, "--data-dir", &data, "--initial-cluster", &peers];
            cluster
                .ctl(&[&restore[..], &options, &["--initial-cluster-token=restored"]].concat())
                .map(drop)
        })?;
        check_objects(&cluster, fixture.path())?;
        wait_for_level(&cluster, 4)?;

        let saved = fixture.path().join("saved.db");
        cluster.ctl(&["snapshot", "save", &saved.display().to_string()])?;
        ensure!(fs::read(saved)?.starts_with(b"KUORUMSN\x04\0\0\0"), "release 0.1 would restore this snapshot");
        cluster.check_logs()
    })
}
