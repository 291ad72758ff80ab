//! A test cluster whose members can be killed, lose power and restart. It runs on the test's thread, on a network in
//! memory. On tokio's paused clock, a timeout therefore takes no real time, and a busy machine causes none.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use kuorum_proto::{release::Release, v1::raft_client::RaftClient};
use kuorum_raft::{
    Node, NodeConfig, ProposeError, ReadError, cluster_id, member_id, network,
    ports::{Connector, Member, NodeId, PeerIdentity},
};
use kuorum_raft_testing::{MemoryLog, MemoryMachine};
use kuorum_test_support::wait::{TIMEOUT, until_some};
use tokio::task::JoinHandle;
use tonic::{
    Request, Status,
    service::Interceptor,
    transport::{Channel, Endpoint, Server},
};

use crate::links::{Links, MEMBERS_MAX};

/// Metadata key that replaces the certificate name in tests. The sender sets it and the fake TLS layer reads it.
pub const TEST_IDENTITY: &str = "test-identity";

/// Plain connections of one member to the others.
struct PlainConnector {
    from: usize,
    links: Arc<Links>,
}

impl PlainConnector {
    fn open(&self, id: NodeId, member: &Member, tune: fn(Endpoint) -> Endpoint) -> io::Result<Channel> {
        let to = index_of(id).ok_or_else(|| io::Error::other("no member of a test cluster"))?;
        self.links.channel(self.from, to, member, tune)
    }
}

impl Connector for PlainConnector {
    fn channel(&self, id: NodeId, member: &Member) -> io::Result<Channel> {
        self.open(id, member, network::tune)
    }

    fn snapshot_channel(&self, id: NodeId, member: &Member) -> io::Result<Channel> {
        self.open(id, member, network::tune_without_pings)
    }
}

/// Fake TLS layer. Trusts the sender's claimed id unless the test sets [`TEST_IDENTITY`].
#[derive(Clone)]
struct FakeTlsLayer;

impl Interceptor for FakeTlsLayer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let text = |key: &str| {
            request
                .metadata()
                .get(key)
                .and_then(|value| value.to_str().ok())
                .map(str::to_owned)
        };
        let claimed = || text("kuorum-from")?.parse().ok().and_then(index_of).map(name);
        let name = text(TEST_IDENTITY).or_else(claimed).filter(|name| !name.is_empty());
        if let Some(name) = name {
            request.extensions_mut().insert(PeerIdentity { name });
        }
        Ok(request)
    }
}

/// Members of every test cluster have the same names, and so the same ids.
const CLUSTER_TOKEN: &str = "test";

fn name(index: usize) -> String {
    format!("member-{index}")
}

fn index_of(id: NodeId) -> Option<usize> {
    (0..MEMBERS_MAX).find(|index| member_id(cluster_id(CLUSTER_TOKEN), &name(*index), 0) == id)
}

/// One member, running or not.
pub struct TestMember {
    pub index: usize,
    pub name: String,
    pub id: NodeId,
    pub url: String,
    pub log: MemoryLog,
    pub machine: MemoryMachine,
    release: Release,
    election_timeout: Duration,
    links: Arc<Links>,
    snapshot_dir: tempfile::TempDir,
    running: Option<(Node, JoinHandle<()>)>,
}

impl TestMember {
    pub fn node(&self) -> &Node {
        &self.running.as_ref().expect("the member runs").0
    }

    /// Lists the member's snapshot directory.
    pub fn snapshot_dirs(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.snapshot_dir.path()).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    pub fn as_member(&self) -> Member {
        Member {
            name: self.name.clone(),
            peer_urls: vec![self.url.clone()],
            ..Member::default()
        }
    }

    /// Returns a client through which a test sends Raft messages to this member.
    pub fn client(&self) -> RaftClient<Channel> {
        RaftClient::new(
            self.links
                .channel(self.index, self.index, &self.as_member(), network::tune)
                .unwrap(),
        )
    }

    async fn run(&mut self) {
        let config = NodeConfig {
            heartbeat_interval: Duration::from_millis(50),
            election_timeout_min: self.election_timeout,
            election_timeout_max: self.election_timeout * 3 / 2,
            keep_entries: 20,
            tail_bytes: 4096,
            release: self.release.clone(),
            ..NodeConfig::new(self.id, &self.name, cluster_id(CLUSTER_TOKEN), self.snapshot_dir.path())
        };

        let connector = Arc::new(PlainConnector { from: self.index, links: self.links.clone() });
        let node = Node::start(config, Box::new(self.log.clone()), Box::new(self.machine.clone()), connector).await;
        let node = node.expect("the member starts");
        let tls = FakeTlsLayer;
        let service = tonic::service::interceptor::InterceptedService::new(node.service(), tls);
        let incoming = self.links.listen(&self.url);

        // Only a server with a shutdown signal ends its connections when it is dropped, as a killed process does.
        let server = Server::builder()
            .add_service(service)
            .serve_with_incoming_shutdown(incoming, std::future::pending());
        let server = tokio::spawn(async move { server.await.expect("the server runs") });
        self.running = Some((node, server));
    }
}

/// All members of one cluster.
pub struct Cluster {
    pub id: u64,
    pub links: Arc<Links>,
    members: Vec<TestMember>,
    election_timeout: Duration,
}

impl Cluster {
    /// Starts a new cluster; every member initialises it, as they do in production.
    pub async fn start(size: usize) -> Self {
        Self::launch(size, size, Duration::from_millis(600)).await
    }

    /// Starts a cluster that member 0 leads, with an election timeout that no test reaches.
    pub async fn start_without_timeouts(size: usize) -> Self {
        Self::launch(size, 1, 100 * TIMEOUT).await
    }

