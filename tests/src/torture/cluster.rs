//! The cluster: members, front-ends and a balancer as processes of the real binary, each on a host of its own, and what an
//! operator does with `kuorum ctl`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;
use tempfile::TempDir;

use super::clock::Clocks;
use super::load::EVENT_TTL;
use super::network::{BALANCER, Host, Network, SUITE};
use super::record::Record;
use super::sandbox;
use crate::process::{Process, signal};
use crate::{paths, wait};

/// Of members to front-ends, of members to each other, of front-ends, and of the balancer.
pub const CLIENT_PORT: u16 = 2379;
/// See [`CLIENT_PORT`].
pub const PEER_PORT: u16 = 2380;
const SECURE_PORT: u16 = 6443;
/// A member's disk, where it is one of its own.
const DISK_MEGABYTES: u64 = 1024;
/// Certificates begin so long ago that a clock may go back.
const PKI_AGE_SECONDS: i64 = -86_400;

/// How large a cluster is.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Voting members.
    pub members: u8,
    /// Front-ends.
    pub front_ends: u8,
}

/// A member or front-end.
struct Node {
    process: Option<Process>,
    /// How it is to find its cluster.
    cluster_flags: Vec<String>,
    /// A fault has it for itself.
    is_taken: bool,
}

/// A running cluster.
pub struct Cluster {
    /// Its size.
    pub shape: Shape,
    /// What connects it.
    pub network: Network,
    /// Its clocks; why not, where they cannot jump.
    pub clocks: Result<Clocks>,
    nodes: Mutex<BTreeMap<String, Node>>,
    balancer: Mutex<Option<Process>>,
    /// Of the cluster that there is now: a restored one has another.
    token: Mutex<String>,
    /// Where front-ends find members, when not at the members' own addresses.
    detour: Option<Vec<String>>,
    /// The greatest term that each member has told, by id: one that goes back has forgotten its vote.
    terms: Mutex<BTreeMap<u64, u64>>,
    record: Arc<Record>,
    dir: PathBuf,
    _temporary: Option<TempDir>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// `storage-2` and `apiserver-1` to their hosts.
pub fn host_of(name: &str) -> Host {
    let number: u8 = name.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(0);
    Host(if name.starts_with("storage") { 10 + number } else { 50 + number })
}

impl Cluster {
    /// Makes hosts, certificates and directories. Nothing runs yet.
    ///
    /// # Errors
    /// The machine refuses something.
    pub fn new(shape: Shape, record: Arc<Record>) -> Result<Self> {
        let temporary = if sandbox::is_inside() {
            // Over the host's own, for this place alone: gone with it, whatever happens.
            sandbox::mount_memory(Path::new("/run"), 16 << 10)?;
            None
        } else {
            Some(tempfile::Builder::new().prefix("kuorum-torture-").tempdir()?)
        };
        let dir = temporary.as_ref().map_or(PathBuf::from("/run/torture"), |dir| dir.path().to_path_buf());
        fs::create_dir_all(&dir)?;
        // One member more, for a visit.
        let members: Vec<String> = (1..=shape.members + 1).map(|number| format!("storage-{number}")).collect();
        let front_ends: Vec<String> = (1..=shape.front_ends).map(|number| format!("apiserver-{number}")).collect();
        let mut hosts: Vec<Host> = members.iter().chain(&front_ends).map(|name| host_of(name)).collect();
        hosts.push(BALANCER);
        let network = Network::new(&hosts)?;
        let clocks = Clocks::build(&dir);
        let node = |name: &String| (name.clone(), Node { process: None, cluster_flags: Vec::new(), is_taken: false });
        let cluster = Self {
            shape,
            network,
            clocks,
            nodes: Mutex::new(members.iter().chain(&front_ends).map(node).collect()),
            balancer: Mutex::default(),
            token: Mutex::new("torture".to_owned()),
            detour: None,
            terms: Mutex::default(),
            record,
            dir,
            _temporary: temporary,
        };
        cluster.make_certificates(&members)?;
        for member in &members {
            cluster.make_disk(member)?;
        }
        Ok(cluster)
    }

