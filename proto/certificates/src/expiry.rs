//! When a server's own certificates expire, and when it warns of that.

use std::path::{Path, PathBuf};

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const DAY_SECONDS: i64 = 24 * 60 * 60;
/// A server warns this long before an expiry, or in the last tenth of a shorter life, by which time automatic issuers
/// have renewed. `deploy/monitoring/rules.yaml` has the same rule.
const WARNING_SECONDS_MAX: i64 = 30 * DAY_SECONDS;
const WARNING_LIFETIME_DIVISOR: i64 = 10;

/// Whether it is time to warn of a certificate.
pub fn is_due(seconds_left: i64, lifetime_seconds: i64) -> bool {
    let period = WARNING_SECONDS_MAX.min(lifetime_seconds / WARNING_LIFETIME_DIVISOR);
    seconds_left < period.max(0)
}

/// When the certificates of one file expire. All times are in seconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Expiry {
    path: PathBuf,
    not_before: OffsetDateTime,
    not_after: OffsetDateTime,
}

impl Expiry {
    /// Returns the first expiry in a chain, or `None` if none of the DER `certificates` parses.
    pub fn of_chain<T: AsRef<[u8]>>(path: &Path, certificates: impl IntoIterator<Item = T>) -> Option<Self> {
        Self::of_each(path, certificates).min_by_key(Self::not_after)
    }

    /// Returns the last expiry in a CA bundle, which keeps the old CA for a while after a rotation.
    pub fn of_bundle<T: AsRef<[u8]>>(path: &Path, certificates: impl IntoIterator<Item = T>) -> Option<Self> {
        Self::of_each(path, certificates).max_by_key(Self::not_after)
    }

    fn of_each<T: AsRef<[u8]>>(path: &Path, certificates: impl IntoIterator<Item = T>) -> impl Iterator<Item = Self> {
        certificates.into_iter().filter_map(|der| {
            let (_, certificate) = x509_parser::parse_x509_certificate(der.as_ref()).ok()?;
            Some(Self {
                path: path.to_owned(),
                not_before: certificate.validity().not_before.to_datetime(),
                not_after: certificate.validity().not_after.to_datetime(),
            })
        })
    }

    pub fn lifetime_seconds(&self) -> i64 {
        (self.not_after - self.not_before).whole_seconds()
    }

    pub fn not_after(&self) -> i64 {
        self.not_after.unix_timestamp()
    }

    pub fn has_passed(&self, now: i64) -> bool {
        self.not_after() < now
    }

    /// Returns the whole days that are left if it is time to warn, so that a caller can warn once a day.
    pub fn days_left_if_due(&self, now: i64) -> Option<i64> {
        let left = self.not_after() - now;
        is_due(left, self.lifetime_seconds()).then(|| left.div_euclid(DAY_SECONDS))
    }

    pub fn describe(&self, now: i64) -> String {
        let verb = if self.has_passed(now) { "expired" } else { "expires" };
        let date = self.not_after.format(&Rfc3339).unwrap_or_default();
        format!("certificate {} {verb} at {date}", self.path.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 60 * 60;

    #[test]
    fn a_short_lived_certificate_is_due_in_the_last_tenth_of_its_life() {
        assert!(!is_due(3 * HOUR, DAY_SECONDS));
        assert!(is_due(2 * HOUR, DAY_SECONDS));
        assert!(!is_due(31 * DAY_SECONDS, 365 * DAY_SECONDS));
        assert!(is_due(29 * DAY_SECONDS, 365 * DAY_SECONDS));
        assert!(is_due(-1, -DAY_SECONDS));
    }
}
