//! The ResourceQuota plugin rejects requests that would exceed a namespace's quotas.
//!
//! The added usage is written to each quota's status in the same transaction as the object, conditional on the quota's
//! revision, so two front-ends cannot both consume the last unit. Within one front-end, a lock per namespace avoids
//! conflict retries. Released usage is recalculated by the `resourcequota-controller`
//! (`docs/decisions/requests.md`).

pub mod check;
mod devices;
pub mod evaluators;
pub mod quota;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;

use kuorum_apiserver_core::context::ResourceRequest;
use kuorum_apiserver_core::objects::transaction::{PreconditionReason, Transaction};
use kuorum_apiserver_core::objects::{encode_for_store, fence, managed_fields, store_error};
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::{Object, Txn};
use kuorum_kinds::descriptor::Scope as KindScope;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1;
use serde::Deserialize;

use self::check::{LimitedResource, QuotaError, QuotaRequest, UsageUpdates};
use self::evaluators::Evaluator;
use self::quota::Quota;
use crate::{AdmissionFuture, Plugin, Review, resource_list, settings};

const VERSIONS: [(&str, &str); 3] = [
    ("apiserver.config.k8s.io/v1", "ResourceQuotaConfiguration"),
    ("resourcequota.admission.k8s.io/v1beta1", "Configuration"),
    ("resourcequota.admission.k8s.io/v1alpha1", "Configuration"),
];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Configuration {
    limited_resources: Vec<LimitedResource>,
}

pub struct ResourceQuota {
    limited: Vec<LimitedResource>,
}

impl ResourceQuota {
    pub fn new(settings: Option<&Value>) -> anyhow::Result<Self> {
        let Configuration { limited_resources } = settings::decode_strict(settings, &VERSIONS)?;
        if let Some(index) = limited_resources.iter().position(|limited| limited.resource.is_empty()) {
            settings::warn_refused(
                "ResourceQuota",
                &format!("limitedResources[{index}] has no resource, and is ignored"),
            );
        }
        Ok(ResourceQuota { limited: limited_resources })
    }
}

impl Plugin for ResourceQuota {
    fn name(&self) -> &'static str {
        "ResourceQuota"
    }

    fn add_to_transaction<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: &'a Value,
        old: Option<&'a Value>,
        transaction: &'a mut Transaction,
    ) -> Option<AdmissionFuture<'a>> {
        let descriptor = &review.kind.descriptor;
        if review.namespace.is_empty() || descriptor.scope != KindScope::Namespaced || !descriptor.is_stored() {
            return None;
        }
        let evaluator = Evaluator::for_resource(descriptor)?;
        if !evaluator.handles(review.operation, review.subresource, object, old) {
            return None;
        }
        let has_no_quotas = review.request.app.resource_named("", "v1", "resourcequotas").is_ok_and(|(_, quotas)| {
            quotas.snapshot().cursor(review.namespace, "").remaining() == 0
                && quotas.check_all_readable(review.namespace).is_ok()
        });
        if has_no_quotas && self.limited.is_empty() {
            return None;
        }
        Some(Box::pin(async move {
            let context = &evaluator.context(review.request.app)?;
            // Evaluators read the storage version, whose fields a beta version may have in other places.
            let as_stored = |object: &'a Value| {
                let mut stored: Cow<'a, Value> = Cow::Borrowed(object);
                if let Some(convert) = descriptor.hooks.to_storage {
                    convert(stored.to_mut());
                }
                stored
            };
            let (stored, old) = (as_stored(object), old.map(as_stored));
            let object: &Value = &stored;
            let request = QuotaRequest {
                descriptor,
                evaluator,
                subresource: review.subresource,
                object,
                old: old.as_deref(),
                context,
            };
            self.charge_quotas(review, request, transaction).await
        }))
    }
}

/// A cached ResourceQuota and its decoded value.
struct CachedQuota {
    object: Arc<Object>,
    value: Value,
}

impl ResourceQuota {
    async fn charge_quotas(
        &self,
        review: &Review<'_>,
        request: QuotaRequest<'_>,
        transaction: &mut Transaction,
    ) -> Result<(), ApiError> {
        let call = review.request;
        // Most updates add no usage and do not need the lock.
        if request.old.is_some()
            && self.check_cached_quotas(call, review.namespace, &request)?.1.is_ok_and(|c| c.is_empty())
        {
            return Ok(());
        }
        if !review.dry_run {
            transaction.hold_lock(call.app.key_locks.lock(format!("resourcequotas/{}", review.namespace)).await);
        }
        let (mut stored, mut result) = self.check_cached_quotas(call, review.namespace, &request)?;
        if result.is_err() {
            // The rejection may be based on a stale cache, so check again after a fence.
            fence(call.app, call.deadline).await?;
            (stored, result) = self.check_cached_quotas(call, review.namespace, &request)?;
        }
        let charged = result.map_err(|error| match error {
            QuotaError::Forbidden(reason) => review.forbidden(reason),
            QuotaError::Internal(reason) => ApiError::plain_500(reason),
        })?;
        let (kind, quotas) = call.app.resource_named("", "v1", "resourcequotas")?;
        for (index, used) in charged {
            let Some(CachedQuota { object, value }) = stored.get_mut(index) else { continue };
            let before = value.clone();
            core_v1::ResourceQuota::of_mut(value)
                .status_mut()
                .or_insert()
                .used_mut()
                .set(resource_list::to_json(&used));

            managed_fields::record_server_write(call, &kind, "status", Some(&before), value);
            let key = quotas.key(object.namespace(), object.name());
            transaction
                .add(PreconditionReason::Quota, Txn::update(key, object.revision(), encode_for_store(&kind, value)));
        }
        Ok(())
    }

    /// Checks a request against the cached quotas.
    fn check_cached_quotas(
        &self,
        call: &ResourceRequest<'_>,
        namespace: &str,
        request: &QuotaRequest<'_>,
    ) -> Result<(Vec<CachedQuota>, Result<UsageUpdates, QuotaError>), ApiError> {
        let (_, quotas) = call.app.resource_named("", "v1", "resourcequotas")?;
        quotas.check_all_readable(namespace).map_err(store_error)?;
        let mut cursor = quotas.snapshot().cursor(namespace, "");
        let mut stored = Vec::with_capacity(cursor.remaining());
        while let Some(object) = cursor.next_object() {
            let value = object.value();
            if value.is_null() {
                return Err(ApiError::internal(format!("stored quota {} is not JSON", object.key())));
            }
            stored.push(CachedQuota { object: object.clone(), value });
        }
        let parsed: Vec<Quota> = stored.iter().map(|s| Quota::parse(&s.value)).collect();
        let result = check::check_request(request, &parsed, &self.limited);
        Ok((stored, result))
    }
}
