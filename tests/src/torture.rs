//! The torture suite: runs a workload against a cluster of real processes, injects faults chosen by a seed, and checks
//! the consistency guarantees.
//!
//! - [`linearizability`], [`register`], [`timeline`]: the correctness models and their checkers, without I/O.
//! - [`load`]: workers that use the cluster and record the responses. [`progress`]: checks while a fault lasts.
//! - [`faults`], [`inject`], [`membership`], [`disasters`], [`disks`], [`power`]: the fault plan and its injection.
//! - [`cluster`], [`network`], [`relay`], [`clock`], [`keys`], [`sandbox`]: the processes, their hosts and their cleanup.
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
pub mod inject;
pub mod keys;
pub mod kinds;
pub mod load;
pub mod membership;
pub mod network;
pub mod observations;
pub mod power;
pub mod progress;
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
use kuorum_proto::release::REVISION_PER_CHANGE_LEVEL;

use api::Api;
use backup::Backup;
use cluster::{Cluster, ClusterSize};
use disasters::IdleCluster;
use faults::{Fault, FaultPlan, FaultStep, PlanLimits};
use inject::{Injector, RECOVERY_TIMEOUT};
use load::{Contents, Load, LoadSize, Workload};
use recorder::{Counter, Recorder};

use crate::paths;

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
    /// What runs beside the registers.
    pub workloads: Vec<Workload>,
    /// The maximum duration of a fault.
    pub hold_max: Duration,
    /// The duration of the faults under which progress is checked.
    pub lasting: Duration,
    /// The binary of the previous release, which every other member and front-end then runs.
    pub previous: Option<PathBuf>,
    /// The fault kinds to skip.
    pub skipped: Vec<String>,
}

/// The extra time allowed for the last fault, recovery and the final checks. A run that exceeds it is considered hung.
const OVERTIME: Duration = Duration::from_secs(300);
/// Covers the longest fault plus its recovery.
const RETRY_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Members build and install snapshots and purge their logs often, so that power failures hit that work too.
const SHORT_LOG: &[&str] = &["--snapshot-count=300", "--snapshot-catchup-entries=30"];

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
    start_watchdog(settings.duration + settings.lasting + OVERTIME);

    // It is declared first so that it is removed after the members have stopped.
    let disk = settings
        .disk
        .as_ref()
        .map(tempfile::tempdir_in)
        .transpose()
        .context("use the directory of --disk")?;

    let cluster = Arc::new(Cluster::new(settings.cluster_size, recorder.clone())?);
    let mut limits = PlanLimits {
        members: settings.cluster_size.members,
        front_ends: settings.cluster_size.front_ends,
        hold_max: settings.hold_max,
        lasting: settings.lasting,
        skipped: settings.skipped.clone(),
    };
    skip_unsupported_faults(&cluster, &recorder, &mut limits);

    if let Some(disk) = &disk {
        disks::mount_real_disk(&cluster, disk.path())?;
        recorder.log("SKIPPED full disk, power loss: the disk is real");
        limits.skipped.extend(["full disk", "power loss"].map(str::to_owned));
    }

    let loses_power = !limits.skipped.iter().any(|kind| kind == "power loss");
    start_cluster(&cluster, settings, if loses_power { SHORT_LOG } else { &[] })?;
    recorder.log(format!("{} members and {} front-ends are ready", limits.members, limits.front_ends));

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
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

/// A mixed cluster is founded by the previous release, and so has its feature level. The seed decides which half stays.
fn start_cluster(cluster: &Cluster, settings: &Settings, member_flags: &'static [&'static str]) -> Result<()> {
    let names = [cluster.front_ends(), cluster.voters(), vec![cluster.spare_member()]].concat();
    let install = |name: &str, program| {
        cluster.set_program(name, program, if name.starts_with("storage") { member_flags } else { &[] });
    };
    names
        .iter()
        .for_each(|name| install(name, settings.previous.clone().unwrap_or_else(paths::kuorum)));
    cluster.start()?;
    if settings.previous.is_none() {
        return Ok(());
    }

    for name in names.iter().skip((settings.seed % 2) as usize).step_by(2) {
        install(name, paths::kuorum());
        if *name != cluster.spare_member() {
            cluster.stop(name)?;
            cluster.start_node(name)?;
            cluster.converge(RECOVERY_TIMEOUT)?;
        }
    }
    Ok(())
}

/// Logs and skips the faults that this machine does not support.
fn skip_unsupported_faults(cluster: &Cluster, recorder: &Recorder, limits: &mut PlanLimits) {
    if !cluster.network.is_isolated() {
        let network = [
            "partition",
            "partition of the leader",
            "one-way partition",
            "bridge",
            "loss",
            "delay",
            "full disk",
            "isolated zone",
            "followers only",
            "partial partition",
            "lasting one-way partition",
            "flapping links",
            "long round trip",
            "narrow links",
        ];
        recorder.log(format!("SKIPPED {}: no network namespaces", network.join(", ")));
        limits.skipped.extend(network.map(str::to_owned));
    }

    let no_preload = cluster.hung_disks.as_ref().err();
    for (kind, error) in [
        ("clock", cluster.clocks.as_ref().err()),
        ("hung fsync", no_preload),
        ("slow disk", no_preload),
        ("power loss", cluster.power_loss.as_ref().err().or(no_preload)),
    ] {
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
    let api = Api::new(cluster.servers(), &cluster.pki(), recorder.clone())?;
    let injector = Injector {
        cluster: cluster.clone(),
        recorder: recorder.clone(),
        runtime: runtime.handle().clone(),
        api: api.clone(),
    };

    let start = |epoch| {
        let mut load =
            runtime.block_on(Load::start(api.clone(), recorder.clone(), settings.load_size, epoch, settings.seed))?;
        let seed = settings.seed.rotate_left(20) + u64::from(epoch);
        load.add_workloads(runtime, &settings.workloads, &cluster.surroundings(), seed);
        match cluster.feature_level().context("no member reports its feature level")? {
            ..REVISION_PER_CHANGE_LEVEL => Ok(load),
            _ => runtime.block_on(load.watch_transactions(settings.seed)),
        }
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
    disasters::save_early_snapshot(cluster)?;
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
    cluster.keys.while_complete(|| {
        match cluster.converge(RECOVERY_TIMEOUT) {
            Ok(elapsed) => {
                recorder.log(format!("the cluster recovered {:.1} s after the last fault", elapsed.as_secs_f64()))
            }
            Err(error) => recorder.report_violation(format!("{error:#}")),
        }
        runtime.block_on(load.finish())
    })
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
