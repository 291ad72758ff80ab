//! The admission epoch: one key that every change of a webhook configuration, a policy or a binding rewrites, and that every
//! other write compares. So nothing is committed that was admitted by an outdated configuration, and nobody pays a fence.

use kuorum_cache::{Expect, ResourceSpec, Txn};
use kuorum_kinds::kind::Kind;

use super::fence;
use super::transaction::{Reason, Transaction};
use crate::call::Call;
use crate::status::ApiError;

const PREFIX: &str = "/registry/kuorum/admission/";
const NAME: &str = "epoch";
const KEY: &str = "/registry/kuorum/admission/epoch";

pub fn resource_spec() -> ResourceSpec {
    ResourceSpec { prefix: PREFIX.to_owned(), namespaced: false, fields: Vec::new() }
}

/// The revision of the last change; `None`: there has never been one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Epoch(pub Option<u64>);

impl Epoch {
    /// An epoch whose configuration the plugins of this front-end have.
    pub async fn current(call: &Call<'_>) -> Result<Self, ApiError> {
        let store = &call.app.store;
        let revision = store.resource(PREFIX).and_then(|keys| keys.get("", NAME)).map(|key| key.revision());
        // The keys of one transaction reach the caches one after the other.
        if revision.is_some_and(|revision| revision > store.revision()) {
            fence(call.app, call.deadline).await?;
        }
        Ok(Epoch(revision))
    }

    /// Joins the write of an object of `kind`.
    pub fn guard(self, kind: &Kind, transaction: &mut Transaction) {
        if kind.row.configures_admission {
            const HEAD: &str = r#"{"metadata":{"#;
            let value =
                kuorum_cache::value::pack(format!("{HEAD}\"name\":\"{NAME}\"}}}}").as_bytes(), HEAD.len() as u32);
            transaction.join(Reason::Admission, Txn::new().put(KEY, value));
            // The next write here would lose its race, and call its webhooks twice.
            transaction.wait_for_caches();
        } else {
            transaction
                .join(Reason::Admission, Txn::new().expect(KEY, self.0.map_or(Expect::Absent, Expect::ModRevision)));
        }
    }
}
