//! The operator's host, which sends the requests of `kuorum ctl`, and checks the cluster once it is healed.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{CompactRequest, MemberAddRequest, MemberIdRequest, MemberListRequest};
use kuorum_raft::ports::NodeId;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use crate::network::{self, member_name, peer_url};
use crate::scenario::Change;
use crate::world::World;
use crate::{convergence, report};

pub const HOST: &str = "operator";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(150);

#[derive(Clone, Copy, Debug)]
pub enum Command {
    MoveLeader(NodeId),
    Compact(u64),
    /// A change of membership, with the id that the member had before, or 0.
    Change(Change, NodeId),
}

pub async fn run(world: Arc<World>, mut commands: UnboundedReceiver<Command>) -> turmoil::Result {
    let shared = world.clone();
    tokio::spawn(async move {
        while let Some(command) = commands.recv().await {
            tokio::spawn(execute(shared.clone(), command));
        }
    });
    world.healed.cancelled().await;
    convergence::check(&world).await;
    Ok(())
}

/// Sends a command to random members: a change of membership until the end of the run, and others once. A request can
/// take effect after it has failed, and a member's list can be stale, so a change is never known to be complete.
async fn execute(world: Arc<World>, command: Command) {
    loop {
        let member = rand::random_range(1..=world.scenario.members);
        let outcome = timeout(REQUEST_TIMEOUT, send(&world, member, command)).await;
        if let Ok(Err(error)) = &outcome {
            tracing::info!(target: "simulation", "{command:x?} failed at member {member}: {error:#}");
        }

        match (command, outcome) {
            (Command::Change(..), _) => sleep(RETRY_INTERVAL).await,
            (Command::MoveLeader(_), Ok(Ok(()))) => return report::count("fault, leader transfer", 1),
            (Command::Compact(_), Ok(Ok(()))) => return report::count("fault, compaction", 1),
            _ => return,
        }
    }
}

async fn send(world: &Arc<World>, member: usize, command: Command) -> Result<()> {
    let mut client = network::cluster_client(&world.connections, member).await?;
    match command {
        Command::MoveLeader(id) => drop(client.move_leader(id_request(id)).await?),
        Command::Compact(revision) => drop(client.compact(CompactRequest { revision }).await?),
        Command::Change(change, id) => change_membership(client, change, id).await?,
    }
    Ok(())
}

/// Requests the change, unless the member's list shows it.
async fn change_membership(mut client: ClusterClient<Channel>, change: Change, id: NodeId) -> Result<()> {
    let members = client.member_list(MemberListRequest::default()).await?.into_inner().members;
    let is_listed = members.iter().any(|member| member.id == id);
    match change {
        Change::Add(new) if members.iter().all(|member| member.name != member_name(new)) => {
            let request = MemberAddRequest {
                name: member_name(new),
                peer_urls: vec![peer_url(new)],
                ..Default::default()
            };
            client.member_add(request).await?;
        }
        Change::Remove(_) if is_listed => drop(client.member_remove(id_request(id)).await?),
        Change::Replace(_) if is_listed => drop(client.member_replace(id_request(id)).await?),
        _ => {}
    }
    Ok(())
}

fn id_request(id: NodeId) -> MemberIdRequest {
    MemberIdRequest { id }
}
