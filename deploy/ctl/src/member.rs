//! `ctl member`: lists and changes the members. A change that has been made already is not made again.

use anyhow::{Result, bail};
use kuorum_go_syntax::List;
use kuorum_platform::shell;
use kuorum_proto::v1::{Member, MemberAddRequest, MemberIdRequest, MemberListResponse};
use kuorum_storage::NO_DIRECTORY;
use kuorum_storage::config::Address;
use serde_json::{Value, json};
use tonic::{Response, Status};

use super::Output;
use super::client::{Client, Connection, list_members, rpc_error};
use super::cluster::{member_json, print_json};
use crate::cli::table::Table;

/// Accepts the URLs of a member. They keep their spelling, because the member compares them with those of its flags.
pub fn parse_urls(text: &str) -> Result<List<String>, String> {
    List::parse(text, |url| url.parse::<Address>().map(|_| url.to_owned()))
}

/// Sends a change to the leader unless its member list `is_done`, and returns the resulting list.
async fn change(
    client: &Client,
    is_done: impl Fn(&[Member]) -> bool,
    send: impl AsyncFn(&mut Connection) -> Result<Response<MemberListResponse>, Status>,
) -> Result<Vec<Member>> {
    let attempt = async || {
        let (endpoint, mut leader) = client.leader().await?;
        let members = list_members(&endpoint, &mut leader).await?;
        if is_done(&members) {
            return Ok(members);
        }

        Ok(send(&mut leader)
            .await
            .map_err(|status| rpc_error(&endpoint, status))?
            .into_inner()
            .members)
    };
    client.retrying(attempt).await
}

/// Whether a member was added, and no process has taken its ID yet.
fn is_unclaimed(member: &Member) -> bool {
    member.directory_id == NO_DIRECTORY
}

/// Runs `ctl member list`.
pub async fn list(client: &Client, out: Output) -> Result<()> {
    print_members(&client.members().await?, out);
    Ok(())
}

/// Runs `ctl member add`.
pub async fn add(client: &Client, request: MemberAddRequest, out: Output) -> Result<()> {
    let MemberAddRequest { name, peer_urls, client_urls, .. } = &request;
    let is_added = |member: &Member| {
        is_unclaimed(member) && (&member.name, &member.peer_urls, &member.client_urls) == (name, peer_urls, client_urls)
    };
    let is_done = |members: &[Member]| {
        let earlier = members.iter().find(|member| is_added(member));
        earlier
            .inspect(|_| eprintln!("Warning: {name} was added before, and --learner stays as it was then."))
            .is_some()
    };

    let members = change(client, is_done, async |leader| leader.member_add(request.clone()).await).await?;
    if out == Output::Table {
        let id = members.iter().find(|member| member.name == *name).map_or(0, |member| member.id);
        println!("Member {id:16x} added to the cluster. Start it with:\n");
        print_flags(&join_flags(name, &members));
    }

    print_members(&members, out);
    Ok(())
}

/// Runs `ctl member update`.
pub async fn update(client: &Client, member: &str, peer_urls: Vec<String>, out: Output) -> Result<()> {
    // Directory id 0 keeps the recorded one.
    let moved = Member {
        peer_urls,
        directory_id: 0,
        ..client.find_member(member).await?
    };
    let members = change(client, |_| false, async |leader| leader.member_update(moved.clone()).await).await?;
    if out == Output::Table {
        println!("Member {:16x} updated", moved.id);
    }

    print_members(&members, out);
    Ok(())
}

/// Runs `ctl member remove`.
pub async fn remove(client: &Client, member: &str, out: Output) -> Result<()> {
    let id = client.find_member(member).await?.id;
    let is_done = |members: &[Member]| members.iter().all(|member| member.id != id);
    let members = change(client, is_done, async |leader| leader.member_remove(MemberIdRequest { id }).await).await?;
    if out == Output::Table {
        println!("Member {id:16x} removed from the cluster");
    }

    print_members(&members, out);
    Ok(())
}

/// Runs `ctl member replace`, which swaps the old ID for a new one in a single membership change. The leader promotes
/// the new member once it has caught up.
pub async fn replace(client: &Client, member: &str, out: Output) -> Result<()> {
    let old = client.find_member(member).await?;
    for url in &old.client_urls {
        if let Ok((_, status)) = client.status(url).await
            && status.member.is_some_and(|member| member.id == old.id)
        {
            bail!("{} is running at {url}: stop it first, or remove it with `ctl member remove`", old.name);
        }
    }

    // A further ID would lock out the replacement if it is just starting.
    let is_replacement = |member: &Member| member.id != old.id || is_unclaimed(member);
    let is_done = |members: &[Member]| members.iter().any(|member| member.name == old.name && is_replacement(member));
    let request = MemberIdRequest { id: old.id };
    let members = change(client, is_done, async |leader| leader.member_replace(request).await).await?;
    let new = members
        .iter()
        .find(|member| member.name == old.name)
        .cloned()
        .unwrap_or_default();
    let flags = join_flags(&new.name, &members);

    match out {
        Output::Table => {
            match new.id == old.id {
                true => print!("Member {:x} has not started yet, and keeps its ID. ", old.id),
                false => print!("Member {:x} is replaced by {:x}. ", old.id, new.id),
            }

            println!("Start {} with an empty data directory,\nwith the flags that it had, or with:\n", new.name);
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
pub async fn promote(client: &Client, member: &str, out: Output) -> Result<()> {
    let id = client.find_member(member).await?.id;
    let is_done = |members: &[Member]| members.iter().any(|member| member.id == id && !member.learner);
    let members = change(client, is_done, async |leader| leader.member_promote(MemberIdRequest { id }).await).await?;
    if out == Output::Table {
        println!("Member {id:16x} promoted");
    }

    print_members(&members, out);
    Ok(())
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
        println!("  {}", shell::quote(flag));
    }
    println!();
}

fn initial_cluster(members: &[Member]) -> String {
    let urls = |member: &Member| {
        member
            .peer_urls
            .iter()
            .map(|url| format!("{}={url}", member.name))
            .collect::<Vec<_>>()
            .join(",")
    };
    members.iter().map(urls).collect::<Vec<_>>().join(",")
}
