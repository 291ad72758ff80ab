//! The front-ends that have a session with this member, and the releases that they announce.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_proto::release::Release;
use kuorum_proto::v1::FrontEnd;
use kuorum_proto::v1::session_request::{ClockProbe, Open};
use parking_lot::Mutex;
use tonic::Request;

use crate::tls::Identity;

/// The longest name in DNS. The rest of a reported host name is dropped.
const HOST_CHARS_MAX: usize = 253;

/// The open sessions, by a number that increases. Clones share state.
#[derive(Clone, Default)]
pub struct FrontEnds(Arc<Mutex<BTreeMap<u64, Session>>>);

struct Session {
    front_end: FrontEnd,
    is_confined: bool,
    is_opened: bool,
}

/// Keeps a front-end listed until it is dropped.
pub(super) struct Registration {
    front_ends: FrontEnds,
    number: u64,
    served_minor: u32,
}

impl FrontEnds {
    /// Lists the front-end that opens a session with `request`. A confined one is listed only once it has named its
    /// prefix, because an entry without a prefix counts for the default one.
    pub(super) fn register<T>(&self, request: &Request<T>) -> Registration {
        let release = Release::from_metadata(request.metadata());
        let identity = request.extensions().get::<Identity>();
        let front_end = FrontEnd {
            name: identity.map(|identity| identity.name.clone()).unwrap_or_default(),
            version: release.version.to_string(),
            supported_feature_level: release.level,
            ..FrontEnd::default()
        };

        let is_confined = identity.is_some_and(|identity| identity.prefix.is_some());
        let mut sessions = self.0.lock();
        let number = sessions.last_key_value().map_or(0, |(last, _)| last + 1);
        sessions.insert(number, Session { front_end, is_confined, is_opened: false });
        Registration { front_ends: self.clone(), number, served_minor: 0 }
    }

    pub(super) fn list(&self) -> Vec<FrontEnd> {
        self.select(|session| session.is_opened || !session.is_confined)
    }

    pub(super) fn list_unconfined(&self) -> Vec<FrontEnd> {
        self.select(|session| !session.is_confined)
    }

    fn select(&self, is_wanted: impl Fn(&Session) -> bool) -> Vec<FrontEnd> {
        self.0
            .lock()
            .values()
            .filter(|session| is_wanted(session))
            .map(|session| session.front_end.clone())
            .collect()
    }
}

impl Registration {
    /// Records what the first message of the session says.
    pub(super) fn record(&self, open: &Open) {
        if let Some(Session { front_end, is_opened, .. }) = self.front_ends.0.lock().get_mut(&self.number) {
            *is_opened = true;
            front_end.prefix = String::from_utf8_lossy(&open.prefix).into_owned();
            front_end.kubernetes_minor = open.kubernetes_minor;
            front_end.sends_reports = open.sends_reports;
        }
    }

    pub(super) fn record_clock(&self, probe: &ClockProbe) {
        if let Some(session) = self.front_ends.0.lock().get_mut(&self.number) {
            session.front_end.clock_skew_ms = probe.skew_ms;
            session.front_end.host = probe.host.chars().take(HOST_CHARS_MAX).collect();
        }
    }

    /// Records the Kubernetes version that a fence names. It changes once, so the other fences take no lock.
    pub(super) fn record_served(&mut self, minor: u32) {
        if self.served_minor == minor {
            return;
        }

        self.served_minor = minor;
        if let Some(session) = self.front_ends.0.lock().get_mut(&self.number) {
            session.front_end.served_kubernetes_minor = minor;
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.front_ends.0.lock().remove(&self.number);
    }
}
