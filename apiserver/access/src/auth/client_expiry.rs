//! Names the clients whose certificates expire soon or have expired. They only see a 401, and metrics have no names.

use std::collections::BTreeSet;

use kuorum_certificates::{Purpose, Roots};
use kuorum_schema::time::Timestamp;
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;

use super::auth_metrics::certificate_lifetimes;
use super::certificate::Subject;
use crate::tls::ClientCa;

const DAY_SECONDS: i64 = 24 * 60 * 60;
/// How long before an expiry a client is named. `deploy/monitoring/rules.yaml` uses the same period.
const WARNING_SECONDS: i64 = 7 * DAY_SECONDS;
/// Maximum lines a day of each kind.
const LINES_MAX: usize = 1000;

static EXPIRING: Mutex<Logged> = Mutex::new(Logged::new());
static EXPIRED: Mutex<Logged> = Mutex::new(Logged::new());

/// The names that were logged on one day.
struct Logged {
    day: i64,
    names: BTreeSet<String>,
}

impl Logged {
    const fn new() -> Self {
        Self { day: 0, names: BTreeSet::new() }
    }

    /// Returns whether a line for this name is due.
    fn admit(&mut self, name: &str, now: i64) -> bool {
        if self.day != now / DAY_SECONDS {
            *self = Self { day: now / DAY_SECONDS, ..Self::new() };
        }
        self.names.len() < LINES_MAX && self.names.insert(name.to_owned())
    }
}

/// Logs a verified certificate that expires soon.
pub fn check_accepted(Subject { common_name: user, expires, .. }: &Subject, now: i64) {
    if expires - now < WARNING_SECONDS && EXPIRING.lock().admit(user, now) {
        tracing::warn!(?user, "client certificate expires at {}; renew it", format_time(*expires));
    }
}

/// Logs and counts an expired certificate from `ca`, and returns its user. Anyone can present other expired
/// certificates, which must neither fill the log nor raise an alert.
pub fn check_rejected(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    ca: &ClientCa,
    now: i64,
) -> Option<String> {
    let Subject { common_name: user, expires, .. } = Subject::parse(leaf).ok()?;
    let was_trusted =
        |roots: &Roots| roots.has_signed(leaf) || roots.verify(leaf, intermediates, Purpose::Client, expires).is_ok();
    if expires >= now || !ca.roots().as_deref().is_some_and(was_trusted) {
        return None;
    }

    certificate_lifetimes().record(0.0);
    if EXPIRED.lock().admit(&user, now) {
        tracing::warn!(?user, "client certificate expired at {}; renew it", format_time(expires));
    }
    Some(user)
}

fn format_time(seconds: i64) -> String {
    Timestamp { seconds, nanos: 0 }.to_rfc3339()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bounded_number_of_names_is_logged_once_a_day() {
        let mut logged = Logged::new();
        assert_eq!([0, 1, DAY_SECONDS].map(|now| logged.admit("a", now)), [true, false, true]);
        assert_eq!((0..2 * LINES_MAX).filter(|name| logged.admit(&name.to_string(), 0)).count(), LINES_MAX);
    }
}
