//! Keeps front-ends that do not read their cluster's Kubernetes version away from a cluster that has moved beyond the
//! one that they serve. They would drop the fields that they do not know. Later front-ends check for themselves.

use bytes::Bytes;
use kuorum_proto::prefix::VERSION_GUARD_KEY;
use kuorum_proto::v1::Event;
use kuorum_proto::v1::session_request::Open;
use tonic::Status;

use super::StoreService;
use super::status::{from_join, from_mvcc};
use crate::mvcc::Bounds;
use crate::tenant::PrefixRestriction;

/// The key whose existence ends a session, or `None` if the front-end reads the version.
pub(super) struct VersionGuard(Option<Bytes>);

impl VersionGuard {
    pub(super) fn new(open: &Open) -> Self {
        Self((open.kubernetes_minor == 0).then(|| [&open.prefix[..], VERSION_GUARD_KEY.as_bytes()].concat().into()))
    }

    /// Checks the current state. Call it once this member has reached the revision at which the session starts.
    pub(super) async fn check_store(
        &self,
        service: &StoreService,
        restriction: &PrefixRestriction,
    ) -> Result<(), Status> {
        let Some(key) = &self.0 else { return Ok(()) };
        let store = service.store.clone();
        let bounds = Bounds::single(key);
        let read = move || {
            let mut exists = false;
            let scanned = store.scan_keys(&bounds, |_, _| {
                exists = true;
                false
            });
            scanned.map(|_| exists)
        };

        let lookup = restriction.read_on(|tenant| &tenant.lookups, read);
        if lookup.await.map_err(from_join)?.map_err(from_mvcc)? {
            Err(refusal())
        } else {
            Ok(())
        }
    }

    /// Checks events before they are sent, so that no object of the later version reaches the front-end's cache.
    pub(super) fn check_events(&self, events: &[Event]) -> Result<(), Status> {
        match &self.0 {
            Some(key) if events.iter().any(|event| event.key == *key) => Err(refusal()),
            _ => Ok(()),
        }
    }
}

fn refusal() -> Status {
    Status::permission_denied("the cluster serves a Kubernetes version that this front-end does not know: upgrade it")
}
