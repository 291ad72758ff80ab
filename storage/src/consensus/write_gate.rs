//! Keeps a member that has just started from giving out revisions, which a store that was put back has used already.

use tokio_util::sync::CancellationToken;

/// Commands that take revisions are proposed only while this is open. It starts closed, and opens once. Clones share
/// state.
#[derive(Clone, Default)]
pub struct WriteGate(CancellationToken);

impl WriteGate {
    pub fn open(&self) {
        self.0.cancel();
    }

    pub fn is_open(&self) -> bool {
        self.0.is_cancelled()
    }

    pub async fn opened(&self) {
        self.0.cancelled().await;
    }
}
