//! `ctl status`: prints a verdict on the members, their problems, and each one's role, version, size and lag.

mod problems;

use anyhow::{Result, ensure};
use kuorum_diagnostics::format_bytes;
use kuorum_proto::v1::{SnapshotTransfer, StatusResponse};
use serde_json::{Value, json};

use super::Output;
use super::client::{Client, Targets};
use super::cluster::{Failures, check_failures, fetch_statuses, member_json, print_json};
use super::feature_level::{front_ends_json, reported};
use crate::cli::table::Table;
use crate::cli::terminal::printable;

/// The width of the terminal that the narrow output fits.
const COLUMNS: usize = 120;

/// How much the text output shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Width {
    Narrow,
    Wide,
}

/// Runs `ctl status`. It fails if a member does not respond, but not for a member's problems, which `ctl health` does.
pub async fn status(client: &Client, targets: Targets, width: Width, out: Output) -> Result<()> {
    let (mut responses, failures) = fetch_statuses(client, targets).await?;
    match out {
        Output::Table if responses.is_empty() => {}
        Output::Table => {
            responses.sort_by(|(_, a), (_, b)| name(a).cmp(name(b)));
            print!("{}", report(&responses, &failures, width));
        }
        Output::Json => print_json(
            &responses
                .iter()
                .map(|(endpoint, status)| status_json(endpoint, status))
                .collect(),
        ),
    }

    super::history::check_same(&responses)?;
    // The report already has a line for each failure.
    if out == Output::Table && !responses.is_empty() {
        ensure!(
            failures.is_empty(),
            "only {} of {} members responded",
            responses.len(),
            responses.len() + failures.len()
        );
    }
    check_failures(failures)
}

fn report(responses: &[(String, StatusResponse)], failures: &Failures, width: Width) -> String {
    let problems = problems::find(responses, failures);
    let mut lines = vec![verdict(responses, problems.len())];
    lines.extend(problems.iter().map(|problem| format!("- {}", printable(problem))));

    for (_, status) in responses {
        let transfers = status.transfers.iter().map(format_transfer);
        lines.extend(transfers.map(|transfer| printable(&format!("Snapshot: {} is {transfer}", name(status)))));
    }

    if width == Width::Narrow && lines.iter().any(|line| line.chars().count() > COLUMNS) {
        lines = lines.iter().map(|line| shorten(line)).collect();
        lines.push("--wide shows these lines in full.".to_owned());
    }

    let table = match width {
        Width::Narrow => narrow_table(responses).plain(),
        Width::Wide => wide_table(responses).to_string(),
    };
    format!("{}\n\n{table}", lines.join("\n"))
}

/// Fits a line into the terminal. The advice that follows a semicolon goes first.
fn shorten(line: &str) -> String {
    let kept = match line.split_once("; ") {
        Some((problem, _advice)) if line.chars().count() > COLUMNS => problem,
        _ => line,
    };
    console::truncate_str(kept, COLUMNS, "…").into_owned()
}

/// The verdict is never "healthy", because requests can fail while the members are well.
fn verdict(responses: &[(String, StatusResponse)], problems: usize) -> String {
    let count = |number: usize, noun: &str| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
    if responses.iter().all(|(_, status)| status.leader_id == 0) {
        format!("No leader: {}.", count(problems, "problem"))
    } else if problems > 0 {
        format!("Needs attention: {}.", count(problems, "problem"))
    } else {
        format!("No problems on {}. `kuorum ctl top` also checks the front-ends.", count(responses.len(), "member"))
    }
}

fn name(status: &StatusResponse) -> &str {
    status.member.as_ref().map_or("", |member| &member.name)
}

fn role(status: &StatusResponse) -> &'static str {
    match &status.member {
        Some(member) if member.learner => "learner",
        _ if status.leader_id == 0 => "no leader",
        Some(member) if member.id == status.leader_id => "leader",
        _ => "follower",
    }
}

fn narrow_table(responses: &[(String, StatusResponse)]) -> Table {
    let mut table = Table::new(["NAME", "ENDPOINT", "ROLE", "VERSION", "IN USE", "QUOTA", "REVISION", "BEHIND"]);
    for (endpoint, status) in responses {
        table.row([
            name(status).to_owned(),
            endpoint.clone(),
            role(status).to_owned(),
            status.version.clone(),
            format_bytes(status.db_in_use_bytes),
            format_bytes(status.quota_bytes),
            status.revision.to_string(),
            status.behind_entries.to_string(),
        ]);
    }
    table
}

