//! Logs why credentials were rejected. The client sees only 401, so the log is the one place that has the cause.
//!
//! A plain throttle would let one client that retries hide all others, so the lines are limited by address and cause.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use kuorum_schema::messages::abbreviate;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Anybody can cause a rejection, so the lines are limited in each period of this length.
const PERIOD: Duration = Duration::from_secs(10);
const LINES_MAX: usize = 20;
/// One client's flood must not hide the causes of others.
const LINES_PER_ADDRESS_MAX: usize = 5;

#[derive(Default)]
pub struct RejectionLog(Mutex<Period>);

#[derive(Default)]
struct Period {
    started: Option<Instant>,
    lines: Vec<Line>,
    /// The rejections since the last line.
    suppressed: u64,
}

#[derive(PartialEq)]
struct Line {
    address: IpAddr,
    cause: String,
}

impl RejectionLog {
    pub fn log(&self, address: SocketAddr, cause: &str) {
        let cause: &str = &abbreviate(cause);
        let admitted = self.0.lock().admit(Line { address: address.ip(), cause: cause.to_owned() });
        match admitted {
            Some(suppressed) => tracing::warn!(%address, cause, suppressed, "credentials rejected"),
            None => tracing::debug!(%address, cause, "credentials rejected"),
        }
    }
}

impl Period {
    /// If the line is due, returns how many were suppressed before it.
    fn admit(&mut self, line: Line) -> Option<u64> {
        if self.started.is_none_or(|started| started.elapsed() >= PERIOD) {
            self.started = Some(Instant::now());
            self.lines.clear();
        }

        let from_address = self.lines.iter().filter(|logged| logged.address == line.address).count();
        if self.lines.len() >= LINES_MAX || from_address >= LINES_PER_ADDRESS_MAX || self.lines.contains(&line) {
            self.suppressed += 1;
            return None;
        }
        self.lines.push(line);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(host: u8, cause: impl ToString) -> Line {
        Line { address: [10, 0, 0, host].into(), cause: cause.to_string() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_counted_and_hides_no_other_client() {
        let mut period = Period::default();
        assert_eq!(period.admit(line(1, "expired")), Some(0));
        assert_eq!(period.admit(line(1, "expired")), None);

        let flood = (0..100).filter_map(|cause| period.admit(line(2, cause)));
        assert_eq!(flood.count(), LINES_PER_ADDRESS_MAX);
        assert_eq!(period.admit(line(3, "expired")), Some(95));

        tokio::time::advance(PERIOD).await;
        assert_eq!((0..100).filter_map(|host| period.admit(line(host, "expired"))).count(), LINES_MAX);
    }
}
