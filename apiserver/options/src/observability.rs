//! Flags for traces and debugging, and what the debugging endpoints know about the process.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::time::SystemTime;

use clap::Args;
use kuorum_platform::profile::Profiler;

#[derive(Args, Clone, Debug)]
pub struct ObservabilityOptions {
    /// TracingConfiguration file (YAML): the OpenTelemetry collector, and the share of requests that are traced.
    #[arg(long, value_name = "FILE", help_heading = "Tracing and debugging")]
    pub tracing_config_file: Option<PathBuf>,
    /// Serve CPU and heap profiles at /debug/pprof/, /debug/flags/v, which raises the log level of a running front-end,
    /// and /debug/cache/evict.
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Tracing and debugging")]
    pub profiling: bool,
    #[arg(skip)]
    pub process: Process,
}

/// The program that runs a front-end. It owns the command line and the log.
#[derive(Clone)]
pub struct Process {
    pub started: SystemTime,
    /// The value of each flag. URLs may contain credentials.
    pub flags: BTreeMap<String, String>,
    /// The flags that were given, even with their default value.
    pub given_flags: BTreeSet<String>,
    /// Sets the log level from a verbosity of klog.
    pub set_verbosity: Option<fn(u32)>,
    pub profiler: Option<Profiler>,
    /// Returns the bytes that the allocator has handed out, and those that a member in this process has yet to fill.
    pub heap_bytes: Option<fn() -> usize>,
    /// Makes the allocator return its free pages, if it holds more than so many bytes.
    pub purge_above: Option<fn(usize)>,
    /// Set if a member runs in the same process. It tells that member the memory limit of both.
    pub limit_member: Option<fn(u64)>,
    /// Whether it replaces another front-end, which goes on serving if this one exits.
    pub is_replacement: bool,
    /// Whether it serves a copy of a cluster for inspection. See
    /// [`Config::restrict_to_reading`](crate::Config::restrict_to_reading).
    pub is_read_only: bool,
}

impl Default for Process {
    fn default() -> Self {
        Process {
            started: SystemTime::now(),
            flags: BTreeMap::new(),
            given_flags: BTreeSet::new(),
            set_verbosity: None,
            profiler: None,
            heap_bytes: None,
            purge_above: None,
            limit_member: None,
            is_replacement: false,
            is_read_only: false,
        }
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Process").finish_non_exhaustive()
    }
}