    fn make_certificates(&self, members: &[String]) -> Result<()> {
        let mut pki = Command::new(paths::kuorum());
        pki.args(["pki", "init", "--dir"]).arg(self.pki());
        let hosts = (1..=self.shape.front_ends).map(|number| host_of(&format!("apiserver-{number}"))).chain([BALANCER]);
        for host in hosts {
            pki.args(["--san", &self.network.address(host)]);
        }
        for member in members {
            // The suite's own address, too: its relays stand in for members.
            let (own, suite) = (self.network.address(host_of(member)), self.network.address(SUITE));
            pki.args(["--member", &format!("{member}={own},{suite}")]);
        }
        if let Ok(clocks) = &self.clocks {
            clocks.wind("pki", &mut pki)?;
            clocks.set("pki", PKI_AGE_SECONDS)?;
        }
        let output = pki.output()?;
        ensure!(output.status.success(), "kuorum pki init: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// A disk of its own for a member, where that is allowed: it can be full without harm to others.
    fn make_disk(&self, member: &str) -> Result<()> {
        let disk = self.dir.join(member);
        if sandbox::is_inside() {
            return sandbox::mount_memory(&disk, DISK_MEGABYTES);
        }
        Ok(fs::create_dir_all(disk)?)
    }

    /// Has front-ends look for members here.
    pub fn set_detour(&mut self, urls: Vec<String>) {
        self.detour = Some(urls);
    }

    /// Starts everything; returns when it is ready.
    ///
    /// # Errors
    /// Something does not start.
    pub fn start(&self) -> Result<()> {
        let initial: Vec<String> = self.voters().iter().map(|name| format!("{name}={}", self.peer_url(name))).collect();
        let flags = [format!("--initial-cluster={}", initial.join(",")), "--initial-cluster-state=new".to_owned()];
        for name in self.voters() {
            self.set_cluster_flags(&name, &flags);
            self.start_node(&name)?;
        }
        for name in self.front_ends() {
            self.start_node(&name)?;
        }
        self.start_balancer()?;
        for name in self.front_ends() {
            self.wait_ready(&name)?;
        }
        Ok(())
    }

    /// How a member finds its cluster, from its next start on.
    pub fn set_cluster_flags(&self, name: &str, flags: &[String]) {
        if let Some(node) = lock(&self.nodes).get_mut(name) {
            node.cluster_flags = flags.to_vec();
        }
    }

    /// What tells this cluster from others, from each member's next start on.
    pub fn set_token(&self, token: &str) {
        token.clone_into(&mut lock(&self.token));
    }

    fn start_balancer(&self) -> Result<()> {
        let template = fs::read_to_string(paths::repository().join("deploy/local/haproxy.cfg.in"))?;
        let mut servers = String::new();
        for name in self.front_ends() {
            let address = format!("{}:{SECURE_PORT}", self.network.address(host_of(&name)));
            servers.push_str(&format!(
                "    server {name} {address}\n    server {name}-unready {address} backup no-check\n"
            ));
        }
        let bind = format!("{}:{SECURE_PORT}", self.network.address(BALANCER));
        let config = template.replace("127.0.0.1:@PORT@", &bind).replace("@SERVERS@", &servers);
        let file = self.dir.join("haproxy.cfg");
        fs::write(&file, config)?;
        let program = sandbox::find("haproxy").context("haproxy is missing: deploy/scripts/setup test")?;
        let mut command = self.network.command(BALANCER, &program);
        command.arg("-db").arg("-f").arg(file);
        *lock(&self.balancer) = Some(Process::start("haproxy", command, &self.log("haproxy"))?);
        Ok(())
    }

    /// Starts a member or front-end that is not running.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start_node(&self, name: &str) -> Result<()> {
        let mut nodes = lock(&self.nodes);
        let node = nodes.get_mut(name).with_context(|| format!("no {name}"))?;
        let mut command = self.network.command(host_of(name), &paths::kuorum());
        if name.starts_with("storage") {
            self.storage_arguments(name, &mut command);
            command.args(&node.cluster_flags);
        } else {
            self.apiserver_arguments(name, &mut command);
        }
        if let Ok(clocks) = &self.clocks {
            clocks.wind(name, &mut command)?;
        }
        node.process = Some(Process::start(name, command, &self.log(name))?);
        Ok(())
    }

    fn storage_arguments(&self, name: &str, command: &mut Command) {
        let address = self.network.address(host_of(name));
        let store = self.pki().join("store");
        let (certificate, key) = (store.join(format!("{name}.crt")), store.join(format!("{name}.key")));
        let authority = store.join("ca.crt");
        command.args(["storage", "--name", name, "--data-dir"]).arg(self.data(name));
        command.arg(format!("--listen-client-urls=https://{address}:{CLIENT_PORT}"));
        command.arg(format!("--listen-peer-urls=https://{address}:{PEER_PORT}"));
        command.arg(format!("--advertise-client-urls={}", self.client_url(name)));
        command.arg(format!("--initial-cluster-token={}", lock(&self.token)));
        for (flag, file) in [
            ("--cert-file", &certificate),
            ("--key-file", &key),
            ("--trusted-ca-file", &authority),
            ("--peer-cert-file", &certificate),
            ("--peer-key-file", &key),
            ("--peer-trusted-ca-file", &authority),
        ] {
            command.arg(flag).arg(file);
        }
    }

    fn apiserver_arguments(&self, name: &str, command: &mut Command) {
        let (pki, store) = (self.pki(), self.pki().join("store"));
        let members: Vec<String> = self.voters().iter().map(|member| self.client_url(member)).collect();
        command.arg("apiserver").arg(format!("--bind-address={}", self.network.address(host_of(name))));
        command.arg(format!("--secure-port={SECURE_PORT}")).arg(format!("--storage-servers={}", members.join(",")));
        command.arg(format!("--event-ttl={}s", EVENT_TTL.as_secs()));
        // Two checks of the balancer.
        command.arg("--shutdown-delay-duration=1500ms");
        command.args(["--controllers=*", "--enable-admission-plugins=NodeRestriction"]);
        for (flag, file) in [
            ("--storage-cafile", store.join("ca.crt")),
            ("--storage-certfile", store.join("front-end.crt")),
            ("--storage-keyfile", store.join("front-end.key")),
            ("--client-ca-file", pki.join("ca.crt")),
            ("--tls-cert-file", pki.join("apiserver.crt")),
            ("--tls-private-key-file", pki.join("apiserver.key")),
            ("--service-account-key-file", pki.join("sa.pub")),
            ("--service-account-signing-key-file", pki.join("sa.key")),
        ] {
            command.arg(flag).arg(file);
        }
    }

    /// Where its clients find a member.
    pub fn client_url(&self, name: &str) -> String {
        let number = usize::from(host_of(name).0 - 11);
        match self.detour.as_ref().and_then(|urls| urls.get(number)) {
            Some(url) => url.clone(),
            None => format!("https://{}:{CLIENT_PORT}", self.network.address(host_of(name))),
        }
    }

    /// Where other members find a member.
    pub fn peer_url(&self, name: &str) -> String {
        format!("https://{}:{PEER_PORT}", self.network.address(host_of(name)))
    }

    /// `storage-1`, `storage-2`…, without the one that only visits.
    pub fn voters(&self) -> Vec<String> {
        (1..=self.shape.members).map(|number| format!("storage-{number}")).collect()
    }

    /// The member that is not there at first.
    pub fn visitor(&self) -> String {
        format!("storage-{}", self.shape.members + 1)
    }

    /// `apiserver-1`, `apiserver-2`…
    pub fn front_ends(&self) -> Vec<String> {
        (1..=self.shape.front_ends).map(|number| format!("apiserver-{number}")).collect()
    }

    /// The balancer's address, then the front-ends'.
    pub fn servers(&self) -> Vec<String> {
        let hosts =
            [BALANCER].into_iter().chain(self.front_ends().iter().map(|name| host_of(name)).collect::<Vec<_>>());
        hosts.map(|host| format!("{}:{SECURE_PORT}", self.network.address(host))).collect()
    }

    /// Certificates.
    pub fn pki(&self) -> PathBuf {
        self.dir.join("pki")
    }

    /// A member's disk.
    pub fn disk(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// A member's data directory, on its disk.
    pub fn data(&self, name: &str) -> PathBuf {
        self.disk(name).join("data")
    }

    /// Where the suite keeps files.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn log(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// Takes a node for a fault; false when another fault has it.
    pub fn take(&self, name: &str) -> bool {
        lock(&self.nodes).get_mut(name).is_some_and(|node| !std::mem::replace(&mut node.is_taken, true))
    }

    /// Gives it back.
    pub fn give_back(&self, name: &str) {
        if let Some(node) = lock(&self.nodes).get_mut(name) {
            node.is_taken = false;
        }
    }

    fn process<T>(&self, name: &str, call: impl FnOnce(&mut Process) -> Result<T>) -> Result<T> {
        let mut nodes = lock(&self.nodes);
        let node = nodes.get_mut(name).with_context(|| format!("no {name}"))?;
        call(node.process.as_mut().with_context(|| format!("{name} is not running"))?)
    }

    /// SIGKILL, and the end.
    ///
    /// # Errors
    /// It was not running.
    pub fn kill(&self, name: &str) -> Result<()> {
        let process = lock(&self.nodes).get_mut(name).and_then(|node| node.process.take());
        process.with_context(|| format!("{name} is not running"))?.crash()
    }

    /// SIGTERM, and the end.
    ///
    /// # Errors
    /// It was not running, does not end, or ends with an error.
    pub fn stop(&self, name: &str) -> Result<()> {
        // Not under the lock: others go on meanwhile.
        let process = lock(&self.nodes).get_mut(name).and_then(|node| node.process.take());
        let status = process.with_context(|| format!("{name} is not running"))?.terminate()?;
        ensure!(status.success(), "{name} was told to stop, and ended with {status}");
        Ok(())
    }

    /// Whether a server has ended by itself.
    pub fn has_ended(&self, name: &str) -> bool {
        self.process(name, Process::check_alive).is_err()
    }

    /// SIGSTOP or SIGCONT.
    ///
    /// # Errors
    /// It is not running.
    pub fn signal(&self, name: &str, what: Signal) -> Result<()> {
        self.process(name, |process| signal(process.id(), what))
    }

    /// Fails when a server has ended that nobody has stopped.
    ///
    /// # Errors
    /// What it said last.
    pub fn check_processes(&self) -> Result<()> {
        let mut nodes = lock(&self.nodes);
        let mut processes = nodes.values_mut().filter(|node| !node.is_taken).filter_map(|node| node.process.as_mut());
        processes.try_for_each(Process::check_alive)
    }

    /// Fails when a log tells of a panic.
    ///
    /// # Errors
    /// The first one.
    pub fn check_logs(&self) -> Result<()> {
        for name in self.voters().into_iter().chain(self.front_ends()).chain([self.visitor()]) {
            let log = fs::read_to_string(self.log(&name)).unwrap_or_default();
            if let Some(line) = log.lines().find(|line| line.contains("panicked at")) {
                bail!("{name}: {line}");
            }
        }
        Ok(())
    }

    /// `kuorum ctl` at some members, with its JSON.
    ///
    /// # Errors
    /// What it said, when there is no JSON.
    pub fn ctl_at(&self, members: &[String], arguments: &[&str]) -> Result<Value> {
        let store = self.pki().join("store");
        let own = |name: &String| format!("https://{}:{CLIENT_PORT}", self.network.address(host_of(name)));
        let mut ctl = Command::new(paths::kuorum());
        ctl.arg("ctl").arg("--cacert").arg(store.join("ca.crt"));
        ctl.arg("--cert").arg(store.join("operator.crt")).arg("--key").arg(store.join("operator.key"));
        ctl.args(["--endpoints", &members.iter().map(own).collect::<Vec<_>>().join(",")]);
        ctl.args(["--command-timeout=2s", "--write-out=json"]).args(arguments);
        let output = ctl.stdin(Stdio::null()).output().context("start kuorum ctl")?;
        let said = String::from_utf8_lossy(&output.stdout);
        serde_json::from_str(&said).with_context(|| {
            format!("kuorum ctl {}: {said}{}", arguments.join(" "), String::from_utf8_lossy(&output.stderr))
        })
    }

    /// `kuorum ctl` at all voters.
    ///
    /// # Errors
    /// See [`Cluster::ctl_at`].
    pub fn ctl(&self, arguments: &[&str]) -> Result<Value> {
        self.ctl_at(&self.voters(), arguments)
    }

    /// What each member that answers says of itself.
    ///
    /// A member that has gone back to an older term is a finding: it has forgotten what it has voted for.
    pub fn status(&self) -> Vec<Value> {
        let before = lock(&self.terms).clone();
        // Members that are down make it fail, and those that are up have answered all the same.
        let answers = self.ctl(&["status"]).unwrap_or_default();
        let answers: Vec<Value> = answers.as_array().into_iter().flatten().map(|one| one["Status"].clone()).collect();
        for answer in &answers {
            let (id, term) = (answer["member"]["ID"].as_u64().unwrap_or(0), answer["raftTerm"].as_u64().unwrap_or(0));
            if let Some(known) = before.get(&id).filter(|known| term < **known) {
                let name = &answer["member"]["name"];
                self.record.find(format!("{name} is in term {term}, and was in {known}: it has forgotten its vote"));
                // Told once.
                lock(&self.terms).insert(id, term);
                continue;
            }
            let mut terms = lock(&self.terms);
            let known = terms.entry(id).or_default();
            *known = term.max(*known);
        }
        answers
    }

    /// The member that leads.
    pub fn leader(&self) -> Option<String> {
        let answers = self.status();
        let leaders =
            answers.iter().filter(|answer| answer["leader"] != 0 && answer["leader"] == answer["member"]["ID"]);
        // One that was cut off may not know yet that there is another.
        let leader = leaders.max_by_key(|answer| answer["raftTerm"].as_u64())?;
        leader["member"]["name"].as_str().map(str::to_owned)
    }

    /// Waits until a front-end says that it is ready.
    ///
    /// # Errors
    /// It does not.
    pub fn wait_ready(&self, name: &str) -> Result<()> {
        wait::until(format!("readiness of {name}"), || {
            self.process(name, Process::check_alive)?;
            Ok(self.is_ready(name).then_some(()))
        })
    }

    fn is_ready(&self, name: &str) -> bool {
        let url = format!("https://{}:{SECURE_PORT}/readyz", self.network.address(host_of(name)));
        let mut probe = Command::new(paths::kuorum());
        probe.args(["probe", "--cacert"]).arg(self.pki().join("ca.crt")).arg(url);
        probe.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        probe.status().is_ok_and(|status| status.success())
    }

    /// Waits until everything is well: each member follows one leader without an error, all hold the same, and each
    /// front-end is ready. Returns how long it took.
    ///
    /// # Errors
    /// What is not well when `limit` is over.
    pub fn converge(&self, limit: Duration) -> Result<Duration> {
        let began = Instant::now();
        loop {
            let trouble = match self.trouble() {
                Ok(()) => return Ok(began.elapsed()),
                Err(trouble) => trouble,
            };
            if began.elapsed() > limit {
                bail!("the cluster is not well {} s after the last fault: {trouble:#}", limit.as_secs());
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn trouble(&self) -> Result<()> {
        let voters = self.voters();
        let answers = self.status();
        ensure!(answers.len() == voters.len(), "{} of {} members answer", answers.len(), voters.len());
        for answer in &answers {
            let name = &answer["member"]["name"];
            ensure!(answer["leader"] != 0, "{name} knows no leader");
            ensure!(answer["leader"] == answers[0]["leader"], "{name} follows another leader");
            ensure!(answer["member"]["isLearner"] == false, "{name} has no vote");
            for list in ["errors", "alarms"] {
                ensure!(answer[list].as_array().is_none_or(Vec::is_empty), "{name}: {list} {}", answer[list]);
            }
        }
        let hashes = self.ctl(&["hashkv"])?;
        let hashes: Vec<&Value> = hashes.as_array().into_iter().flatten().map(|one| &one["HashKV"]).collect();
        ensure!(hashes.len() == voters.len(), "{} of {} members have a hash", hashes.len(), voters.len());
        // Compaction is part of the hash, and comes to each in its own time.
        let same = |one: &Value, other: &Value| {
            one["hash"] == other["hash"] && one["compact_revision"] == other["compact_revision"]
        };
        ensure!(hashes.iter().all(|hash| same(hash, hashes[0])), "the members differ: {hashes:?}");
        for name in self.front_ends() {
            ensure!(self.is_ready(&name), "{name} is not ready");
        }
        Ok(())
    }

    /// Copies all logs to a directory that stays.
    ///
    /// # Errors
    /// They cannot be written.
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
