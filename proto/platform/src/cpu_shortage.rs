//! Notices when the system does not let this process run. Every other latency is then high too, and no disk, link or
//! webhook must be blamed for it.
//!
//! Two things are measured, on a thread that does nothing else. The scheduler's statistics show competition for the
//! cores. Late timers show the rest, such as a hypervisor that takes the cores away.

use std::collections::HashMap;
use std::io;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::run_queue_waits;

use crate::problems::{Kind, Problem};

/// The subject of the problem.
pub const SHORT_OF_CPU: &str = "it is short of CPU";

const TICK: Duration = Duration::from_millis(250);
const TICKS_PER_PERIOD: u32 = 12;
/// A timer that is this late counts as a pause, and not as a shortage.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The process is short of CPU if a thread waits for at least this share of a period.
const WAITING_SHARE_MAX: f64 = 0.5;
/// The same for timers, which are late only by the rest of the wait in which they expire.
const LATE_SHARE_MAX: f64 = 0.2;
/// How long a shortage or a pause is remembered.
const MEMORY: Duration = Duration::from_secs(20);

static STATE: Mutex<State> = Mutex::new(State { last_tick: None, last_pause: None, last_shortage: None });

struct State {
    last_tick: Option<Instant>,
    last_pause: Option<Instant>,
    last_shortage: Option<Shortage>,
}

#[derive(Clone, Copy)]
struct Shortage {
    at: Instant,
    waiting_share: f64,
}

impl State {
    fn recent_shortage(&self) -> Option<Shortage> {
        self.last_shortage.filter(|shortage| shortage.at.elapsed() < MEMORY)
    }
}

/// Starts to watch this process. Without that, nothing is ever reported.
pub fn start() -> io::Result<()> {
    std::thread::Builder::new().name("cpu-shortage".to_owned()).spawn(watch)?;
    Ok(())
}

/// Describes the shortage of CPU time, if there is one.
pub fn current() -> Option<Problem> {
    let shortage = STATE.lock().recent_shortage()?;
    Some(describe(shortage.waiting_share))
}

/// Whether the latencies of the last seconds may be due to a shortage or a pause.
pub fn distorts_latencies() -> bool {
    let state = STATE.lock();
    // After a pause, the caller may run before the watching thread does.
    let is_overdue = state.last_tick.is_some_and(|tick| tick.elapsed() > PAUSE_MIN);
    let has_paused = state.last_pause.is_some_and(|pause| pause.elapsed() < MEMORY);
    is_overdue || has_paused || state.recent_shortage().is_some()
}

fn describe(waiting_share: f64) -> Problem {
    Problem::new(Kind::Slowness, SHORT_OF_CPU)
        .detail(format!("the system keeps it waiting {:.0}% of the time", 100.0 * waiting_share))
        .detail("raise its CPU limit, or move other work off its machine")
}

fn watch() {
    let mut waits = run_queue_waits();
    loop {
        let started = Instant::now();
        let late = (0..TICKS_PER_PERIOD).map(|_| tick()).sum();
        let earlier = std::mem::replace(&mut waits, run_queue_waits());
        record(waiting_share(started.elapsed(), longest_wait(&earlier, &waits), late));
    }
}

/// Sleeps, and returns how late the timer was. A pause does not count.
fn tick() -> Duration {
    let started = Instant::now();
    std::thread::sleep(TICK);
    let late = started.elapsed().saturating_sub(TICK);

    let mut state = STATE.lock();
    state.last_tick = Some(Instant::now());
    if late < PAUSE_MIN {
        return late;
    }

    state.last_pause = state.last_tick;
    drop(state);
    tracing::warn!("this process did not run for {late:.1?}: it was stopped, or its machine was paused or overloaded");
    Duration::ZERO
}

fn longest_wait(earlier: &HashMap<u32, Duration>, later: &HashMap<u32, Duration>) -> Duration {
    let waits = later
        .iter()
        .filter_map(|(thread, total)| total.checked_sub(*earlier.get(thread)?));
    waits.max().unwrap_or_default()
}

/// Returns the share of `period` for which the process has waited, if that amounts to a shortage.
fn waiting_share(period: Duration, longest_wait: Duration, late: Duration) -> Option<f64> {
    let waiting = longest_wait.div_duration_f64(period);
    let late = late.div_duration_f64(period);
    if waiting < WAITING_SHARE_MAX && late < LATE_SHARE_MAX {
        return None;
    }
    Some(waiting.max(late).min(1.0))
}

fn record(waiting_share: Option<f64>) {
    let mut state = STATE.lock();
    let was_short = state.last_shortage.is_some();
    state.last_shortage = match waiting_share {
        Some(waiting_share) => Some(Shortage { at: Instant::now(), waiting_share }),
        None => state.recent_shortage(),
    };
    let shortage = state.last_shortage;
    drop(state);

    match shortage {
        Some(shortage) if !was_short => tracing::warn!("{}", describe(shortage.waiting_share)),
        None if was_short => tracing::info!("this process is no longer short of CPU"),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_waits_or_late_timers_make_a_shortage() {
        let ms = Duration::from_millis;
        assert_eq!(waiting_share(ms(4000), ms(1900), ms(700)), None);
        assert_eq!(waiting_share(ms(4000), ms(3000), ms(0)), Some(0.75));
        assert_eq!(waiting_share(ms(4000), ms(0), ms(1000)), Some(0.25));
    }

    #[test]
    fn only_threads_that_ran_through_the_period_count() {
        let waits = |pairs: &[(u32, u64)]| pairs.iter().map(|(id, ms)| (*id, Duration::from_millis(*ms))).collect();
        let earlier = waits(&[(1, 100), (2, 500), (3, 900)]);
        let later = waits(&[(1, 400), (2, 600), (3, 5), (4, 9000)]);
        assert_eq!(longest_wait(&earlier, &later), Duration::from_millis(300));
    }
}
