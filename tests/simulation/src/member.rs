//! The machine of one member: the production code of `kuorum storage` on a simulated network and disk.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use kuorum_raft::ports::LogDisk;
use kuorum_storage::engine::StateLocation;
use kuorum_storage::platform::{Listener, Platform, Stream};
use kuorum_storage::{Config, DataDir, Error};
use tokio_util::sync::CancellationToken;
use turmoil::Sim;
use turmoil::net::TcpListener;

use crate::disk::{Contents, Disk};
use crate::network::{client_url, member_name, peer_url};
use crate::process::Process;
use crate::report::{self, Check};
use crate::scenario::{Change, DIVERGED_MEMBER, Plan};
use crate::world::{Exit, World};

const HEARTBEATS_PER_ELECTION_TIMEOUT: u64 = 5;

pub struct Machine {
    pub process: Process,
    host: Arc<Host>,
}

/// A copy of a member's disk.
pub struct Image {
    contents: Contents,
    /// The data directory, with the identity and the snapshots.
    files: Files,
}

/// Paths and their contents. A directory has none, and comes before its entries.
type Files = Vec<(PathBuf, Option<Vec<u8>>)>;

struct Host {
    world: Arc<World>,
    number: usize,
    disk: Arc<Disk>,
    /// Whether the member joins an existing cluster.
    joins: AtomicBool,
}

impl Machine {
    pub fn new(sim: &mut Sim, world: &Arc<World>, number: usize) -> Self {
        let is_added = number > world.scenario.members;
        let disk = Arc::new(Disk::new(world.clone(), number));
        let host = Arc::new(Host {
            world: world.clone(),
            number,
            disk,
            joins: AtomicBool::new(is_added),
        });

        let shared = host.clone();
        let mut process = Process::new(sim, member_name(number), move |terminate| shared.clone().run(terminate));
        if is_added {
            process.down_until = Duration::MAX;
        }
        Self { process, host }
    }

    pub fn disk(&self) -> &Disk {
        &self.host.disk
    }

    /// Kills the member and empties its disk.
    pub fn wipe(&mut self, sim: &mut Sim) {
        self.process.kill(sim, sim.elapsed());
        self.host.disk.revert(Contents::default());
        self.host.joins.store(true, Ordering::Relaxed);
        fs::remove_dir_all(self.host.data_dir()).expect("the data directory is removed");
    }

    pub fn copy(&self) -> Image {
        let files = read_files(&self.host.data_dir()).expect("the data directory is readable");
        Image { contents: self.host.disk.copy(), files }
    }

    /// Kills the member, and restarts it from `image`.
    pub fn revert(&mut self, sim: &mut Sim, image: Image) {
        self.process.kill(sim, sim.elapsed());
        self.host.disk.revert(image.contents);
        replace_files(&self.host.data_dir(), image.files).expect("the data directory is writable");
    }

    /// Reverts only the log of a stopped member.
    pub fn revert_log(&self, image: Image) {
        self.host.disk.revert_log(image.contents);
    }
}

fn read_files(path: &Path) -> io::Result<Files> {
    if path.is_file() {
        return Ok(vec![(path.to_owned(), Some(fs::read(path)?))]);
    }

    let mut files = vec![(path.to_owned(), None)];
    for entry in fs::read_dir(path)? {
        files.extend(read_files(&entry?.path())?);
    }
    Ok(files)
}

fn replace_files(directory: &Path, files: Files) -> io::Result<()> {
    fs::remove_dir_all(directory)?;
    files.into_iter().try_for_each(|(path, contents)| match contents {
        Some(bytes) => fs::write(path, bytes),
        None => fs::create_dir(path),
    })
}

impl Host {
    async fn run(self: Arc<Self>, terminate: CancellationToken) {
        let joins = self.joins.load(Ordering::Relaxed);
        match kuorum_storage::run_on(self.clone(), self.config(joins), terminate, Box::new(|_| {})).await {
            Ok(()) => {}
            // The operator's command has not taken effect yet.
            Err(error @ (Error::Join(_) | Error::DataLost { .. })) if joins => tracing::info!("{error}"),
            Err(error) => match self.expected_exit(&error.to_string()) {
                Some(exit) => {
                    report::event(&format!("raft, member exited as {exit:?}"), self.number);
                    self.world.exits.lock().insert(self.number, exit);
                }
                None => report::violation(Check::Crash, format!("{} exited: {error}", member_name(self.number))),
            },
        }
    }

    fn expected_exit(&self, error: &str) -> Option<Exit> {
        let scenario = &self.world.scenario;
        let has_diverged = scenario.plan == Plan::RepeatedElection && self.number == DIVERGED_MEMBER;
        if has_diverged && error.contains("a majority was rolled back") {
            return Some(Exit::Diverged);
        }
        let is_removed = scenario.changes.contains(&Change::Remove(self.number));
        (is_removed && error.contains("it was removed from the cluster")).then_some(Exit::Removed)
    }

    fn data_dir(&self) -> PathBuf {
        member_name(self.number).into()
    }

    fn config(&self, joins: bool) -> Config {
        let scenario = &self.world.scenario;
        let peers =
            (1..=scenario.members.max(self.number)).map(|peer| format!("{}={}", member_name(peer), peer_url(peer)));
        Config {
            name: member_name(self.number),
            data_dir: self.data_dir(),
            listen_peer_urls: vec![peer_url(self.number)],
            listen_client_urls: vec![client_url(self.number)],
            initial_cluster: peers.collect::<Vec<_>>().join(","),
            initial_cluster_state: if joins { "existing" } else { "new" }.into(),
            heartbeat_interval: scenario.election_timeout_ms / HEARTBEATS_PER_ELECTION_TIMEOUT,
            election_timeout: scenario.election_timeout_ms,
            snapshot_count: scenario.snapshot_entries,
            snapshot_catchup_entries: scenario.catchup_entries,
            auto_compaction_retention: kuorum_storage::config::Retention::Period(scenario.retention),
            corrupt_check_time: Duration::from_secs(2),
            // The free space of the real file system is not chosen by the seed.
            disk_reserve_bytes: Some(0),
            ..Config::defaults()
        }
    }
}

#[tonic::async_trait]
impl Platform for Host {
    async fn connect(&self, host: &str, port: u16) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
        let address: Ipv4Addr = host.parse().map_err(io::Error::other)?;
        Ok((Box::new(self.world.connections.connect(address, port).await?), (address, port).into()))
    }

    async fn listen(&self, _host: &str, port: u16) -> io::Result<Arc<dyn Listener>> {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
        Ok(Arc::new(Socket { world: self.world.clone(), listener }))
    }

    fn open_storage(&self, directory: &DataDir, _: &Config) -> Result<(Box<dyn LogDisk>, StateLocation), Error> {
        let id = directory.identity()?.map(|identity| (self.number, identity.member_id));
        self.world.consensus.lock().ids.extend(id);
        Ok(self.disk.open())
    }
}

struct Socket {
    world: Arc<World>,
    listener: TcpListener,
}

#[tonic::async_trait]
impl Listener for Socket {
    async fn accept(&self) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
        let (stream, from) = self.listener.accept().await?;
        Ok((Box::new(self.world.connections.register(stream)?), from))
    }
}
