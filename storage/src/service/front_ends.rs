//! The front-ends that have a session with this member, and the releases that they announce.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_proto::release::Release;
use kuorum_proto::v1::FrontEnd;
use kuorum_proto::v1::session_request::Open;
use parking_lot::Mutex;
use tonic::Request;

use crate::tls::Identity;

/// The open sessions, by a number that increases. Clones share state.
#[derive(Clone, Default)]
pub struct FrontEnds(Arc<Mutex<BTreeMap<u64, FrontEnd>>>);

/// Keeps a front-end listed until it is dropped.
pub(super) struct Registration {
    front_ends: FrontEnds,
    number: u64,
    pub(super) release: Release,
}

impl FrontEnds {
    /// Lists the front-end that opens a session with `request`.
    pub(super) fn register<T>(&self, request: &Request<T>) -> Registration {
        let release = Release::from_metadata(request.metadata());
        let front_end = FrontEnd {
            name: request.extensions().get::<Identity>().map(|identity| identity.name.clone()).unwrap_or_default(),
            version: release.version.to_string(),
            supported_feature_level: release.level,
            ..FrontEnd::default()
        };
        let mut sessions = self.0.lock();
        let number = sessions.last_key_value().map_or(0, |(last, _)| last + 1);
        sessions.insert(number, front_end);
        Registration { front_ends: self.clone(), number, release }
    }

    pub(super) fn list(&self) -> Vec<FrontEnd> {
        self.0.lock().values().cloned().collect()
    }
}

impl Registration {
    /// Records what the first message of the session says.
    pub(super) fn record(&self, open: &Open) {
        if let Some(front_end) = self.front_ends.0.lock().get_mut(&self.number) {
            front_end.prefix = String::from_utf8_lossy(&open.prefix).into_owned();
            front_end.kubernetes_minor = open.kubernetes_minor;
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.front_ends.0.lock().remove(&self.number);
    }
}