    async fn launch(size: usize, founders: usize, election_timeout: Duration) -> Self {
        kuorum_raft::threads::confine_to_this_thread();
        let id = cluster_id(CLUSTER_TOKEN);
        let links = Arc::default();
        let mut cluster = Self { id, links, members: Vec::new(), election_timeout };
        for _ in 0..size {
            cluster.add_member().await;
        }

        let initial = || cluster.members.iter().map(|member| (member.id, member.as_member())).collect();
        for member in &cluster.members[..founders] {
            member.node().initialize(initial()).await.unwrap();
        }
        cluster.converge().await;
        cluster
    }

    /// Starts one more member, which belongs to no cluster yet.
    pub async fn add_member(&mut self) -> usize {
        let index = self.members.len();
        let mut member = TestMember {
            index,
            name: name(index),
            id: member_id(self.id, &name(index), 0),
            url: format!("http://{}:2380", name(index)),
            log: MemoryLog::default(),
            machine: MemoryMachine::default(),
            release: Release::current(),
            election_timeout: self.election_timeout,
            links: self.links.clone(),
            snapshot_dir: tempfile::tempdir().unwrap(),
            running: None,
        };

        member.run().await;
        self.members.push(member);
        index
    }

    pub fn member(&self, index: usize) -> &TestMember {
        &self.members[index]
    }

    /// Returns a Raft message as `from` would send it.
    pub fn message<T>(&self, from: &TestMember, to: &TestMember, body: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(body);
        let metadata = request.metadata_mut();
        metadata.insert(network::header::CLUSTER, self.id.into());
        metadata.insert(network::header::FROM, from.id.into());
        metadata.insert(network::header::TO, to.id.into());
        request
    }

    /// Sets the release that a member announces from its next start.
    pub fn set_release(&mut self, index: usize, release: Release) {
        self.members[index].release = release;
    }

    pub fn running(&self) -> impl Iterator<Item = &TestMember> {
        self.members.iter().filter(|member| member.running.is_some())
    }

    /// Waits until a majority agrees on a leader, and returns it.
    pub async fn leader(&self) -> &TestMember {
        let healthy = |member: &&TestMember| member.node().fatal().borrow().is_none();
        let follows = |id| move |member: &&TestMember| member.node().leader().is_some_and(|leader| leader.id == id);
        let has_majority = |id| 2 * self.running().filter(healthy).filter(follows(id)).count() > self.running().count();
        let leader = || {
            self.running()
                .filter(healthy)
                .find(|member| member.node().is_leader() && has_majority(member.id))
        };
        until_some("a majority to agree on a leader", async || leader()).await
    }

    /// Returns the running, healthy members other than the leader.
    pub async fn followers(&self) -> Vec<&TestMember> {
        let leader = self.leader().await.id;
        let healthy = |member: &&TestMember| member.node().fatal().borrow().is_none();
        self.running().filter(healthy).filter(|member| member.id != leader).collect()
    }

    /// Proposes a command to the current leader, retrying until it is acknowledged.
    pub async fn propose(&self, command: Bytes) {
        let attempt = async || match self.leader().await.node().propose(command.clone()).await.unwrap().await {
            Ok(_) => Some(()),
            Err(ProposeError::NotLeader(_)) => None,
            Err(error) => panic!("the command is not acknowledged: {error}"),
        };
        until_some("a leader that accepts the command", attempt).await;
    }

    /// Proposes `count` commands in sequence, and returns them.
    pub async fn propose_many(&self, prefix: &str, count: usize) -> Vec<Bytes> {
        let commands: Vec<_> = (0..count).map(|i| Bytes::from(format!("{prefix}{i}"))).collect();
        for command in &commands {
            self.propose(command.clone()).await;
        }
        commands
    }

    /// Waits until the leader serves reads. A new one may first have to send a snapshot to its only follower.
    async fn read_index(&self) -> u64 {
        let attempt = async || match self.leader().await.node().read_index().await {
            Ok(index) => Some(index),
            Err(ReadError::NoLeader(_)) => None,
            Err(error) => panic!("no read index: {error}"),
        };
        until_some("a read index", attempt).await
    }

    /// Waits until every running member has applied what the leader has.
    pub async fn converge(&self) {
        let index = self.read_index().await;
        for member in self.running() {
            let applied = member.node().wait_applied(index);
            tokio::time::timeout(TIMEOUT, applied).await.expect("it catches up").unwrap();
        }
    }

    /// Stops a member without a leadership transfer. Its data survives a restart.
    pub async fn kill(&mut self, index: usize) {
        let (node, server) = self.members[index].running.take().expect("the member runs");
        server.abort();
        node.halt().await;
    }

    /// Simulates power loss: discards the member's in-memory state and unsynced writes.
    pub async fn cut_power(&mut self, index: usize) {
        self.replace_log(index, self.members[index].log.after_power_loss()).await;
    }

    /// Stops a member, and leaves it nothing but `log`.
    pub async fn replace_log(&mut self, index: usize, log: MemoryLog) {
        let member = &mut self.members[index];
        let (node, server) = member.running.take().expect("the member runs");
        server.abort();
        node.halt().await;
        member.log = log;
        member.machine = MemoryMachine::default();
        member.snapshot_dir = tempfile::tempdir().unwrap();
    }

    /// Starts a member again, on the address that it had.
    pub async fn restart(&mut self, index: usize) {
        self.members[index].run().await;
    }

    /// Starts a stopped member on a new port.
    pub async fn restart_elsewhere(&mut self, index: usize) {
        let member = &mut self.members[index];
        member.url = format!("http://{}:2381", member.name);
        member.run().await;
    }

    pub async fn stop(mut self) {
        for member in &mut self.members {
            if let Some((node, server)) = member.running.take() {
                server.abort();
                node.halt().await;
            }
        }
    }
}
