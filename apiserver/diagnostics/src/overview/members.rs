//! The problems that the statuses of the members show.

use std::collections::BTreeMap;

use kuorum_cache::MemberState;
use kuorum_certificates::expiry::is_due;
use kuorum_platform::problems::{Kind, Problem};
use kuorum_proto::clock::wall_clock_ms;
use kuorum_proto::v1::{BackupStatus, CertificateExpiry, StatusResponse};

const DAY_SECONDS: i64 = 24 * 60 * 60;
/// The lag of a backup that needs attention, as in `deploy/monitoring/rules.yaml`.
const BACKUP_LAG_MAX_MS: u64 = 60_000;

pub fn problems(members: &[MemberState]) -> Vec<Problem> {
    let statuses = || members.iter().flat_map(|member| &member.status);
    let mut problems = Vec::new();
    if statuses().next().is_some() && statuses().all(|status| status.leader_id == 0) {
        let detail = format!("{} of its {} members respond", statuses().count(), members.len());
        problems.push(
            Problem::new(Kind::Store, "the store has no leader, so all writes fail")
                .detail(detail)
                .detail("it needs a quorum of them, so start the missing ones"),
        );
    }

    for MemberState { name, status, .. } in members {
        let own = match status {
            Ok(status) => own_problems(status, members),
            Err(error) => vec![Problem::from_text(Kind::Store, error)],
        };
        problems.extend(own.into_iter().map(|problem| problem.of(name)));
    }

    let of_servers = statuses().flat_map(StatusResponse::clock_warnings);
    problems.extend(of_servers.map(|text| Problem::new(Kind::Configuration, text)));
    let of_backups = backups(members).into_iter().filter_map(|backup| backup_problem(&backup));
    problems.extend(of_backups.map(|text| Problem::new(Kind::Store, text)));
    problems
}

fn own_problems(status: &StatusResponse, members: &[MemberState]) -> Vec<Problem> {
    // A follower that does not respond has a problem of its own.
    let is_down = |name: &str| members.iter().any(|member| member.name == name && member.status.is_err());
    let stalled = status
        .followers
        .iter()
        .filter(|follower| !follower.error.is_empty() && !is_down(&follower.name));
    let mut errors = alarms_and_errors(status);
    errors.extend(stalled.map(|follower| format!("replication to {} is stalled: {}", follower.name, follower.error)));

    let mut settings = Vec::from_iter(status.certificates.iter().filter_map(certificate_problem));
    settings.extend(status.failed_reloads.iter().map(|file| reload_problem(file)));

    let slowness = status
        .diagnosis
        .iter()
        .flat_map(|diagnosis| diagnosis.warnings.clone())
        .collect();
    [(Kind::Store, errors), (Kind::Configuration, settings), (Kind::Slowness, slowness)]
        .into_iter()
        .flat_map(|(kind, texts)| texts.into_iter().map(move |text| Problem::from_text(kind, &text)))
        .collect()
}

/// Returns what makes a member unhealthy.
pub fn alarms_and_errors(status: &StatusResponse) -> Vec<String> {
    let own_prefix = format!("{}:", status.member.as_ref().map_or(0, |member| member.id));
    let alarms = status.alarms.iter().filter_map(|alarm| alarm.strip_prefix(&own_prefix));
    alarms
        .map(|alarm| format!("alarm {alarm}"))
        .chain(status.errors.iter().cloned())
        .collect()
}

pub fn certificate_problem(expiry: &CertificateExpiry) -> Option<String> {
    let seconds_left = expiry.not_after.saturating_sub((wall_clock_ms() / 1000) as i64);
    if !is_due(seconds_left, expiry.lifetime_seconds) {
        return None;
    }

    let when = match seconds_left.div_euclid(DAY_SECONDS) {
        ..0 => "has expired".to_owned(),
        0 | 1 => "expires within 2 days".to_owned(),
        days => format!("expires in {days} days"),
    };
    Some(format!("the {} certificate {when}", expiry.name))
}

pub fn reload_problem(file: &str) -> String {
    format!("{file} failed to reload; the log has the reason")
}

/// Lists the continuous backups. Former leaders have outdated reports, so the lowest lag counts.
pub fn backups(members: &[MemberState]) -> Vec<BackupStatus> {
    let statuses = members.iter().flat_map(|member| &member.status);
    let mut by_name = BTreeMap::new();
    for backup in statuses.flat_map(|status| &status.backups) {
        let merged = by_name.entry(&backup.name).or_insert_with(|| backup.clone());
        merged.lag_ms = merged.lag_ms.min(backup.lag_ms);
        merged.connected |= backup.connected;
    }
    by_name.into_values().collect()
}

pub fn backup_problem(backup: &BackupStatus) -> Option<String> {
    if backup.lag_ms <= BACKUP_LAG_MAX_MS {
        return None;
    }
    let connection = if backup.connected { "" } else { ", and not connected" };
    Some(format!("backup {} is {} s behind{connection}", backup.name, backup.lag_ms / 1000))
}
