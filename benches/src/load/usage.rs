//! Reads the server processes' CPU time and peak memory from `/proc` (Linux).

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde::Serialize;

/// USER_HZ is 100 on every Linux that Rust supports.
const TICK: Duration = Duration::from_millis(10);

/// The total CPU time and the per-process peak memory.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Usage {
    pub cpu: Duration,
    /// Peak resident set of each process, in KiB, in the order of `--pids`.
    pub peak_kib: Vec<u64>,
    /// The CPU time of each thread, by its directory in `/proc`.
    #[serde(skip)]
    threads: HashMap<PathBuf, Duration>,
}

impl Usage {
    /// Returns the CPU time since `earlier`. The threads' counters are exact but miss threads that have ended, and
    /// those of a process are complete but off by up to two ticks. The greater lower bound is the better one.
    pub fn cpu_since(&self, earlier: &Usage) -> Duration {
        let before = |thread: &PathBuf| earlier.threads.get(thread).copied().unwrap_or_default();
        let threads: Duration = self
            .threads
            .iter()
            .map(|(thread, cpu)| cpu.saturating_sub(before(thread)))
            .sum();
        threads.max(self.cpu.saturating_sub(earlier.cpu + TICK * 2 * self.peak_kib.len() as u32))
    }
}

/// Reads the usage of `pids` so far.
pub fn read(pids: &[u32]) -> Result<Usage> {
    let mut usage = Usage::default();
    for pid in pids {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).with_context(|| format!("process {pid}"))?;
        // The command name is in parentheses and may contain spaces, so count the fields after it.
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
        let ticks: u32 = [11, 12].iter().filter_map(|i| fields.get(*i)?.parse::<u32>().ok()).sum();
        usage.cpu += TICK * ticks;

        let threads =
            std::fs::read_dir(format!("/proc/{pid}/task"))?.filter_map(|entry| thread_cpu(entry.ok()?.path()));
        usage.threads.extend(threads);
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let peak = status
            .lines()
            .find_map(|l| l.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
        usage.peak_kib.push(peak.unwrap_or(0));
    }
    Ok(usage)
}

fn thread_cpu(directory: PathBuf) -> Option<(PathBuf, Duration)> {
    let schedstat = std::fs::read_to_string(directory.join("schedstat")).ok()?;
    Some((directory, Duration::from_nanos(schedstat.split(' ').next()?.parse().ok()?)))
}
