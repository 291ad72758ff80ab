//! The torture suite: runs a workload against a cluster of real processes, injects faults chosen by a seed, and checks
//! the consistency guarantees.
//!
//! - [`linearizability`], [`register`], [`timeline`]: the correctness models and their checkers, without I/O.
//! - [`load`]: workers that use the cluster and record the responses.
//! - [`faults`], [`inject`], [`membership`], [`disasters`], [`disks`]: the fault plan and its injection.
//! - [`cluster`], [`network`], [`relay`], [`clock`], [`sandbox`]: the processes, their virtual hosts and their cleanup.
//! - [`backup`]: a continuous backup that runs throughout, and whose restores must match the model.
//! - [`defects`]: deliberate bugs, each of which the checks must detect.
//! - [`upgrade`]: an upgrade and a rollback under the same workload and checks.

pub mod api;
pub mod backup;
pub mod clock;
pub mod cluster;
pub mod defects;
pub mod disasters;
pub mod disks;
pub mod failover;
pub mod faults;
pub mod history;
pub mod inject;
pub mod kinds;
pub mod load;
pub mod membership;
pub mod network;
pub mod recorder;
pub mod relay;
pub mod report;
pub mod sandbox;
pub mod upgrade;

pub use kuorum_checker::{linearizability, register, timeline};

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use api::Api;
use backup::Backup;
use cluster::{Cluster, ClusterSize};
use disasters::IdleCluster;
use faults::{Fault, FaultPlan, FaultStep, PlanLimits};
use inject::{Injector, RECOVERY_TIMEOUT};
use load::{Contents, Load, LoadSize};
use recorder::{Counter, Recorder};

/// The settings of one run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Determines the faults and the workload's choices.
    pub seed: u64,
    /// New faults start until this much time has elapsed.
    pub duration: Duration,
    /// The maximum number of steps.
    pub steps_max: usize,
    /// No new fault starts once this many operations have been checked.
    pub operations_max: u64,
    /// A directory on a real disk for the members' data, which is otherwise in memory.
    pub disk: Option<PathBuf>,
    /// The size of the cluster.
    pub cluster_size: ClusterSize,
    /// The size of the workload.
    pub load_size: LoadSize,
    /// The maximum duration of a fault.
    pub hold_max: Duration,
    /// The fault kinds to skip.
    pub skipped: Vec<String>,
}

/// The extra time allowed for the last fault, recovery and the final checks. A run that exceeds it is considered hung.
const OVERTIME: Duration = Duration::from_secs(300);
/// Covers the longest fault plus its recovery.
const RETRY_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_DELAY: Duration = Duration::from_millis(200);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Retries `call`, which the step's other faults may block for a while.
fn retry<T>(action: &str, mut call: impl FnMut() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match call() {
            Ok(value) => return Ok(value),
            Err(error) => {
                ensure!(started.elapsed() < RETRY_TIMEOUT, "cannot {action} for {RETRY_TIMEOUT:?}: {error:#}");
                std::thread::sleep(RETRY_DELAY);
            }
        }
    }
}

/// Runs the suite and returns the recorder, which holds any violations.
///
/// # Errors
/// If the cluster cannot be set up on this machine.
pub fn run(settings: &Settings) -> Result<Arc<Recorder>> {
    let recorder = Arc::new(Recorder::default());
    start_watchdog(settings.duration + OVERTIME);
    // It is declared first so that it is removed after the members have stopped.
    let disk = settings.disk.as_ref().map(tempfile::tempdir_in).transpose().context("use the directory of --disk")?;
    let cluster = Arc::new(Cluster::new(settings.cluster_size, recorder.clone())?);
    let mut limits = PlanLimits {
        members: settings.cluster_size.members,
        front_ends: settings.cluster_size.front_ends,
        hold_max: settings.hold_max,
        skipped: settings.skipped.clone(),
    };
    skip_unsupported_faults(&cluster, &recorder, &mut limits);
    if let Some(disk) = &disk {
        disks::mount_real_disk(&cluster, disk.path())?;
        recorder.log("SKIPPED full disk: the disk is real");
        limits.skipped.push("full disk".to_owned());
    }
    cluster.start()?;
    recorder.log(format!("{} members and {} front-ends are ready", limits.members, limits.front_ends));

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let outcome = run_plan(settings, &cluster, &recorder, &runtime, FaultPlan::new(settings.seed, limits));
    if let Err(error) = outcome {
        recorder.report_violation(format!("{error:#}"));
    }
    if let Err(error) = cluster.check_logs() {
        recorder.report_violation(format!("{error:#}"));
    }
    if !recorder.violations().is_empty() {
        let target = report::log_dir(settings.seed);
        cluster.keep_logs(&target)?;
        println!("the servers' logs are in {}", target.display());
    }
    Ok(recorder)
}

