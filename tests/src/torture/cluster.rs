//! The cluster under test: members, front-ends and a load balancer as real processes, each on its own virtual host.

mod operator;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use super::clock::Clocks;
use super::keys::KeyFiles;
use super::load::{EVENT_TTL, Surroundings};
use super::lock;
use super::network::{Host, LOAD_BALANCER, Network, SUITE};
use super::recorder::Recorder;
use super::{power, sandbox};
use crate::hung_disk::{HungDisks, SyncFault};
use crate::launch::{FrontEnd, Member, member_tls_flags};
use crate::paths;
use crate::process::{Process, find_logged_bug, signal};

/// The port on which members serve front-ends.
pub const CLIENT_PORT: u16 = 2379;
/// The port on which members serve each other, until their address changes.
const PEER_PORT: u16 = 2380;
const SECURE_PORT: u16 = 6443;
/// The size of a member's private disk inside the sandbox.
const DISK_MEGABYTES: u64 = 1024;
/// Certificates are backdated by this much, so that they stay valid when a clock jumps back.
const PKI_AGE_SECONDS: i64 = -86_400;

/// The size of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterSize {
    /// Voting members.
    pub members: u8,
    /// Front-ends.
    pub front_ends: u8,
}

/// A member or front-end.
struct Node {
    process: Option<Process>,
    /// The `--initial-cluster` flags for the next start.
    cluster_flags: Vec<String>,
    /// The binary for the next start, by default the one under test.
    program: PathBuf,
    /// Additional flags for the next start.
    flags: &'static [&'static str],
    /// Set while a fault has exclusive use of the node.
    is_claimed: bool,
}

/// A running cluster.
pub struct Cluster {
    /// The number of members and front-ends.
    pub size: ClusterSize,
    /// The network that connects the hosts.
    pub network: Network,
    /// The adjustable clocks, or the reason why they are unavailable.
    pub clocks: Result<Clocks>,
    /// The disks that can hang, or the reason why they are unavailable.
    pub hung_disks: Result<HungDisks>,
    /// The reason why the disks cannot lose power, if they cannot.
    pub power_loss: Result<()>,
    /// The front-ends' encryption keys.
    pub keys: Arc<KeyFiles>,
    nodes: Mutex<BTreeMap<String, Node>>,
    load_balancer: Mutex<Option<Process>>,
    /// The current cluster token. A restored cluster gets a new one.
    token: Mutex<String>,
    /// The member URLs for front-ends, if they connect through proxies.
    proxy_urls: Option<Vec<String>>,
    /// The highest term that each member has reported, by ID. A member whose term decreases has lost its vote.
    terms: Mutex<BTreeMap<u64, u64>>,
    /// The peer ports of the members whose address has changed.
    peer_ports: Mutex<BTreeMap<String, u16>>,
    recorder: Arc<Recorder>,
    dir: PathBuf,
    _temporary: Option<TempDir>,
}

/// Maps a node name such as `storage-2` or `apiserver-1` to its host.
pub fn host_of(name: &str) -> Host {
    let number: u8 = name.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(0);
    Host(if name.starts_with("storage") { 10 + number } else { 50 + number })
}

fn key_file(dir: &Path, front_end: &str) -> PathBuf {
    dir.join(format!("{front_end}-keys.json"))
}

