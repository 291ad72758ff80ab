//! Injects network partitions while clients write and read at every member. Checks that no acknowledged write is lost
//! or reordered, no read is stale, and every member, even an isolated one, holds a prefix of the same log.
//!
//! A seed determines the fault order and the client actions; set `KUORUM_SEED` to repeat it. Election timeouts are
//! not seeded, so a rare failure may need several runs.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use kuorum_raft::{ProposeError, ReadError};
use kuorum_raft_testing::command_count;
use kuorum_test_support::wait::until_true;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use crate::harness::Cluster;

const MEMBERS: usize = 3;
const WRITERS: usize = 3;
/// Writes that must succeed during a fault, and again after it.
const PROGRESS: usize = 20;
/// A client that has waited this long tries another member.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between a client's requests, without which the paused clock would not advance.
const CLIENT_PAUSE: Duration = Duration::from_millis(2);

#[derive(Debug, Clone, Copy)]
enum Victim {
    Leader,
    Follower,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// The victim can neither send nor receive.
    Isolated(Victim),
    /// The victim can receive but not send.
    DropOutbound(Victim),
    /// The victim can send but not receive.
    DropInbound(Victim),
    /// The link between the leader and one follower is cut. The other follower reaches both.
    PartialPartition,
    /// All links are cut.
    FullPartition,
}

const FAULTS: [Fault; 8] = [
    Fault::Isolated(Victim::Leader),
    Fault::Isolated(Victim::Follower),
    Fault::DropOutbound(Victim::Leader),
    Fault::DropOutbound(Victim::Follower),
    Fault::DropInbound(Victim::Leader),
    Fault::DropInbound(Victim::Follower),
    Fault::PartialPartition,
    Fault::FullPartition,
];
/// The faults are spread over clusters that run concurrently.
const FAULTS_PER_CLUSTER: usize = 2;

