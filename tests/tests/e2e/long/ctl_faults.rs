//! Every `kuorum ctl` command that calls a member ends if that member freezes, and is safe to repeat.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::freezing_proxy::{Freeze, FreezingProxy};
use kuorum_tests::runbook::Operator;
use kuorum_tests::{lock_machine, paths, wait};
use serde_json::json;

/// A command, what it prints, and whether it succeeds although one endpoint fails.
const COMMANDS: [(&str, &str, bool); 19] = [
    ("status", "storage-1", false),
    ("health", "true", false),
    ("hashkv --rev 2", "HASH", false),
    ("status --cluster", "storage-1", true),
    ("member list", "storage-1", true),
    ("member promote storage-1", "promoted", true),
    ("move-leader storage-1", "transferred", true),
    ("compact 1", "compacted", true),
    ("alarm list", "", true),
    ("alarm disarm", "", true),
    ("feature-level raise", "already", true),
    ("kubernetes-version show", "serves Kubernetes", true),
    ("usage", "The store uses", true),
    ("prefix list", "/registry", true),
    ("snapshot save whole.db", "Snapshot saved", true),
    ("snapshot save one.db --etcd-prefix /registry", "Snapshot saved", true),
    ("deleted", "configmaps/deleted", true),
    ("history configmap/large -n default", "update", true),
    ("recover configmap/deleted -n default --dry-run", "deleted", true),
];

/// Runs a command with these endpoints. Returns its exit code, which is 124 if it hangs, and its output and errors.
fn ctl(cluster: &Cluster, endpoints: &[&str], command: &str) -> Result<(i32, String, String)> {
    let mut ctl = std::process::Command::new("timeout");
    ctl.arg(wait::TIMEOUT.as_secs().to_string())
        .arg(paths::kuorum().canonicalize()?);
    ctl.args(["ctl", "--command-timeout=3s", "--endpoints", &endpoints.join(",")])
        .args(command.split(' '));

    let output = ctl
        .current_dir(cluster.dir())
        .env("KUBECONFIG", cluster.kubeconfig_of(1))
        .output()?;
    Ok((output.status.code().unwrap_or(-1), String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?))
}

/// Runs a command, and returns how many bytes it receives and its output.
fn measure(cluster: &Cluster, command: &str) -> Result<(usize, String)> {
    let proxy = FreezingProxy::start(&cluster.endpoints()[0], Freeze::AfterBytes(usize::MAX))?;
    let (code, output, errors) = ctl(cluster, &[&proxy.url], command)?;
    ensure!(code == 0, "{command}: {output}{errors}");
    Ok((proxy.received(), output))
}

/// Runs a command whose first endpoint freezes. Both endpoints lead to the only member.
fn with_frozen_endpoint(cluster: &Cluster, freeze: Freeze, command: &str) -> Result<(i32, String, String)> {
    let member = &cluster.endpoints()[0];
    let proxy = FreezingProxy::start(member, freeze)?;
    ctl(cluster, &[&proxy.url, member], command)
}

/// Starts a cluster with a ConfigMap whose history takes several messages, and one that was deleted.
fn start() -> Result<Cluster> {
    let cluster = Cluster::start(1, 1)?;
    let admin = cluster.admin(1);
    let path = "/api/v1/namespaces/default/configmaps";
    let object = |name: &str, version: usize, bytes: usize| json!({"metadata": {"name": name}, "data": {"version": version.to_string(), "filler": "x".repeat(bytes)}});
    admin.send("POST", path, &object("deleted", 0, 1))?;
    admin.send("DELETE", &format!("{path}/deleted"), &json!({}))?;
    admin.send("POST", path, &object("large", 0, 500_000))?;

    for version in 1..8 {
        ensure!(
            admin
                .send("PUT", &format!("{path}/large"), &object("large", version, 500_000))?
                .code
                == 200
        );
    }
    Ok(cluster)
}

