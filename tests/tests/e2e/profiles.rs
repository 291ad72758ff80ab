//! The CPU and heap profiles of running servers: who gets them, what they hold, and that they do no harm.

use std::process::Command;
use std::thread;

use anyhow::{Context, Result, ensure};
use kuorum_tests::admin::{Admin, Response};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::kubectl::Kubectl;
use kuorum_tests::process::Process;
use kuorum_tests::{lock_machine, script, wait};
use rand::distr::{Alphanumeric, SampleString};
use serde_json::json;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const MEMBERS_SERVE_PROFILES: [(&str, &str); 1] = [("KUORUM_ENABLE_PPROF", "true")];

/// A client of one server, with the certificate `name` of the directory `pki`.
struct Client<'a> {
    cluster: &'a Cluster,
    url: String,
    pki: &'a str,
    name: &'a str,
}

impl<'a> Client<'a> {
    fn of_front_end(cluster: &'a Cluster) -> Self {
        Client {
            cluster,
            url: cluster.admin(1).url,
            pki: "pki",
            name: "admin",
        }
    }

    fn of_member(cluster: &'a Cluster, role: &'a str) -> Self {
        Client {
            cluster,
            url: cluster.endpoints().remove(0),
            pki: "pki/store",
            name: role,
        }
    }

    fn curl(&self, path: &str, seconds_max: u64) -> Command {
        let mut curl = Command::new("curl");
        curl.current_dir(self.cluster.dir().join(self.pki));
        curl.args(["--silent", "--show-error", "--noproxy", "*", "--max-time", &seconds_max.to_string()]);
        curl.args(["--cacert", "ca.crt", "--cert", &format!("{}.crt", self.name)]);
        curl.args(["--key", &format!("{}.key", self.name), &format!("{}{path}", self.url)]);
        curl
    }

    fn curl_profile(&self, name: &str) -> Command {
        self.curl(&format!("/debug/pprof/{name}"), seconds_under_load() + wait::TIMEOUT.as_secs())
    }

    /// Returns the body after gunzip, as text in which the names can be found.
    fn profile(&self, name: &str) -> Result<Response> {
        let file = tempfile::NamedTempFile::new()?;
        let mut curl = self.curl_profile(name);
        curl.args(["--write-out", "%{http_code}", "--output"]).arg(file.path());
        let code = script::run("curl", &mut curl)?.trim().parse()?;

        let body = Command::new("gzip").arg("-cdf").arg(file.path()).output()?.stdout;
        Ok(Response { code, body: String::from_utf8_lossy(&body).into_owned() })
    }

    /// Asks for two CPU profiles of ten minutes, and returns the client of the one that is not rejected.
    fn start_long_profile(&self) -> Result<Process> {
        let start = || {
            let log = tempfile::NamedTempFile::new_in(self.cluster.dir())?.into_temp_path().keep()?;
            Process::start("curl", self.curl_profile("profile?seconds=600"), &log)
        };
        let mut clients = vec![start()?, start()?];

        let is_rejected = |client: &Process| client.output().contains("already in use");
        let rejected = wait::until("the rejection of one profile", || Ok(clients.iter().position(is_rejected)))?;
        Ok(clients.swap_remove(1 - rejected))
    }
}

/// `make release-test` asks for much longer profiles.
fn seconds_under_load() -> u64 {
    std::env::var("KUORUM_PROFILE_SECONDS").map_or(4, |seconds| seconds.parse().expect("a number of seconds"))
}

fn random_text(bytes: usize) -> String {
    Alphanumeric.sample_string(&mut rand::rng(), bytes)
}

