//! A local cluster started by `deploy/local/up`: store members, front-ends and a load balancer.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::ports::Ports;
use crate::process::signal;
use crate::{paths, script, wait};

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
    /// Starts a cluster and waits until every front-end is ready.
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
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let cluster = Self { dir, stores, apiservers, ports: Ports::reserve()?, flags: flags.to_vec(), env };
        cluster.up()?;
        Ok(cluster)
    }

    fn up(&self) -> Result<()> {
        let mut up = Command::new(paths::repository().join("deploy/local/up"));
        up.env("KUORUM_BIN", paths::kuorum());
        up.envs(self.env.iter().map(|(name, value)| (name, value)));
        up.arg("--dir").arg(self.dir.path());
        up.args(["--base-port", &self.ports.base.to_string()]);
        up.args(["--stores", &self.stores.to_string(), "--apiservers", &self.apiservers.to_string()]);
        up.arg("--").args(&self.flags);
        script::run("deploy/local/up", &mut up).map(drop)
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

    /// Runs `kuorum ctl -w json` against all members with the operator's certificate.
    pub fn ctl(&self, arguments: &[&str]) -> Result<Value> {
        let store = self.dir.path().join("pki/store");
        let mut ctl = Command::new(paths::kuorum());
        ctl.arg("ctl").arg("--cacert").arg(store.join("ca.crt"));
        ctl.arg("--cert").arg(store.join("operator.crt")).arg("--key").arg(store.join("operator.key"));
        ctl.args(["--endpoints", &self.endpoints().join(","), "--write-out", "json"]).args(arguments);
        let output = ctl.stdin(Stdio::null()).output().context("start kuorum ctl")?;
        // The command fails if any member is down, but still prints the responses of the others.
        let stdout = String::from_utf8_lossy(&output.stdout);
        serde_json::from_str(&stdout).with_context(|| {
            format!("kuorum ctl {}: {stdout}{}", arguments.join(" "), String::from_utf8_lossy(&output.stderr))
        })
    }

    /// Client URLs of the members.
    pub fn endpoints(&self) -> Vec<String> {
        (1..=self.stores).map(|i| format!("https://127.0.0.1:{}", usize::from(self.ports.base) + 100 + i)).collect()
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

    /// Waits until all reachable members agree on a reachable leader, and returns its name (`storage-2`).
    pub fn leader(&self) -> Result<String> {
        wait::until("a leader", || {
            let status = self.ctl(&["status"]).unwrap_or_default();
            let members: Vec<&Value> = status.as_array().into_iter().flatten().map(|entry| &entry["Status"]).collect();
            let Some(leader) = members.first().map(|member| &member["leader"]) else { return Ok(None) };
            if leader == 0 || members.iter().any(|member| &member["leader"] != leader) {
                return Ok(None);
            }
            let leading = members.iter().find(|member| &member["member"]["ID"] == leader);
            Ok(leading.and_then(|member| member["member"]["name"].as_str()).map(str::to_owned))
        })
    }

    /// Returns the member names: `storage-1`, `storage-2` and so on.
    pub fn store_names(&self) -> Vec<String> {
        (1..=self.stores).map(|i| format!("storage-{i}")).collect()
    }

    /// Kills one process (`storage-1`, `apiserver-2`) with SIGKILL and returns a handle to restart it.
    pub fn crash(&self, name: &str) -> Result<Crashed> {
        self.stop(name, Signal::SIGKILL, || Ok(()))
    }

    /// Like [`Cluster::crash`], but sends SIGTERM, and calls `meanwhile` before it waits for the exit.
    pub fn terminate(&self, name: &str, meanwhile: impl FnOnce() -> Result<()>) -> Result<Crashed> {
        self.stop(name, Signal::SIGTERM, meanwhile)
    }

    fn stop(&self, name: &str, how: Signal, meanwhile: impl FnOnce() -> Result<()>) -> Result<Crashed> {
        let pid_file = self.dir.path().join(format!("{name}.pid"));
        let pid: u32 = fs::read_to_string(&pid_file)?.trim().parse()?;
        let command_line =
            fs::read(format!("/proc/{pid}/cmdline")).with_context(|| format!("{name} is not running"))?;
        let arguments: Vec<String> = command_line
            .split(|byte| *byte == 0)
            .filter(|argument| !argument.is_empty())
            .map(|argument| String::from_utf8_lossy(argument).into_owned())
            .collect();
        ensure!(
            arguments.iter().any(|argument| argument.contains("kuorum")),
            "{name}: pid {pid} belongs to another program"
        );
        signal(pid, how)?;
        meanwhile()?;
        wait::until(format!("{name} to exit"), || Ok((!holds_files(pid)).then_some(())))?;
        let log = self.log(name);
        Ok(Crashed { name: name.to_owned(), arguments, env: self.env.clone(), pid_file, log })
    }

    /// Returns the path of a process's log.
    pub fn log(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.log"))
    }

    /// Returns the `kuorum ctl status` output of each reachable member, by name.
    pub fn statuses(&self) -> BTreeMap<String, Value> {
        let responses = self.ctl(&["status"]).unwrap_or_default();
        let statuses = responses.as_array().into_iter().flatten().map(|entry| entry["Status"].clone());
        statuses.filter_map(|status| Some((status["member"]["name"].as_str()?.to_owned(), status))).collect()
    }

    /// Waits until all members have applied the newest revision, and report the same hash for it.
    pub fn wait_for_equal_hashes(&self) -> Result<()> {
        wait::until("equal hashes on all members", || {
            let revisions = Vec::from_iter(self.statuses().values().filter_map(|status| status["revision"].as_u64()));
            let Some(newest) = revisions.iter().max().filter(|_| revisions.len() == self.stores) else {
                return Ok(None);
            };
            // A lagging or compacting member briefly has no hash for that revision.
            let Ok(responses) = self.ctl(&["hashkv", "--rev", &newest.to_string()]) else { return Ok(None) };
            let hash = |entry: &Value| (entry["HashKV"]["hash"].as_u64(), entry["HashKV"]["compact_revision"].as_u64());
            let hashes: Vec<_> = responses.as_array().into_iter().flatten().map(hash).collect();
            let equal = hashes.len() == self.stores && hashes.windows(2).all(|pair| pair[0] == pair[1]);
            Ok(equal.then_some(()))
        })
    }

    /// The process id of a member or front-end.
    pub fn pid(&self, name: &str) -> Result<u32> {
        Ok(fs::read_to_string(self.dir.path().join(format!("{name}.pid")))?.trim().parse()?)
    }

    /// Fails if any log contains a panic.
    pub fn check_logs(&self) -> Result<()> {
        for entry in fs::read_dir(self.dir.path())? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                let text = fs::read_to_string(&path)?;
                if let Some(line) = text.lines().find(|line| line.contains("panicked at")) {
                    bail!("{}: {line}", path.display());
                }
            }
        }
        Ok(())
    }
}

