//! Histories never mix: data directories that are put back, endpoints of another cluster, emptied members and repeated
//! restores, each under a running front-end.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::{Cluster, Stopped};
use kuorum_tests::kubectl::{Kubectl, KubectlProcess, Outcome};
use kuorum_tests::launch::{Member, member_tls_flags};
use kuorum_tests::ports::Ports;
use kuorum_tests::process::{Process, signal};
use kuorum_tests::{lock_machine, paths, script, wait};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const LABEL: &str = "labelSelector=test";

/// A client of one front-end.
struct FrontEnd {
    kubectl: Kubectl,
    dir: PathBuf,
}

impl FrontEnd {
    fn new(cluster: &Cluster, number: usize) -> Result<Self> {
        Ok(Self {
            kubectl: Kubectl::newest(&cluster.kubeconfig_of(number))?,
            dir: cluster.dir().to_owned(),
        })
    }

    /// Creates the ConfigMaps of [`names`], once the store takes writes.
    fn create(&self, prefix: &str, count: usize) -> Result<()> {
        let item =
            |name| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"test": ""}}});
        let items: Vec<_> = names(&[(prefix, count)]).into_iter().map(item).collect();
        let file = self.dir.join("objects.json");
        fs::write(&file, json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())?;
        let apply = ["apply", "--server-side", "--validate=false", "-f", &file.to_string_lossy()];
        wait::until(format!("the ConfigMaps {prefix}"), || Ok((self.kubectl.try_run(&apply)?.code == 0).then_some(())))
    }

    /// Returns the names and the resourceVersion of the first consistent list that succeeds.
    fn list(&self) -> Result<(Vec<String>, u64)> {
        let list: Value = wait::until("a list", || {
            let Outcome { code, stdout: list, .. } =
                self.kubectl.try_run(&["get", "--raw", &format!("{CONFIG_MAPS}?{LABEL}")])?;
            Ok(if code == 0 { Some(serde_json::from_str(&list)?) } else { None })
        })?;

        let items = list["items"].as_array().into_iter().flatten();
        let names = items
            .filter_map(|item| item["metadata"]["name"].as_str().map(str::to_owned))
            .collect();
        Ok((
            names,
            list["metadata"]["resourceVersion"]
                .as_str()
                .context("a resourceVersion")?
                .parse()?,
        ))
    }

    fn watch(&self, after: u64) -> Result<KubectlProcess> {
        let path = format!("{CONFIG_MAPS}?{LABEL}&watch=true&resourceVersion={after}");
        self.kubectl
            .spawn(&["get", "--raw", &path], &self.dir.join(format!("watch-{after}.out")))
    }

    fn is_ready(&self) -> Result<bool> {
        Ok(self.kubectl.try_run(&["get", "--raw", "/readyz"])?.code == 0)
    }

    fn wait_until_unready(&self) -> Result<()> {
        wait::until("a front-end that is not ready", || Ok((!self.is_ready()?).then_some(())))
    }
}

/// Returns `count` numbered names for each prefix.
fn names(groups: &[(&str, usize)]) -> Vec<String> {
    groups
        .iter()
        .flat_map(|(prefix, count)| (0..*count).map(move |i| format!("{prefix}-{i:02}")))
        .collect()
}

fn wait_for_output(watch: &KubectlProcess, text: &str) -> Result<()> {
    wait::until(format!("{text} in the watch"), || Ok(watch.output().contains(text).then_some(())))
}

