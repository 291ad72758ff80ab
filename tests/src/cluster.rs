//! A local cluster started by `deploy/local/up`: store members, front-ends and a load balancer.

mod conditions;
mod stopped;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tempfile::TempDir;

pub use self::stopped::Stopped;
use crate::admin::Admin;
use crate::kubectl::Kubectl;
use crate::ports::Ports;
use crate::process::find_logged_bug;
use crate::{launch, paths, script};

/// A running cluster, which is stopped with `deploy/local/down` when dropped.
pub struct Cluster {
    dir: TempDir,
    /// The number of store members.
    pub stores: usize,
    /// The number of front-ends.
    pub apiservers: usize,
    ports: Ports,
    flags: Vec<String>,
    env: Vec<(String, String)>,
}

impl Cluster {
    /// Starts a cluster. It then has a leader, every member has caught up and knows the history, every front-end is
    /// ready (and so has the bootstrap roles), and the namespace `default` has its ServiceAccount if controllers run.
    pub fn start(stores: usize, apiservers: usize) -> Result<Self> {
        Self::start_with(stores, apiservers, &[])
    }

    /// Like [`Cluster::start`], with extra flags for every front-end.
    pub fn start_with(stores: usize, apiservers: usize, flags: &[String]) -> Result<Self> {
        Self::launch((stores, apiservers), flags, &[])
    }

    /// Like [`Cluster::start`], with extra environment variables, such as `KUORUM_SNAPSHOT_COUNT`, for every process.
    pub fn start_with_env(stores: usize, apiservers: usize, env: &[(&str, &str)]) -> Result<Self> {
        Self::launch((stores, apiservers), &[], env)
    }

    fn launch((stores, apiservers): (usize, usize), flags: &[String], env: &[(&str, &str)]) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("kuorum-cluster-").tempdir()?;
        let env = env
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();

        let cluster = Self {
            dir,
            stores,
            apiservers,
            ports: Ports::reserve()?,
            flags: flags.to_vec(),
            env,
        };
        cluster.up()?;
        cluster.wait_for_histories()?;