/// Has the columns of `etcdctl endpoint status`, and kuorum's own.
fn wide_table(responses: &[(String, StatusResponse)]) -> Table {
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
    table
}

fn warnings(status: &StatusResponse) -> &[String] {
    status.diagnosis.as_ref().map_or(&[], |diagnosis| &diagnosis.warnings)
}

/// Formats a member's replication lag and its snapshot transfers in progress.
fn format_lag(status: &StatusResponse) -> String {
    let entries = (status.behind_entries > 0).then(|| format!("{} entries", status.behind_entries));
    entries
        .into_iter()
        .chain(status.transfers.iter().map(format_transfer))
        .collect::<Vec<_>>()
        .join(", ")
}

fn format_transfer(transfer: &SnapshotTransfer) -> String {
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
    use kuorum_proto::v1::Member;

    use super::*;

    /// Returns the responses of three healthy members, of which the first leads.
    fn responses() -> Vec<(String, StatusResponse)> {
        let response = |id: u64| {
            let name = format!("shop-kuorum-store-{id}");
            let endpoint = format!("https://{name}:2379");
            let status = StatusResponse {
                member: Some(Member { id, name, ..Default::default() }),
                leader_id: 1,
                version: "0.6.0".into(),
                revision: 12_345_678_901,
                db_in_use_bytes: 123_000_000,
                quota_bytes: 8_000_000_000,
                ..Default::default()
            };
            (endpoint, status)
        };
        (1..=3).map(response).collect()
    }

    fn assert_fits(report: &str) {
        assert!(report.lines().all(|line| line.chars().count() <= COLUMNS), "{report}");
    }

    #[test]
    fn a_healthy_store_has_its_verdict_first() {
        let report = report(&responses(), &Vec::new(), Width::Narrow);
        assert!(report.starts_with("No problems on 3 members."), "{report}");
        assert_eq!((report.matches(" leader ").count(), report.matches(" follower ").count()), (1, 2), "{report}");
        assert_fits(&report);
    }

    #[test]
    fn each_problem_has_one_line_which_only_the_wide_output_has_in_full() {
        let mut responses = responses();
        let (endpoint, _) = responses.pop().unwrap();
        let failures = vec![(endpoint.clone(), format!("{endpoint}: Connection refused"))];
        let long_error = format!("the disk is stalled{}", ", and so on".repeat(20));
        responses[1].1.errors.push(long_error.clone());
        for (_, status) in &mut responses {
            status.alarms.push("1:NOSPACE".into());
        }

        let narrow = report(&responses, &failures, Width::Narrow);
        let lines: Vec<&str> = narrow.lines().collect();
        assert_eq!(lines[0], "Needs attention: 3 problems.");
        assert_eq!(lines[1], "- https://shop-kuorum-store-3:2379: Connection refused");
        assert_eq!(lines[2], "- shop-kuorum-store-1: alarm NOSPACE");
        assert!(
            lines[3].starts_with("- shop-kuorum-store-2: the disk is stalled") && lines[3].ends_with('…'),
            "{narrow}"
        );
        assert_eq!(lines[4], "--wide shows these lines in full.");
        assert_fits(&narrow);

        let wide = report(&responses, &failures, Width::Wide);
        assert!(wide.contains(&format!("- shop-kuorum-store-2: {long_error}\n")), "{wide}");
    }

    #[test]
    fn only_a_line_that_is_too_long_loses_its_advice() {
        assert_eq!(shorten("it is short of CPU; raise its limit"), "it is short of CPU; raise its limit");
        assert_eq!(shorten(&format!("it is short of CPU; {}", "raise its limit ".repeat(10))), "it is short of CPU");
    }

    #[test]
    fn a_lost_quorum_is_the_verdict() {
        let mut responses = responses();
        responses.truncate(1);
        responses[0].1.leader_id = 0;
        responses[0].1.errors.push("no leader".into());

        let report = report(&responses, &Vec::new(), Width::Narrow);
        assert!(report.starts_with("No leader: 1 problem.\n- shop-kuorum-store-1: no leader\n"), "{report}");
    }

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
