//! The `ctl` commands for health, hashes, membership, leadership, compaction and alarms.

use anyhow::{Result, bail, ensure};
use kuorum_cli::table::Table;
use kuorum_cli::terminal;
use kuorum_proto::v1::{
    AlarmRequest, CompactRequest, HashKvRequest, HashKvResponse, Member, MemberAddRequest, MemberIdRequest,
    StatusRequest, StatusResponse,
};
use serde_json::{Value, json};

use super::Output;
use super::client::{Client, rpc_error};

/// Runs `ctl health`. Fails if a member is unreachable, has no leader or reports an alarm or error, or if the
/// endpoints are not of one cluster.
pub async fn health(client: &Client, whole_cluster: bool, out: Output) -> Result<()> {
    let (responses, mut failures) = fetch_statuses(client, whole_cluster).await?;
    let conflict = super::history::check_same(&responses).err();
    let mut rows: Vec<(String, bool, String)> = Vec::new();
    for (endpoint, status) in responses {
        let mut problems: Vec<String> = if status.leader_id == 0 {
            let causes = status.errors.iter().filter(|error| !error.contains("no leader")).cloned();
            std::iter::once("no leader".to_owned()).chain(causes).collect()
        } else {
            status.alarms.iter().chain(&status.errors).cloned().collect()
        };
        problems.extend(conflict.as_ref().map(ToString::to_string));
        rows.push((endpoint, problems.is_empty(), problems.join(", ")));
    }
    rows.extend(failures.drain(..).map(|(endpoint, error)| (endpoint, false, error)));
    match out {
        Output::Table => {
            let mut table = Table::new(["ENDPOINT", "HEALTH", "ERROR"]);
            for (endpoint, healthy, error) in &rows {
                table.row([endpoint.clone(), healthy.to_string(), error.clone()]);
            }
            print!("{table}");
        }
        Output::Json => print_json(
            &rows
                .iter()
                .map(|(endpoint, healthy, error)| json!({"endpoint": endpoint, "health": healthy, "error": error}))
                .collect(),
        ),
    }
    if rows.iter().any(|(_, healthy, _)| !healthy) {
        bail!("unhealthy");
    }
    Ok(())
}

/// Runs `ctl hashkv`. All members are hashed at the same revision, so that their hashes are comparable.
pub async fn hashkv(client: &Client, whole_cluster: bool, revision: u64, out: Output) -> Result<()> {
    let revision = if revision == 0 {
        let (responses, failures) = fetch_statuses(client, whole_cluster).await?;
        check_failures(failures)?;
        responses.iter().map(|(_, status)| status.revision).min().unwrap_or(0)
    } else {
        revision
    };
    let mut responses: Vec<(String, HashKvResponse)> = Vec::new();
    let mut failures = Vec::new();
    for endpoint in client.targets(whole_cluster).await? {
        let response = async {
            let mut connection = client.connect(&endpoint).await?;
            connection.hash_kv(HashKvRequest { revision }).await.map_err(|status| rpc_error(&endpoint, status))
        };
        match response.await {
            Ok(response) => responses.push((endpoint, response.into_inner())),
            Err(error) => failures.push((endpoint, format!("{error:#}"))),
        }
    }
    match out {
        Output::Table if responses.is_empty() => {}
        Output::Table => {
            let mut table = Table::new(["ENDPOINT", "HASH", "HASH REVISION", "COMPACT REVISION"]);
            for (endpoint, response) in &responses {
                table.row([
                    endpoint.clone(),
                    format!("{:016x}", response.hash),
                    response.revision.to_string(),
                    response.compact_revision.to_string(),
                ]);
            }
            print!("{table}");
        }
        Output::Json => print_json(
            &responses
                .iter()
                .map(|(endpoint, response)| {
                    json!({"Endpoint": endpoint, "HashKV": {
                        "member_id": response.member_id, "hash": response.hash, "hash_revision": response.revision,
                        "compact_revision": response.compact_revision,
                    }})
                })
                .collect(),
        ),
    }
    check_failures(failures)?;
    // Hashes are comparable only at the same revision and compact revision.
    let differ = responses.windows(2).any(|pair| {
        let (a, b) = (&pair[0].1, &pair[1].1);
        (a.revision, a.compact_revision) == (b.revision, b.compact_revision) && a.hash != b.hash
    });
    if differ {
        bail!("the members' hashes differ: at least one of them has wrong data");
    }
    Ok(())
}

/// Runs `ctl member list`.
pub async fn member_list(client: &Client, out: Output) -> Result<()> {
    print_members(&client.members().await?, out);
    Ok(())
}