impl Cluster {
    /// Creates the hosts, certificates and directories, without starting anything.
    ///
    /// # Errors
    /// If any of them cannot be created.
    pub fn new(size: ClusterSize, recorder: Arc<Recorder>) -> Result<Self> {
        let temporary = if sandbox::is_inside() {
            // This mount hides the host's /run only inside the sandbox and always disappears with it.
            sandbox::mount_tmpfs(Path::new("/run"), 16 << 10)?;
            // Each server gets a copy of the mounts, which must not keep an unmounted disk in use.
            sandbox::run_tool(&["mount", "--make-shared", "/run"], None)?;
            None
        } else {
            Some(tempfile::Builder::new().prefix("kuorum-torture-").tempdir()?)
        };
        let dir = temporary
            .as_ref()
            .map_or(PathBuf::from("/run/torture"), |dir| dir.path().to_path_buf());
        fs::create_dir_all(&dir)?;

        // One spare member, for the fault that adds and removes a member.
        let members: Vec<String> = (1..=size.members + 1).map(|number| format!("storage-{number}")).collect();
        let front_ends: Vec<String> = (1..=size.front_ends).map(|number| format!("apiserver-{number}")).collect();
        let mut hosts: Vec<Host> = members.iter().chain(&front_ends).map(|name| host_of(name)).collect();
        hosts.push(LOAD_BALANCER);

        let network = Network::new(&hosts)?;
        let clocks = Clocks::build(&dir);
        let node = |name: &String| {
            (
                name.clone(),
                Node {
                    process: None,
                    cluster_flags: Vec::new(),
                    program: paths::kuorum(),
                    flags: &[],
                    is_claimed: false,
                },
            )
        };

        let cluster = Self {
            size,
            network,
            clocks,
            hung_disks: HungDisks::build(),
            power_loss: members
                .iter()
                .try_for_each(|name| power::create_disk(&dir.join(name), DISK_MEGABYTES)),
            keys: Arc::new(KeyFiles::create(front_ends.iter().map(|name| key_file(&dir, name)).collect())?),
            nodes: Mutex::new(members.iter().chain(&front_ends).map(node).collect()),
            load_balancer: Mutex::default(),
            token: Mutex::new("torture".to_owned()),
            proxy_urls: None,
            terms: Mutex::default(),
            peer_ports: Mutex::default(),
            recorder,
            dir,
            _temporary: temporary,
        };
        cluster.generate_certificates(&members)?;

        if cluster.power_loss.is_err() {
            members.iter().try_for_each(|member| cluster.create_disk(member))?;
        }
        Ok(cluster)
    }