#[test]
fn a_frozen_endpoint_hangs_no_command() -> Result<()> {
    let _machine = lock_machine();
    let cluster = &start()?;
    let check = |(command, text, succeeds): (&str, &str, bool), (bytes, undisturbed): (usize, String)| {
        let mut has_failed_over = false;
        let late = [0, bytes * 3 / 4, bytes - 100].map(Freeze::AfterBytes);
        for freeze in [Freeze::AtConnect].into_iter().chain(late) {
            let (code, output, errors) = with_frozen_endpoint(cluster, freeze, command)?;
            // The last bytes may follow the response.
            let is_expected = code == 0 || (code == 1 && !succeeds);
            ensure!(is_expected && output.contains(text), "{command}, {freeze:?}: exit {code}\n{output}{errors}");
            ensure!(!command.starts_with("history") || output == undisturbed, "{command}, {freeze:?}: {output}");
            has_failed_over |= errors.contains("Trying the next endpoint");
        }
        Ok(has_failed_over)
    };

    let measured: Vec<_> = COMMANDS
        .iter()
        .map(|(command, ..)| measure(cluster, command))
        .collect::<Result<_>>()?;

    let failovers = std::thread::scope(|scope| {
        let threads: Vec<_> = COMMANDS
            .into_iter()
            .zip(measured)
            .map(|(row, measured)| scope.spawn(move || check(row, measured)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("no panic"))
            .collect::<Result<Vec<bool>>>()
    })?;

    println!("failed over within a call: {:?}", COMMANDS.iter().map(|row| row.0).zip(&failovers).collect::<Vec<_>>());
    ensure!(failovers.contains(&true), "no proxy froze within a call");
    Operator::new(cluster)?
        .shell("kuorum ctl snapshot status whole.db && kuorum ctl snapshot status one.db", "")
        .map(drop)
}

#[test]
fn a_stalled_snapshot_ends_without_a_file() -> Result<()> {
    let _machine = lock_machine();
    let cluster = &Cluster::start(1, 1)?;
    // The size of a snapshot varies, but it cannot be smaller than these random bytes, and nothing before it is as
    // large.
    const RANDOM_BYTES: usize = 200_000;

    let text: String = (0..RANDOM_BYTES).map(|_| format!("{:02x}", rand::random::<u8>())).collect();
    let object = json!({"metadata": {"name": "random"}, "data": {"text": text}});
    ensure!(
        cluster
            .admin(1)
            .send("POST", "/api/v1/namespaces/default/configmaps", &object)?
            .code
            == 201
    );

    let proxy = FreezingProxy::start(&cluster.endpoints()[0], Freeze::AfterBytes(RANDOM_BYTES))?;
    // Pings would take twice the command timeout.
    let (code, _, errors) = ctl(cluster, &[&proxy.url], "snapshot save stalled.db --stream-timeout=4s")?;
    ensure!(code == 1 && errors.contains("no progress within 4s"), "exit {code}: {errors}");
    ensure!(!cluster.dir().join("stalled.db").exists());
    Ok(())
}

#[test]
fn a_change_whose_response_is_lost_is_made_once() -> Result<()> {
    let _machine = lock_machine();
    let cluster = &Cluster::start(1, 1)?;
    let add = |number| format!("member add new-{number} --peer-urls {}", cluster.unused_url(number));
    let remove = |number| format!("member remove new-{number}");
    let bytes = [measure(cluster, &add(1))?.0, measure(cluster, &remove(1))?.0];
    for (command, bytes, count) in [(add(2), bytes[0], 2), (remove(2), bytes[1], 1)] {
        let (code, output, errors) = with_frozen_endpoint(cluster, Freeze::AfterBytes(bytes - 100), &command)?;
        ensure!(code == 0, "{command}: {output}{errors}");
        ensure!(cluster.ctl(&["member", "list"])?["members"].as_array().map(Vec::len) == Some(count), "{command}");
    }
    Ok(())
}

#[test]
fn a_restore_or_drop_at_a_frozen_member_ends_and_can_be_repeated() -> Result<()> {
    let _machine = lock_machine();
    let cluster = &Cluster::start(1, 1)?;
    measure(cluster, "snapshot save one.db --etcd-prefix /registry")?;

    let restore = "prefix restore one.db --from-prefix /registry --etcd-prefix /copy --overwrite --yes";
    let drop = "prefix drop /copy --recursive --yes";
    let bytes = [measure(cluster, restore)?.0, measure(cluster, drop)?.0];
    for (command, bytes) in [restore, drop].into_iter().zip(bytes) {
        let (code, output, errors) = with_frozen_endpoint(cluster, Freeze::AfterBytes(bytes - 100), command)?;
        ensure!(code == 0 || errors.contains("run the command again"), "{command}: exit {code}\n{output}{errors}");
        let (code, _, errors) = ctl(cluster, &[&cluster.endpoints()[0]], command)?;
        ensure!(code == 0 || errors.contains("no key has the prefix"), "{command}: {errors}");
    }

    ensure!(!measure(cluster, "prefix list")?.1.contains("/copy"));
    Ok(())
}

#[test]
fn a_report_waits_only_once_for_a_frozen_majority() -> Result<()> {
    use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};
    // The helper's command timeout is 3 s.
    const TWO_TIMEOUTS: Duration = Duration::from_secs(6);

    let _machine = lock_machine();
    let cluster = &Cluster::start(3, 1)?;
    let endpoints = cluster.endpoints();
    let endpoints: Vec<&str> = endpoints.iter().map(String::as_str).collect();
    let frozen = [cluster.pid("storage-1")?, cluster.pid("storage-2")?];

    let check = || -> Result<()> {
        wait::until("the loss of the leader", || {
            let (_, output, _) = ctl(cluster, &endpoints[2..], "status")?;
            Ok(output.starts_with("No leader").then_some(()))
        })?;

        for command in ["top", "status --cluster"] {
            let started = Instant::now();
            let (_, output, errors) = ctl(cluster, &endpoints, command)?;
            ensure!(started.elapsed() < TWO_TIMEOUTS, "{command} took {:?}", started.elapsed());
            ensure!(output.matches("no response within 3s").count() == 2, "{command}: {output}{errors}");
        }
        Ok(())
    };

    frozen.iter().try_for_each(|&pid| kuorum_tests::process::signal(pid, SIGSTOP))?;
    let result = check();
    frozen.iter().try_for_each(|&pid| kuorum_tests::process::signal(pid, SIGCONT))?;
    result
}

