//! `ctl status`: prints each member's version, size, role, Raft progress and snapshot transfers.

use anyhow::Result;
use kuorum_diagnostics::format_bytes;
use kuorum_proto::v1::{SnapshotTransfer, StatusResponse};
use serde_json::{Value, json};

use super::Output;
use super::client::{Client, Targets};
use super::cluster::{check_failures, fetch_statuses, member_json, print_json};
use super::feature_level::{front_ends_json, reported};
use crate::cli::table::Table;

/// Runs `ctl status`.
pub async fn status(client: &Client, targets: Targets, out: Output) -> Result<()> {
    let (responses, failures) = fetch_statuses(client, targets).await?;
    match out {
        Output::Table if responses.is_empty() => {}
        Output::Table => print_table(&responses),
        Output::Json => print_json(
            &responses
                .iter()
                .map(|(endpoint, status)| status_json(endpoint, status))
                .collect(),
        ),
    }

    super::history::check_same(&responses)?;
    check_failures(failures)
}

fn print_table(responses: &[(String, StatusResponse)]) {
    let mut table = Table::new([
        "ENDPOINT",
        "ID",
        "NAME",
        "VERSION",
        "DB SIZE",
        "IN USE",
        "QUOTA",
        "IS LEADER",
        "IS LEARNER",
        "RAFT TERM",
        "RAFT INDEX",
        "RAFT APPLIED INDEX",
        "REVISION",
        "FEATURE LEVEL",
        "HISTORY",
        "BEHIND",
        "ERRORS",
    ]);

    for (endpoint, status) in responses {
        let member = status.member.clone().unwrap_or_default();
        table.row([
            endpoint.clone(),
            format!("{:x}", member.id),
            member.name,
            status.version.clone(),
            format_bytes(status.db_size_bytes),
            format_bytes(status.db_in_use_bytes),
            format_bytes(status.quota_bytes),
            (status.leader_id != 0 && status.leader_id == member.id).to_string(),
            member.learner.to_string(),
            status.term.to_string(),
            status.last_log_index.to_string(),
            status.applied_index.to_string(),
            status.revision.to_string(),
            format!("{} of {}", reported(status.feature_level), reported(status.supported_feature_level)),
            super::history::format_id(status),
            format_lag(status),
            status
                .alarms
                .iter()
                .chain(&status.errors)
                .cloned()
                .collect::<Vec<_>>()
                .join(", "),
        ]);
    }

    print!("{table}");
    for (_, leader) in responses {
        let name = leader.member.as_ref().map_or("", |member| &member.name);
        for follower in leader.followers.iter().filter(|follower| !follower.error.is_empty()) {
            println!("replication from {name} to {} is stalled: {}", follower.name, follower.error);
        }
    }

    for warning in responses.iter().flat_map(|(_, status)| status.clock_warnings()) {
        println!("{warning}");
    }

    for (_, status) in responses {
        let name = status.member.as_ref().map_or("", |member| &member.name);
        for warning in warnings(status) {
            println!("{name}: {warning}");
        }
    }
}

fn warnings(status: &StatusResponse) -> &[String] {
    status.diagnosis.as_ref().map_or(&[], |diagnosis| &diagnosis.warnings)
}

/// Formats a member's replication lag and its snapshot transfers in progress.
fn format_lag(status: &StatusResponse) -> String {
    let entries = (status.behind_entries > 0).then(|| format!("{} entries", status.behind_entries));
    let transfer = |transfer: &SnapshotTransfer| {
        let (verb, preposition) = if transfer.sending {
            ("sending", "to")
        } else {
            ("receiving", "from")
        };

        let done = format_bytes(transfer.bytes_done);
        let total = format_bytes(transfer.bytes_total);
        let error = if transfer.error.is_empty() {
            String::new()
        } else {
            format!(" ({})", transfer.error)
        };
        format!("{verb} {done} of {total} {preposition} {}{error}", transfer.name)
    };

    entries
        .into_iter()
        .chain(status.transfers.iter().map(transfer))
        .collect::<Vec<_>>()
        .join(", ")
}

fn status_json(endpoint: &str, status: &StatusResponse) -> Value {
    let transfer = |transfer: &SnapshotTransfer| {
        json!({
            "sending": transfer.sending, "memberID": transfer.member_id, "name": transfer.name,
            "bytesDone": transfer.bytes_done, "bytesTotal": transfer.bytes_total, "lastIndex": transfer.last_index,
            "error": transfer.error,
        })
    };

    let transfers: Vec<Value> = status.transfers.iter().map(transfer).collect();
    let followers: Vec<Value> = status
        .followers
        .iter()
        .map(|f| {
            json!({
                "ID": f.member_id, "name": f.name, "behindEntries": f.behind_entries, "error": f.error,
                "version": f.version, "supportedFeatureLevel": f.supported_feature_level,
            })
        })
        .collect();

    json!({"Endpoint": endpoint, "Status": {
        "member": status.member.as_ref().map(member_json),
        "version": status.version,
        "featureLevel": reported(status.feature_level),
        "supportedFeatureLevel": reported(status.supported_feature_level),
        "frontEnds": front_ends_json(status),
        "dbSize": status.db_size_bytes,
        "dbSizeInUse": status.db_in_use_bytes,
        "dbSizeQuota": status.quota_bytes,
        "leader": status.leader_id,
        "raftTerm": status.term,
        "raftIndex": status.last_log_index,
        "raftAppliedIndex": status.applied_index,
        "revision": status.revision,
        "compactRevision": status.compact_revision,
        "historyID": super::history::format_id(status),
        "behindEntries": status.behind_entries,
        "transfers": transfers,
        "followers": followers,
        "diskFree": status.disk_free_bytes,
        "diskReserve": status.disk_reserve_bytes,
        "clockSkewMs": status.clock_skew_ms,
        "clockWarnings": status.clock_warnings(),
        "alarms": status.alarms,
        "errors": status.errors,
        "warnings": warnings(status),
    }})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_and_transfers_are_formatted() {
        assert_eq!(format_lag(&StatusResponse::default()), "");
        let transfer = SnapshotTransfer {
            name: "a".into(),
            bytes_done: 120_000_000,
            bytes_total: 1_000_000_000,
            ..Default::default()
        };
        let status = StatusResponse {
            behind_entries: 25_409,
            transfers: vec![transfer],
            ..Default::default()
        };
        assert_eq!(format_lag(&status), "25409 entries, receiving 120 MB of 1.0 GB from a");
    }
}
