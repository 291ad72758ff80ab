//! Adds up what all members and front-ends of a cluster report.

pub mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_cache::MemberState;
use kuorum_proto::v1::{AccountWindow, Diagnosis, Election, FrontEndReport};
use kuorum_proto::{Prefix, REPORT_LIFETIME};
use kuorum_schema::{Value, json};
use prost::bytes::Bytes;
use prost::{DecodeError, Message};

use crate::cost::{self, Dimension};
use crate::findings::{StoreSpace, client_problems};
use crate::table::{Client, Table};
use crate::{TICK, TICKS_PER_MINUTE};

/// A front-end whose last report is older has missed two.
const REPORT_AGE_MAX: Duration = TICK.saturating_mul(3);
/// The leader is unstable if this many elections fall within [`UNSTABLE_PERIOD`]. A rolling restart causes fewer.
const UNSTABLE_ELECTIONS: usize = 5;
const UNSTABLE_PERIOD: Duration = Duration::from_secs(120);

/// The period that costs are shown for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Window {
    Minute,
    FiveMinutes,
}

impl Window {
    pub(crate) fn ticks(self) -> usize {
        match self {
            Window::Minute => TICKS_PER_MINUTE,
            Window::FiveMinutes => 5 * TICKS_PER_MINUTE,
        }
    }
}

/// The costs of one or all front-ends in a [`Window`].
#[derive(Default)]
pub struct Costs {
    pub duration: Duration,
    pub table: Table,
}

impl Costs {
    /// Returns an encoded [`AccountWindow`].
    pub fn to_wire(&self) -> Bytes {
        let window = AccountWindow {
            duration_ms: self.duration.as_millis() as u64,
            accounts: self.table.to_wire(),
        };
        window.encode_to_vec().into()
    }

    fn add(&mut self, encoded: &[u8]) -> Result<(), DecodeError> {
        let window = AccountWindow::decode(encoded)?;
        self.duration = self.duration.max(Duration::from_millis(window.duration_ms));
        self.table.merge_wire(&window.accounts);
        Ok(())
    }
}

/// The state of one cluster. Its text comes from clients and other servers, and must be escaped for a terminal.
#[derive(Default)]
pub struct Overview {
    /// What is wrong with members and front-ends.
    pub server_problems: Vec<String>,
    /// These name users, and are for administrators only.
    pub client_problems: Vec<String>,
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
    pub fn new(members: &[MemberState], prefix: &Prefix, own: Option<&FrontEndReport>) -> Self {
        let mut overview = Overview {
            server_problems: members::problems(members, prefix),
            elections: elections(members),
            ..Overview::default()
        };
        overview.server_problems.extend(unstable_leadership(&overview.elections));

        let reports = diagnoses(members).flat_map(|diagnosis| &diagnosis.reports);
        for report in newest_reports(own.into_iter().chain(reports)) {
            overview.add(report);
        }

        let problems = client_problems(&overview.minute.table, &overview.five_minutes.table, store_space(members));
        overview.client_problems = problems.iter().map(ToString::to_string).collect();
        overview
    }

    fn add(&mut self, report: &FrontEndReport) {
        self.reporters.insert(report.id.clone());
        let address = &report.address;
        let age = Duration::from_millis(report.age_ms);
        if report.stopped {
            return;
        }
        if age > REPORT_AGE_MAX {
            self.server_problems.push(silence_problem(address, age));
            return;
        }

        let problems = report.problems.iter().map(|problem| format!("front-end {address}: {problem}"));
        self.server_problems.extend(problems);
        self.front_ends.push(address.clone());

        let added = self.minute.add(&report.last_minute);
        if let Err(error) = added.and_then(|()| self.five_minutes.add(&report.last_five_minutes)) {
            self.server_problems
                .push(format!("front-end {address}: its report is invalid: {error}"));
        }
    }

    /// Adds a front-end that has stopped renewing its Lease. Its last report is lost if its member has failed with it.
    pub fn add_silent(&mut self, id: &str, address: &str, silence: Duration) {
        if !self.reporters.contains(id) && silence < REPORT_LIFETIME {
            self.server_problems.push(silence_problem(address, silence));
        }
    }

    pub fn costs(&self, window: Window) -> &Costs {
        match window {
            Window::Minute => &self.minute,
            Window::FiveMinutes => &self.five_minutes,
        }
    }

    pub fn problems(&self) -> impl Iterator<Item = &String> {
        self.server_problems.iter().chain(&self.client_problems)
    }

    /// Returns everything, with at most `limit` clients.
    pub fn to_json(&self, window: Window, by: Dimension, limit: usize) -> Value {
        let mut json = self.clients_json(window, by, limit);
        json["problems"] = self.problems().cloned().collect();
        json["elections"] = self.elections_json();
        json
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

fn silence_problem(address: &str, silence: Duration) -> String {
    let seconds = silence.as_secs();
    format!("front-end {address}: it has not reported for {seconds} s, so it is down or cannot reach the store")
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

fn unstable_leadership(elections: &[Election]) -> Option<String> {
    let is_recent = |election: &&Election| Duration::from_millis(election.age_ms) < UNSTABLE_PERIOD;
    let count = elections.iter().filter(is_recent).count();
    (count >= UNSTABLE_ELECTIONS).then(|| format!("the store has held {count} elections in the last two minutes"))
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