#[test]
fn a_frozen_leader_is_succeeded_within_a_command() -> Result<()> {
    use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};
    let _machine = lock_machine();
    let cluster = &Cluster::start(3, 1)?;
    let endpoints = cluster.endpoints();
    let leader = cluster.pid(&cluster.leader()?)?;
    kuorum_tests::process::signal(leader, SIGSTOP)?;

    let result = ctl(cluster, &endpoints.iter().map(String::as_str).collect::<Vec<_>>(), "alarm disarm");
    kuorum_tests::process::signal(leader, SIGCONT)?;
    ensure!(matches!(result, Ok((0, ..))), "{result:?}");
    Ok(())
}

#[test]
fn a_second_run_changes_nothing() -> Result<()> {
    let _machine = lock_machine();
    let cluster = &Cluster::start_with(3, 1, &["--emulated-version=1.34".to_owned()])?;
    let endpoints = cluster.endpoints();
    let endpoints: Vec<&str> = endpoints.iter().map(String::as_str).collect();

    let state = || {
        let leader = cluster.leader()?;
        let status = cluster.statuses().remove(&leader).context("the leader's status")?;
        let at_leader = [status["member"]["clientURLs"][0].as_str().unwrap_or_default()];
        let mut state = vec![leader, status["compactRevision"].to_string(), status["featureLevel"].to_string()];
        state.push(ctl(cluster, &at_leader, "member list")?.1);
        state.push(cluster.ctl(&["kubernetes-version", "show"])?["kubernetesVersion"].to_string());

        let prefixes = cluster.ctl(&["prefix", "list"])?;
        state.extend(
            prefixes
                .as_array()
                .into_iter()
                .flatten()
                .map(|entry| entry["prefix"].to_string()),
        );
        anyhow::Ok(state)
    };

    let run_twice = |command: &str, refusal: Option<&str>| {
        let first = ctl(cluster, &endpoints, command)?;
        ensure!(first.0 == 0, "{command}: {first:?}");
        let before = state()?;
        let (code, _, errors) = ctl(cluster, &endpoints, command)?;
        ensure!(
            refusal.map_or(code == 0, |text| code == 1 && errors.contains(text)),
            "{command}: exit {code}: {errors}"
        );

        let after = state()?;
        ensure!(before == after, "{command} has changed {before:?} to {after:?}");
        Ok(())
    };

    for (command, refusal) in [
        ("kubernetes-version raise 1.35", None),
        ("feature-level raise", None),
        ("move-leader storage-1", None),
        ("compact 5", None),
        ("alarm disarm", None),
        ("snapshot save one.db --etcd-prefix /registry", None),
        ("prefix restore one.db --from-prefix /registry --etcd-prefix /copy", Some("--overwrite replaces it")),
        ("prefix drop /copy --yes", Some("no cluster has the prefix")),
        ("member promote storage-2", None),
        (&format!("member add new --peer-urls {}", cluster.unused_url(1)), None),
        (&format!("member update new --peer-urls {}", cluster.unused_url(2)), None),
        ("member remove new", Some("no member has")),
    ] {
        run_twice(command, refusal)?;
    }

    let _stopped = cluster.crash("storage-3")?;
    run_twice("member replace storage-3", None)
}
