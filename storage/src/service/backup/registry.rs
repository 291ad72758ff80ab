//! The backups that have followed this member, and how far each is behind. A backup stays listed after it has
//! disconnected, so that its lag keeps growing when it is dead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_proto::v1::BackupStatus;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;

/// Names become metric labels, so their number and length are limited.
const BACKUPS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 63;

/// The backups by name. Clones share state.
#[derive(Clone, Default)]
pub struct Backups(Arc<Mutex<BTreeMap<String, Report>>>);

struct Report {
    /// The lag at `received`. A backup that has not reported yet lags by the time since it first connected.
    lag: Duration,
    received: Instant,
    connected: bool,
}

/// Keeps a backup connected until it is dropped.
pub(super) struct Registration {
    backups: Backups,
    name: String,
}

impl Backups {
    /// Admits one backup of each name at a time, which keeps two processes from writing to the same files.
    pub(super) fn connect(&self, name: String) -> Result<Registration, Status> {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            let message =
                format!("a backup's --backup-name has 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' and '.'");
            return Err(Status::invalid_argument(message));
        }

        let mut backups = self.0.lock();
        if backups.len() >= BACKUPS_MAX && !backups.contains_key(&name) {
            let message =
                format!("this member has seen {BACKUPS_MAX} backups: reuse a --backup-name, or restart the member");
            return Err(Status::resource_exhausted(message));
        }

        let new = Report {
            lag: Duration::ZERO,
            received: Instant::now(),
            connected: false,
        };
        let report = backups.entry(name.clone()).or_insert(new);
        if report.connected {
            let message =
                format!("a backup named {name} is running: stop it, or choose another --backup-name and location");
            return Err(Status::already_exists(message));
        }

        report.connected = true;
        Ok(Registration { backups: self.clone(), name })
    }

    pub fn list(&self) -> Vec<BackupStatus> {
        let status = |(name, report): (&String, &Report)| BackupStatus {
            name: name.clone(),
            lag_ms: (report.lag + report.received.elapsed()).as_millis() as u64,
            connected: report.connected,
        };
        self.0.lock().iter().map(status).collect()
    }
}

impl Registration {
    pub(super) fn report(&self, lag: Duration) {
        self.backups
            .0
            .lock()
            .insert(self.name.clone(), Report { lag, received: Instant::now(), connected: true });
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(report) = self.backups.0.lock().get_mut(&self.name) {
            report.connected = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn a_name_is_exclusive_and_outlives_its_connection() {
        let backups = Backups::default();
        let refusal = |name: &str| backups.connect(name.into()).err().map(|status| status.code());
        let first = backups.connect("a".into()).unwrap();
        first.report(Duration::from_secs(60));
        assert_eq!(refusal("a"), Some(Code::AlreadyExists));
        assert!(backups.list()[0].connected);

        drop(first);
        assert!(!backups.list()[0].connected);
        assert_eq!(refusal("a"), None);
        assert!(backups.list()[0].lag_ms >= 60_000, "a backup that keeps crashing does not look current");

        for name in ["", "a b", "a\"", &"a".repeat(64)] {
            assert_eq!(refusal(name), Some(Code::InvalidArgument), "{name}");
        }
        (1..BACKUPS_MAX).for_each(|number| assert_eq!(refusal(&number.to_string()), None));
        assert_eq!((refusal("b"), refusal("a")), (Some(Code::ResourceExhausted), None));
    }
}
