//! Stages each disaster of `docs/operations/disaster-recovery.md`, and runs the commands of its runbook.

use std::fs;

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::hung_disk::HungDisks;
use kuorum_tests::kubectl::Outcome;
use kuorum_tests::runbook::{self, Operator, Step, TOKEN};
use kuorum_tests::{lock_machine, wait};
use serde_json::Value;

/// The namespace of the objects that must survive.
const NAMESPACE: &str = "kube-public";

fn steps<const N: usize>(heading: &str) -> Result<[Step; N]> {
    runbook::steps("disaster-recovery.md", heading)
}

/// Runs `disaster` on three members and a front-end. The ConfigMap `kept` must survive, and writes must work
/// afterwards.
fn survive(disaster: impl FnOnce(&Cluster, &mut Operator) -> Result<()>) -> Result<()> {
    survive_with(&[], disaster)
}

fn survive_with(env: &[(&str, &str)], disaster: impl FnOnce(&Cluster, &mut Operator) -> Result<()>) -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with_env(3, 1, env)?;
    let mut operator = Operator::new(&cluster)?;
    create(&operator, "kept")?;
    cluster.wait_for_equal_hashes()?;
    disaster(&cluster, &mut operator)?;
    create(&operator, "afterwards")?;
    operator.kubectl().run(&["get", "cm", "kept", "-n", NAMESPACE])?;
    wait::until("three voters with equal data", || {
        let Ok(members) = operator.shell("kuorum ctl member list -w json", "") else {
            return Ok(None);
        };
        let voters = members.matches(r#""isLearner":false"#).count();
        Ok((voters == 3 && operator.shell("kuorum ctl hashkv --cluster", "").is_ok()).then_some(()))
    })?;
    cluster.check_logs()
}

/// Creates a ConfigMap, retrying while the store recovers.
fn create(operator: &Operator, name: &str) -> Result<()> {
    wait::until(format!("the ConfigMap {name}"), || {
        let Outcome { code, stderr: error, .. } =
            operator
                .kubectl()
                .try_run(&["create", "cm", name, "-n", NAMESPACE, "--request-timeout=10s"])?;
        Ok((code == 0 || error.contains("already exists")).then_some(()))
    })
}

/// Runs a command that must fail, and checks its message.
fn expect_failure(operator: &Operator, command: &str, name: &str, parts: &[&str]) -> Result<()> {
    let error = operator
        .shell(command, name)
        .err()
        .with_context(|| format!("{command} succeeded"))?
        .to_string();
    let (_, output) = error.split_once('\n').context("no output")?;
    ensure!(parts.iter().all(|part| output.contains(part)), "{command}: expected {parts:?} in {output}");
    Ok(())
}

fn lose(cluster: &Cluster, operator: &Operator, name: &str) -> Result<()> {
    operator.systemctl("stop", name)?;
    Ok(fs::remove_dir_all(cluster.dir().join(name))?)
}

/// Returns the leader and the two followers.
fn roles(cluster: &Cluster) -> Result<[String; 3]> {
    let leader = cluster.leader()?;
    let mut names = cluster.store_names();
    names.sort_by_key(|name| *name != leader);
    names.try_into().ok().context("three members")
}

fn restore(cluster: &Cluster, operator: &Operator) -> Result<()> {
    let [verify, stop, restore, check] = steps("Restore from a backup")?;
    operator.run(&verify, "")?;
    operator.run_on_all(&stop)?;
    for name in cluster.store_names() {
        operator.reconfigure(&name, "storage --name", &format!("storage --initial-cluster-token={TOKEN} --name"))?;
    }

    operator.run_on_all(&restore)?;
    operator.run(&check, "")?;
    create(operator, "restored")
}

fn replace(operator: &Operator, name: &str) -> Result<()> {
    let [replace, start] = steps("A member's volume is lost")?;
    operator.run(&replace, name)?;
    operator.run(&start, name).map(drop)
}

