//! Samples the stacks of running threads, with the `pprof` crate.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, raise};
use pprof::{ProfilerGuard, ProfilerGuardBuilder};

use super::format::{Builder, Measure};

/// Samples per second of CPU time. It is prime, so that no periodic task is always met or missed.
const FREQUENCY: i32 = 101;
const PERIOD: Duration = Duration::from_nanos(1_000_000_000 / FREQUENCY as u64);
/// The signal handler looks addresses up through libgcc, so it must not interrupt that library or its locks.
const NOT_SAMPLED: [&str; 2] = ["libgcc", "libpthread"];

const SAMPLES: Measure = Measure { name: "samples", unit: "count" };
const CPU_TIME: Measure = Measure { name: "cpu", unit: "nanoseconds" };

/// Profiles the process while `wait` runs.
pub fn profile(wait: impl FnOnce()) -> io::Result<Vec<u8>> {
    load_unwinder()?;
    let profiler = start(FREQUENCY)?;
    wait();
    let report = profiler.report().build_unresolved().map_err(io::Error::other)?;
    drop(profiler);

    let period = PERIOD.as_nanos() as i64;
    let mut builder = Builder::new([SAMPLES, CPU_TIME], period, report.timing.duration);
    for (stack, count) in report.data {
        let addresses: Vec<usize> = stack.frames.iter().map(|frame| frame.ip).collect();
        builder.add_sample(&addresses, [count as i64, count as i64 * period]);
    }
    builder.encode()
}

fn start(frequency: i32) -> io::Result<ProfilerGuard<'static>> {
    let builder = ProfilerGuardBuilder::default().frequency(frequency);
    builder.blocklist(&NOT_SAMPLED).build().map_err(io::Error::other)
}

/// The crate loads its unwinder in the first signal handler. That allocates, and would deadlock on a thread that the
/// signal has interrupted within the allocator. So the first signal is one that this thread sends to itself.
fn load_unwinder() -> io::Result<()> {
    static IS_LOADED: AtomicBool = AtomicBool::new(false);
    if IS_LOADED.load(Ordering::Relaxed) {
        return Ok(());
    }

    // The timer first fires after a whole second of CPU time. `raise` itself may be in a library that is not sampled.
    let _profiler = ProfilerGuard::new(1).map_err(io::Error::other)?;
    raise(Signal::SIGPROF)?;
    IS_LOADED.store(true, Ordering::Relaxed);
    Ok(())
}