/// Each patch allocates megabytes, so threads are often interrupted while jemalloc unwinds them for the heap profile.
fn patch_large_object(front_end: &Client<'_>) -> Result<()> {
    let mut curl = front_end.curl(&format!("{CONFIG_MAPS}/large?dryRun=All&n=[1-40]"), wait::TIMEOUT.as_secs());
    curl.args(["--parallel", "--parallel-max", "4", "--fail", "--fail-early", "--request", "PATCH"]);
    curl.args(["--header", "Content-Type: application/merge-patch+json", "--data", r#"{"data": {"a": "b"}}"#]);
    curl.args(["--header", "Accept: application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"]);
    script::run("curl", &mut curl).map(drop)
}

fn write_small_objects(admin: &Admin) -> Result<()> {
    let object = json!({"metadata": {"generateName": "small-", "labels": {"size": "small"}}});
    let codes = admin.create_many(CONFIG_MAPS, &object, 100)?;
    ensure!(codes == [201; 100], "{codes:?}");
    let deleted = admin.send("DELETE", &format!("{CONFIG_MAPS}?labelSelector=size"), &json!({}))?;
    ensure!(deleted.code == 200, "{deleted:?}");
    Ok(())
}

#[test]
fn busy_servers_respond_throughout_profiles_that_name_their_functions() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with_env(1, 1, &MEMBERS_SERVE_PROFILES)?;
    let admin = cluster.admin(1);
    let front_end = Client::of_front_end(&cluster);
    let member = Client::of_member(&cluster, "operator");
    let large = json!({"metadata": {"name": "large"}, "data": {"text": random_text(900_000)}});
    ensure!(admin.send("POST", CONFIG_MAPS, &large)?.code == 201);

    let cpu = format!("profile?seconds={}", seconds_under_load());
    thread::scope(|scope| {
        let of_front_end = scope.spawn(|| front_end.profile(&cpu));
        let of_member = scope.spawn(|| member.profile(&cpu));
        while !of_front_end.is_finished() || !of_member.is_finished() {
            let patches = scope.spawn(|| patch_large_object(&front_end));
            write_small_objects(&admin)?;
            for client in [&front_end, &member] {
                ensure!(client.profile("heap")?.code == 200);
            }
            patches.join().expect("no panic")?;
        }

        for (profile, function) in [(of_front_end, "kuorum_apiserver::"), (of_member, "kuorum_storage")] {
            let profile = profile.join().expect("no panic")?;
            ensure!(profile.code == 200 && profile.body.contains("nanoseconds"), "{profile:?}");
            ensure!(profile.body.contains(function), "no function of {function}");
            ensure!(profile.body.contains("tokio::runtime::"), "no callers");
        }
        Ok(())
    })?;
    cluster.check_logs()
}

fn heap_bytes(admin: &Admin) -> Result<f64> {
    let metrics = admin.get("/metrics")?.body;
    let value = metrics.lines().find_map(|line| line.strip_prefix("kuorum_heap_bytes "));
    Ok(value.context("the metric of the heap")?.parse()?)
}

#[test]
fn a_full_front_end_keeps_its_resources_and_gets_the_memory_of_profiles_back() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with(1, 1, &["--memory-limit=96Mi".to_owned()])?;
    let admin = cluster.admin(1);
    let front_end = Client::of_front_end(&cluster);

    // Pods are never evicted from the cache.
    wait::until("the rejection of a pod", || {
        let container = json!({"name": "c", "image": "i", "args": [random_text(300_000)]});
        let pod = json!({"metadata": {"generateName": "p-"}, "spec": {"containers": [container]}});
        let codes = admin.create_many("/api/v1/namespaces/default/pods", &pod, 4)?;
        Ok(codes.contains(&507).then_some(()))
    })?;
    let before = heap_bytes(&admin)?;

    ensure!(front_end.profile("profile?seconds=1")?.code == 200);
    for name in ["heap", "allocs"] {
        let profile = front_end.profile(name)?;
        ensure!(profile.code == 200 && profile.body.contains("inuse_space"), "{profile:?}");
        ensure!(profile.body.contains("kuorum_"), "no function of the server in {name}");
    }

    wait::until("the earlier heap", || Ok((heap_bytes(&admin)? < before + 1e6).then_some(())))?;
    ensure!(admin.get("/readyz")?.code == 200);
    let log = std::fs::read_to_string(cluster.log("apiserver-1"))?;
    ensure!(!log.contains("it is unloaded"), "{log}");
    Ok(())
}

#[test]
fn a_cpu_profile_excludes_others_until_its_client_leaves_and_delays_no_shutdown() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start_with_env(1, 1, &MEMBERS_SERVE_PROFILES)?;

    let servers =
        [("apiserver-1", Client::of_front_end(&cluster)), ("storage-1", Client::of_member(&cluster, "operator"))];
    for (name, client) in servers {
        client.start_long_profile()?.crash()?;
        wait::until("the next profile", || Ok((client.profile("profile?seconds=1")?.code == 200).then_some(())))?;

        let _waiting = client.start_long_profile()?;
        cluster.terminate(name, || Ok(()))?;
    }
    cluster.check_logs()
}

#[test]
fn profiles_are_for_operators_only_and_can_be_turned_off() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(1, 1)?;
    let kubectl = Kubectl::newest(&cluster.kubeconfig_of(1))?;
    let front_end = Client::of_front_end(&cluster);
    let member = Client::of_member(&cluster, "operator");

    ensure!(front_end.profile("goroutine")?.code == 404);
    let denial = kubectl.fails(&["get", "--raw", "/debug/pprof/heap", "--as=bob"])?;
    ensure!(denial.contains("Forbidden"), "{denial}");

    ensure!(member.profile("heap")?.code == 404);
    let mut stopped = cluster.crash("storage-1")?;
    stopped.set_flag("--enable-pprof", "true");
    stopped.start()?;
    for name in ["heap", "allocs"] {
        ensure!(member.profile(name)?.body.contains("inuse_space"));
        ensure!(Client::of_member(&cluster, "front-end").profile(name)?.code == 403);
    }

    let mut stopped = cluster.crash("apiserver-1")?;
    stopped.set_flag("--profiling", "false");
    stopped.start()?;
    ensure!(front_end.profile("heap")?.code == 404);
    Ok(())
}
