//! Plays independent cases on a new cluster: breaks all, waits until each is named, repairs all, and waits for health.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use kuorum_tests::caller_id::CallerId;
use kuorum_tests::cluster::Cluster;
use kuorum_tests::hung_disk::HungDisks;
use kuorum_tests::process::signal;
use kuorum_tests::wait;
use nix::sys::signal::Signal;
use tokio::runtime::{Builder, Runtime};

use super::case::{Case, Rate, Scope};
use super::client::{Client, Connections, Workload};
use super::dependencies::{Extent, install_bystander};
use super::outage::Outage;
use super::report::Report;
use super::setup::Setup;
use crate::long::drills::verdict::{OF_A_BUSY_MACHINE, POLL_INTERVAL, Verdict, contains_any};

/// How long after the repair the verdict may still show a problem.
const RECOVERY_MAX: Duration = Duration::from_secs(120);

/// What all rounds share.
pub struct Machine {
    disks: HungDisks,
    caller_id: CallerId,
    /// Clusters start one at a time, or they would starve those that are being judged.
    starting: Mutex<()>,
}

impl Machine {
    pub fn prepare() -> Result<Self> {
        Ok(Machine {
            disks: HungDisks::build()?,
            caller_id: CallerId::build()?,
            starting: Mutex::default(),
        })
    }

    fn start_cluster(&self, members: usize) -> Result<Cluster> {
        let [(_, disk_library), (markers_variable, markers)] = self.disks.env();
        let libraries = format!("{disk_library} {}", self.caller_id.library().display());
        let env = [
            ("LD_PRELOAD", libraries.as_str()),
            (markers_variable, markers.as_str()),
            // A case's client is the only one that needs its dependency, and so decides the rate.
            ("KUORUM_CONTROLLERS", "-*"),
            ("KUORUM_DISABLE_ADMISSION_PLUGINS", "ServiceAccount"),
        ];

        let _turn = self.starting.lock().unwrap_or_else(PoisonError::into_inner);
        let cluster = Cluster::start_with_env(members, 2, &env)?;
        // No client uses the balancer, and its health checks would cost more than the cases.
        signal(cluster.pid("haproxy")?, Signal::SIGTERM)?;
        Ok(cluster)
    }
}

/// Prints the result of each case, and returns those that have failed.
pub fn play(machine: &Machine, cases: &[Case]) -> Vec<Case> {
    let mut report = Report::default();
    if let Err(error) = try_play(machine, cases, &mut report) {
        for case in cases {
            report.fail(case, &format!("the round was cut short: {error:#}"));
        }
    }

    let mut failed = Vec::new();
    for case in cases {
        report.print(case);
        if report.has_failed(case) {
            failed.push(*case);
        }
    }
    failed
}

fn try_play(machine: &Machine, cases: &[Case], report: &mut Report) -> Result<()> {
    let needs_peers = cases.iter().any(|case| case.dependency.extent == Extent::Member);
    let cluster = machine.start_cluster(if needs_peers { 3 } else { 1 })?;
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;

    let mut setup = Setup::new(&cluster, &machine.disks, &runtime);
    // Where every client is affected, a second one would raise the rate.
    let is_partial = cases.iter().all(|case| matches!(case.dependency.extent, Extent::Requests(_)));
    let bystander = is_partial.then(|| install_bystander(&setup)).transpose()?;
    let mut installed = Vec::new();
    for case in cases {
        installed.push((case.dependency.install)(&mut setup, case).with_context(|| format!("install {case}"))?);
    }
    setup.apply_flags()?;

    let mut clients = Vec::new();
    for (case, installed) in cases.iter().zip(&installed) {
        let started = start_clients(&cluster, &runtime, &installed.workload, case.rate, connections(case));
        clients.push(started.with_context(|| format!("the client of {case}"))?);
    }
    if let Some(bystander) = &bystander {
        start_clients(&cluster, &runtime, &bystander.workload, Rate::High, Connections::Kept)?;
    }

    let mut round = Round { cluster: &cluster, outages: Vec::new(), report };
    round.wait_for_first_health()?;
    for ((case, installed), clients) in cases.iter().zip(installed).zip(clients) {
        round
            .outages
            .push(Outage::begin(&cluster, *case, installed.breakable, clients)?);
    }

    let named = round.wait_until_named();
    // Also after an error, because a frozen process would not stop.
    round.outages.iter_mut().try_for_each(Outage::repair)?;
    named?;
    round.wait_for_recovery()?;
    cluster.check_logs()
}

/// An open connection would not notice a certificate or a listener that has failed.
fn connections(case: &Case) -> Connections {
    if case.rate == Rate::Low || case.dependency.extent == Extent::FrontEnd {
        Connections::New
    } else {
        Connections::Kept
    }
}