/// Takes members back to a copy of their directories, which lacks the ConfigMap `later`.
fn roll_back(operator: &Operator, names: &[String]) -> Result<()> {
    let while_stopped = |command: &str| {
        names.iter().try_for_each(|name| operator.systemctl("stop", name))?;
        names.iter().try_for_each(|name| operator.shell(command, name).map(drop))?;
        names.iter().try_for_each(|name| operator.systemctl("start", name))
    };
    while_stopped("cp -a $DATA_DIR $DATA_DIR.copy")?;
    create(operator, "later")?;
    while_stopped("rm -r $DATA_DIR; mv $DATA_DIR.copy $DATA_DIR")
}

#[test]
fn lost_volume() -> Result<()> {
    survive(|cluster, operator| {
        let [leader, live, _] = roles(cluster)?;
        lose(cluster, operator, &leader)?;

        // Neither mistake is made, although the members have not even noticed the death of their leader.
        let silent = format!("{leader} does not respond");
        expect_failure(
            operator,
            "kuorum ctl --command-timeout 30s member remove $NAME",
            &live,
            &["no quorum", &silent],
        )?;
        expect_failure(operator, "kuorum ctl member update $NAME --peer-urls $NAME", &live, &["must begin with"])?;
        replace(operator, &leader)
    })
}

#[test]
fn hung_disk() -> Result<()> {
    let [stop] = steps("A disk hangs")?;
    let disks = HungDisks::build()?;
    let env = disks.env();
    survive_with(&env.each_ref().map(|(name, value)| (*name, value.as_str())), |cluster, operator| {
        let leader = cluster.leader()?;
        disks.hang(cluster.pid(&leader)?)?;
        create(operator, "meanwhile")?;
        cluster.wait_for_log(&leader, "the disk is stalled")?;
        operator.run(&stop, &leader)?;
        lose(cluster, operator, &leader)?;
        replace(operator, &leader)
    })
}

#[test]
fn corrupt_member() -> Result<()> {
    let [move_aside, disarm] = steps("A member is corrupt")?;
    survive(|cluster, operator| {
        let name = "storage-2";
        operator.systemctl("stop", name)?;
        operator.shell("truncate --size 100 $DATA_DIR/raft-log/*.log", name)?;
        operator.systemctl("start", name)?;
        cluster.wait_for_log(name, "data directory is corrupt")?;
        operator.run(&move_aside, name)?;
        operator.run(&disarm, name)?;
        replace(operator, name)
    })
}

#[test]
fn nospace() -> Result<()> {
    let [status, usage, delete] = steps("NOSPACE")?;
    survive_with(&[("KUORUM_QUOTA_BACKEND_BYTES", "4000000")], |cluster, operator| {
        // An object above a tenth of the quota would be rejected without an alarm.
        let fill = "head -c 200000 /dev/urandom >blob; kubectl create cm large-$(date +%s%N) --from-file=blob";
        let fill_until = |refusal: &str| {
            wait::until(refusal, || {
                Ok(operator
                    .shell(fill, "")
                    .err()
                    .filter(|error| error.to_string().contains(refusal)))
            })
        };
        fill_until("quota is nearly used up")?;
        cluster.set_quota(3_000_000)?;
        fill_until("database space exceeded")?;
        wait::until("the alarm", || Ok(operator.run(&status, "")?.contains("NOSPACE").then_some(())))?;
        expect_failure(operator, fill, "", &["Warning: the store is full: `kuorum ctl usage`"])?;

        let usage = operator.run(&usage, "")?;
        ensure!(usage.contains("| configmaps/large-") && usage.contains("| default "), "{usage}");
        operator.set("NAMESPACE", "default");
        operator.run(&delete, "").map(drop)
    })
}

