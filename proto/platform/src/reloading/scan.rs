//! One thread reads all watched files, so that a dozen groups do not each wake threads of their own.

use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::contents::{Contents, Source};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

static GROUPS: Mutex<Vec<Weak<Group>>> = Mutex::new(Vec::new());

pub(super) struct Group {
    pub source: Source,
    /// What was last loaded or rejected.
    pub handled: Mutex<Contents>,
    /// Is notified when a scan has read other contents.
    pub differs: Notify,
}

/// Includes `group` in the scans, until it is dropped.
pub(super) fn add(group: &Arc<Group>) {
    static START: Once = Once::new();
    GROUPS.lock().push(Arc::downgrade(group));
    START.call_once(|| {
        if let Err(error) = std::thread::Builder::new().name("scan-files".to_owned()).spawn(scan) {
            tracing::error!(%error, "files will be reloaded late");
        }
    });
}

fn scan() {
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let mut groups = Vec::new();
        GROUPS
            .lock()
            .retain(|group| group.upgrade().map(|group| groups.push(group)).is_some());

        for group in groups {
            let contents = group.source.read();
            if contents != *group.handled.lock() {
                group.differs.notify_one();
            }
        }
    }
}
