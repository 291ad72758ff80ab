//! Remembers a client's last tunnel that could not be opened. The error of its call looks the same as if the server had
//! failed, and a caller that gives up sees none.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Uri;
use parking_lot::Mutex;

/// A dial that is abandoned sooner was not given a chance.
const PATIENCE_MIN: Duration = Duration::from_secs(1);

/// Clones share state.
#[derive(Clone, Default)]
pub struct TunnelFailures(Arc<Mutex<Option<(Instant, String)>>>);

impl TunnelFailures {
    /// Describes the last failure, if that was after `time`.
    pub fn since(&self, time: Instant) -> Option<String> {
        let last = self.0.lock();
        last.as_ref().filter(|(at, _)| *at >= time).map(|(_, text)| text.clone())
    }

    /// Runs `dial`. It also fails if it is dropped before its end.
    pub(crate) async fn follow<T, E: Display>(
        self,
        to: &Uri,
        dial: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut pending = Pending { failures: Some(self), to, started: Instant::now() };
        let outcome = dial.await.inspect_err(|error| pending.fail(error));
        pending.failures = None;
        outcome
    }
}

struct Pending<'a> {
    failures: Option<TunnelFailures>,
    to: &'a Uri,
    started: Instant,
}

impl Pending<'_> {
    fn fail(&self, error: impl Display) {
        if let Some((failures, target)) = self.failures.as_ref().zip(self.to.authority()) {
            *failures.0.lock() = Some((Instant::now(), format!("no tunnel to {target}: {error}")));
        }
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if self.started.elapsed() >= PATIENCE_MIN {
            self.fail("the proxy does not respond");
        }
    }
}