#[test]
fn expired_certificates() -> Result<()> {
    let [renew] = steps("Certificates have expired")?;
    survive(|cluster, operator| {
        let expire = "cd $PKI_DIR/store; \
            openssl x509 -x509toreq -in $NAME.crt -key $NAME.key -copy_extensions copy -out request; \
            openssl x509 -req -in request -CA ca.crt -CAkey ca.key -copy_extensions copy -days 0 -out expired; \
            mv expired $NAME.crt";

        let names = cluster.store_names();
        names
            .iter()
            .map(String::as_str)
            .chain(["front-end"])
            .try_for_each(|name| operator.shell(expire, name).map(drop))?;

        wait::until("the expiry", || {
            Ok(operator
                .shell("kuorum ctl status", "")
                .err()
                .filter(|error| error.to_string().matches("certificate expired").count() >= 3))
        })?;
        names.iter().try_for_each(|name| operator.systemctl("restart", name))?;
        cluster.wait_for_log("storage-1", "has no leader and cannot reach")?;
        operator.run(&renew, "").map(drop)
    })
}

#[test]
fn one_address_changed() -> Result<()> {
    let [update, restart] = steps("One address changed")?;
    survive(|cluster, operator| {
        let name = "storage-2";
        let old = &cluster.peer_urls()[1];
        let new = cluster.unused_url(1);
        operator.reconfigure(name, old, &new)?;
        operator.systemctl("start", name)?;

        let line = cluster.wait_for_log(name, "but the cluster has recorded")?;
        ensure!(line.contains(&format!("`kuorum ctl member update {name} --peer-urls {new}`")), "{line}");
        create(operator, "meanwhile")?;
        operator.set("PEER_URL", &new);
        operator.run(&update, name)?;
        operator.run(&restart, name)?;
        create(operator, "rejoined")?;
        cluster.wait_until_usable(name)?;

        // A running member does not undo the update that prepares its next move.
        let next = cluster.unused_url(2);
        operator.set("PEER_URL", &next);
        operator.run(&update, name)?;

        // The leader turns to the next URL at once, so the member may never receive the update.
        wait::until("the member to be cut off", || {
            Ok(operator.shell("kuorum ctl health --cluster", "").err().map(drop))
        })?;
        wait::until("the next URL", || {
            Ok(operator.shell("kuorum ctl member list", "")?.contains(&next).then_some(()))
        })?;
        operator.reconfigure(name, &new, &next)?;
        operator.run(&restart, name).map(drop)
    })
}

#[test]
fn all_addresses_changed() -> Result<()> {
    const NEW_HOST: &str = "127.0.2.1";
    let [issue, restart, check] = steps("All addresses changed")?;
    survive(|cluster, operator| {
        let old = "https://127.0.0.1:";
        let new = format!("https://{NEW_HOST}:");
        for name in cluster.store_names().iter().map(String::as_str).chain(["apiserver-1"]) {
            operator.reconfigure(name, old, &new)?;
        }

        operator.set("NEW_HOST", NEW_HOST);
        operator.run_on_all(&issue)?;
        operator.run_on_all(&restart)?;
        operator.set("KUORUM_ENDPOINTS", cluster.endpoints().join(",").replace(old, &new));
        operator.run(&check, "")?;
        wait::until("only new URLs", || {
            Ok((!operator.shell("kuorum ctl member list", "")?.contains(old)).then_some(()))
        })?;
        operator.systemctl("start", "apiserver-1")
    })
}

