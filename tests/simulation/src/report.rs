//! The result of a run: violations, counts, and a digest of everything that happened. A process has one run, so the
//! recorder is global.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Later violations of one check mostly repeat the first.
const VIOLATIONS_PER_CHECK_MAX: usize = 2;

/// A guarantee that a run checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Check {
    /// Each key behaves as one register.
    Linearizability,
    /// No write is applied twice, and none that was reported as failed is applied.
    ExactlyOnce,
    /// Members, caches and responses agree on what each revision contains.
    Revisions,
    /// Each member's counters and change log agree with its rows.
    Accounts,
    /// A watch delivers each revision once and in order.
    WatchOrder,
    /// A watch delivers the selected state, if it begins with one, and each change of it, or ends before that.
    WatchContents,
    /// A member never votes against an earlier vote.
    Votes,
    /// Each membership shares a quorum with the one before it.
    Membership,
    /// While a fault lasts, a connected majority commits writes.
    Progress,
    /// A front-end that says that it is ready commits writes.
    Readiness,
    /// A front-end that serves watches is current.
    WatchLag,
    /// The healed cluster works, and all members have the same data.
    Convergence,
    /// Nothing panics, and no member exits with an error.
    Crash,
    /// No host retries a connection without a pause.
    BusyLoop,
    /// The run can be repeated.
    Determinism,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Report {
    /// A hash of every fault, operation and byte on the network, with their times.
    pub digest: u64,
    pub counts: Counts,
    pub violations: Vec<(Check, String)>,
}

/// How often each thing happened.
#[derive(Default, Serialize, Deserialize)]
pub struct Counts(BTreeMap<String, u64>);

struct Recorder {
    now: Duration,
    report: Report,
}

static RECORDER: Mutex<Recorder> = Mutex::new(Recorder {
    now: Duration::ZERO,
    report: Report {
        digest: 0,
        counts: Counts(BTreeMap::new()),
        violations: Vec::new(),
    },
});

/// Returns the simulated time at the start of the current step. Unlike the clocks, it also works outside a host.
pub fn now() -> Duration {
    RECORDER.lock().now
}

pub fn set_now(now: Duration) {
    RECORDER.lock().now = now;
}

pub fn add_to_digest(bytes: &[u8]) {
    let Recorder { now, report } = &mut *RECORDER.lock();
    report.digest = xxh3_64_with_seed(bytes, report.digest ^ now.as_millis() as u64);
}

/// Counts an event of this kind, and adds it to the trace and the digest.
pub fn event(kind: &str, details: impl Display) {
    let line = format!("{kind}: {details}");
    tracing::info!(target: "simulation", "{line}");
    add_to_digest(line.as_bytes());
    count(kind, 1);
}

pub fn count(kind: &str, amount: u64) {
    *RECORDER.lock().report.counts.0.entry(kind.to_owned()).or_default() += amount;
}

pub fn violation(check: Check, message: impl Into<String>) {
    let message = message.into();
    tracing::error!(target: "simulation", "{check:?}: {message}");
    let violations = &mut RECORDER.lock().report.violations;
    if violations.iter().filter(|(other, _)| *other == check).count() < VIOLATIONS_PER_CHECK_MAX {
        violations.push((check, message));
    }
}

pub fn has_violation(check: Check) -> bool {
    RECORDER.lock().report.violations.iter().any(|(other, _)| *other == check)
}

pub fn finish() -> Report {
    std::mem::take(&mut RECORDER.lock().report)
}

impl Report {
    pub fn passed(&self) -> bool {
        self.violations.is_empty()
    }

    /// Returns the verdict, and for a failure the violations and the command that repeats them.
    pub fn describe(&self, seed: u64, flags: impl Iterator<Item = String>) -> String {
        let verdict = if self.passed() { "passed" } else { "FAILED" };
        let mut text = format!("seed {seed} {verdict}, digest {:016x}\n", self.digest);
        text.extend(
            self.violations
                .iter()
                .map(|(check, message)| format!("  {check:?}: {message}\n")),
        );

        if !self.passed() {
            let flags: String = flags.map(|flag| format!(" {flag}")).collect();
            text += &format!("  repeat with: make simulate SEED={seed} ARGS='--trace{flags}'\n");
        }
        text
    }
}

impl Counts {
    pub fn merge(&mut self, other: &Self) {
        for (kind, count) in &other.0 {
            *self.0.entry(kind.clone()).or_default() += count;
        }
    }
}

impl Display for Counts {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(kind, count)| writeln!(f, "{count:>10}  {kind}"))
    }
}
