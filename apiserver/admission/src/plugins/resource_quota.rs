//! The ResourceQuota plugin rejects requests that would exceed a namespace's quotas.
//!
//! The added usage is written to each quota's status in the same transaction as the object, conditional on the quota's
//! revision, so two front-ends cannot both consume the last unit. Within one front-end, concurrent requests share that
//! transaction. Released usage is recalculated by the `resourcequota-controller` (`docs/decisions/requests.md`).

pub mod check;
mod devices;
pub mod evaluators;
pub mod quota;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::objects::charge::StatusCharge;
use kuorum_apiserver_state::objects::transaction::Transaction;
use kuorum_cache::Namespaces;
use kuorum_kinds::descriptor::Scope as KindScope;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1;
use kuorum_schema::request::Cause;
use serde::Deserialize;

use self::check::{LimitedResource, QuotaError, QuotaRequest};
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
    limited: Arc<[LimitedResource]>,
}

impl ResourceQuota {
    pub fn new(settings: Option<&Value>) -> anyhow::Result<Self> {
        let Configuration { limited_resources } = settings::decode_strict(settings, &VERSIONS)?;
        if let Some(index) = limited_resources.iter().position(|limited| limited.resource.is_empty()) {
            anyhow::bail!("limitedResources[{index}].resource: Required value");
        }
        Ok(ResourceQuota { limited: limited_resources.into() })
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

        let has_no_quotas = review
            .request
            .app
            .resource_named("", "v1", "resourcequotas")
            .is_ok_and(|(_, quotas)| {
                quotas
                    .view()
                    .is_ok_and(|view| view.snapshot().cursor(Namespaces::Only(review.namespace), "").remaining() == 0)
                    && quotas.check_all_readable(Namespaces::Only(review.namespace)).is_ok()
            });
        if has_no_quotas && self.limited.is_empty() {
            return None;
        }

        Some(Box::pin(async move {
            let creates_claim = evaluator == Evaluator::ResourceClaims && old.is_none() && !review.dry_run;
            if creates_claim && let Some(pod) = devices::owning_pod(object) {
                // Only a pod's first claim is free, so the cache must show one before the next is evaluated.
                let key = format!("resourceclaims/{}/{}", review.namespace, pod.uid());
                transaction.hold(review.request.app.key_locks.lock(key).await);
            }

            let charge = self.charge(review, evaluator, object, old)?;
            // A request that no quota counts does not wait for those that one does.
            if charge.check().await? {
                transaction.set_charge(charge);
            }
            Ok(())
        }))
    }
}

impl ResourceQuota {
    /// Returns the charge that adds a request's usage to the quotas of its namespace.
    fn charge(
        &self,
        review: &Review<'_>,
        evaluator: Evaluator,
        object: &Value,
        old: Option<&Value>,
    ) -> Result<StatusCharge, ApiError> {
        let kind = review.request.kind.clone();
        let limited = self.limited.clone();
        let name = review.name.to_owned();
        let subresource = review.subresource.to_owned();
        let context = evaluator.context(review.request.app)?;

        // Evaluators read the storage version, whose fields a beta version may have in other places.
        let as_stored = |object: &Value| {
            let mut stored = object.clone();
            if let Some(convert) = kind.descriptor.hooks.to_storage {
                convert(&mut stored);
            }
            stored
        };

        let object = as_stored(object);
        let old = old.map(as_stored);
        StatusCharge::new(review.request, ("", "resourcequotas"), move |quotas| {
            let descriptor = &kind.descriptor;
            let subresource = subresource.as_str();
            let old = old.as_ref();
            let request = QuotaRequest {
                descriptor,
                evaluator,
                subresource,
                object: &object,
                old,
                context: &context,
            };

            let parsed: Vec<Quota> = quotas.iter().map(Quota::parse).collect();
            let updates = check::check_request(&request, &parsed, &limited).map_err(|error| match error {
                QuotaError::Forbidden(reason) => {
                    ApiError::forbidden(descriptor.group, descriptor.plural, &name, reason)
                        .caused_by(Cause::Ordinary("a ResourceQuota refuses objects"))
                }
                QuotaError::Internal(reason) => ApiError::plain_500(reason),
            })?;
            Ok(updates
                .into_iter()
                .map(|(index, used)| (index, with_usage(&quotas[index], &used)))
                .collect())
        })
    }
}

fn with_usage(quota: &Value, used: &resource_list::ResourceList) -> Value {
    let mut quota = quota.clone();
    core_v1::ResourceQuota::of_mut(&mut quota)
        .status_mut()
        .or_insert()
        .used_mut()
        .set(resource_list::to_json(used));
    quota
}