    fn generate_certificates(&self, members: &[String]) -> Result<()> {
        let mut pki = Command::new(paths::kuorum());
        pki.args(["pki", "init", "--dir"]).arg(self.pki());
        let hosts = (1..=self.size.front_ends)
            .map(|number| host_of(&format!("apiserver-{number}")))
            .chain([LOAD_BALANCER]);
        for host in hosts {
            pki.args(["--san", &self.network.address(host)]);
        }

        for member in members {
            // Include the suite's address, because its proxies impersonate members.
            let address = self.network.address(host_of(member));
            let suite = self.network.address(SUITE);
            pki.args(["--member", &format!("{member}={address},{suite}")]);
        }

        if let Ok(clocks) = &self.clocks {
            clocks.attach("pki", &mut pki)?;
            clocks.set("pki", PKI_AGE_SECONDS)?;
        }
        let output = pki.output()?;
        ensure!(output.status.success(), "kuorum pki init: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Creates a disk that cannot lose power. In the sandbox it is a separate file system, which can be filled without
    /// affecting others.
    fn create_disk(&self, member: &str) -> Result<()> {
        let disk = self.dir.join(member);
        if sandbox::is_inside() {
            return sandbox::mount_tmpfs(&disk, DISK_MEGABYTES);
        }
        Ok(fs::create_dir_all(disk)?)
    }

    /// Makes front-ends reach the members through these URLs.
    pub fn set_proxy_urls(&mut self, urls: Vec<String>) {
        self.proxy_urls = Some(urls);
    }

    /// Starts all processes and waits until the front-ends are ready.
    ///
    /// # Errors
    /// If a process does not start.
    pub fn start(&self) -> Result<()> {
        let initial: Vec<String> = self
            .voters()
            .iter()
            .map(|name| format!("{name}={}", self.peer_url(name)))
            .collect();
        let flags = [format!("--initial-cluster={}", initial.join(",")), "--initial-cluster-state=new".to_owned()];
        for name in self.voters() {
            self.set_cluster_flags(&name, &flags);
            self.start_node(&name)?;
        }

        for name in self.front_ends() {
            self.start_node(&name)?;
        }

        self.start_load_balancer()?;
        for name in self.front_ends() {
            self.wait_ready(&name)?;
        }
        Ok(())
    }

    /// Sets a member's `--initial-cluster` flags for its next start.
    pub fn set_cluster_flags(&self, name: &str, flags: &[String]) {
        if let Some(node) = lock(&self.nodes).get_mut(name) {
            node.cluster_flags = flags.to_vec();
        }
    }

    /// Sets a node's binary and additional flags for its next start.
    pub fn set_program(&self, name: &str, program: PathBuf, flags: &'static [&'static str]) {
        if let Some(node) = lock(&self.nodes).get_mut(name) {
            node.program = program;
            node.flags = flags;
        }
    }

    /// Sets the cluster token for each member's next start.
    pub fn set_token(&self, token: &str) {
        token.clone_into(&mut lock(&self.token));
    }

    fn start_load_balancer(&self) -> Result<()> {
        let template = fs::read_to_string(paths::repository().join("deploy/local/haproxy.cfg.in"))?;
        let mut servers = String::new();
        for name in self.front_ends() {
            let address = format!("{}:{SECURE_PORT}", self.network.address(host_of(&name)));
            servers.push_str(&format!(
                "    server {name} {address}\n    server {name}-unready {address} backup no-check\n"
            ));
        }

        let bind = format!("{}:{SECURE_PORT}", self.network.address(LOAD_BALANCER));
        let expand = |line: &str| match line.strip_prefix("@SERVERS@") {
            Some(options) => servers.replace('\n', options),
            None => line.replace("127.0.0.1:@PORT@", &bind),
        };
        let config: String = template.split_inclusive('\n').map(expand).collect();
        let file = self.dir.join("haproxy.cfg");
        fs::write(&file, config)?;

        let program = sandbox::find_program("haproxy").context("haproxy is missing: deploy/scripts/setup test")?;
        let mut command = self.network.command(LOAD_BALANCER, &program);
        command.arg("-db").arg("-f").arg(file);
        *lock(&self.load_balancer) = Some(Process::start("haproxy", command, &self.log("haproxy"))?);
        Ok(())
    }

    /// Starts a member or front-end that is not running.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start_node(&self, name: &str) -> Result<()> {
        let mut nodes = lock(&self.nodes);
        let node = nodes.get_mut(name).with_context(|| format!("no {name}"))?;
        let mut command = self.network.command(host_of(name), &node.program);
        if name.starts_with("storage") {
            self.storage_arguments(name, &mut command);
            command.args(&node.cluster_flags);
        } else {
            self.apiserver_arguments(name, &mut command);
        }

        command.args(node.flags);
        if let Ok(clocks) = &self.clocks {
            clocks.attach(name, &mut command)?;
        }
        if let Ok(disks) = &self.hung_disks {
            disks.attach(&mut command);
        }

        node.process = Some(Process::start(name, command, &self.log(name))?);
        Ok(())
    }

    fn storage_arguments(&self, name: &str, command: &mut Command) {
        let address = self.network.address(host_of(name));
        let member = Member {
            name,
            data_dir: &self.data(name),
            client_url: &format!("https://{address}:{CLIENT_PORT}"),
            peer_url: &self.peer_url(name),
        };
        command.args(member.arguments()).args(member_tls_flags(&self.pki(), name));

        command.arg(format!("--advertise-client-urls={}", self.client_url(name)));
        command.arg(format!("--initial-cluster-token={}", lock(&self.token)));
    }

