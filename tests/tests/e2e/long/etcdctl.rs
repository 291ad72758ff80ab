//! An unmodified etcdctl manages a cluster of members.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::process::Process;
use kuorum_tests::{etcd, paths, script, wait};
use serde_json::Value;

/// Long enough that a loaded machine causes no election.
const ELECTION_TIMEOUT_MS: &str = "5000";

fn start() -> Result<Cluster> {
    let env = [("KUORUM_INITIAL_CLUSTER_TOKEN", "not-printed"), ("KUORUM_ELECTION_TIMEOUT", ELECTION_TIMEOUT_MS)];
    Cluster::start_with_env(1, 1, &env)
}

/// Builds an etcdctl command with the operator's certificate from words without spaces.
fn etcdctl(cluster: &Cluster, endpoint: &str, line: &str) -> Command {
    let mut command = etcd::etcdctl();
    command.current_dir(cluster.dir()).arg(format!("--endpoints={endpoint}"));
    command.args(["--cacert=pki/store/ca.crt", "--cert=pki/store/operator.crt", "--key=pki/store/operator.key"]);
    command.args(line.split(' '));
    command
}

fn run(cluster: &Cluster, endpoint: &str, line: &str) -> Result<String> {
    let output = etcdctl(cluster, endpoint, line).output()?;
    ensure!(output.status.success(), "etcdctl {line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs an `endpoint` command against all members, and returns one field of each response.
fn of_all_endpoints(cluster: &Cluster, line: &str, pointer: &str) -> Result<Vec<Value>> {
    let output = run(cluster, &cluster.endpoints()[0], &format!("endpoint {line} --cluster --write-out=json"))?;
    let responses: Vec<Value> = serde_json::from_str(&output)?;
    responses
        .iter()
        .map(|response| response.pointer(pointer).cloned().context(output.clone()))
        .collect()
}

fn assert_fails(command: &mut Command, text: &str) -> Result<()> {
    let output = command.output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && errors.contains(text), "{command:?}: {}\n{errors}", output.status);
    Ok(())
}

/// A member that etcdctl has added.
struct Added {
    name: String,
    id: String,
    client_url: String,
    peer_url: String,
    /// The environment variables that etcdctl has printed.
    variables: Vec<(String, String)>,
}

impl Added {
    fn new(cluster: &Cluster, number: usize, flags: &str) -> Result<Self> {
        let name = format!("storage-{number}");
        let peer_url = cluster.unused_url(number);
        let client_url = cluster.unused_url(number + 2);
        let output =
            run(cluster, &cluster.endpoints()[0], &format!("member add {name} --peer-urls={peer_url} {flags}"))?;
        let id = output.split_whitespace().nth(1).context("an id")?.to_owned();
        let assignments = output.lines().filter_map(|line| line.split_once('='));
        let variables = assignments
            .map(|(name, value)| (name.to_owned(), value.trim_matches('"').to_owned()))
            .collect();
        Ok(Self { name, id, client_url, peer_url, variables })
    }

    /// Starts kuorum as `etcd`, with the printed variables.
    fn start(&self, cluster: &Cluster) -> Result<Process> {
        let Self { name, client_url, peer_url, .. } = self;
        let mut member = Command::new(paths::kuorum());
        member.arg0("etcd").current_dir(cluster.dir()).envs(self.variables.clone());
        member.args(["--data-dir", name, "--election-timeout", ELECTION_TIMEOUT_MS, "--listen-peer-urls", peer_url]);
        member.args(["--listen-client-urls", client_url, "--advertise-client-urls", client_url]);
        member.args(cluster.issue_member_certificate(name)?);
        Process::start(name, member, &cluster.log(name))
    }

    fn wait_until_listed(&self, cluster: &Cluster, endpoint: &str, is_learner: bool) -> Result<()> {
        let Self { id, name, peer_url, client_url, .. } = self;
        let line = format!("{id}, started, {name}, {peer_url}, {client_url}, {is_learner}");
        wait::until(&line, || Ok(run(cluster, endpoint, "member list")?.contains(&line).then_some(())))
    }
}

#[test]
fn etcdctl_grows_inspects_and_shrinks_a_cluster() -> Result<()> {
    if !etcd::is_installed() {
        return Ok(());
    }

    let cluster = start()?;
    let first = &cluster.endpoints()[0];
    let first_id = run(&cluster, first, "member list")?
        .split(',')
        .next()
        .context("a member")?
        .to_owned();

    let mut learner = Added::new(&cluster, 2, "--learner")?;
    let voter = Added::new(&cluster, 3, "--learner=false")?;
    let unstarted = format!("{}, unstarted, , {}, , true", learner.id, learner.peer_url);
    ensure!(run(&cluster, first, "member list")?.contains(&unstarted));
    let promote = format!("member promote {}", learner.id);
    assert_fails(&mut etcdctl(&cluster, first, &promote), "in sync with leader")?;

    let _third = voter.start(&cluster)?;
    voter.wait_until_listed(&cluster, first, false)?;
    let mut second = learner.start(&cluster)?;
    learner.wait_until_listed(&cluster, first, true)?;
    wait::until("the promotion", || Ok(run(&cluster, &voter.client_url, &promote).ok()))?;
    learner.wait_until_listed(&cluster, &voter.client_url, false)?;

    assert_eq!(of_all_endpoints(&cluster, "health", "/health")?, [true; 3]);
    let leaders = of_all_endpoints(&cluster, "status", "/Status/leader")?;
    assert_eq!(leaders, [u64::from_str_radix(&first_id, 16)?; 3]);

    let revision = &of_all_endpoints(&cluster, "status", "/Status/header/revision")?[0];
    // A follower may not have applied that revision yet.
    let hashkv = format!("hashkv --rev={revision}");
    let hashes = wait::until(&hashkv, || Ok(of_all_endpoints(&cluster, &hashkv, "/HashKV/hash").ok()))?;
    ensure!(hashes.len() == 3 && hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    assert_eq!(
        run(&cluster, first, "defrag --cluster")?
            .matches("Finished defragmenting")
            .count(),
        3
    );
    assert_eq!(run(&cluster, first, "alarm list")? + &run(&cluster, first, "alarm disarm")?, "");

    // A member is given another address through a follower, and moves there.
    learner.peer_url = cluster.unused_url(1);
    run(&cluster, &voter.client_url, &format!("member update {} --peer-urls={}", learner.id, learner.peer_url))?;
    second.terminate()?;
    learner.variables.retain(|(name, _)| name == "ETCD_NAME");
    let _second = learner.start(&cluster)?;
    learner.wait_until_listed(&cluster, first, false)?;
    wait::until("the moved member", || Ok(run(&cluster, &learner.client_url, "endpoint health").ok()))?;

    run(&cluster, first, &format!("move-leader {}", voter.id))?;
    run(&cluster, &voter.client_url, &format!("member remove {}", voter.id))?;
    let successors = [u64::from_str_radix(&first_id, 16)?, u64::from_str_radix(&learner.id, 16)?];
    wait::until("another leader", || {
        let leaders = of_all_endpoints(&cluster, "status", "/Status/leader").unwrap_or_default();
        Ok((leaders.len() == 2 && successors.iter().any(|id| leaders == [*id; 2])).then_some(()))
    })?;
    run(&cluster, first, &format!("member remove {first_id}"))?;
    wait::until("the last member to lead", || Ok(run(&cluster, &learner.client_url, "endpoint health").ok()))?;
    assert_eq!(run(&cluster, &learner.client_url, "member list")?.lines().count(), 1);
    cluster.check_logs()
}

#[test]
fn a_backup_of_etcdctl_is_restored_by_kuorum_alone() -> Result<()> {
    if !etcd::is_installed() {
        return Ok(());
    }

    let cluster = start()?;
    let endpoint = &cluster.endpoints()[0];
    let file = cluster.dir().join("backup.db");
    let revision = of_all_endpoints(&cluster, "status", "/Status/header/revision")?[0].as_u64();
    run(&cluster, endpoint, "snapshot save backup.db")?;
    let saved = std::fs::read(&file)?;

    let etcdutl = |line: &str| {
        let mut command = etcd::etcdutl();
        assert_fails(command.current_dir(cluster.dir()).args(line.split(' ')), " database")
    };
    etcdutl("snapshot status backup.db")?;
    etcdutl("snapshot restore backup.db --data-dir=for-etcd")?;
    etcdutl("snapshot restore backup.db --data-dir=for-etcd-unchecked --skip-hash-check")?;
    ensure!(std::fs::read(&file)? == saved, "etcd's tools have changed the backup");

    let info = cluster.ctl(&["snapshot", "status", &file.to_string_lossy()])?;
    ensure!(info["revision"].as_u64() >= revision, "{info}");
    cluster.restart_after(|directory| restore(&cluster, &file, &directory.join("storage-1")))?;
    let restored = &cluster.statuses()["storage-1"];
    ensure!(restored["revision"].as_u64() > info["revision"].as_u64(), "{restored}");

    for line in ["get /registry/ --prefix", "put a b", "del a", "watch a", "lease grant 60", "compact 1"] {
        assert_fails(&mut etcdctl(&cluster, endpoint, line), "run `kuorum apiserver` in place of kube-apiserver")?;
    }
    cluster.check_logs()
}

fn restore(cluster: &Cluster, file: &Path, data_dir: &Path) -> Result<()> {
    std::fs::remove_dir_all(data_dir)?;
    let mut restore = Command::new(paths::kuorum());
    restore
        .args(["ctl", "snapshot", "restore", "--name=storage-1"])
        .arg(file)
        .arg("--data-dir")
        .arg(data_dir);
    restore.arg(format!("--initial-cluster=storage-1={}", cluster.peer_urls()[0]));
    script::run("kuorum ctl snapshot restore", &mut restore).map(drop)
}
