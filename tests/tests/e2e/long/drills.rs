//! Incident drills. Each causes an incident on a cluster with default settings, and then reads the logs, the status
//! page and `kuorum ctl top` as an operator would. All must name the cause within a minute, and blame nothing else.
//!
//! Clients use the second front-end, and the page is that of the first.

mod clients;
mod scene;
mod servers;
mod webhooks;

use std::fs;

use anyhow::{Context, Result, ensure};
use kuorum_tests::{lock_machine, wait};
use serde_json::Value;

use self::scene::Scene;

struct Drill {
    name: &'static str,
    /// For every process of the cluster.
    env: &'static [(&'static str, &'static str)],
    /// Causes the incident, and calls [`Scene::expect`] while it lasts.
    run: fn(&Scene) -> Result<()>,
}

const fn drill(name: &'static str, run: fn(&Scene) -> Result<()>) -> Drill {
    Drill { name, env: &[], run }
}

const DRILLS: [Drill; 15] = [
    drill("list-loop", clients::list_loop),
    drill("frozen-leader", servers::frozen_leader),
    drill("healthy", clients::ordinary_load),
    drill("write-loop", clients::write_loop),
    drill("leaked-watches", clients::leaked_watches),
    drill("unauthorized", clients::unauthorized),
    drill("forbidden", clients::forbidden),
    Drill {
        env: &[("KUORUM_QUOTA_BACKEND_BYTES", "33554432")],
        ..drill("full-store", clients::filling_namespace)
    },
    drill("admission-webhook", webhooks::admission),
    drill("conversion-webhook", webhooks::conversion),
    drill("authorization-webhook", webhooks::authorization),
    drill("slow-disk", servers::slow_disk),
    drill("slow-link", servers::slow_link),
    drill("short-of-cpu", servers::short_of_cpu),
    drill("short-of-memory", servers::short_of_memory),
];
/// The first drills run with the long tests.
const SAMPLE: usize = 2;
/// Those run on shared machines, which may really be slow.
const OF_A_BUSY_MACHINE: &[&str] = &["short of CPU", "its disk is slow", "it applies entries slowly"];

/// What an operator must be told.
struct Finding<'a> {
    /// One problem or election on the page, and one in the output of the command, contain all of these.
    words: &'a [&'a str],
    /// The process whose log has a line with `logged`.
    log: &'a str,
    logged: &'a str,
    /// Every other problem contains one of these.
    consequences: &'a [&'a str],
}

impl Scene {
    /// Repeats `incident` until everything names it.
    fn expect(&self, finding: &Finding<'_>, mut incident: impl FnMut() -> Result<()>) -> Result<()> {
        let names_it = |text: &String| finding.words.iter().all(|word| text.contains(word));
        let mut last = Vec::new();
        let named = wait::until(format!("{:?}", finding.words), || {
            incident()?;
            let views = self.views()?;
            last = views.iter().flat_map(problems).collect();
            let is_logged = fs::read_to_string(self.cluster.log(finding.log))?.contains(finding.logged);
            let is_shown = views
                .iter()
                .all(|view| problems(view).iter().chain(&elections(view)).any(names_it));
            Ok((is_logged && is_shown).then_some(()))
        });
        named.with_context(|| format!("the problems are {last:#?}"))?;

        for problem in &last {
            let follows = finding
                .consequences
                .iter()
                .chain(self.tolerated)
                .any(|text| problem.contains(text));
            ensure!(names_it(problem) || follows, "something healthy is blamed: {problem}");
        }
        self.check_advice()
    }

    /// Returns what the page and the command show.
    fn views(&self) -> Result<[Value; 2]> {
        let page = serde_json::from_str(&self.cluster.admin(1).get("/ui/state")?.body)?;
        Ok([page, self.cluster.ctl(&["top", "--command-timeout=2s"])?])
    }

    /// No drill damages any data.
    fn check_advice(&self) -> Result<()> {
        let statuses = self.cluster.statuses();
        for name in self.cluster.store_names() {
            let log = fs::read_to_string(self.cluster.log(&name))?;
            let status = statuses.get(&name).map(Value::to_string).unwrap_or_default();
            let advice = log
                .lines()
                .chain([&*status])
                .find(|line| line.contains("replace") || line.contains("restore"));
            ensure!(advice.is_none(), "{name} gives the advice {advice:?}");
        }
        Ok(())
    }
}

fn problems(view: &Value) -> Vec<String> {
    let problems = view["problems"].as_array().into_iter().flatten();
    problems.filter_map(Value::as_str).map(str::to_owned).collect()
}

fn elections(view: &Value) -> Vec<String> {
    view["elections"]
        .as_array()
        .into_iter()
        .flatten()
        .map(Value::to_string)
        .collect()
}

/// Runs all drills, also after one has failed.
fn run<'a>(drills: impl Iterator<Item = &'a Drill>, tolerated: &'static [&'static str]) -> Result<()> {
    let _machine = lock_machine();
    let mut failed = Vec::new();
    for drill in drills {
        let scene = Scene::start(drill.env, tolerated)?;
        let started = std::time::Instant::now();
        match (drill.run)(&scene).and_then(|()| scene.cluster.check_logs()) {
            Ok(()) => println!("{}: passed after {:.1?}", drill.name, started.elapsed()),
            Err(error) => {
                println!("{}: {error:#}", drill.name);
                failed.push(drill.name);
            }
        }
    }
    ensure!(failed.is_empty(), "these drills have failed: {failed:?}");
    Ok(())
}

#[test]
fn a_sample_of_incidents_is_explained() -> Result<()> {
    run(DRILLS.iter().take(SAMPLE), OF_A_BUSY_MACHINE)
}

#[test]
#[ignore = "takes minutes on an idle machine; `make drills` runs it"]
fn every_incident_is_explained() -> Result<()> {
    let only = std::env::var("KUORUM_DRILLS").unwrap_or_default();
    let chosen: Vec<_> = DRILLS
        .iter()
        .filter(|drill| only.is_empty() || only.split(',').any(|name| name == drill.name))
        .collect();
    ensure!(!chosen.is_empty(), "there is no drill {only}");
    run(chosen.into_iter(), &[])
}