#[test]
fn quorum_lost_with_a_running_survivor() -> Result<()> {
    let [save] = steps("Quorum lost, with a running survivor")?;
    survive(|cluster, operator| {
        let [leader, survivor, behind] = roles(cluster)?;
        operator.systemctl("stop", &behind)?;
        create(operator, "last")?;
        operator.systemctl("stop", &survivor)?;
        lose(cluster, operator, &leader)?;

        // A member that was cut off earlier has old data, which a backup job must not take for current.
        operator.systemctl("start", &behind)?;
        let line = cluster.wait_for_log(&behind, "has no leader and cannot reach")?;
        ensure!(
            [&leader, &survivor]
                .iter()
                .all(|name| line.contains(&format!("{name} does not respond"))),
            "{line}"
        );
        expect_failure(operator, "kuorum ctl snapshot save $SNAPSHOT", "", &["no quorum", "--allow-no-quorum"])?;
        expect_failure(operator, "kuorum ctl member remove $NAME", &leader, &[&leader, &survivor, "snapshot save"])?;
        ensure!(!cluster.dir().join("backup.db").exists());

        // Of two survivors that cannot reach each other, the one with the longer log is chosen.
        let position = cluster
            .store_names()
            .iter()
            .position(|name| *name == survivor)
            .context("the survivor")?;

        let trust = |ca: &str| format!("--peer-trusted-ca-file {}", cluster.dir().join(ca).display());
        let own_ca = trust("pki/store/ca.crt");
        let other_ca = trust("pki/ca.crt");
        operator.reconfigure(&survivor, &own_ca, &other_ca)?;
        operator.systemctl("start", &survivor)?;
        wait::until("both survivors", || Ok((cluster.statuses().len() == 2).then_some(())))?;

        let output = operator.run(&save, "")?;
        ensure!(output.contains("no quorum confirmed") && output.contains(&cluster.endpoints()[position]), "{output}");
        expect_failure(operator, &save[0], "", &["no quorum has confirmed the new snapshot", "--overwrite"])?;
        operator.reconfigure(&survivor, &other_ca, &own_ca)?;
        restore(cluster, operator)?;
        operator.kubectl().run(&["get", "cm", "last", "-n", NAMESPACE]).map(drop)
    })
}

#[test]
fn quorum_lost_with_a_stopped_directory() -> Result<()> {
    const CHECKSUMS: &str = "find $DATA_DIR -printf '%p %m %T@\\n' -type f -exec cksum {} + | sort | cksum";
    let [save] = steps("Quorum lost, with a stopped directory")?;
    survive(|cluster, operator| {
        let [leader, survivor, behind] = roles(cluster)?;
        expect_failure(operator, &save[0], &survivor, &["in use", "stop the member"])?;
        lose(cluster, operator, &behind)?;
        create(operator, "last")?;
        operator.systemctl("stop", &survivor)?;
        lose(cluster, operator, &leader)?;
        expect_failure(operator, "kuorum ctl snapshot save $SNAPSHOT", "", &["no member responded", "--data-dir"])?;
        expect_failure(operator, "kuorum ctl snapshot save $DATA_DIR/x --data-dir $DATA_DIR", &survivor, &["outside"])?;

        let before = operator.shell(CHECKSUMS, &survivor)?;
        operator.run(&save, &survivor)?;
        let saved: Value =
            serde_json::from_str(&operator.shell(&format!("{} -w json 2>/dev/null", save[0]), &survivor)?)?;
        let status: Value = serde_json::from_str(&operator.shell("kuorum ctl snapshot status $SNAPSHOT -w json", "")?)?;
        ensure!(saved["quorum"] == false && saved["revision"] == status["revision"], "{saved}, {status}");
        ensure!(saved["replayed_entries"].as_u64() > Some(0), "the state was not flushed before the crash: {saved}");
        ensure!(operator.shell(CHECKSUMS, &survivor)? == before, "the directory was changed");
        restore(cluster, operator)?;
        operator.kubectl().run(&["get", "cm", "last", "-n", NAMESPACE]).map(drop)
    })
}

