//! Adds up what all members and front-ends of a cluster report.

mod front_ends;
pub mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_cache::MemberState;
use kuorum_platform::problems::{Kind, Problem, Severity};
use kuorum_proto::REPORT_LIFETIME;
use kuorum_proto::v1::{AccountWindow, Diagnosis, Election, FrontEndReport};
use kuorum_schema::{Value, json};
use prost::Message;

use crate::TICK;
use crate::clients::{StoreSpace, client_problems};
use crate::cost::{self, Dimension};
use crate::report::Assessment;
use crate::table::Client;
use crate::window::{Costs, Window};
use front_ends::FrontEnd;

/// A front-end whose last report is older has missed two.
const REPORT_AGE_MAX: Duration = TICK.saturating_mul(3);
/// The leader is unstable if this many elections fall within [`UNSTABLE_PERIOD`]. A rolling restart causes fewer.
const UNSTABLE_ELECTIONS: usize = 5;
const UNSTABLE_PERIOD: Duration = Duration::from_secs(120);

/// The number of problems of each kind, after its name.
pub type ProblemCounts = [(&'static str, usize); Kind::ALL.len()];

/// The state of one cluster. Its text comes from clients and other servers, and must be escaped for a terminal.
#[derive(Default)]
pub struct Overview {
    findings: Vec<Problem>,
    /// The newest first.
    pub elections: Vec<Election>,
    /// The addresses of the front-ends whose costs are included.
    pub front_ends: Vec<String>,
    /// The IDs of all front-ends that have left a report.
    reporters: BTreeSet<String>,
    minute: Costs,
    five_minutes: Costs,
}

impl Overview {
    /// `own` is the report of a front-end that asks, which is newer than the one that a member has.
    pub fn new(members: &[MemberState], own: Option<&FrontEndReport>) -> Self {
        let mut overview = Overview {
            findings: members::problems(members),
            elections: elections(members),
            ..Overview::default()
        };
        overview.findings.extend(unstable_leadership(&overview.elections));

        let reports = diagnoses(members).flat_map(|diagnosis| &diagnosis.reports);
        let reports = newest_reports(own.into_iter().chain(reports));
        let front_ends = Vec::from_iter(reports.into_iter().filter_map(|report| overview.add_report(report)));
        overview.findings.extend(front_ends::problems(&front_ends));
        overview.front_ends = front_ends.into_iter().map(|front_end| front_end.address).collect();

        let of_clients = client_problems(&overview.minute.table, &overview.five_minutes.table, store_space(members));
        overview.findings.extend(of_clients);
        overview.findings.sort_by_key(|finding| finding.kind);
        overview
    }

    /// Adds the costs of a front-end, and returns it if it runs.
    fn add_report(&mut self, report: &FrontEndReport) -> Option<FrontEnd> {
        self.reporters.insert(report.id.clone());
        let address = report.address.clone();
        let age = Duration::from_millis(report.age_ms);
        if report.stopped {
            return None;
        }
        if age > REPORT_AGE_MAX {
            let assessment = AccountWindow::decode(&*report.last_minute)
                .ok()
                .and_then(|window| window.assessment);
            self.findings
                .push(silence_problem(&address, &assessment.unwrap_or_default().host, age));
            return None;
        }

        let added = self.five_minutes.add(&report.last_five_minutes);
        let assessment = match added.and_then(|_| self.minute.add(&report.last_minute)) {
            Ok(minute) => Assessment::from_wire(minute.assessment, &report.problems),
            Err(error) => Assessment {
                problems: vec![Problem::new(Kind::Unforeseen, "its report is invalid").detail(error.to_string())],
                ..Assessment::default()
            },
        };
        Some(FrontEnd { address, assessment })
    }

    /// Adds a front-end that has stopped renewing its Lease. Its last report is lost if its member has failed with it.
    pub fn add_silent(&mut self, id: &str, address: &str, host: &str, silence: Duration) {
        if !self.reporters.contains(id) && silence < REPORT_LIFETIME {
            self.findings.push(silence_problem(address, host, silence));
        }
    }

    /// Whether any front-end has left a report, however old.
    pub fn has_reports(&self) -> bool {
        !self.reporters.is_empty()
    }

    pub fn add(&mut self, problem: Problem) {
        self.findings.push(problem);
    }

    /// Leaves out what names clients or quotes their requests, for a viewer who may not know them. The verdict stays
    /// the same.
    pub fn conceal_clients(&mut self, substitute: &str) {
        let concealed = self.problems().find(|problem| problem.names_clients);
        let substitute = concealed.map(|problem| Problem::new(problem.kind, substitute).severity(problem.severity));
        self.findings.retain(|finding| !finding.names_clients);
        self.findings.extend(substitute);

        // A dependency's last error is its own text, which may quote a request.
        for finding in self.findings.iter_mut().filter(|finding| finding.kind == Kind::Dependency) {
            finding.details.clear();
        }
    }

    pub fn costs(&self, window: Window) -> &Costs {
        match window {
            Window::Minute => &self.minute,
            Window::FiveMinutes => &self.five_minutes,
        }
    }

    /// Returns what makes the cluster unhealthy.
    pub fn problems(&self) -> impl Iterator<Item = &Problem> {
        let severity = self.severity_of_problems();
        self.findings.iter().filter(move |finding| finding.severity == severity)
    }

    pub fn notes(&self) -> impl Iterator<Item = &Problem> {
        let severity = self.severity_of_problems();
        self.findings.iter().filter(move |finding| finding.severity < severity)
    }

    pub fn problem_counts(&self) -> ProblemCounts {
        let count = |kind: Kind| (kind.name(), self.problems().filter(|problem| problem.kind == kind).count());
        Kind::ALL.map(count)
    }

    fn severity_of_problems(&self) -> Severity {
        self.findings
            .iter()
            .map(|finding| finding.severity)
            .fold(Severity::Symptom, Ord::max)
    }

    /// Returns everything, with at most `limit` clients.
    pub fn to_json(&self, window: Window, by: Dimension, limit: usize) -> Value {
        let mut json = self.clients_json(window, by, limit);
        json["problems"] = self.problems_json();
        json["findings"] = self.findings_json();
        json["elections"] = self.elections_json();
        json
    }

    pub fn problems_json(&self) -> Value {
        self.problems().map(Problem::to_string).collect()
    }

    /// Returns the problems, and then the notes, each in its parts.
    pub fn findings_json(&self) -> Value {
        let entry = |finding: &Problem, is_problem: bool| {
            json!({
                "kind": finding.kind.name(),
                "isProblem": is_problem,
                "summary": finding.subject,
                "details": finding.details.iter().cloned().collect::<Value>(),
            })
        };
        let problems = self.problems().map(|problem| entry(problem, true));
        problems.chain(self.notes().map(|note| entry(note, false))).collect()
    }

    /// Returns the first `limit` clients, and what their costs cover.
    pub fn clients_json(&self, window: Window, by: Dimension, limit: usize) -> Value {
        let costs = self.costs(window);
        json!({
            "frontEnds": self.front_ends.iter().cloned().collect::<Value>(),
            "windowSeconds": costs.duration.as_secs_f64(),
            "clients": costs.table.clients(by).iter().take(limit).map(client_json).collect::<Value>(),
        })
    }

    pub fn elections_json(&self) -> Value {
        let entry = |election: &Election| {
            json!({
                "term": election.term,
                "leader": election.leader,
                "previousLeader": election.previous_leader,
                "cause": election.cause,
                "secondsAgo": election.age_ms / 1000,
            })
        };
        self.elections.iter().map(entry).collect()
    }
}

fn silence_problem(address: &str, host: &str, silence: Duration) -> Problem {
    Problem::new(Kind::Component, "it is down or cannot reach the store")
        .detail(format!("it has not reported for {} s", silence.as_secs()))
        .of(&format!("front-end {}", front_ends::name(address, host)))
}

fn client_json(client: &Client<'_>) -> Value {
    let rows = client
        .rows
        .iter()
        .map(|(key, cost)| json!({"verb": key.verb, "resource": key.resource, "cost": cost::to_json(cost)}));
    json!({
        "user": client.user,
        "userAgent": client.user_agent,
        "cost": cost::to_json(&client.total),
        "byRequest": rows.collect::<Value>(),
    })
}

fn diagnoses(members: &[MemberState]) -> impl Iterator<Item = &Diagnosis> {
    members
        .iter()
        .filter_map(|member| member.status.as_ref().ok()?.diagnosis.as_ref())
}

/// A front-end that has changed its member has left an older report with the previous one.
fn newest_reports<'a>(reports: impl Iterator<Item = &'a FrontEndReport>) -> Vec<&'a FrontEndReport> {
    let mut newest: Vec<_> = reports.collect();
    newest.sort_by_key(|report| (&report.id, report.age_ms));
    newest.dedup_by_key(|report| report.id.clone());
    newest.sort_by_key(|report| &report.address);
    newest
}