/// Runs `ctl member add`.
pub async fn member_add(
    client: &Client,
    name: String,
    peer_urls: Vec<String>,
    client_urls: Vec<String>,
    learner: bool,
    out: Output,
) -> Result<()> {
    let (endpoint, mut leader) = client.leader().await?;
    let request = MemberAddRequest { name: name.clone(), peer_urls, client_urls, learner };
    let members = leader.member_add(request).await.map_err(|status| rpc_error(&endpoint, status))?.into_inner().members;
    if out == Output::Table {
        let id = members.iter().find(|member| member.name == name).map_or(0, |member| member.id);
        println!("Member {id:16x} added to the cluster. Start it with:\n");
        print_flags(&join_flags(&name, &members));
    }
    print_members(&members, out);
    Ok(())
}

/// Runs `ctl member update`.
pub async fn member_update(client: &Client, member: &str, peer_urls: Vec<String>, out: Output) -> Result<()> {
    let member = client.find_member(member).await?;
    let id = member.id;
    let (endpoint, mut leader) = client.leader().await?;
    // Directory id 0 keeps the recorded one.
    let response = leader.member_update(Member { peer_urls, directory_id: 0, ..member }).await;
    let members = response.map_err(|status| rpc_error(&endpoint, status))?.into_inner().members;
    if out == Output::Table {
        println!("Member {id:16x} updated");
    }
    print_members(&members, out);
    Ok(())
}

/// Runs `ctl member remove`.
pub async fn member_remove(client: &Client, member: &str, out: Output) -> Result<()> {
    let id = client.find_member(member).await?.id;
    let (endpoint, mut leader) = client.leader().await?;
    let response = leader.member_remove(MemberIdRequest { id }).await.map_err(|status| rpc_error(&endpoint, status))?;
    if out == Output::Table {
        println!("Member {id:16x} removed from the cluster");
    }
    print_members(&response.into_inner().members, out);
    Ok(())
}

/// Runs `ctl member replace`, which swaps the old ID for a new one in a single membership change. The leader promotes
/// the new member once it has caught up.
pub async fn member_replace(client: &Client, member: &str, out: Output) -> Result<()> {
    let old = client.find_member(member).await?;
    for url in &old.client_urls {
        if let Ok((_, status)) = client.status(url).await
            && status.member.is_some_and(|member| member.id == old.id)
        {
            bail!("{} is running at {url}: stop it first, or remove it with `ctl member remove`", old.name);
        }
    }
    let (endpoint, mut leader) = client.leader().await?;
    let response = leader.member_replace(MemberIdRequest { id: old.id }).await;
    let members = response.map_err(|status| rpc_error(&endpoint, status))?.into_inner().members;
    let new = members.iter().find(|member| member.name == old.name).cloned().unwrap_or_default();
    let flags = join_flags(&new.name, &members);
    match out {
        Output::Table => {
            println!(
                "Member {:x} is replaced by {:x}. Start {} with an empty data directory,",
                old.id, new.id, new.name
            );
            println!("with the flags that it had, or with:\n");
            print_flags(&flags);
            println!("It gets its vote by itself when it has caught up.");
            print_members(&members, out);
        }
        Output::Json => {
            let members: Vec<Value> = members.iter().map(member_json).collect();
            print_json(&json!({"replaced": old.id, "member": member_json(&new), "flags": flags, "members": members}));
        }
    }
    Ok(())
}

/// Runs `ctl member promote`.
pub async fn member_promote(client: &Client, member: &str, out: Output) -> Result<()> {
    let id = client.find_member(member).await?.id;
    let (endpoint, mut leader) = client.leader().await?;
    let response =
        leader.member_promote(MemberIdRequest { id }).await.map_err(|status| rpc_error(&endpoint, status))?;
    if out == Output::Table {
        println!("Member {id:16x} promoted");
    }
    print_members(&response.into_inner().members, out);
    Ok(())
}

/// Runs `ctl move-leader`.
pub async fn move_leader(client: &Client, member: &str, out: Output) -> Result<()> {
    let id = client.find_member(member).await?.id;
    let (endpoint, mut leader) = client.leader().await?;
    let before = leader.status(StatusRequest {}).await.map_err(|status| rpc_error(&endpoint, status))?;
    let before = before.into_inner().leader_id;
    let moved = leader.move_leader(MemberIdRequest { id }).await.map_err(|status| rpc_error(&endpoint, status))?;
    let elected = moved.into_inner().leader_id;
    ensure!(elected == id, "{member} did not take over: the transfer ended in an election, which {elected:x} has won");
    match out {
        Output::Table => println!("Leadership transferred from {before:x} to {id:x}"),
        Output::Json => print_json(&json!({"from": before, "to": id})),
    }
    Ok(())
}

