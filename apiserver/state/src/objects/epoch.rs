//! The admission epoch: a key that every change to a webhook configuration, policy or binding rewrites, and that a
//! write compares if one of them can apply to it. A write is therefore subject to every change that was acknowledged
//! before it arrived, and needs a fence only if the comparison fails.

use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::{Expect, Txn};
use kuorum_kinds::kind::Kind;

use super::fence;
use super::transaction::{PreconditionReason, Transaction};
use crate::app::epoch_key::{KEY, NAME, PREFIX, bump};
use crate::context::ResourceRequest;

/// How an attempt of a write knows that its admission configuration is current.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AdmissionEpoch {
    /// The cache has seen no change.
    #[default]
    Initial,
    /// The revision of the last change that the cache has seen.
    Revision(u64),
    /// The attempt follows a fence, so it can miss only changes that are concurrent with the request. It ignores them,
    /// or it would never end while the configuration changes faster than a webhook responds.
    Fenced,
}

impl AdmissionEpoch {
    /// Returns an epoch whose configuration this front-end's plugins have already observed.
    pub async fn current(request: &ResourceRequest<'_>) -> Result<Self, ApiError> {
        let cache = &request.app.cache;
        let revision = cache
            .resource(PREFIX)
            .and_then(|keys| keys.view().ok()?.get("", NAME))
            .map(|key| key.revision());
        // The keys of one transaction reach the caches one at a time, so the configuration may lag the epoch key.
        if revision.is_some_and(|revision| revision > cache.revision()) {
            fence(request.app, request.deadline).await?;
        }
        Ok(revision.map_or(Self::Initial, Self::Revision))
    }

    /// Adds the epoch to a write: compares it unless `kind` is exempt from webhooks and policies alike, and bumps it if
    /// `kind` configures admission.
    pub fn add_to(self, kind: &Kind, transaction: &mut Transaction) {
        if !kind.descriptor.configures_policies
            && let Some(unchanged) = self.precondition()
        {
            transaction.add(PreconditionReason::Admission, Txn::new().expect(KEY, unchanged));
        }

        if kind.descriptor.configures_admission {
            transaction.add(PreconditionReason::Admission, bump());
        }
    }

    fn precondition(self) -> Option<Expect> {
        match self {
            Self::Initial => Some(Expect::Absent),
            Self::Revision(revision) => Some(Expect::ModRevision(revision)),
            Self::Fenced => None,
        }
    }
}