/// Starts a client of each front-end, once its requests succeed.
fn start_clients(
    cluster: &Cluster,
    runtime: &Runtime,
    workload: &Workload,
    rate: Rate,
    connections: Connections,
) -> Result<Vec<Arc<Client>>> {
    let mut clients = Vec::new();
    for number in 1..=cluster.apiservers {
        let ca = cluster.dir().join("pki/ca.crt");
        let client = Client::new(cluster.admin(number).url, ca, workload.clone(), connections)?;

        let mut last = Ok(());
        let served = wait::until("a response", || {
            last = runtime.block_on(client.send(wait::TIMEOUT));
            Ok(last.is_ok().then_some(()))
        });
        last.and(served)?;

        runtime.block_on(client.warm_up(rate))?;
        runtime.spawn(client.clone().run(rate));
        clients.push(client);
    }
    Ok(clients)
}

struct Round<'a, 'r> {
    cluster: &'a Cluster,
    outages: Vec<Outage<'a>>,
    report: &'r mut Report,
}

impl Round<'_, '_> {
    fn wait_for_first_health(&self) -> Result<()> {
        let mut problems = Vec::new();
        let healthy = wait::within(RECOVERY_MAX, "a healthy verdict before the outage", || {
            problems = Verdict::of_command(self.cluster)?.problems;
            problems.retain(|problem| !contains_any(problem, OF_A_BUSY_MACHINE));
            if !problems.is_empty() {
                thread::sleep(POLL_INTERVAL);
            }
            Ok(problems.is_empty().then_some(()))
        });
        healthy.with_context(|| format!("{problems:#?}"))
    }

    fn wait_until_named(&mut self) -> Result<()> {
        let mut unnamed: Vec<usize> = (0..self.outages.len()).collect();
        while !unnamed.is_empty() {
            thread::sleep(POLL_INTERVAL);
            let overdue: Vec<_> = self.outages.iter().map(Outage::overdue).collect();
            let verdicts = self.read_and_check_blame()?;

            unnamed.retain(|&index| {
                let outage = &self.outages[index];
                let case = &outage.truth.case;
                if verdicts.iter().all(|verdict| outage.truth.is_named_by(verdict)) {
                    self.report.note(case, &format!("named after {:.0?}", outage.age()));
                    return false;
                }
                if let Some(reason) = overdue[index] {
                    self.report.fail(case, &describe_miss(reason, outage, &verdicts));
                }
                overdue[index].is_none()
            });
        }
        Ok(())
    }

    fn wait_for_recovery(&mut self) -> Result<()> {
        let repaired = Instant::now();
        loop {
            thread::sleep(POLL_INTERVAL);
            let is_overdue = repaired.elapsed() > RECOVERY_MAX;
            let verdicts = self.read_and_check_blame()?;
            let summaries = || verdicts.iter().flat_map(Verdict::summaries);
            let lasts = |outage: &Outage<'_>| {
                !outage.clients_succeed() || summaries().any(|summary| outage.truth.explains(summary))
            };
            let has_other_problem = summaries().any(|summary| !contains_any(summary, OF_A_BUSY_MACHINE));
            if !is_overdue && (has_other_problem || self.outages.iter().any(lasts)) {
                continue;
            }

            for outage in &self.outages {
                let case = &outage.truth.case;
                if lasts(outage) {
                    self.report
                        .fail(case, &describe_miss("it lasts two minutes after the repair", outage, &verdicts));
                } else {
                    self.report
                        .note(case, &format!("healthy {:.0?} after the repair", repaired.elapsed()));
                }
            }
            return Ok(());
        }
    }

    /// Returns the verdicts of the command and the page.
    fn read_and_check_blame(&mut self) -> Result<Vec<Verdict>> {
        let mut verdicts = vec![Verdict::of_command(self.cluster)?];
        let is_page_affected = |outage: &Outage<'_>| {
            outage.truth.case.dependency.extent == Extent::FrontEnd && outage.truth.case.scope == Scope::All
        };
        if !self.outages.iter().any(is_page_affected) {
            verdicts.push(Verdict::of_page(self.cluster, 1)?);
        }

        for summary in verdicts.iter().flat_map(Verdict::summaries) {
            let is_explained = self.outages.iter().any(|outage| outage.truth.explains(summary));
            if !is_explained && !contains_any(summary, OF_A_BUSY_MACHINE) {
                self.report_blame(summary, &verdicts);
            }
        }
        Ok(verdicts)
    }

    /// Fails the case whose dependency is blamed on the wrong server, or else all that may have caused the problem.
    fn report_blame(&mut self, summary: &str, verdicts: &[Verdict]) {
        let is_anyones = self.outages.iter().any(|outage| outage.truth.names_dependency(summary));
        for outage in &self.outages {
            if !is_anyones || outage.truth.names_dependency(summary) {
                let reason = format!("something healthy is blamed: {summary}");
                self.report
                    .blame(&outage.truth.case, || describe_miss(&reason, outage, verdicts));
            }
        }
    }
}

fn describe_miss(reason: &str, outage: &Outage<'_>, verdicts: &[Verdict]) -> String {
    let mut text = format!("{reason}\n{}", outage.evidence());
    for (source, verdict) in ["ctl top", "the page"].iter().zip(verdicts) {
        text += &format!("  {source}: {:#?}\n", verdict.problems).replace("\n ", "\n   ");
    }
    text
}
