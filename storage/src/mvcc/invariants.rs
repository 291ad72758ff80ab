//! Checks the invariants that [`MvccState`] states.
//!
//! All members apply the same commands, so a check that a command could fail would stop them all, also after a restart.
//! Apply therefore rejects or ignores what a command asks for wrongly, and these checks concern only its own results.

use kuorum_raft::invariant::{Violation, check_growth};

use super::state::MvccState;

/// The numbers of a state that only grow, as they were before a command.
pub(super) struct Baseline {
    revision: u64,
    compact_revision: u64,
    time_ms: u64,
    change_log_bytes: u64,
    change_log_floor: u64,
    feature_level: u64,
}

impl Baseline {
    pub(super) fn of(state: &MvccState) -> Self {
        Self {
            revision: state.revision,
            compact_revision: state.compact_revision,
            time_ms: state.time_ms,
            change_log_bytes: state.change_log_bytes,
            change_log_floor: state.change_log_floor,
            feature_level: state.feature_level,
        }
    }

    /// Checks the state after the command.
    pub(super) fn check(&self, state: &MvccState) -> Result<(), Violation> {
        check_growth("revision", self.revision, state.revision)?;
        check_growth("compact_revision", self.compact_revision, state.compact_revision)?;
        check_growth("time_ms", self.time_ms, state.time_ms)?;
        check_growth("change_log_bytes", self.change_log_bytes, state.change_log_bytes)?;
        check_growth("change_log_floor", self.change_log_floor, state.change_log_floor)?;
        check_growth("feature_level", self.feature_level, state.feature_level)?;
        state.check_compaction()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> MvccState {
        MvccState {
            revision: 9,
            compact_revision: 5,
            time_ms: 7,
            change_log_bytes: 90,
            change_log_floor: 50,
            feature_level: 2,
            ..MvccState::default()
        }
    }

    #[test]
    fn each_violation_names_its_values() {
        let baseline = Baseline::of(&state());
        baseline.check(&state()).unwrap();

        for (broken, expected) in [
            (MvccState { revision: 8, ..state() }, "revision would go from 9 to 8"),
            (MvccState { compact_revision: 4, ..state() }, "compact_revision would go from 5 to 4"),
            (MvccState { time_ms: 6, ..state() }, "time_ms would go from 7 to 6"),
            (MvccState { change_log_bytes: 89, ..state() }, "change_log_bytes would go from 90 to 89"),
            (MvccState { change_log_floor: 49, ..state() }, "change_log_floor would go from 50 to 49"),
            (MvccState { feature_level: 1, ..state() }, "feature_level would go from 2 to 1"),
            (MvccState { compact_revision: 10, ..state() }, "compact revision 10 is above revision 9"),
            (MvccState { change_log_floor: 91, ..state() }, "the size of the change log would be 90 - 91"),
        ] {
            let error = baseline.check(&broken).unwrap_err().to_string();
            assert!(error.ends_with(expected), "{error}");
        }
    }
}
