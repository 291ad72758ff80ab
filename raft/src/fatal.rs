//! The reason for which a member has left service.

use tokio::sync::watch;

/// Keeps the first fatal error of a member, because the later ones are usually its consequences.
#[derive(Clone, Default)]
pub(crate) struct FatalReason(watch::Sender<Option<String>>);

impl FatalReason {
    /// Stores `reason`, unless there is one already.
    pub(crate) fn set(&self, reason: String) {
        self.0.send_if_modified(|stored| {
            let is_first = stored.is_none();
            if is_first {
                *stored = Some(reason);
            }
            is_first
        });
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<String>> {
        self.0.subscribe()
    }
}
