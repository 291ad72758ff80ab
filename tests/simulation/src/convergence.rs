//! Checks that a healed cluster recovers by itself: front-ends work, and the members agree on leader, membership and
//! data.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use kuorum_proto::v1::{HashKvRequest, Member, MemberListRequest, StatusRequest};
use tokio::time::{Instant, sleep, timeout};

use crate::network::{cluster_client, member_name};
use crate::report::{self, Check};
use crate::scenario::Plan;
use crate::world::World;

/// Long enough for keepalives to close the connections that lost data, and for the retries after that.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What a member reports.
#[derive(Debug)]
struct View {
    leader: u64,
    revision: u64,
    hash: u64,
}

pub async fn check(world: &Arc<World>) {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    while let Err(problem) = has_converged(world).await {
        if report::has_violation(Check::Convergence) {
            return;
        }
        if Instant::now() >= deadline {
            return report::violation(Check::Convergence, format!("{RECOVERY_TIMEOUT:?} after healing, {problem:#}"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn has_converged(world: &Arc<World>) -> Result<()> {
    let unfinished = world.unfinished.lock().clone();
    ensure!(unfinished.is_empty(), "front-ends are still {unfinished:?}");
    ensure!(!world.consensus.lock().is_joint(), "the membership is still a joint one");

    let queries = world.scenario.final_members().into_iter().map(async |member| {
        timeout(QUERY_TIMEOUT, query(world, member))
            .await
            .map_err(Into::into)
            .flatten()
            .context(member_name(member))
    });
    let views = try_join_all(queries).await?;
    let agree = |field: fn(&View) -> u64| views.iter().all(|view| field(view) == field(&views[0]));
    ensure!(agree(|view| view.leader) && agree(|view| view.revision), "the members disagree: {views:?}");

    if !agree(|view| view.hash) {
        report::violation(Check::Convergence, format!("the members have different data: {views:?}"));
    }
    Ok(())
}

/// A repeated election makes a member diverge, and the comparison of hashes may find it before it exits. That alarm
/// outlasts the member's replacement.
fn is_expected_alarm(alarm: &str, plan: Plan, members: &[Member]) -> bool {
    let Some(id) = alarm.strip_suffix(":CORRUPT") else { return false };
    plan == Plan::RepeatedElection && members.iter().all(|member| member.id.to_string() != id)
}

async fn query(world: &Arc<World>, member: usize) -> Result<View> {
    let mut client = cluster_client(&world.connections, member).await?;
    let status = client.status(StatusRequest::default()).await?.into_inner();
    let members = client.member_list(MemberListRequest::default()).await?.into_inner().members;

    if !status
        .alarms
        .iter()
        .all(|alarm| is_expected_alarm(alarm, world.scenario.plan, &members))
    {
        report::violation(Check::Convergence, format!("member {member} has the alarms {:?}", status.alarms));
    }
    ensure!(status.errors.is_empty(), "reports {:?}", status.errors);

    let mut listed: Vec<_> = members.into_iter().map(|member| (member.name, member.learner)).collect();
    listed.sort();

    let voters: Vec<_> = world
        .scenario
        .final_members()
        .into_iter()
        .map(|voter| (member_name(voter), false))
        .collect();
    ensure!(listed == voters, "lists these members, and whether they are learners: {listed:?}");

    let hashed = client.hash_kv(HashKvRequest::default()).await?.into_inner();
    Ok(View {
        leader: status.leader_id,
        revision: hashed.revision,
        hash: hashed.hash,
    })
}