        if cluster.runs_all_controllers() {
            cluster.admin(1).wait_for_default_account()?;
        }
        Ok(cluster)
    }

    fn runs_all_controllers(&self) -> bool {
        self.env.iter().all(|(name, _)| name != "KUORUM_CONTROLLERS")
            && !self.flags.iter().any(|flag| flag.starts_with("--controllers"))
    }

    fn up(&self) -> Result<()> {
        let mut up = Command::new(paths::repository().join("deploy/local/up"));
        up.env("KUORUM_BIN", paths::kuorum());
        up.envs(self.env.iter().map(|(name, value)| (name, value)));
        up.arg("--dir").arg(self.dir.path());
        up.args(["--base-port", &self.ports.base.to_string()]);
        up.args(["--stores", &self.stores.to_string(), "--apiservers", &self.apiservers.to_string()]);
        up.arg("--").args(&self.flags);
        script::run("deploy/local/up", &mut up)?;
        self.store_names().iter().try_for_each(|name| self.wait_until_usable(name))
    }

    fn down(&self) -> Result<()> {
        let mut down = Command::new(paths::repository().join("deploy/local/down"));
        script::run("deploy/local/down", down.arg("--dir").arg(self.dir.path())).map(drop)
    }

    /// Stops all processes gracefully and starts them again on the same data.
    pub fn restart(&self) -> Result<()> {
        self.restart_after(|_| Ok(()))
    }

    /// Like [`Cluster::restart`], but calls `change` on the directory while the cluster is down.
    pub fn restart_after(&self, change: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        self.down()?;
        change(self.dir.path())?;
        self.up()
    }

    /// Returns the directory with the PID files, logs and data.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the kubeconfig that points at the load balancer.
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join("kubeconfig")
    }

    /// Returns the kubeconfig that points directly at a front-end, numbered from 1.
    pub fn kubeconfig_of(&self, apiserver: usize) -> PathBuf {
        self.dir.path().join(format!("kubeconfig-{apiserver}"))
    }

    /// Returns the administrator's client of a front-end, numbered from 1.
    pub fn admin(&self, apiserver: usize) -> Admin {
        let url = format!("https://127.0.0.1:{}", usize::from(self.ports.base) + apiserver);
        Admin { url, pki: self.dir.path().join("pki") }
    }

    /// Runs `kubectl apply` with `arguments` that name CRDs, and waits until every front-end serves them.
    pub fn apply_crds(&self, arguments: &[&str]) -> Result<()> {
        let first = Kubectl::newest(&self.kubeconfig_of(1))?;
        let crds = first.apply_crds(arguments)?;
        (2..=self.apiservers).try_for_each(|i| first.with_kubeconfig(&self.kubeconfig_of(i)).wait_until_served(&crds))
    }

    /// Issues a certificate for an additional member, and returns the TLS flags of both its listeners.
    pub fn issue_member_certificate(&self, name: &str) -> Result<Vec<String>> {
        let pki = self.dir.path().join("pki");
        let mut init = Command::new(paths::kuorum());
        init.args(["pki", "init", &format!("--member={name}=127.0.0.1"), "--dir"])
            .arg(&pki);
        script::run("kuorum pki init", &mut init)?;

        Ok(launch::member_tls_flags(&pki, name))
    }

    /// Runs `kuorum ctl -w json` against all members with the operator's certificate.
    pub fn ctl(&self, arguments: &[&str]) -> Result<Value> {
        let store = self.dir.path().join("pki/store");
        let mut ctl = Command::new(paths::kuorum());
        ctl.arg("ctl").arg("--cacert").arg(store.join("ca.crt"));
        ctl.arg("--cert")
            .arg(store.join("operator.crt"))
            .arg("--key")
            .arg(store.join("operator.key"));
        ctl.args(["--endpoints", &self.endpoints().join(","), "--write-out", "json"])
            .args(arguments);

        let output = ctl.stdin(Stdio::null()).output().context("start kuorum ctl")?;
        // The command fails if any member is down, but still prints the responses of the others.
        let stdout = String::from_utf8_lossy(&output.stdout);
        serde_json::from_str(&stdout).with_context(|| {
            format!("kuorum ctl {}: {stdout}{}", arguments.join(" "), String::from_utf8_lossy(&output.stderr))
        })
    }

    /// Client URLs of the members.
    pub fn endpoints(&self) -> Vec<String> {
        (1..=self.stores)
            .map(|i| format!("https://127.0.0.1:{}", usize::from(self.ports.base) + 100 + i))
            .collect()
    }

    /// Peer URLs of the members.
    pub fn peer_urls(&self) -> Vec<String> {
        (1..=self.stores).map(|i| self.peer_url(i)).collect()
    }

    /// Returns a URL on a reserved port that no process uses. `number` counts from 1.
    pub fn unused_url(&self, number: usize) -> String {
        self.peer_url(self.stores + number)
    }

    fn peer_url(&self, number: usize) -> String {
        format!("https://127.0.0.1:{}", usize::from(self.ports.base) + 200 + number)
    }

    /// Returns the member names: `storage-1`, `storage-2` and so on.
    pub fn store_names(&self) -> Vec<String> {
        (1..=self.stores).map(|i| format!("storage-{i}")).collect()
    }

    /// Returns the names of the front-ends' processes: `apiserver-1`, `apiserver-2` and so on.
    pub fn front_end_names(&self) -> Vec<String> {
        (1..=self.apiservers).map(|i| format!("apiserver-{i}")).collect()
    }

    /// Returns the path of a process's log.
    pub fn log(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.log"))
    }

    /// Returns the `kuorum ctl status` output of each reachable member, by name.
    pub fn statuses(&self) -> BTreeMap<String, Value> {
        let responses = self.ctl(&["status"]).unwrap_or_default();
        let statuses = responses.as_array().into_iter().flatten().map(|entry| entry["Status"].clone());
        statuses
            .filter_map(|status| Some((status["member"]["name"].as_str()?.to_owned(), status)))
            .collect()
    }

    /// The process id of a member or front-end.
    pub fn pid(&self, name: &str) -> Result<u32> {
        Ok(fs::read_to_string(self.pid_file(name))?.trim().parse()?)
    }

    fn pid_file(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.pid"))
    }

    fn log_tail(&self, name: &str) -> String {
        let log = fs::read_to_string(self.log(name)).unwrap_or_default();
        let from = log.len().saturating_sub(1500);
        format!("--- end of {name}.log ---\n{}", log.get(from..).unwrap_or(&log))
    }

    /// Fails if any log contains a panic or a broken invariant.
    pub fn check_logs(&self) -> Result<()> {
        for entry in fs::read_dir(self.dir.path())? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                let text = fs::read_to_string(&path)?;
                if let Some(line) = find_logged_bug(&text) {
                    bail!("{}: {line}", path.display());
                }
            }
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() || std::env::var_os("KUORUM_KEEP").is_some() {
            for name in self.store_names().into_iter().chain(self.front_end_names()) {
                println!("{}", self.log_tail(&name));
            }
        }

        if let Err(error) = self.down() {
            println!("{error:#}");
        }
    }
}
