//! `make torture`: injects faults into a cluster of real processes for a given duration and reports violations.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::builder::PossibleValuesParser;
use clap::{Parser, ValueEnum};
use kuorum_tests::torture::cluster::ClusterSize;
use kuorum_tests::torture::load::{LoadSize, Workload};
use kuorum_tests::torture::recorder::Recorder;
use kuorum_tests::torture::{Settings, defects, faults, report, run, upgrade, with_sandbox};

/// Most defects are visible to clients only in some interleavings of their requests, which one short run can lack.
const DEFECT_RUNS_MAX: usize = 3;

/// Injects faults into a cluster under load, and checks its consistency guarantees
#[derive(Parser)]
struct Arguments {
    /// Seed of the run; random by default
    #[arg(long, env = "SEED")]
    seed: Option<u64>,
    /// Seconds during which faults are injected
    #[arg(long, env = "DURATION", default_value_t = 300)]
    duration: u64,
    /// Stop after this many steps of the plan, even if time is left
    #[arg(long, env = "STEPS")]
    steps: Option<usize>,
    /// Stop after this many checked operations, even if time is left
    #[arg(long, env = "OPERATIONS", conflicts_with_all = ["defects", "defect", "upgrade_from"])]
    operations: Option<u64>,
    /// Keep the members' data in this directory instead of in memory; skips `full disk` and `power loss`
    #[arg(long, value_name = "DIR", conflicts_with_all = ["defects", "defect", "upgrade_from"])]
    disk: Option<PathBuf>,
    /// Also write the summary to this file, as JSON
    #[arg(long, value_name = "FILE", conflicts_with_all = ["defects", "defect"])]
    json: Option<PathBuf>,
    /// Number of store members; by default three or five, depending on the seed
    #[arg(long, env = "MEMBERS", value_parser = clap::value_parser!(u8).range(3..=9))]
    members: Option<u8>,
    /// Number of front-ends
    #[arg(long, env = "FRONT_ENDS", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=9))]
    front_ends: u8,
    /// Clients that write and read, each with one request at a time
    #[arg(long, env = "WORKERS", default_value_t = 24)]
    workers: usize,
    /// What runs beside the registers; by default all, or none with --mixed-with
    #[arg(long, env = "WORKLOADS", value_delimiter = ',', conflicts_with_all = ["defects", "defect", "upgrade_from"])]
    workloads: Vec<Workload>,
    /// Maximum duration of a fault, in seconds
    #[arg(long, env = "HOLD", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=600))]
    hold: u64,
    /// Duration of the faults under which progress is checked, in seconds; the checks' bounds are 15 and 20
    #[arg(long, env = "LASTING", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=600))]
    lasting: u64,
    /// Run every other member and front-end with this binary of the previous release
    #[arg(long, value_name = "FILE", conflicts_with_all = ["defects", "defect", "upgrade_from"])]
    mixed_with: Option<PathBuf>,
    /// Fault kinds to skip
    #[arg(long, env = "SKIP", value_delimiter = ',', value_parser = PossibleValuesParser::new(faults::KINDS))]
    skip: Vec<String>,
    /// Inject only these fault kinds
    #[arg(long, env = "ONLY", value_delimiter = ',', value_parser = PossibleValuesParser::new(faults::KINDS))]
    only: Vec<String>,
    /// Plant every known defect instead, each in a cluster of its own, and fail unless each is found
    #[arg(long)]
    defects: bool,
    /// Plant these defects only; `none` plants nothing, and nothing may be found
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(defects::ALL.map(|(name, ..)| name)))]
    defect: Vec<String>,
    /// Test an upgrade from this binary of the previous release, and a rollback, instead
    #[arg(long, value_name = "FILE", conflicts_with_all = ["defects", "defect"])]
    upgrade_from: Option<PathBuf>,
}