#[tokio::test(start_paused = true)]
async fn partitions_preserve_linearizability() {
    let seed = std::env::var("KUORUM_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().expect("a number"));
    println!("KUORUM_SEED={seed}");
    let mut faults = FAULTS;
    faults.shuffle(&mut StdRng::seed_from_u64(seed));

    let clusters = faults
        .chunks(FAULTS_PER_CLUSTER)
        .zip(seed..)
        .map(|(faults, seed)| run(faults, seed));
    join_all(clusters).await;
}

async fn run(faults: &[Fault], seed: u64) {
    let cluster = Cluster::start(MEMBERS).await;
    let observations = Observations::default();
    let random = |client| StdRng::seed_from_u64(seed.rotate_left(32) + client);
    let writers = join_all(
        (0..WRITERS)
            .zip(1..)
            .map(|(writer, n)| observations.write(&cluster, writer, random(n))),
    );

    let clients = async {
        tokio::join!(writers, observations.read(&cluster, random(100)), observations.watch(&cluster, random(101)))
    };
    tokio::select! {
        _ = clients => unreachable!("clients run forever"),
        () = inject_faults(&cluster, &observations, faults, random(0)) => {}
    }
    cluster.converge().await;
    observations.check(&cluster).await;
    cluster.stop().await;
}

/// Injects the faults in sequence. Each lasts until the remaining majority has made progress.
async fn inject_faults(cluster: &Cluster, observations: &Observations, faults: &[Fault], mut random: StdRng) {
    observations.progress("before any fault").await;
    for fault in faults {
        let leader = cluster.leader().await.index;
        let follower = (leader + random.random_range(1..MEMBERS)) % MEMBERS;
        println!("{fault:?}: member {leader} leads, {follower} follows");

        let index = |victim: Victim| match victim {
            Victim::Leader => leader,
            Victim::Follower => follower,
        };

        let others = |victim: usize| (0..MEMBERS).filter(move |other| *other != victim);
        let drop_outbound = |victim| others(victim).for_each(|other| cluster.links.cut(victim, other));
        let drop_inbound = |victim| others(victim).for_each(|other| cluster.links.cut(other, victim));

        match *fault {
            Fault::Isolated(victim) => {
                drop_outbound(index(victim));
                drop_inbound(index(victim));
            }
            Fault::DropOutbound(victim) => drop_outbound(index(victim)),
            Fault::DropInbound(victim) => drop_inbound(index(victim)),
            Fault::PartialPartition => {
                cluster.links.cut(leader, follower);
                cluster.links.cut(follower, leader);
            }
            Fault::FullPartition => (0..MEMBERS).for_each(drop_outbound),
        }

        if let Fault::FullPartition = fault {
            let reads = cluster.running().map(|member| member.node().read_index());
            assert!(join_all(reads).await.iter().all(Result::is_err), "a read without a majority");
        } else {
            observations.progress(&format!("during {fault:?}")).await;
        }

        cluster.links.restore_all();
        observations.progress(&format!("after {fault:?}")).await;
    }
}

/// The results that clients observed. A position is the state machine's command count after applying a command.
#[derive(Default)]
struct Observations {
    /// Every acknowledged command, with its position.
    acknowledged: Mutex<Vec<(Bytes, usize)>>,
    /// Commands that were reported as not proposed.
    rejected: Mutex<Vec<Bytes>>,
    /// The highest acknowledged position. Every later operation must be ordered after it.
    floor: AtomicUsize,
    /// The commands that the watcher has observed across members.
    seen: Mutex<Vec<Bytes>>,
}

impl Observations {
    async fn progress(&self, when: &str) {
        let now = self.acknowledged.lock().len();
        until_true(format!("successful writes {when}"), async || self.acknowledged.lock().len() >= now + PROGRESS)
            .await;
    }

    async fn write(&self, cluster: &Cluster, writer: usize, mut random: StdRng) -> Infallible {
        for number in 0.. {
            let command = Bytes::from(format!("{writer}-{number}"));
            let member = cluster.member(random.random_range(0..MEMBERS));
            let floor = self.floor.load(Ordering::SeqCst);
            let outcome = async { member.node().propose(command.clone()).await?.await };

            match tokio::time::timeout(CLIENT_TIMEOUT, outcome).await {
                Ok(Ok((_, response))) => {
                    let position = command_count(&response).expect("a count");
                    assert!(position > floor, "{command:?} is at {position}, but {floor} was acknowledged before it");
                    self.floor.fetch_max(position, Ordering::SeqCst);
                    self.acknowledged.lock().push((command, position));
                }
                Ok(Err(ProposeError::NotLeader(_))) => self.rejected.lock().push(command),
                Ok(Err(ProposeError::OutcomeUnknown)) | Err(_) => {}
                Ok(Err(error)) => panic!("{}: {error}", member.name),
            }
            tokio::time::sleep(CLIENT_PAUSE).await;
        }
        unreachable!("the range is unbounded")
    }

    async fn read(&self, cluster: &Cluster, mut random: StdRng) -> Infallible {
        loop {
            let member = cluster.member(random.random_range(0..MEMBERS));
            let floor = self.floor.load(Ordering::SeqCst);
            let read = async {
                let index = member.node().read_index().await?;
                member.node().wait_applied(index).await?;
                Ok::<_, ReadError>(member.machine.commands().len())
            };
            if let Ok(Ok(count)) = tokio::time::timeout(CLIENT_TIMEOUT, read).await {
                assert!(count >= floor, "{} reads {count} commands, but {floor} were acknowledged", member.name);
            }
            tokio::time::sleep(CLIENT_PAUSE).await;
        }
    }

    /// Simulates a watcher that resumes on a random member each time, and checks that the members agree.
    async fn watch(&self, cluster: &Cluster, mut random: StdRng) -> Infallible {
        loop {
            let member = cluster.member(random.random_range(0..MEMBERS));
            self.compare(&member.name, member.machine.commands());
            tokio::time::sleep(CLIENT_PAUSE).await;
        }
    }

    fn compare(&self, name: &str, commands: Vec<Bytes>) {
        let mut seen = self.seen.lock();
        let differs = seen.iter().zip(&commands).position(|(seen, command)| seen != command);
        assert_eq!(differs, None, "{name} has other commands than were seen before, from this position on");
        let seen_len = seen.len();
        seen.extend(commands.into_iter().skip(seen_len));
    }

    /// Checks the converged log against all client results.
    async fn check(&self, cluster: &Cluster) {
        for member in cluster.running() {
            self.compare(&member.name, member.machine.commands());
        }
        let seen = self.seen.lock();
        let positions: HashMap<&Bytes, usize> = seen.iter().zip(1..).collect();
        assert_eq!(positions.len(), seen.len(), "a command was applied twice");

        let acknowledged = self.acknowledged.lock();
        for (command, position) in acknowledged.iter() {
            assert_eq!(positions.get(command), Some(position), "{command:?} was acknowledged");
        }
        for command in self.rejected.lock().iter() {
            assert!(!positions.contains_key(command), "{command:?} was rejected but applied");
        }
        println!("{} writes acknowledged, {} applied", acknowledged.len(), seen.len());
    }
}
