//! Collects what is wrong with the members that `ctl status` has asked, in one sentence for each problem.

use std::collections::BTreeSet;

use kuorum_diagnostics::{certificate_problem, reload_problem};
use kuorum_proto::v1::StatusResponse;

use super::{name, warnings};
use crate::cluster::Failures;
use crate::history;

/// Returns the problems, beginning with the members that do not respond.
pub(super) fn find(responses: &[(String, StatusResponse)], failures: &Failures) -> Vec<String> {
    let mut problems: Vec<String> = failures.iter().map(|(_, error)| error.clone()).collect();
    problems.extend(history::check_same(responses).err().map(|conflict| conflict.to_string()));

    // Every member lists the alarms of all.
    let alarms: BTreeSet<&String> = responses.iter().flat_map(|(_, status)| &status.alarms).collect();
    problems.extend(alarms.into_iter().map(|alarm| describe_alarm(alarm, responses)));

    for (_, status) in responses {
        problems.extend(of_member(status).iter().map(|problem| format!("{}: {problem}", name(status))));
        problems.extend(status.clock_warnings());
    }
    problems
}

fn of_member(status: &StatusResponse) -> Vec<String> {
    let mut problems = [&status.errors, warnings(status)].concat();
    for follower in status.followers.iter().filter(|follower| !follower.error.is_empty()) {
        problems.push(format!("replication to {} is stalled: {}", follower.name, follower.error));
    }
    problems.extend(status.certificates.iter().filter_map(certificate_problem));
    problems.extend(status.failed_reloads.iter().map(|file| reload_problem(file)));
    problems
}

/// Describes an alarm of the form `ID:KIND`. The member's name is known only if that member has responded.
fn describe_alarm(alarm: &str, responses: &[(String, StatusResponse)]) -> String {
    let (id, kind) = alarm.split_once(':').unwrap_or(("", alarm));
    let mut members = responses.iter().flat_map(|(_, status)| &status.member);
    match members.find(|member| member.id.to_string() == id) {
        Some(member) => format!("{}: alarm {kind}", member.name),
        None => format!("another member: alarm {kind}"),
    }
}
