//! The `ctl` commands for health, hashes, log levels, leadership, compaction and alarms.

use crate::cli::table::Table;
use crate::cli::terminal;
use anyhow::{Result, bail, ensure};
use futures_util::future::join_all;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{
    AlarmRequest, CompactRequest, HashKvRequest, Member, MemberIdRequest, SetVerbosityRequest, StatusRequest,
    StatusResponse,
};
use serde_json::{Value, json};

use super::Output;
use super::client::{Client, Targets, rpc_error};

/// One row of `ctl health`.
struct Health {
    endpoint: String,
    problems: Vec<String>,
}

impl Health {
    fn of(endpoint: String, status: StatusResponse) -> Self {
        let problems = match status.leader_id {
            // A member lists the lack of a leader among its errors, but the verdict must not depend on that.
            0 if status.errors.is_empty() => vec!["no leader".to_owned()],
            0 => status.errors,
            _ => [status.alarms, status.errors].concat(),
        };
        Self { endpoint, problems }
    }

    fn is_healthy(&self) -> bool {
        self.problems.is_empty()
    }

    fn error(&self) -> String {
        self.problems.join(", ")
    }

    fn to_json(&self) -> Value {
        json!({"endpoint": self.endpoint, "health": self.is_healthy(), "error": self.error()})
    }
}

/// Runs `ctl health`. Fails if a member is unreachable, has no leader or reports an alarm or error, or if the
/// endpoints are not of one cluster.
pub async fn health(client: &Client, targets: Targets, out: Output) -> Result<()> {
    let (responses, failures) = fetch_statuses(client, targets).await?;
    let conflict = super::history::check_same(&responses).err();

    let mut rows = Vec::new();
    for (endpoint, status) in responses {
        let mut row = Health::of(endpoint, status);
        row.problems.extend(conflict.as_ref().map(ToString::to_string));
        rows.push(row);
    }
    for (endpoint, error) in failures {
        rows.push(Health { endpoint, problems: vec![error] });
    }

    match out {
        Output::Table => {
            let mut table = Table::new(["ENDPOINT", "HEALTH", "ERROR"]);
            for row in &rows {
                table.row([row.endpoint.clone(), row.is_healthy().to_string(), row.error()]);
            }
            print!("{table}");
        }
        Output::Json => print_json(&rows.iter().map(Health::to_json).collect()),
    }

    if !rows.iter().all(Health::is_healthy) {
        bail!("unhealthy");
    }
    Ok(())
}

/// Runs `ctl hashkv`. All members are hashed at the same revision, so that their hashes are comparable.
pub async fn hashkv(client: &Client, targets: Targets, revision: u64, out: Output) -> Result<()> {
    let revision = if revision == 0 {
        let (responses, failures) = fetch_statuses(client, targets).await?;
        check_failures(failures)?;
        responses.iter().map(|(_, status)| status.revision).min().unwrap_or(0)
    } else {
        revision
    };
    let hash = async |endpoint: &str| {
        let mut member = ClusterClient::new(client.stream_channel(endpoint).await?);
        let response = member.hash_kv(HashKvRequest { revision }).await;
        Ok(response.map_err(|status| rpc_error(endpoint, status))?.into_inner())
    };
    let (responses, failures) = ask_all(client, targets, hash).await?;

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
    let differ = responses.array_windows().any(|[(_, a), (_, b)]| {
        (a.revision, a.compact_revision) == (b.revision, b.compact_revision) && a.hash != b.hash
    });
    if differ {
        bail!("the members' hashes differ: at least one of them has wrong data");
    }
    Ok(())
}

/// Runs `ctl verbosity`.
pub async fn set_verbosity(client: &Client, targets: Targets, verbosity: u32, out: Output) -> Result<()> {
    let set = async |endpoint: &str| match client
        .connect(endpoint)
        .await?
        .set_verbosity(SetVerbosityRequest { verbosity })
        .await
    {
        Ok(_) => Ok(()),
        Err(status) if status.code() == tonic::Code::Unimplemented => bail!("{endpoint}: upgrade this member"),
        Err(status) => Err(rpc_error(endpoint, status)),
    };
    let (responses, failures) = ask_all(client, targets, set).await?;

    let endpoints = responses.iter().map(|(endpoint, ())| endpoint);
    match out {
        Output::Table => endpoints.for_each(|endpoint| println!("{endpoint} logs at verbosity {verbosity}")),
        Output::Json => {
            print_json(
                &endpoints
                    .map(|endpoint| json!({"endpoint": endpoint, "verbosity": verbosity}))
                    .collect(),
            );
        }
    }
    check_failures(failures)
}

/// Runs `ctl move-leader`.
pub async fn move_leader(client: &Client, member: &str, out: Output) -> Result<()> {
    let id = client.find_member(member).await?.id;
    let (endpoint, mut leader) = client.leader().await?;
    let before = leader
        .status(StatusRequest::default())
        .await
        .map_err(|status| rpc_error(&endpoint, status))?;
    let before = before.into_inner().leader_id;
    let moved = leader
        .move_leader(MemberIdRequest { id })
        .await
        .map_err(|status| rpc_error(&endpoint, status))?;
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
    let response = leader
        .compact(CompactRequest { revision })
        .await
        .map_err(|status| rpc_error(&endpoint, status))?;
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
    let alarms = leader
        .alarm(request)
        .await
        .map_err(|status| rpc_error(&endpoint, status))?
        .into_inner()
        .alarms;

    match out {
        Output::Table => {
            for alarm in &alarms {
                println!("memberID:{:x} alarm:{}", alarm.member_id, alarm.kind);
            }
            if !disarm && alarms.iter().any(|alarm| alarm.kind == "NOSPACE") {
                eprintln!("`kuorum ctl usage` shows what fills the store.");
            }
        }
        Output::Json => print_json(
            &alarms
                .iter()
                .map(|alarm| json!({"member_id": alarm.member_id, "alarm": alarm.kind}))
                .collect(),
        ),
    }
    Ok(())
}

/// The endpoints that did not respond, each with its error message.
pub(super) type Failures = Vec<(String, String)>;

/// Fetches the status of each target endpoint.
pub(super) async fn fetch_statuses(
    client: &Client,
    targets: Targets,
) -> Result<(Vec<(String, StatusResponse)>, Failures)> {
    ask_all(client, targets, async |endpoint: &str| Ok(client.status(endpoint).await?.1)).await
}

/// Asks all target endpoints at once, and returns their responses in the order of the endpoints.
async fn ask_all<T>(
    client: &Client,
    targets: Targets,
    ask: impl AsyncFn(&str) -> Result<T>,
) -> Result<(Vec<(String, T)>, Failures)> {
    let endpoints = client.targets(targets).await?;
    let mut responses = Vec::new();
    let mut failures = Vec::new();
    let results = join_all(endpoints.iter().map(|endpoint| ask(endpoint))).await;
    for (endpoint, result) in endpoints.into_iter().zip(results) {
        match result {
            Ok(response) => responses.push((endpoint, response)),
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

pub(super) fn member_json(member: &Member) -> Value {
    json!({
        "ID": member.id, "name": member.name, "peerURLs": member.peer_urls, "clientURLs": member.client_urls,
        "isLearner": member.learner,
    })
}

pub(super) fn print_json(value: &Value) {
    println!("{}", terminal::printable_json(&value.to_string()));
}
