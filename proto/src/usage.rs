//! What `ctl` and the status page both derive from a usage report.

use crate::v1::{UsageReport, UsageRow};

impl UsageReport {
    /// Returns the rate of a row's writes, or `None` if the member could not count them.
    pub fn writes_per_minute(&self, row: &UsageRow) -> Option<u64> {
        (self.window_ms != 0).then(|| (row.writes as f64 * 60_000.0 / self.window_ms as f64).round() as u64)
    }
}
