//! What `/proc` tells about this process: the `process_*` metrics of Prometheus' client libraries, and its waits for
//! a CPU.

use std::collections::HashMap;
use std::fs;
use std::sync::LazyLock;
use std::time::Duration;

use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};
use nix::unistd::{SysconfVar, sysconf};

// The fields of `/proc/self/stat`, as proc(5) numbers them.
const STATE: usize = 3;
const USER_TICKS: usize = 14;
const SYSTEM_TICKS: usize = 15;
const THREADS: usize = 20;
const START_TICKS: usize = 22;
const VIRTUAL_BYTES: usize = 23;
const RESIDENT_PAGES: usize = 24;

/// Is read once, because it moves when the clock is set, which would look like a restart.
static BOOT_TIME: LazyLock<Option<f64>> = LazyLock::new(|| {
    let text = fs::read_to_string("/proc/stat").ok()?;
    text.lines().find_map(|line| line.strip_prefix("btime "))?.parse().ok()
});

/// Returns the names and values of the metrics that can be read.
pub fn process_metrics() -> Vec<(&'static str, f64)> {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let field = |number| stat_field(&stat, number);
    let seconds = |ticks: f64| Some(ticks / setting(SysconfVar::CLK_TCK)?);

    let cpu_seconds = || seconds(field(USER_TICKS)? + field(SYSTEM_TICKS)?);
    let start_time = || Some((*BOOT_TIME)? + seconds(field(START_TICKS)?)?.floor());
    let resident_bytes = || Some(field(RESIDENT_PAGES)? * setting(SysconfVar::PAGE_SIZE)?);

    let metrics = [
        ("process_cpu_seconds_total", cpu_seconds()),
        ("process_max_fds", soft_limit(Resource::RLIMIT_NOFILE)),
        ("process_open_fds", open_descriptors()),
        ("process_resident_memory_bytes", resident_bytes()),
        ("process_start_time_seconds", start_time()),
        ("process_threads", field(THREADS)),
        ("process_virtual_memory_bytes", field(VIRTUAL_BYTES)),
        ("process_virtual_memory_max_bytes", soft_limit(Resource::RLIMIT_AS)),
    ];
    metrics.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Returns for how long each thread has been runnable without a CPU since it started, by thread ID.
pub fn run_queue_waits() -> HashMap<u32, Duration> {
    let Ok(threads) = fs::read_dir("/proc/self/task") else {
        return HashMap::new();
    };
    threads.flatten().filter_map(|thread| run_queue_wait(&thread)).collect()
}

fn run_queue_wait(thread: &fs::DirEntry) -> Option<(u32, Duration)> {
    let id = thread.file_name().to_str()?.parse().ok()?;
    let statistics = fs::read_to_string(thread.path().join("schedstat")).ok()?;
    let nanoseconds = statistics.split_whitespace().nth(1)?.parse().ok()?;
    Some((id, Duration::from_nanos(nanoseconds)))
}

fn stat_field(stat: &str, number: usize) -> Option<f64> {
    // The program's name precedes the state, and can have spaces and parentheses.
    let (_, from_state) = stat.rsplit_once(')')?;
    from_state.split_whitespace().nth(number - STATE)?.parse().ok()
}

fn setting(name: SysconfVar) -> Option<f64> {
    Some(sysconf(name).ok()?? as f64)
}

/// Returns zero if there is no limit.
fn soft_limit(resource: Resource) -> Option<f64> {
    let (soft, _hard) = getrlimit(resource).ok()?;
    Some(if soft == RLIM_INFINITY { 0.0 } else { soft as f64 })
}

fn open_descriptors() -> Option<f64> {
    const DIRECTORY: &str = "/proc/self/fd";
    // Since Linux 6.2 the directory's size is their number, which saves listing thousands of connections.
    match fs::metadata(DIRECTORY).ok()?.len() {
        0 => Some(fs::read_dir(DIRECTORY).ok()?.count() as f64),
        count => Some(count as f64),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn fields_are_counted_after_the_name_of_the_program() {
        let stat = "1 (a) b (c) S 4 5 6 7 8 9 10 11 12 13 14 15";
        assert_eq!(stat_field(stat, USER_TICKS), Some(14.0));
        assert_eq!(stat_field(stat, THREADS), None);
    }

    #[test]
    fn the_metrics_describe_this_process() {
        let metrics: HashMap<_, _> = process_metrics().into_iter().collect();
        assert_eq!(metrics.len(), 8);

        let age = UNIX_EPOCH.elapsed().unwrap().as_secs_f64() - metrics["process_start_time_seconds"];
        assert!((0.0..3600.0).contains(&age), "{metrics:?}");
        assert!((3.0..metrics["process_max_fds"]).contains(&metrics["process_open_fds"]), "{metrics:?}");
        assert!((1e5..metrics["process_virtual_memory_bytes"]).contains(&metrics["process_resident_memory_bytes"]));
    }
}