fn main() -> ExitCode {
    match start() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn start() -> Result<()> {
    let arguments = Arguments::parse();
    if arguments.defects {
        return check_each_defect(&defects::ALL.map(|(name, ..)| name));
    }

    // Choose the seed before entering the namespaces, because this program re-executes itself inside them.
    let seed = arguments.seed.unwrap_or_else(|| rand::random_range(0..1_000_000));
    let variables = [("SEED", seed.to_string())];
    if let Some(previous) = &arguments.upgrade_from {
        return with_sandbox(&variables, || check_upgrade(&arguments, previous, seed));
    }

    match &arguments.defect[..] {
        [] => with_sandbox(&variables, || torture(&arguments, seed)),
        [name] => with_sandbox(&variables, || check_defect(name, seed)),
        names => check_each_defect(&names.iter().map(String::as_str).collect::<Vec<_>>()),
    }
}

fn torture(arguments: &Arguments, seed: u64) -> Result<()> {
    let members = arguments.members.unwrap_or(if seed.is_multiple_of(3) { 5 } else { 3 });
    println!("seed {seed}, {} s, {members} members, {} front-ends", arguments.duration, arguments.front_ends);
    let settings = Settings {
        seed,
        duration: Duration::from_secs(arguments.duration),
        steps_max: arguments.steps.unwrap_or(usize::MAX),
        operations_max: arguments.operations.unwrap_or(u64::MAX),
        disk: arguments.disk.clone(),
        cluster_size: ClusterSize { members, front_ends: arguments.front_ends },
        load_size: LoadSize { workers: arguments.workers, watchers: 4 },
        workloads: workloads(arguments),
        hold_max: Duration::from_secs(arguments.hold),
        lasting: Duration::from_secs(arguments.lasting),
        previous: arguments.mixed_with.clone(),
        skipped: skipped_faults(arguments),
    };
    let recorder = run(&settings)?;
    report_run(arguments, seed, &recorder)
}

fn check_upgrade(arguments: &Arguments, previous: &Path, seed: u64) -> Result<()> {
    let recorder = upgrade::run(previous, LoadSize { workers: arguments.workers, watchers: 4 }, seed)?;
    report_run(arguments, seed, &recorder)
}

/// Prints the summary, and fails if there are violations.
fn report_run(arguments: &Arguments, seed: u64, recorder: &Recorder) -> Result<()> {
    println!("\n{}", report::summary(seed, recorder));
    if let Some(path) = &arguments.json {
        let summary = report::to_json(seed, recorder).to_string();
        std::fs::write(path, summary).with_context(|| format!("write {}", path.display()))?;
    }
    ensure!(recorder.violations().is_empty(), "{} violations, with seed {seed}", recorder.violations().len());
    Ok(())
}

/// The previous release need not pass workloads that are newer than it.
fn workloads(arguments: &Arguments) -> Vec<Workload> {
    if arguments.workloads.is_empty() && arguments.mixed_with.is_none() {
        return Workload::value_variants().to_vec();
    }
    arguments.workloads.clone()
}

/// Returns the fault kinds to skip.
fn skipped_faults(arguments: &Arguments) -> Vec<String> {
    let Arguments { only, skip, .. } = arguments;
    let kinds = faults::KINDS.map(str::to_owned).into_iter();
    kinds
        .filter(|kind| skip.contains(kind) || !(only.is_empty() || only.contains(kind)))
        .collect()
}

fn check_each_defect(names: &[&str]) -> Result<()> {
    let mut missed = Vec::new();
    for name in names {
        if !passes_defect_check(name)? {
            missed.push(*name);
        }
    }

    ensure!(missed.is_empty(), "defect checks failed: {}", missed.join(", "));
    println!("all planted defects were detected");
    Ok(())
}

/// Checks a defect in a process of its own, because a cluster needs the whole sandbox.
fn passes_defect_check(name: &str) -> Result<bool> {
    // A violation without a defect is a real one, and must not be hidden by another run.
    let runs = if name == "none" { 1 } else { DEFECT_RUNS_MAX };
    for run in 1..=runs {
        let started = Instant::now();
        let output = Command::new(std::env::current_exe()?).args(["--defect", name]).output()?;
        let seconds = started.elapsed().as_secs_f64();
        if output.status.success() {
            println!("{name}: ok, {seconds:.1} s");
            return Ok(true);
        }

        println!("{name}: FAILED in run {run} of {runs}, {seconds:.1} s");
        println!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    }
    Ok(false)
}

fn check_defect(name: &str, seed: u64) -> Result<()> {
    let known = defects::ALL.into_iter().find(|(known, ..)| *known == name);
    let (_, defect, expected) = known.context("no such defect")?;
    let findings = defects::plant(defect, expected, seed)?;
    if name == "none" {
        ensure!(findings.is_empty(), "nothing was planted, and {} violations were found", findings.len());
        return Ok(());
    }

    let detected = findings.iter().any(|finding| finding.contains(expected));
    ensure!(detected, "{name} was planted, and {expected:?} is not among {} findings", findings.len());
    Ok(())
}