fn wait_expired(watch: &KubectlProcess) -> Result<()> {
    wait_for_output(watch, r#""code":410"#)
}

/// Kills all members, calls `change` with each one's data directory, and starts them again. It does not wait for them,
/// so that the first responses of the front-ends are checked.
fn restart_members(cluster: &Cluster, mut change: impl FnMut(&Path, &Stopped) -> Result<()>) -> Result<()> {
    let members = cluster
        .store_names()
        .iter()
        .map(|name| cluster.crash(name))
        .collect::<Result<Vec<_>>>()?;
    for (name, member) in cluster.store_names().iter().zip(&members) {
        change(&cluster.dir().join(name), member)?;
    }
    members.iter().try_for_each(Stopped::spawn)
}

fn copy_aside(data: &Path, _: &Stopped) -> Result<()> {
    script::run("cp", Command::new("cp").arg("-a").arg(data).arg(data.with_extension("copy"))).map(drop)
}

fn put_back(data: &Path, _: &Stopped) -> Result<()> {
    fs::remove_dir_all(data)?;
    script::run("cp", Command::new("cp").arg("-a").arg(data.with_extension("copy")).arg(data)).map(drop)
}

fn save_snapshot(cluster: &Cluster) -> Result<PathBuf> {
    let file = cluster.dir().join("backup.db");
    cluster.ctl(&["snapshot", "save", &file.to_string_lossy()])?;
    Ok(file)
}

fn restore(file: &Path, data: &Path, flags: &[&str]) -> Result<()> {
    let mut ctl = Command::new(paths::kuorum());
    ctl.args(["ctl", "snapshot", "restore"])
        .arg(file)
        .arg("--data-dir")
        .arg(data)
        .args(flags);
    script::run("snapshot restore", &mut ctl).map(drop)
}

/// Checks that `ctl status` and `ctl health` fail, because the endpoints are of two clusters.
fn check_ctl_fails(cluster: &Cluster, endpoints: &str) -> Result<()> {
    for command in ["status", "health"] {
        let mut ctl = Command::new(paths::kuorum());
        ctl.current_dir(cluster.dir().join("pki/store"))
            .args(["ctl", "--endpoints", endpoints]);
        let output = ctl
            .args(["--cacert=ca.crt", "--cert=operator.crt", "--key=operator.key", command])
            .output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(!output.status.success() && text.contains("not of one cluster"), "ctl {command}: {text}");
    }
    Ok(())
}

#[test]
fn store_that_went_back_in_time_begins_a_new_history() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let front_end = FrontEnd::new(&cluster, 1)?;
    front_end.create("kept", 5)?;

    let watch = front_end.watch(front_end.list()?.1)?;
    restart_members(&cluster, copy_aside)?;
    front_end.create("lost", 20)?;
    wait_for_output(&watch, "lost-19")?;
    let (_, lost_revision) = front_end.list()?;
    ensure!(!watch.output().contains("ERROR"), "a restart of all members is no rollback");

    restart_members(&cluster, put_back)?;
    let (listed, revision) = front_end.list()?;
    assert_eq!(listed, names(&[("kept", 5)]));
    ensure!(revision > lost_revision, "revision {revision} is used again");
    wait_expired(&watch)?;
    front_end.create("new", 1)?;

    // The same copies again, which are of the history before the current one.
    let watch = front_end.watch(revision)?;
    wait_for_output(&watch, "new-00")?;
    restart_members(&cluster, put_back)?;
    let (listed, next_revision) = front_end.list()?;
    assert_eq!(listed, names(&[("kept", 5)]));

    ensure!(next_revision > revision, "revision {next_revision} is used again");
    wait_expired(&watch)?;
    cluster.wait_for_equal_hashes()?;

    // A restarted front-end accepts the first history, and must not let its clients wait for revisions of the last.
    let process = cluster.crash("apiserver-1")?;
    restart_members(&cluster, put_back)?;
    process.start()?;
    wait_expired(&front_end.watch(next_revision)?)?;
    cluster.check_logs()
}