    fn apiserver_arguments(&self, name: &str, command: &mut Command) {
        let pki = self.pki();
        let store = self.pki().join("store");
        let members: Vec<String> = self.voters().iter().map(|member| self.client_url(member)).collect();
        let front_end = FrontEnd {
            address: &self.network.address(host_of(name)),
            port: SECURE_PORT,
            members: &members.join(","),
        };
        command.args(front_end.arguments());
        command.arg(format!("--event-ttl={}s", EVENT_TTL.as_secs()));

        // Long enough for two health checks by the load balancer.
        command.arg("--shutdown-delay-duration=1500ms");
        command.args(["--controllers=*", "--enable-admission-plugins=NodeRestriction"]);
        command.arg("--encryption-provider-config-automatic-reload");

        for (flag, file) in [
            ("--storage-cafile", store.join("ca.crt")),
            ("--storage-certfile", store.join("front-end.crt")),
            ("--storage-keyfile", store.join("front-end.key")),
            ("--client-ca-file", pki.join("ca.crt")),
            ("--tls-cert-file", pki.join("apiserver.crt")),
            ("--tls-private-key-file", pki.join("apiserver.key")),
            ("--service-account-key-file", pki.join("sa.pub")),
            ("--service-account-signing-key-file", pki.join("sa.key")),
            ("--encryption-provider-config", key_file(&self.dir, name)),
        ] {
            command.arg(flag).arg(file);
        }
    }

    /// Returns a member's advertised client URL.
    pub fn client_url(&self, name: &str) -> String {
        let number = usize::from(host_of(name).0 - 11);
        match self.proxy_urls.as_ref().and_then(|urls| urls.get(number)) {
            Some(url) => url.clone(),
            None => format!("https://{}:{CLIENT_PORT}", self.network.address(host_of(name))),
        }
    }

    /// Returns a member's peer URL.
    pub fn peer_url(&self, name: &str) -> String {
        format!("https://{}:{}", self.network.address(host_of(name)), self.peer_port(name))
    }

    /// Returns the port on which a member serves the other members.
    pub fn peer_port(&self, name: &str) -> u16 {
        lock(&self.peer_ports).get(name).copied().unwrap_or(PEER_PORT)
    }

    /// Gives a member a new peer port for its next start.
    pub fn change_peer_port(&self, name: &str) {
        *lock(&self.peer_ports).entry(name.to_owned()).or_insert(PEER_PORT) += 1;
    }

    /// Returns the names of the initial members (`storage-1`, `storage-2` and so on), without the spare member.
    pub fn voters(&self) -> Vec<String> {
        (1..=self.size.members).map(|number| format!("storage-{number}")).collect()
    }

    /// Returns the name of the spare member, which is not part of the initial cluster.
    pub fn spare_member(&self) -> String {
        format!("storage-{}", self.size.members + 1)
    }

    /// Returns the front-end names: `apiserver-1`, `apiserver-2` and so on.
    pub fn front_ends(&self) -> Vec<String> {
        (1..=self.size.front_ends).map(|number| format!("apiserver-{number}")).collect()
    }

    /// Returns the load balancer's address, followed by those of the front-ends.
    pub fn servers(&self) -> Vec<String> {
        let hosts = [LOAD_BALANCER]
            .into_iter()
            .chain(self.front_ends().iter().map(|name| host_of(name)).collect::<Vec<_>>());
        hosts
            .map(|host| format!("{}:{SECURE_PORT}", self.network.address(host)))
            .collect()
    }

    /// Returns the certificate directory.
    pub fn pki(&self) -> PathBuf {
        self.dir.join("pki")
    }

    /// Returns what workloads need besides the API.
    pub fn surroundings(&self) -> Surroundings {
        Surroundings {
            keys: self.keys.clone(),
            webhook_address: self.network.address(SUITE),
        }
    }

