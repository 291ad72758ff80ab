//! One case while it runs: its broken dependency, its clients, and the deadlines that follow from them.

use std::fmt::Write;
use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use kuorum_tests::cluster::Cluster;

use super::case::{Case, Scope};
use super::client::Client;
use super::dependencies::{Extent, Harm};
use super::faults::Breakable;
use super::judge::Truth;
use crate::long::drills::verdict::shown_name;

/// How long clients may fail before the verdict names the cause.
const UNNAMED_MAX: Duration = Duration::from_secs(60);
const WARNINGS_SHOWN: usize = 4;

pub struct Outage<'a> {
    pub truth: Truth,
    cluster: &'a Cluster,
    breakable: Box<dyn Breakable + 'a>,
    /// The names of the affected servers' processes.
    victims: Vec<String>,
    /// One for each front-end.
    clients: Vec<Arc<Client>>,
    began: Instant,
}

impl<'a> Outage<'a> {
    /// Breaks the dependency.
    pub fn begin(
        cluster: &'a Cluster,
        case: Case,
        mut breakable: Box<dyn Breakable + 'a>,
        clients: Vec<Arc<Client>>,
    ) -> Result<Self> {
        let (servers, one) = match case.dependency.extent {
            Extent::Member => (cluster.store_names(), cluster.leader()?),
            // The first front-end serves the status page.
            Extent::FrontEnd | Extent::Requests(_) => (cluster.front_end_names(), "apiserver-2".to_owned()),
        };
        let (victims, others): (Vec<_>, Vec<_>) =
            servers.into_iter().partition(|name| case.scope == Scope::All || *name == one);
        let shown = |names: &[String]| names.iter().map(|name| shown_name(cluster, name)).collect();
        let truth = Truth { case, affected: shown(&victims), unaffected: shown(&others) };

        breakable.inject(&victims)?;
        Ok(Outage {
            truth,
            cluster,
            breakable,
            victims,
            clients,
            began: Instant::now(),
        })
    }

    pub fn repair(&mut self) -> Result<()> {
        self.breakable.repair(&self.victims)
    }

    pub fn age(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns why a verdict that is read from now on must name this outage, if it must.
    pub fn overdue(&self) -> Option<&'static str> {
        let dependency = self.truth.case.dependency;
        let failing_since = self.clients.iter().filter_map(|client| client.record().failing_since).min();
        if failing_since.is_some_and(|since| since.max(self.began).elapsed() > UNNAMED_MAX) {
            return Some("clients have failed for a minute, and it is not named");
        }

        let exposure = self.age().saturating_sub(dependency.grace);
        match dependency.harm {
            Harm::Hidden if exposure > UNNAMED_MAX => Some("it has lasted for a minute, and is not named"),
            Harm::ClientsFail if exposure > UNNAMED_MAX && failing_since.is_none() => {
                Some("no client fails, so the case tests nothing")
            }
            _ => None,
        }
    }

    pub fn clients_succeed(&self) -> bool {
        self.clients.iter().all(|client| client.record().failing_since.is_none())
    }

    /// Describes what the clients have got, and what the affected servers have logged.
    pub fn evidence(&self) -> String {
        let mut text = String::new();
        for client in &self.clients {
            let record = client.record().clone();
            let counts = format!("{} succeeded, {} failed", record.succeeded, record.failed);
            let _ = writeln!(text, "  client of {}: {counts} {}", client.url, record.last_error);
        }

        for name in &self.victims {
            let log = fs::read_to_string(self.cluster.log(name)).unwrap_or_default();
            let warnings = log.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR "));
            for line in warnings.rev().take(WARNINGS_SHOWN) {
                let _ = writeln!(text, "  {name}: {line}");
            }
        }
        text
    }
}
