//! Remembers the last tunnel that could not be opened. The error of a call looks the same as if its server had failed,
//! and a caller that gives up sees none.

use std::time::{Duration, Instant};

use http::Uri;
use parking_lot::Mutex;

/// A dial that is abandoned sooner was not given a chance.
const PATIENCE_MIN: Duration = Duration::from_secs(1);

static LAST: Mutex<Option<(Instant, String)>> = Mutex::new(None);

/// Describes the last tunnel that has failed to open, if that was after `time`.
pub fn failure_since(time: Instant) -> Option<String> {
    let last = LAST.lock();
    last.as_ref().filter(|(at, _)| *at >= time).map(|(_, text)| text.clone())
}

/// Counts as a failure if it is dropped before its end.
pub(super) struct Dial {
    to: Option<Uri>,
    started: Instant,
}

impl Dial {
    pub fn begin(to: Uri) -> Self {
        Dial { to: Some(to), started: Instant::now() }
    }

    pub fn succeed(mut self) {
        self.to = None;
    }

    pub fn fail(&mut self, error: &dyn std::fmt::Display) {
        if let Some(to) = self.to.take() {
            let target = to.authority().map_or("", |authority| authority.as_str());
            *LAST.lock() = Some((Instant::now(), format!("no tunnel to {target}: {error}")));
        }
    }
}

impl Drop for Dial {
    fn drop(&mut self) {
        if self.started.elapsed() >= PATIENCE_MIN {
            self.fail(&"the proxy does not respond");
        }
    }
}