#[test]
fn rollback_is_noticed_after_others_have_written_past_it() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 2)?;
    let first = FrontEnd::new(&cluster, 1)?;
    let second = FrontEnd::new(&cluster, 2)?;
    let second_process = cluster.crash("apiserver-2")?;
    let watch = first.watch(first.list()?.1)?;
    restart_members(&cluster, copy_aside)?;
    first.create("lost", 20)?;
    wait_for_output(&watch, "lost-19")?;
    let (_, lost_revision) = first.list()?;

    signal(cluster.pid("apiserver-1")?, Signal::SIGSTOP)?;
    let written = (|| {
        restart_members(&cluster, put_back)?;
        second_process.start()?;
        second.create("new", 60)?;
        second.list()
    })();
    signal(cluster.pid("apiserver-1")?, Signal::SIGCONT)?;
    let (expected, revision) = written?;
    ensure!(expected.len() == 60 && revision > lost_revision, "the store has not passed the first front-end");

    assert_eq!(first.list()?.0, expected);
    wait_expired(&watch)?;
    ensure!(!watch.output().contains("new-"), "the watch has events of both pasts");
    // The lost revisions have a second meaning, so they expire on every front-end.
    assert_eq!(second.list()?.0, expected);
    wait_expired(&second.watch(lost_revision)?)?;
    cluster.check_logs()
}

/// Starts a copy of the store under another token. It has the same CA and data, and a higher revision.
fn start_copy(cluster: &Cluster, client_url: &str, peer_url: &str) -> Result<Process> {
    let data = cluster.dir().join("other");
    let members = format!("--initial-cluster=storage-1={peer_url}");
    let token = "--initial-cluster-token=other";
    restore(&save_snapshot(cluster)?, &data, &["--name=storage-1", token, &members])?;

    let member = Member { name: "storage-1", data_dir: &data, client_url, peer_url };
    let mut storage = Command::new(paths::kuorum());
    storage.args(member.arguments()).args([token, &members]);
    storage.args(member_tls_flags(&cluster.dir().join("pki"), member.name));

    let process = Process::start("other", storage, &cluster.log("other"))?;
    cluster.wait_for_log("other", "has begun")?;
    Ok(process)
}

#[test]
fn endpoint_of_another_cluster_is_never_followed() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let ports = Ports::reserve()?;
    let [stray, stray_peer] = [0, 1].map(|offset| format!("https://127.0.0.1:{}", ports.base + offset));
    let endpoints = format!("{},{stray}", cluster.endpoints()[0]);
    let mut process = cluster.crash("apiserver-1")?;
    process.set_flag("--storage-servers", &endpoints);
    process.start()?;

    let front_end = FrontEnd::new(&cluster, 1)?;
    let _other = start_copy(&cluster, &stray, &stray_peer)?;
    let watch = front_end.watch(front_end.list()?.1)?;
    front_end.create("own", 10)?;
    check_ctl_fails(&cluster, &endpoints)?;

    let member = cluster.crash("storage-1")?;
    cluster.wait_for_log("apiserver-1", "does not follow it")?;
    front_end.wait_until_unready()?;
    let file = cluster.dir().join("misdirected.json");
    fs::write(&file, json!({"metadata": {"name": "misdirected"}}).to_string())?;
    front_end
        .kubectl
        .fails(&["create", "--raw", CONFIG_MAPS, "-f", &file.to_string_lossy()])?;

    member.start()?;
    front_end.create("own", 11)?;
    assert_eq!(front_end.list()?.0, names(&[("own", 11)]));
    wait_for_output(&watch, "own-10")?;

    cluster.crash("apiserver-1")?.spawn()?;
    cluster.wait_for_log("apiserver-1", "--storage-servers are not of one cluster")?;
    ensure!(!front_end.is_ready()?, "a front-end whose members disagree is ready");
    cluster.check_logs()
}

#[test]
fn newly_founded_cluster_does_not_replace_the_data() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let front_end = FrontEnd::new(&cluster, 1)?;
    let watch = front_end.watch(front_end.list()?.1)?;
    front_end.create("kept", 5)?;
    restart_members(&cluster, |data, _| Ok(fs::rename(data, data.with_extension("copy"))?))?;
    cluster.wait_for_log("apiserver-1", "does not follow it")?;
    front_end.wait_until_unready()?;

    restart_members(&cluster, put_back)?;
    front_end.create("kept", 6)?;
    assert_eq!(front_end.list()?.0, names(&[("kept", 6)]));
    wait_for_output(&watch, "kept-05")?;
    cluster.check_logs()
}