/// Runs `ctl compact`.
pub async fn compact(client: &Client, revision: u64, out: Output) -> Result<()> {
    let (endpoint, mut leader) = client.leader().await?;
    let response = leader.compact(CompactRequest { revision }).await.map_err(|status| rpc_error(&endpoint, status))?;
    let compacted = response.into_inner().compact_revision;
    match out {
        Output::Table => println!("compacted revision {compacted}"),
        Output::Json => print_json(&json!({"compact_revision": compacted})),
    }
    Ok(())
}

/// Runs `ctl alarm list` or `ctl alarm disarm`, which prints the remaining alarms.
pub async fn alarms(client: &Client, disarm: bool, out: Output) -> Result<()> {
    let (endpoint, mut leader) = client.leader().await?;
    // An empty kind and member ID select all alarms.
    let request = AlarmRequest { disarm, kind: String::new(), member_id: 0 };
    let alarms = leader.alarm(request).await.map_err(|status| rpc_error(&endpoint, status))?.into_inner().alarms;
    match out {
        Output::Table => {
            for alarm in &alarms {
                println!("memberID:{:x} alarm:{}", alarm.member_id, alarm.kind);
            }
            if !disarm && alarms.iter().any(|alarm| alarm.kind == "NOSPACE") {
                eprintln!("`kuorum ctl usage` shows what fills the store.");
            }
        }
        Output::Json => {
            print_json(&alarms.iter().map(|alarm| json!({"member_id": alarm.member_id, "alarm": alarm.kind})).collect())
        }
    }
    Ok(())
}

/// The endpoints that did not respond, each with its error message.
pub(super) type Failures = Vec<(String, String)>;

/// Fetches the status of each target endpoint.
pub(super) async fn fetch_statuses(
    client: &Client,
    whole_cluster: bool,
) -> Result<(Vec<(String, StatusResponse)>, Failures)> {
    let (mut responses, mut failures) = (Vec::new(), Vec::new());
    for endpoint in client.targets(whole_cluster).await? {
        match client.status(&endpoint).await {
            Ok((_, status)) => responses.push((endpoint, status)),
            Err(error) => failures.push((endpoint, format!("{error:#}"))),
        }
    }
    Ok((responses, failures))
}

/// Fails the command if any member did not respond. Called after the other members' results are printed.
pub(super) fn check_failures(failures: Failures) -> Result<()> {
    if failures.is_empty() {
        return Ok(());
    }
    bail!("{}", failures.into_iter().map(|(_, error)| error).collect::<Vec<_>>().join("; "))
}

fn print_members(members: &[Member], out: Output) {
    match out {
        Output::Table => {
            let mut table = Table::new(["ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"]);
            for member in members {
                table.row([
                    format!("{:x}", member.id),
                    // A member that was added but never started has not published its client URLs.
                    if member.client_urls.is_empty() { "unstarted" } else { "started" }.to_owned(),
                    member.name.clone(),
                    member.peer_urls.join(","),
                    member.client_urls.join(","),
                    member.learner.to_string(),
                ]);
            }
            print!("{table}");
        }
        Output::Json => print_json(&json!({"members": members.iter().map(member_json).collect::<Vec<_>>()})),
    }
}

/// Returns the flags with which to start a new member, apart from its addresses and certificates.
fn join_flags(name: &str, members: &[Member]) -> [String; 3] {
    [
        format!("--name={name}"),
        format!("--initial-cluster={}", initial_cluster(members)),
        "--initial-cluster-state=existing".to_owned(),
    ]
}

fn print_flags(flags: &[String]) {
    for flag in flags {
        println!("  {flag}");
    }
    println!();
}

fn initial_cluster(members: &[Member]) -> String {
    let urls = |member: &Member| {
        member.peer_urls.iter().map(|url| format!("{}={url}", member.name)).collect::<Vec<_>>().join(",")
    };
    members.iter().map(urls).collect::<Vec<_>>().join(",")
}

pub(super) fn member_json(member: &Member) -> Value {
    json!({
        "ID": member.id, "name": member.name, "peerURLs": member.peer_urls, "clientURLs": member.client_urls,
        "isLearner": member.learner,
    })
}

pub(super) fn print_json(value: &Value) {
    println!("{}", terminal::printable_json(&value.to_string()));
}
