//! Ordinary work that looks like trouble. No verdict may show a problem at any time.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::load::Load;
use kuorum_tests::wait;
use serde_json::json;
use tokio::runtime::Runtime;

use super::scene::{CONFIG_MAPS, Scene, finish};
use super::verdict::{OF_A_BUSY_MACHINE, POLL_INTERVAL, Verdict, contains_any, shown_name};

/// Failures become a problem only when they last, so the verdict is watched for this long after the work.
const AFTERMATH: Duration = Duration::from_secs(45);
/// A server that has started again may be named until its next reports have arrived.
const REPORT_DELAY: Duration = Duration::from_secs(15);

/// Reads the verdicts again and again while some work is done.
pub struct Observer<'a> {
    cluster: &'a Cluster,
    /// The server that is down on purpose. It does not change while a verdict is read.
    down: Mutex<Option<String>>,
}

impl Observer<'_> {
    pub fn observe(cluster: &Cluster, work: impl FnOnce(&Observer<'_>) -> Result<()> + Send) -> Result<()> {
        let observer = Observer { cluster, down: Mutex::default() };
        thread::scope(|scope| {
            let working = scope.spawn(|| work(&observer));
            while !working.is_finished() {
                observer.check()?;
            }
            working.join().expect("the work does not panic")
        })?;

        let ended = Instant::now();
        while ended.elapsed() < AFTERMATH {
            observer.check().context("after the work")?;
        }
        Ok(())
    }

    fn down(&self) -> MutexGuard<'_, Option<String>> {
        self.down.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check(&self) -> Result<()> {
        thread::sleep(POLL_INTERVAL);
        let down = self.down();
        let excused = down.as_ref().map(|server| shown_name(self.cluster, server));
        let mut problems = self.problems(down.as_deref())?;
        problems.retain(|problem| excused.as_ref().is_none_or(|server| !problem.contains(server)));
        ensure!(problems.is_empty(), "nothing is wrong, but the problems are {problems:#?}");
        Ok(())
    }

    fn problems(&self, down: Option<&str>) -> Result<Vec<String>> {
        let front_end = if down == Some("apiserver-1") { 2 } else { 1 };
        let verdicts = [Verdict::of_command(self.cluster)?, Verdict::of_page(self.cluster, front_end)?];
        let problems = verdicts.into_iter().flat_map(|verdict| verdict.problems);
        Ok(problems.filter(|problem| !contains_any(problem, OF_A_BUSY_MACHINE)).collect())
    }

    fn restart(&self, server: &str) -> Result<()> {
        *self.down() = Some(server.to_owned());
        self.cluster.terminate(server, || Ok(()))?.start()?;

        let mut problems = Vec::new();
        let healthy = wait::within(REPORT_DELAY, format!("health after the restart of {server}"), || {
            problems = self.problems(None)?;
            Ok(problems.is_empty().then_some(()))
        });
        *self.down() = None;
        healthy.with_context(|| format!("the problems are {problems:#?}"))
    }
}

pub fn rolling_restart(scene: &Scene) -> Result<()> {
    let cluster = &scene.cluster;
    let runtime = Runtime::new()?;
    let load = runtime.block_on(Load::start(&[cluster.kubeconfig_of(1), cluster.kubeconfig_of(2)], 2))?;
    Observer::observe(cluster, |observer| {
        for server in cluster.store_names().into_iter().chain(cluster.front_end_names()) {
            observer.restart(&server)?;
        }
        runtime.block_on(load.finish()).map(drop)
    })
}

/// An operator that waits for an object, creates what exists already, and probes for a permission that it can do
/// without. Most of its requests get 404 or 409.
pub fn ordinary_errors(scene: &Scene) -> Result<()> {
    let existing = json!({"metadata": {"name": "state"}}).to_string();
    let outdated = json!({"metadata": {"name": "state", "resourceVersion": "1"}}).to_string();
    let send = |method: &str, path: &str, body: &str| {
        let mut curl = scene.client(&format!("{path}?n=[1-5]"));
        finish(curl.args(["--request", method, "--header", "Content-Type: application/json", "--data", body]))
    };

    Observer::observe(&scene.cluster, |_| {
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(75) {
            finish(&mut scene.client(&format!("{CONFIG_MAPS}/missing?n=[1-5]")))?;
            send("POST", CONFIG_MAPS, &existing)?;
            send("PUT", &format!("{CONFIG_MAPS}/state"), &outdated)?;
            finish(&mut scene.client(&format!("{CONFIG_MAPS}/state?n=[1-5]")))?;
            finish(&mut scene.client("/api/v1/namespaces/kube-system/configmaps/optional-settings"))?;
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    })
}
