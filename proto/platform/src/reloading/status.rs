//! Reports the outcome of reloads: in the log, in a metric, and in a list for the status page.

use std::collections::BTreeSet;
use std::path::Path;

use parking_lot::Mutex;

static FAILURES: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Names the files of this process that are not in force, such as `client CA /etc/kubernetes/pki/ca.crt`. The reasons
/// are only in the log, because they may quote a file.
pub fn failures() -> Vec<String> {
    FAILURES.lock().iter().cloned().collect()
}

/// The outcome of the last reload of one group of files.
pub(super) struct Status {
    subject: &'static str,
    path: String,
    /// A retry that fails for the same reason is not logged again.
    logged_error: Mutex<Option<String>>,
}

impl Status {
    pub fn new(subject: &'static str, path: &Path) -> Self {
        let status = Status {
            subject,
            path: path.display().to_string(),
            logged_error: Mutex::default(),
        };
        status.set_failed(false);
        status
    }

    pub fn record_change(&self) {
        *self.logged_error.lock() = None;
    }

    pub fn record_success(&self) {
        self.set_failed(false);
        tracing::info!(path = %self.path, "{} reloaded", self.subject);
    }

    pub fn record_failure(&self, error: &str) {
        self.set_failed(true);

        let previous = self.logged_error.lock().replace(error.to_owned());
        if previous.as_deref() != Some(error) {
            tracing::error!(path = %self.path, %error, "{} failed to reload; keeping the old one", self.subject);
        }
    }

    fn set_failed(&self, has_failed: bool) {
        metrics::gauge!("kuorum_file_reload_failed", "file" => self.subject, "path" => self.path.clone())
            .set(u8::from(has_failed));

        let name = format!("{} {}", self.subject, self.path);
        if has_failed {
            FAILURES.lock().insert(name);
        } else {
            FAILURES.lock().remove(&name);
        }
    }
}

impl Drop for Status {
    /// A file that is no longer used needs no repair.
    fn drop(&mut self) {
        self.set_failed(false);
    }
}
