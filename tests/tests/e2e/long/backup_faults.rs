//! Continuous backups in restricted buckets, under wrong clocks, with missing files and with other clusters.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use kuorum_tests::backup::{Backup, create, expect_other_cluster_is_refused, lose_first_change};
use kuorum_tests::bucket::{LOCATION, MockBucket, Restriction};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::process::Process;
use kuorum_tests::torture::clock::Clocks;
use kuorum_tests::{lock_machine, wait};

use super::backup::fails_with;

/// Waits until the process prints `text` once more.
fn prints(process: &mut Process, text: &str) -> Result<()> {
    let before = process.output().matches(text).count();
    wait::until(format!("the backup to print {text}"), || {
        process.check_alive()?;
        Ok((process.output().matches(text).count() > before).then_some(()))
    })
}

#[test]
fn a_backup_copes_with_restricted_buckets_and_exits_when_its_credentials_expire() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let bucket = MockBucket::start()?;
    let k = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    let mut backup = Backup::new(cluster.dir(), &cluster.endpoints());
    backup.location = LOCATION.into();
    backup.env = bucket.env();

    let flags = ["--retention=1s", "--base-interval=1s"];
    let rounds: [(&[Restriction], &str); 3] = [
        (&[Restriction::ObjectLock], r#""expired""#),
        (&[Restriction::NoChecksums, Restriction::NoBulkDelete], r#""expired""#),
        (&[Restriction::NoDelete], r#""base""#),
    ];
    for (round, (restrictions, expected)) in rounds.into_iter().enumerate() {
        bucket.restrict(restrictions);
        let mut process = backup.start(&flags)?;
        prints(&mut process, expected)?;
        ensure!(backup.wait_for(create(&k, &format!("round-{round}"))?)?.len() == 1, "{restrictions:?}");
        ensure!(process.terminate()?.success());
    }

    // A new session begins by deleting what the last one could not.
    let mut process = backup.start(&flags)?;
    backup.wait_for(create(&k, "without-deleting")?)?;
    let refusal = "delete from s3://bucket/backup: 403 AccessDenied: mock";
    wait::until(refusal, || Ok(process.output().contains(refusal).then_some(()))).with_context(|| process.output())?;
    backup.verify()?;

    bucket.restrict(&[Restriction::ExpiredToken]);
    ensure!(!process.wait()?.success());
    let output = process.output();
    ensure!(output.contains("400 ExpiredToken: mock (renew") && !output.contains("<Error>"), "{output}");
    Ok(())
}

#[test]
fn a_leap_of_all_clocks_expires_nothing() -> Result<()> {
    let _machine = lock_machine();
    let directory = tempfile::tempdir()?;
    let clocks = Clocks::build(directory.path())?;
    let env = clocks.env("all")?;
    let cluster = Cluster::start_with_env(1, 1, &env.each_ref().map(|(name, value)| (*name, value.as_str())))?;
    let mut backup = Backup::new(cluster.dir(), &cluster.endpoints());
    backup.env.extend(env);

    let mut process = backup.start(&["--base-interval=1s"])?;
    (0..3).try_for_each(|_| prints(&mut process, r#""base""#))?;
    let first = backup.ranges()?[0]["first"].clone();

    clocks.set("all", 30 * 86_400)?;
    wait::until("a report of the leap", || Ok(process.output().contains("clock_leap").then_some(())))?;
    prints(&mut process, r#""base""#)?;
    process.crash()?;
    process = backup.start(&["--base-interval=1s"])?;
    (0..2).try_for_each(|_| prints(&mut process, r#""base""#))?;
    ensure!(backup.ranges()?[0]["first"] == first, "{}", process.output());
    backup.verify().map(drop)
}

#[test]
fn no_command_takes_another_cluster_or_a_shortened_range_in_silence() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let k = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    let backup = Backup::new(cluster.dir(), &cluster.endpoints());
    let mut process = backup.start(&[])?;
    backup.wait_for(1)?;
    backup.wait_for(create(&k, "own")?)?;
    expect_other_cluster_is_refused(&backup.location)?;

    let other = Cluster::start(1, 1)?;
    let mut intruder = Backup::new(other.dir(), &other.endpoints());
    intruder.location.clone_from(&backup.location);
    let mut taken_over = intruder.start(&["--take-over"])?;
    ensure!(!process.wait()?.success() && process.output().contains("is writing to"), "{}", process.output());
    wait::until("the second cluster's base", || Ok((backup.ranges()?.len() == 2).then_some(())))?;
    taken_over.terminate()?;

    let ranges = backup.ranges()?;
    let restored = cluster.dir().join("restored");
    ensure!(ranges[0]["cluster"] != ranges[1]["cluster"], "{ranges:?}");
    let history = ["history", "configmap/own", "--namespace=default", "--backup", &backup.location];
    fails_with(backup.restore(&restored, &[]), "--chain 2: cluster")?;
    fails_with(backup.ctl(&history), "--chain 1: cluster")?;
    backup.ctl(&[&history[..], &["--chain=1"]].concat())?;
    ensure!(backup.restore(&restored, &["--chain=1"])?["revision"] == ranges[0]["last"]["revision"]);

    ensure!(lose_first_change(Path::new(&backup.location), &ranges[0])?, "no segment follows the first change");
    let cut = backup.ranges()?.remove(0);
    let restored = cluster.dir().join("shortened");
    ensure!(cut["unreachable"] == ranges[0]["last"], "{cut}");

    let reached = cut["last"]["revision"].as_u64().context("a revision")?;
    fails_with(backup.restore(&restored, &["--chain=1"]), &format!("use --revision {reached}"))?;
    backup
        .restore(&restored, &["--chain=1", &format!("--revision={reached}")])
        .map(drop)
}
