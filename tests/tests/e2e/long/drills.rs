//! Incident drills. Each causes an incident on a cluster with default settings, and then reads the logs, the status
//! page and `kuorum ctl top` as an operator would. All must name the cause within a minute, and blame nothing else.
//!
//! Clients use the second front-end, and the page is that of the first. The drills here are about what is slow or
//! wasteful, or only looks so. What fails is left to the generated [`outages`].

mod clients;
mod outages;
mod quiet;
mod reviews;
mod rollout;
mod scene;
mod servers;
mod verdict;
mod webhooks;

use std::{env, fs, thread};

use anyhow::{Context, Result, ensure};
use kuorum_tests::{lock_machine, wait};
use serde_json::Value;

use self::outages::Case;
use self::scene::Scene;
use self::verdict::OF_A_BUSY_MACHINE;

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

const DRILLS: [Drill; 16] = [
    drill("list-loop", clients::list_loop),
    drill("frozen-leader", servers::frozen_leader),
    drill("healthy", clients::ordinary_load),
    drill("write-loop", clients::write_loop),
    drill("leaked-watches", clients::leaked_watches),
    drill("ordinary-errors", quiet::ordinary_errors),
    drill("rolling-restart", quiet::rolling_restart),
    Drill {
        env: &[("KUORUM_CONTROLLERS", "-*")],
        ..drill("rollout", rollout::run)
    },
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
/// So do this many outages, beside them.
const OUTAGES_SAMPLE: usize = 8;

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

/// Reads a number from the environment. The Makefile passes an empty value for none.
fn number(variable: &str) -> Result<Option<u64>> {
    let value = env::var(variable).unwrap_or_default();
    if value.is_empty() {
        return Ok(None);
    }
    value.parse().map(Some).with_context(|| format!("{variable}={value}"))
}

fn shuffled_outages() -> Result<Vec<Case>> {
    Ok(Case::shuffled(number("KUORUM_SEED")?.unwrap_or(1)))
}

#[test]
fn a_sample_of_incidents_is_explained() -> Result<()> {
    let _machine = lock_machine();
    let quick = shuffled_outages()?.into_iter().filter(Case::is_quick);
    let cases = quick.take(OUTAGES_SAMPLE).collect();
    thread::scope(|scope| {
        let outages = scope.spawn(|| outages::run(cases));
        let drills = run(DRILLS.iter().take(SAMPLE), OF_A_BUSY_MACHINE);
        outages.join().expect("the outages do not panic").and(drills)
    })
}

#[test]
#[ignore = "takes half an hour on an idle machine; `make drills` runs it"]
fn every_incident_is_explained() -> Result<()> {
    let only = env::var("KUORUM_DRILLS").unwrap_or_default();
    let mut drills: Vec<_> = DRILLS.iter().collect();
    let mut cases = shuffled_outages()?;
    if !only.is_empty() {
        drills.retain(|drill| only.split(',').any(|name| name == drill.name));
        cases.retain(|case| only.split(',').any(|pattern| case.matches(pattern)));
    }
    if let Some(count) = number("KUORUM_SAMPLE")? {
        cases.truncate(count.try_into()?);
    }
    ensure!(!drills.is_empty() || !cases.is_empty(), "there is no drill {only}");

    let _machine = lock_machine();
    let outages = outages::run(cases);
    run(drills.into_iter(), &[]).and(outages)
}
