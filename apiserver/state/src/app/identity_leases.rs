//! Tracks for how long each front-end's identity Lease has not changed, by this process's monotonic clock. Its
//! `renewTime` is from another machine's clock, and does not tell whether the holder is alive.

use std::collections::HashMap;
use std::sync::Arc;

use kuorum_cache::{Object, Observer};
use kuorum_schema::request::identity_lease::IDENTITY_LABEL;
use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

use crate::last_change::LastChange;

pub const NAMESPACE: &str = "kube-system";
/// How the name of each identity Lease begins.
pub const NAME_PREFIX: &str = "apiserver-";
/// After three missed renewals, a front-end has probably crashed.
pub const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The last change of each identity Lease's revision, by name.
#[derive(Default)]
pub struct IdentityLeases(Mutex<HashMap<String, LastChange<u64>>>);

impl IdentityLeases {
    /// Returns for how long this front-end has seen the Lease unchanged.
    pub fn silence(&self, name: &str) -> Duration {
        let age = self.0.lock().get(name).and_then(|revision| revision.age(Instant::now()));
        age.unwrap_or_default()
    }

    /// Returns the names of the Leases that have been silent for no longer than `silence`.
    pub fn renewed_within(&self, silence: Duration) -> Vec<String> {
        let mut names = Vec::from_iter(self.0.lock().keys().cloned());
        names.retain(|name| self.silence(name) <= silence);
        names
    }
}

pub fn is_identity(lease: &Object) -> bool {
    lease.namespace() == NAMESPACE && lease.labels().get(IDENTITY_LABEL).is_some()
}

impl Observer for IdentityLeases {
    fn replaced(&self, objects: &[Arc<Object>]) {
        let mut leases = self.0.lock();
        let mut previous = std::mem::take(&mut *leases);
        for lease in objects.iter().filter(|lease| is_identity(lease)) {
            let mut revision = previous.remove(lease.name()).unwrap_or_default();
            revision.observe(lease.revision(), Instant::now());
            leases.insert(lease.name().to_owned(), revision);
        }
    }

    /// No Lease counts as silent, because its renewals would go unseen.
    fn unloaded(&self) {
        self.replaced(&[]);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        if let Some(lease) = after.filter(|lease| is_identity(lease)) {
            let revision = LastChange { value: lease.revision(), at: Some(Instant::now()) };
            self.0.lock().insert(lease.name().to_owned(), revision);
        } else if let Some(lease) = before.filter(|lease| is_identity(lease)) {
            self.0.lock().remove(lease.name());
        }
    }
}