/// Several members have seen an election. The winner knows its cause best.
fn elections(members: &[MemberState]) -> Vec<Election> {
    let mut by_term = BTreeMap::new();
    for member in members {
        for election in diagnoses(std::slice::from_ref(member)).flat_map(|diagnosis| &diagnosis.elections) {
            if election.leader == member.name || !by_term.contains_key(&election.term) {
                by_term.insert(election.term, election.clone());
            }
        }
    }
    by_term.into_values().rev().collect()
}

fn unstable_leadership(elections: &[Election]) -> Option<Problem> {
    let is_recent = |election: &&Election| Duration::from_millis(election.age_ms) < UNSTABLE_PERIOD;
    let count = elections.iter().filter(is_recent).count();
    let subject = || format!("the store has held {count} elections in the last two minutes");
    (count >= UNSTABLE_ELECTIONS).then(|| Problem::new(Kind::Store, subject()))
}

fn store_space(members: &[MemberState]) -> StoreSpace {
    let statuses = members.iter().flat_map(|member| &member.status);
    match statuses.max_by_key(|status| status.applied_index) {
        Some(status) => StoreSpace {
            used_bytes: status.db_in_use_bytes,
            quota_bytes: status.quota_bytes,
        },
        None => StoreSpace::default(),
    }
}

#[cfg(test)]
mod tests;