#[test]
fn emptied_first_member_does_not_keep_a_second_cluster() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let front_end = FrontEnd::new(&cluster, 1)?;
    front_end.create("kept", 15)?;

    // These are the flags of a member that founded the cluster alone, before it grew.
    let mut first = cluster.crash("storage-1")?;
    let all_members = first.flag("--initial-cluster")?.to_owned();
    first.set_flag("--initial-cluster", all_members.split(',').next().context("a member")?);

    let start_emptied = |first: &Stopped| {
        fs::remove_dir_all(cluster.dir().join("storage-1"))?;
        fs::remove_file(cluster.log("storage-1"))?;
        first.spawn()
    };
    let advice = "run `kuorum ctl member replace storage-1` against the other members";
    start_emptied(&first)?;
    cluster.wait_for_log("storage-1", advice)?;
    cluster.wait_for_exit("storage-1")?;

    wait::until("the replacement", || Ok(cluster.ctl(&["member", "replace", "storage-1"]).ok()))?;
    start_emptied(&first)?;
    cluster.wait_for_log("storage-1", advice)?;
    cluster.wait_for_exit("storage-1")?;

    first.set_flag("--initial-cluster", &all_members);
    first.set_flag("--initial-cluster-state", "existing");
    start_emptied(&first)?;
    cluster.wait_for_equal_hashes()?;
    assert_eq!(front_end.list()?.0, names(&[("kept", 15)]));
    cluster.check_logs()
}

#[test]
fn emptied_majority_founds_a_cluster_only_on_request() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let front_end = cluster.crash("apiserver-1")?;
    let survivor = cluster.crash("storage-3")?;
    for name in ["storage-1", "storage-2"] {
        let member = cluster.crash(name)?;
        fs::remove_dir_all(cluster.dir().join(name))?;
        member.spawn()?;
    }

    cluster.wait_for_log("storage-1", "a new cluster needs all its members")?;
    ensure!(cluster.statuses().is_empty(), "the emptied members have founded a cluster");

    let mut first = cluster.crash("storage-1")?;
    first.set_flag("--bootstrap-with-majority", "true");
    first.start()?;
    survivor.spawn()?;
    cluster.wait_for_histories()?;
    check_ctl_fails(&cluster, &cluster.endpoints().join(","))?;
    front_end.spawn()?;
    cluster.wait_for_log("apiserver-1", "--storage-servers are not of one cluster")?;
    ensure!(!FrontEnd::new(&cluster, 1)?.is_ready()?, "the front-end serves the empty cluster");
    cluster.check_logs()
}

#[test]
fn every_restore_lands_above_all_earlier_revisions() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let front_end = FrontEnd::new(&cluster, 1)?;
    front_end.create("saved", 5)?;

    let file = save_snapshot(&cluster)?;
    for token in ["first", "second", "second"] {
        let watch = front_end.watch(front_end.list()?.1)?;
        front_end.create("lost", 30)?;
        wait_for_output(&watch, "lost-29")?;

        let (_, noted) = front_end.list()?;
        restart_members(&cluster, |data, member| {
            fs::remove_dir_all(data)?;
            let name = member.flag("--name")?;
            let members = member.flag("--initial-cluster")?;
            restore(&file, data, &["--name", name, "--initial-cluster", members, "--initial-cluster-token", token])
        })?;
        let (listed, revision) = front_end.list()?;
        assert_eq!(listed, names(&[("saved", 5)]));

        ensure!(revision > noted && revision < 1 << 53, "the revision went from {noted} to {revision}");
        wait_expired(&watch)?;
        wait_expired(&front_end.watch(noted)?)?;
        cluster.wait_for_equal_hashes()?;
    }
    cluster.check_logs()
}
