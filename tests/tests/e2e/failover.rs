//! The loss of the leader as clients see it. `long/failover.rs` has the ways other than a kill.

use std::fs;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ObjectMeta, PostParams};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::load::{self, Load};
use kuorum_tests::{lock_machine, wait};
use tokio::runtime::Runtime;

/// A client of the first front-end that never retries.
pub struct Client {
    config_maps: Api<ConfigMap>,
    runtime: Runtime,
}

impl Client {
    pub fn new(cluster: &Cluster) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()?;
        let client = runtime.block_on(load::client(&cluster.kubeconfig_of(1)))?;
        Ok(Self { config_maps: Api::namespaced(client, "default"), runtime })
    }

    pub fn write_and_read(&self, name: &str) -> Result<()> {
        let metadata = ObjectMeta { name: Some(name.to_owned()), ..Default::default() };
        let object = ConfigMap { metadata, ..Default::default() };
        let started = Instant::now();
        self.runtime
            .block_on(self.config_maps.create(&PostParams::default(), &object))
            .context("create")?;

        let written = started.elapsed();
        self.read(name)?;
        println!("{name}: written after {written:?}, read after {:?}", started.elapsed());
        Ok(())
    }

    /// Runs a linearizable read.
    pub fn read(&self, name: &str) -> Result<()> {
        self.runtime.block_on(self.config_maps.get(name)).map(drop).context("get")
    }

    pub fn start_load(&self, cluster: &Cluster) -> Result<Load> {
        self.runtime.block_on(Load::start(&[cluster.kubeconfig_of(1)], 2))
    }

    /// Checks that every write of the load succeeded, and was applied once.
    pub fn finish(&self, load: Load) -> Result<()> {
        let ledger = self.runtime.block_on(load.finish())?;
        ensure!(ledger.violation().is_none(), "{:?}", ledger.violation());
        let unknown = ledger.unknown();
        let rejected = ledger.rejected();
        ensure!((unknown, rejected) == (0, 0), "{unknown} writes have an unknown outcome, {rejected} were rejected");
        Ok(())
    }
}

pub fn log(cluster: &Cluster, name: &str) -> String {
    fs::read_to_string(cluster.log(name)).unwrap_or_default()
}

pub fn endpoint(cluster: &Cluster, name: &str) -> Result<String> {
    let index = cluster
        .store_names()
        .iter()
        .position(|member| member == name)
        .context("a member's name")?;
    Ok(cluster.endpoints().swap_remove(index))
}

/// Returns the status code and the body of a member's `/health` or `/readyz`.
pub fn probe(cluster: &Cluster, name: &str, path: &str) -> Result<(u16, String)> {
    let mut curl = Command::new("curl");
    curl.current_dir(cluster.dir().join("pki/store"));
    curl.args(["-s", "-w", "\n%{http_code}", "--cacert", "ca.crt", "--cert", "operator.crt", "--key", "operator.key"]);
    let output = String::from_utf8(curl.arg(endpoint(cluster, name)? + path).output()?.stdout)?;
    let (body, code) = output.rsplit_once('\n').context("a status code")?;
    Ok((code.parse()?, body.to_owned()))
}

pub fn wait_until_healthy(cluster: &Cluster) -> Result<()> {
    for name in cluster.store_names() {
        wait::until(
            format!("{name} to be healthy"),
            || Ok((probe(cluster, &name, "/health")?.0 == 200).then_some(())),
        )?;
    }
    Ok(())
}

#[test]
fn killed_leader_is_replaced_without_an_election_timeout() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let client = Client::new(&cluster)?;
    let load = client.start_load(&cluster)?;
    for round in 0..3 {
        let killed = cluster.crash(&cluster.leader()?)?;
        client.write_and_read(&format!("killed-{round}"))?;
        killed.start()?;
        wait_until_healthy(&cluster)?;
    }

    client.finish(load)?;
    let logs: String = cluster.store_names().iter().map(|name| log(&cluster, name)).collect();
    ensure!(logs.contains("is gone, as a quorum confirms"), "every election waited for the timeout");
    cluster.check_logs()
}