    /// A member's disk.
    pub fn disk(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// A member's data directory, on its disk.
    pub fn data(&self, name: &str) -> PathBuf {
        self.disk(name).join("data")
    }

    /// Returns the suite's working directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn log(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// Claims a node for a fault. Returns false if another fault holds it.
    pub fn claim(&self, name: &str) -> bool {
        lock(&self.nodes)
            .get_mut(name)
            .is_some_and(|node| !std::mem::replace(&mut node.is_claimed, true))
    }

    /// Releases a claimed node.
    pub fn release(&self, name: &str) {
        if let Some(node) = lock(&self.nodes).get_mut(name) {
            node.is_claimed = false;
        }
    }

    fn with_process<T>(&self, name: &str, call: impl FnOnce(&mut Process) -> Result<T>) -> Result<T> {
        let mut nodes = lock(&self.nodes);
        let node = nodes.get_mut(name).with_context(|| format!("no {name}"))?;
        call(node.process.as_mut().with_context(|| format!("{name} is not running"))?)
    }

    /// Sends SIGKILL and waits for the process to exit.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn kill(&self, name: &str) -> Result<()> {
        let process = lock(&self.nodes).get_mut(name).and_then(|node| node.process.take());
        process.with_context(|| format!("{name} is not running"))?.crash()
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Errors
    /// If the node is not running, does not exit, or exits with an error.
    pub fn stop(&self, name: &str) -> Result<()> {
        // Wait outside the lock so that other faults can proceed.
        let process = lock(&self.nodes).get_mut(name).and_then(|node| node.process.take());
        let mut process = process.with_context(|| format!("{name} is not running"))?;
        // The previous fault may have started it a moment ago.
        process.wait_until_it_handles_sigterm()?;
        let status = process.terminate()?;
        ensure!(status.success(), "{name} exited after SIGTERM with {status}");
        Ok(())
    }

    /// Returns whether a server has exited on its own.
    pub fn has_exited(&self, name: &str) -> bool {
        self.check_alive(name).is_err()
    }

    /// Checks that a server runs.
    ///
    /// # Errors
    /// The end of its log.
    pub fn check_alive(&self, name: &str) -> Result<()> {
        self.with_process(name, Process::check_alive)
    }

    /// Sends SIGSTOP or SIGCONT.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn signal(&self, name: &str, signal_kind: Signal) -> Result<()> {
        self.with_process(name, |process| signal(process.id(), signal_kind))
    }

    /// Impairs the fsync calls of running members during `action`.
    ///
    /// # Errors
    /// If a member is not running, or `action` fails.
    pub fn with_sync_fault(
        &self,
        names: &[String],
        fault: SyncFault,
        action: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let disks = self.hung_disks.as_ref().map_err(|error| anyhow::anyhow!("{error:#}"))?;
        let pids = names.iter().map(|name| self.with_process(name, |process| Ok(process.id())));
        let pids = pids.collect::<Result<Vec<_>>>()?;
        pids.iter().try_for_each(|pid| disks.impair(*pid, fault))?;
        let result = action();
        pids.iter().try_for_each(|pid| disks.resume(*pid)).and(result)
    }

    /// Kills members, and drops most of what they have not synced.
    ///
    /// # Errors
    /// If a member has exited by itself, or a disk cannot be mounted again.
    pub fn cut_power(&self, names: &[String]) -> Result<()> {
        names.iter().try_for_each(|name| self.check_alive(name))?;
        names.iter().try_for_each(|name| self.kill(name))?;
        names.iter().try_for_each(|name| power::cut(&self.disk(name)))
    }

    /// Checks that no server has exited unexpectedly.
    ///
    /// # Errors
    /// The end of that server's log.
    pub fn check_processes(&self) -> Result<()> {
        let mut nodes = lock(&self.nodes);
        let mut processes = nodes
            .values_mut()
            .filter(|node| !node.is_claimed)
            .filter_map(|node| node.process.as_mut());
        processes.try_for_each(Process::check_alive)
    }

    /// Checks the logs for panics and broken invariants.
    ///
    /// # Errors
    /// The first such line.
    pub fn check_logs(&self) -> Result<()> {
        for name in self.voters().into_iter().chain(self.front_ends()).chain([self.spare_member()]) {
            let log = fs::read_to_string(self.log(&name)).unwrap_or_default();
            if let Some(line) = find_logged_bug(&log) {
                bail!("{name}: {line}");
            }
        }
        Ok(())
    }

    /// Copies all logs to a persistent directory.
    ///
    /// # Errors
    /// If the logs cannot be copied.
    pub fn keep_logs(&self, target: &Path) -> Result<()> {
        fs::create_dir_all(target)?;
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if let Some(name) = path.file_name()
                && path.extension().is_some_and(|extension| extension == "log")
            {
                fs::copy(&path, target.join(name))?;
            }
        }
        Ok(())
    }
}
