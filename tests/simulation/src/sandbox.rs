//! Makes this process a function of one seed. mad-turmoil replaces libc's `getrandom` and `clock_gettime`, so that hash
//! maps, tokio's `select!`, election timeouts and every clock follow the seed too.

use std::path::{Path, PathBuf};
use std::{env, fmt, fs, panic, thread};

use anyhow::{Context, Result};
use nix::sys::resource::{Resource, setrlimit};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::prelude::*;

use crate::report::{self, Check, Report};

/// The kernel ends a run in which simulated time has stopped: a busy loop by its CPU time, a deadlock by real time.
const CPU_SECONDS_MAX: u64 = 120;
const REAL_SECONDS_MAX: u32 = 300;
/// Unoptimized futures need large frames.
const STACK_BYTES: usize = 64 << 20;

/// Runs `simulation` in an empty working directory. Call it once per process.
pub fn run(seed: u64, trace: Option<Targets>, simulation: impl FnOnce() + Send + 'static) -> Result<Report> {
    if let Some(filter) = trace {
        let time: fn(&mut Writer<'_>) -> fmt::Result = |line| write!(line, "{:7.3}", report::now().as_secs_f64());
        let lines = tracing_subscriber::fmt::layer().with_ansi(false).with_timer(time);
        tracing_subscriber::registry().with(lines).with(filter).init();
    }

    // Members get relative paths, so that the process id reaches no message.
    let directory = scratch_directory(std::process::id());
    fs::create_dir(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
    env::set_current_dir(&directory)?;
    setrlimit(Resource::RLIMIT_CPU, CPU_SECONDS_MAX, CPU_SECONDS_MAX)?;
    nix::unistd::alarm::set(REAL_SECONDS_MAX);
    panic::set_hook(Box::new(|panic| report::violation(Check::Crash, panic.to_string())));

    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(seed));
    // A new thread has no generator that was seeded before this point.
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(|| {
        let _clocks = mad_turmoil::time::SimClocksGuard::init();
        kuorum_raft::threads::confine_to_this_thread();
        simulation();
        check_threads();
    })?;

    // The hook has reported a panic.
    let _ = thread.join();
    fs::remove_dir_all(&directory)?;
    Ok(report::finish())
}

/// Returns the working directory of a run, preferably in memory: members sync their identity and snapshot files.
pub fn scratch_directory(pid: u32) -> PathBuf {
    let memory = Path::new("/dev/shm");
    let parent = if memory.is_dir() { memory.to_owned() } else { env::temp_dir() };
    parent.join(format!("kuorum-simulation-{pid}"))
}

/// Any thread besides the main one and the simulation's would make seeds unrepeatable.
fn check_threads() {
    if fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() > 2) {
        report::violation(Check::Determinism, "a thread was started without kuorum_raft::threads");
    }
}
