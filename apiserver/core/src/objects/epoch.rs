//! The admission epoch: a key that every change to a webhook configuration, policy or binding rewrites, and that every
//! write compares if one of them can apply to it. A write admitted by an outdated configuration therefore never
//! commits, and no write needs a fence.

use kuorum_cache::{Expect, Txn};
use kuorum_kinds::kind::Kind;

use super::fence;
use super::transaction::{PreconditionReason, Transaction};
use crate::app::epoch_key::{KEY, NAME, PREFIX, bump};
use crate::context::ResourceRequest;
use crate::status::ApiError;

/// The revision of the last admission configuration change, if there has been one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AdmissionEpoch(pub Option<u64>);

impl AdmissionEpoch {
    /// Returns an epoch whose configuration this front-end's plugins have already observed.
    pub async fn current(request: &ResourceRequest<'_>) -> Result<Self, ApiError> {
        let store = &request.app.store;
        let revision = store
            .resource(PREFIX)
            .and_then(|keys| keys.get("", NAME))
            .map(|key| key.revision());
        // The keys of one transaction reach the caches one at a time, so the configuration may lag the epoch key.
        if revision.is_some_and(|revision| revision > store.revision()) {
            fence(request.app, request.deadline).await?;
        }
        Ok(AdmissionEpoch(revision))
    }

    /// Adds the epoch to a write: compares it unless `kind` is exempt from webhooks and policies alike, and bumps it if
    /// `kind` configures admission.
    pub fn add_to(self, kind: &Kind, transaction: &mut Transaction) {
        if !kind.descriptor.configures_policies {
            let unchanged = self.0.map_or(Expect::Absent, Expect::ModRevision);
            transaction.add(PreconditionReason::Admission, Txn::new().expect(KEY, unchanged));
        }

        if kind.descriptor.configures_admission {
            transaction.add(PreconditionReason::Admission, bump());
            // Otherwise the next write on this front-end would conflict and call its webhooks twice.
            transaction.wait_for_caches();
        }
    }
}
