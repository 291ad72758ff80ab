//! Tracks for how long each front-end's identity Lease has not changed, by this process's monotonic clock. Its
//! `renewTime` is from another machine's clock, and does not tell whether the holder is alive.

use std::collections::HashMap;
use std::sync::Arc;

use kuorum_cache::{Object, Observer};
use kuorum_schema::request::identity_lease::IDENTITY_LABEL;
use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

/// After three missed renewals, a front-end has probably crashed.
pub const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The last change of each identity Lease, by name.
#[derive(Default)]
pub struct IdentityLeases(Mutex<HashMap<String, Observed>>);

struct Observed {
    revision: u64,
    at: Instant,
}

impl Observed {
    fn now(lease: &Object) -> Self {
        Observed { revision: lease.revision(), at: Instant::now() }
    }
}

impl IdentityLeases {
    /// Returns for how long this front-end has seen the Lease unchanged.
    pub fn silence(&self, name: &str) -> Duration {
        self.0.lock().get(name).map_or(Duration::ZERO, |observed| observed.at.elapsed())
    }
}

pub fn is_identity(lease: &Object) -> bool {
    lease.namespace() == "kube-system" && lease.labels().get(IDENTITY_LABEL).is_some()
}

impl Observer for IdentityLeases {
    fn replaced(&self, objects: &[Arc<Object>]) {
        let mut leases = self.0.lock();
        let mut previous = std::mem::take(&mut *leases);
        for lease in objects.iter().filter(|lease| is_identity(lease)) {
            let unchanged = previous
                .remove(lease.name())
                .filter(|observed| observed.revision == lease.revision());
            leases.insert(lease.name().to_owned(), unchanged.unwrap_or_else(|| Observed::now(lease)));
        }
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        if let Some(lease) = after.filter(|lease| is_identity(lease)) {
            self.0.lock().insert(lease.name().to_owned(), Observed::now(lease));
        } else if let Some(lease) = before.filter(|lease| is_identity(lease)) {
            self.0.lock().remove(lease.name());
        }
    }
}