#[test]
fn the_only_copy_is_damaged() -> Result<()> {
    survive(|cluster, operator| {
        let [save] = steps("The only copy is damaged")?;
        let [leader, followers @ ..] = roles(cluster)?;
        // A graceful stop moves the data into a table file. The log still has every write.
        cluster.terminate(&leader, || Ok(()))?.start()?;
        cluster.wait_for_equal_hashes()?;
        operator.systemctl("stop", &leader)?;
        followers.iter().try_for_each(|name| lose(cluster, operator, name))?;
        operator.shell(r#"truncate --size 1000 "$DATA_DIR"/state/1/*.sst"#, &leader)?;

        let plain = r#"kuorum ctl snapshot save "$SNAPSHOT" --data-dir "$DATA_DIR""#;
        expect_failure(operator, plain, &leader, &["--skip-damaged saves what is readable"])?;
        let without_log = format!("{plain} --skip-damaged --skip-log");
        expect_failure(operator, &without_log, &leader, &["the snapshot was saved, but is incomplete"])?;
        expect_failure(operator, &without_log, &leader, &["the new snapshot is incomplete", "--overwrite"])?;
        operator.shell(r#"rm "$SNAPSHOT""#, "")?;
        operator.run(&save, &leader)?;
        restore(cluster, operator)
    })
}

#[test]
fn emptied_members() -> Result<()> {
    let [stop] = steps("Emptied members")?;
    let [save] = steps("Quorum lost, with a running survivor")?;
    survive(|cluster, operator| {
        let emptied = ["storage-1", "storage-2"];
        let survivor = "storage-3";
        operator.systemctl("stop", survivor)?;
        emptied.iter().try_for_each(|name| lose(cluster, operator, name))?;
        operator.reconfigure("storage-1", "storage --name", "storage --bootstrap-with-majority=true --name")?;
        emptied.iter().try_for_each(|name| operator.systemctl("start", name))?;
        cluster.leader()?;
        operator.systemctl("start", survivor)?;
        cluster.wait_for_histories()?;

        // The empty cluster has a quorum, but must not be taken for the one to save.
        expect_failure(operator, &save[0], "", &["not of one cluster"])?;
        emptied.iter().try_for_each(|name| operator.run(&stop, name).map(drop))?;
        operator.run(&save, "")?;
        operator.reconfigure("storage-1", " --bootstrap-with-majority=true", "")?;
        restore(cluster, operator)
    })
}

#[test]
fn one_member_was_rolled_back() -> Result<()> {
    let [empty] = steps("One member was rolled back")?;
    survive(|cluster, operator| {
        let [_, follower, _] = roles(cluster)?;
        roll_back(operator, std::slice::from_ref(&follower))?;
        wait::until("the old copy to run", || Ok(cluster.statuses().contains_key(&follower).then_some(())))?;
        operator.run(&empty, &follower)?;
        replace(operator, &follower)?;
        operator.kubectl().run(&["get", "cm", "later", "-n", NAMESPACE]).map(drop)
    })
}

#[test]
fn all_members_were_rolled_back() -> Result<()> {
    let [save] = steps("All members were rolled back")?;
    survive(|cluster, operator| {
        roll_back(operator, &cluster.store_names())?;
        operator.systemctl("restart", "apiserver-1")?;
        cluster.leader()?;
        operator.run(&save, "")?;
        restore(cluster, operator)?;
        ensure!(
            operator
                .kubectl()
                .fails(&["get", "cm", "later", "-n", NAMESPACE])?
                .contains("NotFound")
        );
        Ok(())
    })
}

#[test]
fn restore_from_a_backup() -> Result<()> {
    let [backup] = runbook::steps("backup-and-restore.md", "Backup")?;
    survive(|cluster, operator| {
        // A member's environment does not redirect the backup to its directory.
        operator.set("KUORUM_DATA_DIR", cluster.dir().join("storage-1").display());
        let output = operator.run(&backup, "")?;
        ensure!(output.contains("at revision") && !output.contains("Warning"), "{output}");
        create(operator, "too-late")?;
        restore(cluster, operator)?;
        ensure!(
            operator
                .kubectl()
                .fails(&["get", "cm", "too-late", "-n", NAMESPACE])?
                .contains("NotFound")
        );
        Ok(())
    })
}
