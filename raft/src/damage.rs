//! Remembers whether the log or the state machine has reported damaged data. openraft passes their errors on as text,
//! and the operator needs other advice for damage than for any other failure.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// Clones share the flag.
#[derive(Debug, Clone, Default)]
pub(crate) struct Damage(Arc<AtomicBool>);

impl Damage {
    /// Looks at an error that is about to stop the Raft core.
    pub(crate) fn observe(&self, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_found(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}