/// Logs and skips the faults that this machine does not support.
fn skip_unsupported_faults(cluster: &Cluster, recorder: &Recorder, limits: &mut PlanLimits) {
    if !cluster.network.is_isolated() {
        let network = ["partition", "one-way partition", "bridge", "loss", "delay", "full disk"];
        recorder.log(format!("SKIPPED {}: no network namespaces", network.join(", ")));
        limits.skipped.extend(network.map(str::to_owned));
    }
    for (kind, error) in [("clock", cluster.clocks.as_ref().err()), ("hung fsync", cluster.hung_disks.as_ref().err())] {
        if let Some(error) = error {
            recorder.log(format!("SKIPPED {kind}: {error:#}"));
            limits.skipped.push(kind.to_owned());
        }
    }
}

/// Executes the steps of the plan in order, starting a new workload after each disaster.
fn run_plan(
    settings: &Settings,
    cluster: &Arc<Cluster>,
    recorder: &Arc<Recorder>,
    runtime: &tokio::runtime::Runtime,
    plan: FaultPlan,
) -> Result<()> {
    let api = Api::new(cluster.servers(), &cluster.pki())?;
    let injector = Injector { cluster: cluster.clone(), recorder: recorder.clone(), runtime: runtime.handle().clone() };
    let start = |epoch| {
        let load =
            runtime.block_on(Load::start(api.clone(), recorder.clone(), settings.load_size, epoch, settings.seed))?;
        runtime.block_on(load.watch_transactions(settings.seed))
    };
    let finish = |load: Load, backup: &mut Backup| {
        let registers = load.registers();
        let contents = finish(cluster, recorder, runtime, load)?;
        backup.check_restores(&registers)?;
        if recorder.violations().is_empty() {
            backup.disturb_while_idle()?;
        }
        anyhow::Ok(contents)
    };
    let mut backup = Backup::start(cluster, recorder, settings.seed)?;
    let mut epoch = 0;
    let mut load = start(epoch)?;
    let end = Instant::now() + settings.duration;
    for step in plan.take(settings.steps_max) {
        let has_enough = recorder.counter_value(Counter::Checked) >= settings.operations_max;
        if has_enough || Instant::now() >= end || !recorder.violations().is_empty() {
            break;
        }
        if let [fault @ Fault::Disaster(disaster)] = step.faults[..] {
            epoch += 1;
            let contents = finish(load, &mut backup)?;
            recorder.record_fault(fault.kind());
            recorder.log(fault.to_string());
            IdleCluster { cluster, api: &api, recorder, runtime }.survive(disaster, epoch, &contents)?;
            load = start(epoch)?;
            continue;
        }
        run_step(&injector, &step)?;
        backup.disturb()?;
    }
    finish(load, &mut backup)?;
    backup.verify()
}

fn run_step(injector: &Injector, step: &FaultStep) -> Result<()> {
    injector.recorder.set_think_time(step.think);
    injector.run(step);
    std::thread::sleep(step.rest);
    injector.recorder.log_progress();
    injector.cluster.check_processes()
}

/// Waits for the cluster to recover on its own after the last fault, then runs the final checks.
fn finish(cluster: &Cluster, recorder: &Recorder, runtime: &tokio::runtime::Runtime, load: Load) -> Result<Contents> {
    recorder.set_think_time(Duration::from_millis(5));
    let elapsed = cluster.converge(RECOVERY_TIMEOUT);
    match elapsed {
        Ok(elapsed) => {
            recorder.log(format!("the cluster recovered {:.1} s after the last fault", elapsed.as_secs_f64()))
        }
        Err(error) => recorder.report_violation(format!("{error:#}")),
    }
    runtime.block_on(load.finish())
}

/// Starts a watchdog that terminates the process, and with it all its children, if the run hangs.
fn start_watchdog(limit: Duration) {
    std::thread::spawn(move || {
        std::thread::sleep(limit);
        println!("VIOLATION: the run did not finish within {} s", limit.as_secs());
        std::process::exit(3);
    });
}

/// Runs `inside` in the sandbox namespaces if they are available, by re-executing this program with its arguments and
/// `variables`.
///
/// # Errors
/// If the program cannot be started or fails.
pub fn with_sandbox(variables: &[(&str, String)], inside: impl FnOnce() -> Result<()>) -> Result<()> {
    if sandbox::is_inside() {
        return inside();
    }
    match sandbox::check() {
        Ok(()) => {
            let status = sandbox::reexec(variables).context("enter the sandbox namespaces")?;
            ensure!(status.success(), "violations were found ({status})");
            Ok(())
        }
        Err(reason) => {
            println!("SKIPPED: network and disk faults, because {reason:#}");
            inside()
        }
    }
}
