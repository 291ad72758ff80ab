//! The tokio runtime of each server, and the process-wide set-up that servers need.

use std::time::Duration;

use anyhow::{Context, Result};
use kuorum_apiserver_overload::cpu_isolation::watchdog::WORKERS_MIN;
use kuorum_platform::cores;

/// How long background tasks may take to finish after a server has stopped.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// A store member runs one worker thread per this many cores. RocksDB and the Raft log have their own threads.
const STORAGE_CORES_PER_WORKER: usize = 4;

/// A front-end's busy worker checks for I/O events after this many polls. With tokio's default of 61, a request that
/// competes with many large responses waits milliseconds for each socket operation.
const EVENT_INTERVAL: u32 = 7;

/// The tests show that the deepest documents and CEL expressions fit half of this. The rest is a margin, because frames
/// differ between compilers and architectures. Unoptimized code needs more. Only the pages in use take memory.
const STACK_BYTES: usize = if cfg!(debug_assertions) { 16 << 20 } else { 4 << 20 };

/// The default limit on the cores of a development or test server, of which one machine may run dozens.
const TEST_SERVER_CORES_MAX: usize = 4;

/// Decides how many cores the process uses. envtest's servers inherit the variable that locates their binaries.
pub fn configure_cores(is_dev: bool) -> Result<()> {
    let is_test_server = is_dev || std::env::var_os("KUBEBUILDER_ASSETS").is_some();
    Ok(cores::configure(if is_test_server {
        TEST_SERVER_CORES_MAX
    } else {
        cores::DEFAULT_MAX
    })?)
}

pub fn front_end() -> tokio::runtime::Builder {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder
        .worker_threads(cores::count().max(WORKERS_MIN))
        .thread_stack_size(STACK_BYTES)
        .event_interval(EVENT_INTERVAL);
    builder
}

/// A member's work is a pipeline (log, apply, publish), and moving it between cores costs more than it gains.
pub fn member() -> tokio::runtime::Builder {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(cores::count().div_ceil(STORAGE_CORES_PER_WORKER));
    builder
}

/// Runs a server on the runtime that `builder` describes.
pub fn serve(mut builder: tokio::runtime::Builder, server: impl Future<Output = Result<()>>) -> Result<()> {
    raise_file_limit();
    let runtime = builder.enable_all().build().context("start the runtime")?;
    let result = runtime.block_on(server);
    // All essential work is done, so a stuck blocking call must not keep the process alive.
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    result
}

/// Raises the open file limit, as Go's runtime does. The usual soft limit of 1,024 is too low for a thousand kubelets.
fn raise_file_limit() {
    use nix::sys::resource::{Resource::RLIMIT_NOFILE, getrlimit, setrlimit};
    let raised = getrlimit(RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(RLIMIT_NOFILE, hard, hard));
    if let Err(error) = raised {
        tracing::warn!(%error, "the limit on open files could not be raised");
    }
}
