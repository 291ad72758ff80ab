//! Runs a range of seeds on all cores, and summarizes them. Each seed gets a new process, because tokio, futures and
//! the standard library keep random state that nothing can reset.

use std::ops::Range;
use std::process::{Command, Stdio};
use std::thread;

use anyhow::{Context, Result};
use parking_lot::Mutex;

use crate::report::{Check, Counts, Report};
use crate::run::Options;
use crate::sandbox;

/// Seeds between two lines of progress.
const PROGRESS_INTERVAL: u64 = 500;

struct Sweep {
    remaining: Range<u64>,
    finished: u64,
    failed: Vec<u64>,
    counts: Counts,
}

/// Returns whether all seeds passed.
pub fn run(seeds: Range<u64>, options: Options) -> Result<bool> {
    let sweep = Mutex::new(Sweep {
        remaining: seeds,
        finished: 0,
        failed: Vec::new(),
        counts: Counts::default(),
    });

    let next = || sweep.lock().remaining.next();
    let work = || -> Result<()> {
        while let Some(seed) = next() {
            let report = run_child(seed, options)?;
            sweep.lock().add(seed, options, &report);
        }
        Ok(())
    };

    thread::scope(|scope| {
        let workers: Vec<_> = (0..thread::available_parallelism()?.get()).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().expect("a worker panicked"))
    })?;

    let Sweep { finished, mut failed, counts, .. } = sweep.into_inner();
    failed.sort_unstable();
    match failed.len() {
        0 => println!("{counts}{finished} seeds passed"),
        count => println!("{counts}{count} of {finished} seeds failed: {failed:?}"),
    }
    Ok(failed.is_empty())
}

impl Sweep {
    fn add(&mut self, seed: u64, options: Options, report: &Report) {
        self.finished += 1;
        self.counts.merge(&report.counts);
        if !report.passed() {
            self.failed.push(seed);
            println!("{}", report.describe(seed, options.flags()));
        }
        if self.finished.is_multiple_of(PROGRESS_INTERVAL) {
            eprintln!("{} seeds run, {} failed", self.finished, self.failed.len());
        }
    }
}

fn run_child(seed: u64, options: Options) -> Result<Report> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--json", "--seed", &seed.to_string()]).args(options.flags());
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot start a seed")?;

    let directory = sandbox::scratch_directory(child.id());
    let output = child.wait_with_output()?;
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
        let _ = std::fs::remove_dir_all(directory);
        let message = format!("no report ({}): {}", output.status, String::from_utf8_lossy(&output.stderr));
        Report {
            violations: vec![(Check::Crash, message)],
            ..Report::default()
        }
    }))
}
