//! ResourceQuota: a namespace uses no more than its quotas allow.
//!
//! What a request adds is written to the quotas' status in the transaction of the object, with a compare on their
//! versions: two front-ends cannot both use the last of something. Within one front-end the writers of a namespace take
//! turns, so that they do not make each other try again. What is given back is counted by the
//! `resourcequota-controller` (`docs/decisions/0012-quota-charges.md`).

pub mod check;
mod devices;
pub mod evaluators;
pub mod quota;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use kuorum_cache::{Object, Txn};
use kuorum_kinds::row::Scope as KindScope;
use kuorum_kinds::value as json;
use serde::Deserialize;
use serde_json::Value;

use self::check::{Charged, Excess, Limited, Request};
use self::evaluators::Evaluator;
use self::quota::Quota;
use super::{Plugin, Review, Verdict, amounts, settings};
use crate::call::Call;
use crate::objects::transaction::{Reason, Transaction};
use crate::objects::{fence, packed, store_error};
use crate::status::ApiError;

const VERSIONS: [(&str, &str); 3] = [
    ("apiserver.config.k8s.io/v1", "ResourceQuotaConfiguration"),
    ("resourcequota.admission.k8s.io/v1beta1", "Configuration"),
    ("resourcequota.admission.k8s.io/v1alpha1", "Configuration"),
];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Configuration {
    limited_resources: Vec<Limited>,
}

pub struct ResourceQuota {
    limited: Vec<Limited>,
}

impl ResourceQuota {
    pub fn new(settings: Option<&Value>) -> Result<Self, String> {
        let Configuration { limited_resources } = settings::versioned(settings, &VERSIONS)?;
        Ok(ResourceQuota { limited: limited_resources })
    }
}

impl Plugin for ResourceQuota {
    fn name(&self) -> &'static str {
        "ResourceQuota"
    }

    fn charge<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: &'a Value,
        old: Option<&'a Value>,
        transaction: &'a mut Transaction,
    ) -> Option<Verdict<'a>> {
        let row = &review.kind.row;
        if review.namespace.is_empty() || row.scope != KindScope::Namespaced || !row.is_stored() {
            return None;
        }
        let evaluator = Evaluator::of(row)?;
        if !evaluator.handles(review.operation, review.subresource, object, old) {
            return None;
        }
        let has_none = review.call.app.resource_named("", "v1", "resourcequotas").is_ok_and(|(_, quotas)| {
            quotas.snapshot().walk(review.namespace, "").remaining() == 0
                && quotas.check_all_readable(review.namespace).is_ok()
        });
        if has_none && self.limited.is_empty() {
            return None;
        }
        Some(Box::pin(async move {
            let context = &evaluator.context(review.call.app)?;
            let request = Request { row, evaluator, subresource: review.subresource, object, old, context };
            self.charge_in_turn(review, request, transaction).await
        }))
    }
}

/// A quota, where it is stored and what it says.
struct Stored {
    object: Arc<Object>,
    value: Value,
}

impl ResourceQuota {
    async fn charge_in_turn(
        &self,
        review: &Review<'_>,
        request: Request<'_>,
        transaction: &mut Transaction,
    ) -> Result<(), ApiError> {
        let call = review.call;
        // Most changes of objects use no more than before, and need no turn.
        if request.old.is_some() && self.look(call, review.namespace, &request)?.1.is_ok_and(|c| c.is_empty()) {
            return Ok(());
        }
        if !review.dry_run {
            transaction.hold(call.app.turns.take(format!("resourcequotas/{}", review.namespace)).await);
        }
        let (mut stored, mut outcome) = self.look(call, review.namespace, &request)?;
        if outcome.is_err() {
            // Refused for what the cache shows, which may be yesterday's.
            fence(call.app, call.deadline).await?;
            (stored, outcome) = self.look(call, review.namespace, &request)?;
        }
        let charged = outcome.map_err(|excess| match excess {
            Excess::Forbidden(why) => review.forbidden(why),
            Excess::Plain(why) => ApiError::plain_500(why),
        })?;
        let (kind, quotas) = call.app.resource_named("", "v1", "resourcequotas")?;
        for (index, used) in charged {
            let Some(Stored { object, value }) = stored.get_mut(index) else { continue };
            if let Some(status) = json::child(value, "status") {
                json::set(status, "used", amounts::write(&used));
            }

            let key = quotas.key(object.namespace(), object.name());
            transaction.join(Reason::Quota, Txn::update(key, object.revision(), packed(&kind, value)));
        }
        Ok(())
    }

    /// Holds a request against the quotas that the cache has.
    fn look(
        &self,
        call: &Call<'_>,
        namespace: &str,
        request: &Request<'_>,
    ) -> Result<(Vec<Stored>, Result<Charged, Excess>), ApiError> {
        let (_, quotas) = call.app.resource_named("", "v1", "resourcequotas")?;
        quotas.check_all_readable(namespace).map_err(store_error)?;
        let mut walk = quotas.snapshot().walk(namespace, "");
        let mut stored = Vec::with_capacity(walk.remaining());
        while let Some(object) = walk.next_object() {
            let value = serde_json::from_slice(object.json())
                .map_err(|e| ApiError::internal(format!("stored quota {} is not JSON: {e}", object.key())))?;
            stored.push(Stored { object: object.clone(), value });
        }
        let read: Vec<Quota> = stored.iter().map(|s| Quota::read(&s.value)).collect();
        let outcome = check::check(request, &read, &self.limited);
        Ok((stored, outcome))
    }
}
