//! What a front-end and a member tell each other at the start of each session: feature levels and the request limit.

use std::sync::atomic::{AtomicU64, Ordering};

use kuorum_proto::DEFAULT_REQUEST_BYTES_MAX;
use kuorum_proto::release::{BASE_LEVEL, Release, SUPPORTED_LEVEL};
use tonic::{Request, Response};

/// What this front-end has learned from the member that serves its session.
#[derive(Default)]
pub(crate) struct Negotiation {
    cluster_level: AtomicU64,
    /// 0 if the member has announced none.
    request_bytes_max: AtomicU64,
}

impl Negotiation {
    /// Returns the request for a session, which announces this front-end's release.
    pub fn request<T>(messages: T) -> Request<T> {
        let mut request = Request::new(messages);
        Release::current().announce(request.metadata_mut());
        request
    }

    /// Reads the member's announcement from the response that opens a session.
    pub fn accept<T>(response: Response<T>) -> T {
        let member = Release::from_metadata(response.metadata());
        metrics::gauge!("kuorum_store_member_feature_level").set(member.level as f64);
        if member != Release::current() {
            tracing::info!("the store member runs {member}, and this front-end runs {}", Release::current());
        }
        response.into_inner()
    }

    pub fn set_cluster_level(&self, level: u64) {
        self.cluster_level.store(level, Ordering::Relaxed);
        metrics::gauge!("kuorum_store_feature_level").set(level as f64);
    }

    pub fn set_request_limit(&self, bytes: u64) {
        self.request_bytes_max.store(bytes, Ordering::Relaxed);
    }

    pub fn request_bytes_max(&self) -> u64 {
        self.request_bytes_max.load(Ordering::Relaxed).max(DEFAULT_REQUEST_BYTES_MAX)
    }

    /// Returns the highest level that both the cluster and this front-end support.
    pub fn level(&self) -> u64 {
        self.cluster_level.load(Ordering::Relaxed).clamp(BASE_LEVEL, SUPPORTED_LEVEL)
    }
}