/// Returns whether a killed process still holds its ports and locks. A zombie has released them, but only once all its
/// other threads have exited.
fn holds_files(pid: u32) -> bool {
    let Ok(state) = fs::read_to_string(format!("/proc/{pid}/stat")) else { return false };
    let threads = fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    !state.contains(") Z ") || threads > 1
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() || std::env::var_os("KUORUM_KEEP").is_some() {
            let front_ends = (1..=self.apiservers).map(|i| format!("apiserver-{i}"));
            for name in self.store_names().into_iter().chain(front_ends) {
                let log = fs::read_to_string(self.dir.path().join(format!("{name}.log"))).unwrap_or_default();
                let from = log.len().saturating_sub(1500);
                println!("--- end of {name}.log ---\n{}", log.get(from..).unwrap_or(&log));
            }
        }
        if let Err(error) = self.down() {
            println!("{error:#}");
        }
    }
}

/// A process that was killed.
pub struct Crashed {
    name: String,
    arguments: Vec<String>,
    env: Vec<(String, String)>,
    pid_file: PathBuf,
    log: PathBuf,
}

impl Crashed {
    /// Sets a flag for the next start, in place of its earlier value.
    pub fn set_flag(&mut self, flag: &str, value: &str) {
        if let Some(index) = self.arguments.iter().position(|argument| argument == flag) {
            self.arguments.drain(index..=index + 1);
        }
        self.arguments.retain(|argument| !argument.starts_with(&format!("{flag}=")));
        self.arguments.push(format!("{flag}={value}"));
    }

    /// Returns the value of a flag as `deploy/local/up` has passed it.
    pub fn flag(&self, flag: &str) -> Result<&str> {
        let value = self.arguments.iter().skip_while(|argument| *argument != flag).nth(1);
        value.map(String::as_str).with_context(|| format!("{} has no flag {flag}", self.name))
    }

    /// Replaces text in the command line. A space in `old` or `new` separates two arguments.
    pub fn replace_in_arguments(&mut self, old: &str, new: &str) {
        let line = self.arguments.join("\0").replace(&old.replace(' ', "\0"), &new.replace(' ', "\0"));
        self.arguments = line.split('\0').map(str::to_owned).collect();
    }

    /// Restarts the process with the same command line and updates its PID file for `down`.
    pub fn start(&self) -> Result<()> {
        self.start_under(&[])
    }

    /// Like [`Crashed::start`], but through a wrapper `command`, which must `exec` its arguments.
    pub fn start_under(&self, command: &[String]) -> Result<()> {
        let log = fs::OpenOptions::new().append(true).create(true).open(&self.log)?;
        let mut arguments = command.iter().chain(&self.arguments);
        let child = Command::new(arguments.next().context("an empty command line")?)
            .args(arguments)
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("restart {}", self.name))?;
        fs::write(&self.pid_file, child.id().to_string())?;
        // Reap the child when it exits. A zombie would look alive to `down`.
        std::thread::spawn(move || {
            let mut child = child;
            let _ = child.wait();
        });
        Ok(())
    }
}
