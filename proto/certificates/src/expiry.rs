//! When a server's own certificates expire, and when it warns of that.

use std::path::{Path, PathBuf};

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// How long before an expiry a server warns. `deploy/monitoring/rules.yaml` uses the same period.
pub const WARNING_SECONDS: i64 = 30 * DAY_SECONDS;
const DAY_SECONDS: i64 = 24 * 60 * 60;

/// The first expiry among the certificates of one file. All times are in seconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Expiry {
    path: PathBuf,
    not_after: OffsetDateTime,
}

impl Expiry {
    /// Returns `None` if none of the DER `certificates` parses.
    pub fn of<T: AsRef<[u8]>>(path: &Path, certificates: impl IntoIterator<Item = T>) -> Option<Self> {
        let not_after = |der: T| {
            let (_, certificate) = x509_parser::parse_x509_certificate(der.as_ref()).ok()?;
            Some(certificate.validity().not_after.to_datetime())
        };
        Some(Self {
            path: path.to_owned(),
            not_after: certificates.into_iter().filter_map(not_after).min()?,
        })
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
        (left < WARNING_SECONDS).then(|| left.div_euclid(DAY_SECONDS))
    }

    pub fn describe(&self, now: i64) -> String {
        let verb = if self.has_passed(now) { "expired" } else { "expires" };
        let date = self.not_after.format(&Rfc3339).unwrap_or_default();
        format!("certificate {} {verb} at {date}", self.path.display())
    }
}
