//! Measures consensus alone: three members in one process over loopback gRPC, an fsync per batch and member, and a
//! state machine that does nothing. `cargo run --release -p kuorum-raft --example throughput [seconds] [directory]`.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use kuorum_raft::{
    Node, NodeConfig, network,
    ports::{Connector, Member, NodeId, PeerIdentity},
};
use kuorum_raft_testing::{MemoryLog, MemoryMachine};
use kuorum_test_support::wait::until_some;
use tonic::{
    Request,
    service::interceptor::InterceptedService,
    transport::{Channel, Endpoint, Server, server::TcpIncoming},
};

/// The members share a name, so that a server needs no certificate to name its peer.
const NAME: &str = "member";

struct Plaintext;

impl Connector for Plaintext {
    fn channel(&self, _: NodeId, member: &Member) -> io::Result<Channel> {
        let endpoint = Endpoint::from_shared(member.peer_urls[0].clone()).map_err(io::Error::other)?;
        Ok(network::tune(endpoint).connect_lazy())
    }
}

struct Running {
    node: Node,
    log: MemoryLog,
    member: Member,
}

async fn start(id: NodeId, dir: &Path) -> Running {
    let log = MemoryLog::default();
    log.fsync_to(tempfile::tempfile_in(dir).expect("a file in the directory"));
    let config = NodeConfig::new(id, NAME, 1, dir.join(id.to_string()));
    let node = Node::start(config, Box::new(log.clone()), Box::new(MemoryMachine::default()), Arc::new(Plaintext));
    let node = node.await.expect("the member starts");
    let service = InterceptedService::new(node.service(), |mut request: Request<()>| {
        request.extensions_mut().insert(PeerIdentity { name: NAME.into() });
        Ok(request)
    });

    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into())
        .expect("a port")
        .with_nodelay(Some(true));
    let url = format!("http://{}", incoming.local_addr().expect("an address"));
    tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
    Running {
        node,
        log,
        member: Member { name: NAME.into(), peer_urls: vec![url], ..Member::default() },
    }
}

#[tokio::main]
async fn main() {
    let mut args = std::env::args().skip(1);
    let seconds = Duration::from_secs(args.next().map_or(3, |s| s.parse().expect("seconds")));
    let dir = args.next().map_or_else(std::env::temp_dir, PathBuf::from);
    let dir = tempfile::tempdir_in(dir).expect("a new directory");
    let cluster = [start(1, dir.path()).await, start(2, dir.path()).await, start(3, dir.path()).await];
    let [leader, follower, _] = &cluster;
    let members: BTreeMap<_, _> = cluster
        .iter()
        .map(|running| (running.node.id(), running.member.clone()))
        .collect();

    leader.node.initialize(members).await.expect("a new cluster");
    until_some("the first member to lead", async || follower.node.read_index().await.ok()).await;
    println!(
        "{:>9} {:>10} {:>10} {:>10} {:>10} {:>8}",
        "in flight", "bytes", "entries/s", "p50 µs", "p99 µs", "per sync"
    );

    for (in_flight, bytes) in [(1, 1 << 10), (8, 1 << 10), (64, 1 << 10), (256, 1 << 10), (16, 64 << 10)] {
        measure(leader, seconds, in_flight, bytes).await;
    }

    let mut reads = Vec::new();
    for reader in [leader, follower] {
        let start = Instant::now();
        while start.elapsed() < seconds / 3 {
            let started = Instant::now();
            reader.node.read_index().await.expect("a read index");
            reads.push(started.elapsed());
        }

        reads.sort_unstable();
        println!("read index, one in flight: p50 {} µs", reads[reads.len() / 2].as_micros());
        reads.clear();
    }

    for running in &cluster {
        running.node.halt().await;
    }
}

async fn measure(leader: &Running, duration: Duration, in_flight: usize, bytes: usize) {
    let command = Bytes::from(vec![7; bytes]);
    let propose = || async {
        let started = Instant::now();
        let proposal = leader.node.propose(command.clone()).await.expect("the leader runs");
        proposal.await.map(|_| started.elapsed()).expect("the leader stays")
    };

    let syncs = leader.log.syncs();
    let start = Instant::now();
    let mut latencies = Vec::new();
    let mut pending: FuturesUnordered<_> = (0..in_flight).map(|_| propose()).collect();
    while let Some(latency) = pending.next().await {
        latencies.push(latency);
        if start.elapsed() < duration {
            pending.push(propose());
        }
    }

    let elapsed = start.elapsed().as_secs_f64();
    let rate = latencies.len() as f64 / elapsed;
    let per_sync = latencies.len() as f64 / (leader.log.syncs() - syncs) as f64;
    latencies.sort_unstable();
    let percentile = |p: usize| latencies[(latencies.len() - 1) * p / 100].as_micros();
    println!("{in_flight:>9} {bytes:>10} {rate:>10.0} {:>10} {:>10} {per_sync:>8.1}", percentile(50), percentile(99));
}
