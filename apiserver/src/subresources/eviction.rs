//! Eviction: deletes a pod if its PodDisruptionBudget allows it. Upstream: `EvictionREST`.

use std::sync::OnceLock;

use http::StatusCode;
use kuorum_apiserver_admission::{Chain, Operation, Review};
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::options::WriteOptions;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::disruption_budgets::covers;
use kuorum_apiserver_state::clock::{now, unix_now};
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::charge::StatusCharge;
use kuorum_apiserver_state::objects::conditions::set_condition;
use kuorum_apiserver_state::objects::retry::{Observed, retry};
use kuorum_apiserver_state::objects::transaction::{AttemptError, Transaction};
use kuorum_apiserver_state::objects::{CurrentObject, ObjectStorage};
use kuorum_apiserver_state::response::api_response;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::core_v1::Pod;
use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::api::policy_v1::{Eviction, PodDisruptionBudget};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::request::Cause;
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, object};

use super::action;
use crate::verbs::delete::decision::{DeleteDecision, decide};
use crate::verbs::delete::options::{DeleteOptions, IGNORE_READ_ERRORS};
use crate::verbs::delete::{self, DeleteAttempt};

/// `Retry-After` for an eviction whose budget has not been processed by its controller yet.
const RETRY_AFTER_SECONDS: u32 = 10;
/// Maximum number of evictions that a budget's controller has not confirmed yet. Upstream: `MaxDisruptedPodSize`.
const DISRUPTED_PODS_MAX: usize = 2000;

/// POST pods/eviction: a deletion that disruption budgets must allow.
pub async fn evict(request: &ResourceRequest<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let (mut object, options) = action::decode_body(request, payload, ("policy", "v1", "Eviction"), |_| ()).await?;
    let mut review =
        Review::new(request, Operation::Create, options.dry_run).with_object_kind("policy", "v1", "Eviction");
    admission.admit(&mut review, Some(&mut object), None).await?;
    if object_meta(&object).name() != request.info.name() {
        return Err(ApiError::bad_request("name in URL does not match name in Eviction object"));
    }

    let delete_options = Eviction::of(&object).delete_options();
    let from_query: Vec<&str> = request.query.all("dryRun").collect();
    let from_body: Vec<&str> = delete_options.dry_run().iter().collect();
    if !from_query.is_empty() && !from_body.is_empty() && from_query != from_body {
        let from_query = from_query.join(" ");
        let from_body = from_body.join(" ");
        let message = format!("Non-matching dry-run options in request and content: [{from_query}] and [{from_body}]");
        return Err(ApiError::plain_500(message));
    }
    if delete_options[IGNORE_READ_ERRORS] == true {
        let message = "can not be set for pod eviction, try after removing the option";
        let error = FieldError::invalid(format!("deleteOptions.{IGNORE_READ_ERRORS}"), &true.into(), message);
        return Err(ApiError::invalid("policy", "Eviction", request.info.name(), &[error]));
    }

    admission.validate(&review, Some(&object), None).await?;
    let objects = ObjectStorage::new(request)?;
    let observed = Observed::cached(&objects, objects.namespace(), request.info.name()).await?;
    let charged_uid = OnceLock::new();
    let revision =
        retry(observed, |observed| attempt(&objects, observed, delete_options, &options, &charged_uid)).await?;
    Ok(api_response::success(request, StatusCode::CREATED, Some(revision)))
}

/// Decrements the budget and sets the pod's condition in one transaction, and then deletes the pod. If another write
/// comes in between, `charged_uid` keeps the next attempt from decrementing the budget again. Returns the
/// revision of the last write.
async fn attempt(
    objects: &ObjectStorage<'_>,
    observed: Observed<'_>,
    delete_options: &Value,
    options: &WriteOptions,
    charged_uid: &OnceLock<String>,
) -> Result<u64, AttemptError> {
    let request = objects.request;
    let pod = observed.existing().await?;
    let key = objects.key(request.info.name());
    let uid = object_meta(&pod.value).uid();
    let mut transaction = observed.transaction(key.clone());
    let mut charges = false;
    if needs_budget(Pod::of(&pod.value)) && charged_uid.get().is_none_or(|charged| charged != uid) {
        let charge = budget_charge(request, &pod)?;
        charges = charge.check().await?;
        if charges {
            transaction.set_charge(charge);
        }
    }

    // kube-apiserver validates the options after the budget.
    let mut delete_options = DeleteOptions::from_value(delete_options)?;
    delete_options.dry_run |= options.dry_run;
    delete::check_preconditions(request, request.info.name(), &pod, &delete_options)?;

    let removal = DeleteAttempt {
        objects,
        observed: &observed,
        current: &pod,
        options: &delete_options,
        admission: None,
    };
    let mut disrupted = pod.value.clone();
    mark_disrupted(Pod::of_mut(&mut disrupted));

    let decision = decide(request.kind, &disrupted, &delete_options, unix_now());
    let encoded = objects.encode(&disrupted).await?;
    if !delete_options.dry_run && !objects.is_unchanged(&encoded, &pod.object) {
        let revision = removal.update(&encoded, transaction).await?;
        if charges {
            charged_uid.get_or_init(|| uid.to_owned());
        }

        // A pod that is terminating already may get nothing but the condition.
        if decision == DeleteDecision::Pending || decision == DeleteDecision::Mark(disrupted) {
            return Ok(revision);
        }
        transaction = Transaction::for_object(key, Some(revision));
    }
    removal.execute(decision, transaction).await.map(|result| result.revision)
}

/// Sets the pod's `DisruptionTarget` condition.
fn mark_disrupted(pod: &mut Pod) {
    let status = pod.status_mut().or_insert();
    set_condition(
        status,
        object!(Condition {
            TYPE: "DisruptionTarget",
            STATUS: "True",
            REASON: "EvictionByEvictionAPI",
            MESSAGE: "Eviction API: evicting",
        }),
    );
}

/// Finished, pending and terminating pods do not count against a budget. The inverse of upstream's `canIgnorePDB`.
fn needs_budget(pod: &Pod) -> bool {
    !matches!(pod.status().phase(), "Succeeded" | "Failed" | "Pending") && pod.metadata().deletion_timestamp().is_none()
}

/// Returns the charge that decrements the budget covering the pod, if that is needed.
fn budget_charge(request: &ResourceRequest<'_>, pod: &CurrentObject) -> Result<StatusCharge, ApiError> {
    let ready = Pod::of(&pod.value)
        .status()
        .conditions()
        .iter()
        .any(|c| c.r#type() == "Ready" && c.status() == "True");

    let evicted = pod.object.clone();
    let pod = pod.object.clone();
    let features = request.app.features();
    let charge = StatusCharge::new(request, ("policy", "poddisruptionbudgets"), move |budgets| {
        let budgets = budgets.iter().map(PodDisruptionBudget::of).enumerate();
        let mut covering = budgets.filter(|(_, budget)| covers(budget, pod.labels()));
        let Some((index, budget)) = covering.next() else {
            return Ok(Vec::new());
        };
        if covering.next().is_some() {
            return Err(ApiError::plain_500(
                "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
            ));
        }
        if !ready && may_evict_unhealthy(budget) {
            return Ok(Vec::new());
        }
        Ok(vec![(index, check_and_decrement(budget, pod.name(), features)?)])
    })?;
    charge.limited_to(move |app| app.disruption_budgets.covering(evicted.namespace(), evicted.labels()))
}

/// An unready pod may be evicted if the policy allows it, or if enough other pods are healthy.
fn may_evict_unhealthy(budget: &PodDisruptionBudget) -> bool {
    if budget.spec().unhealthy_pod_eviction_policy() == Some("AlwaysAllow") {
        return true;
    }
    let status = budget.status();
    status.desired_healthy() > 0 && status.current_healthy() >= status.desired_healthy()
}

/// Returns the budget with one disruption fewer, or fails with 429. Upstream: `checkAndDecrement`.
fn check_and_decrement(budget: &PodDisruptionBudget, pod: &str, features: Features) -> Result<Value, ApiError> {
    let name = budget.metadata().name();
    let violation = |message: String| {
        ApiError::failure(
            Cause::Ordinary("a PodDisruptionBudget holds evictions back"),
            StatusCode::TOO_MANY_REQUESTS,
            "TooManyRequests",
            "Cannot evict pod as it would violate the pod's disruption budget.",
        )
        .with_cause("DisruptionBudget", message, "")
    };

    let observed_generation = budget.status().observed_generation();
    if observed_generation < budget.metadata().generation() {
        let cause = format!("The disruption budget {name} is still being processed by the server.");
        return Err(violation(cause).retry_after(RETRY_AFTER_SECONDS));
    }

    if budget.status().disrupted_pods().len() > DISRUPTED_PODS_MAX {
        let message = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        let error = ApiError::forbidden("policy", "poddisruptionbudget", name, message);
        let cause = format!(
            "The disruption budget {name} does not allow evicting pods currently: too many pending evictions not \
             confirmed by PDB controller"
        );
        return Err(if features.has(Change::EVICTION_CAUSE) {
            error.with_cause("DisruptionBudget", cause, "")
        } else {
            error
        });
    }

    let allowed = budget.status().disruptions_allowed();
    if allowed <= 0 {
        return Err(violation(rejection_cause(budget, features)));
    }

    let mut decremented = budget.to_value();
    let status = PodDisruptionBudget::of_mut(&mut decremented).status_mut().or_insert();
    status.disruptions_allowed_mut().set(allowed - 1);
    status.disrupted_pods_mut().insert(pod, now());

    if allowed == 1 {
        let mut condition = object!(Condition {
            TYPE: DISRUPTION_ALLOWED,
            STATUS: "False",
            REASON: "InsufficientPods",
            MESSAGE: ""
        });
        Condition::of_mut(&mut condition)
            .observed_generation_mut()
            .copy_from(budget.status());
        set_condition(status, condition);
    }
    Ok(decremented)
}

/// The budget condition that reports whether evictions are allowed.
const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";

/// Explains why a budget allows no disruption.
fn rejection_cause(budget: &PodDisruptionBudget, features: Features) -> String {
    let name = budget.metadata().name();
    let healthy = budget.status().current_healthy();
    let desired = budget.status().desired_healthy();
    let condition = budget.status().conditions().iter().find(|c| c.r#type() == DISRUPTION_ALLOWED);
    let failing = condition.filter(|c| c.status() == "False" && !c.message().is_empty());
    let (reason, message) = failing.map_or(("", ""), |c| (c.reason(), c.message()));
    let prefix = format!("The disruption budget {name} does not allow evicting pods currently");
    let is_detailed = features.has(Change::DETAILED_BUDGET_CAUSE);

    if reason == "SyncFailed" && is_detailed {
        format!("{prefix} because it failed sync: {message}")
    } else if healthy <= desired || !is_detailed {
        format!("The disruption budget {name} needs {desired} healthy pods and has {healthy} currently")
    } else if failing.is_some() {
        format!("{prefix} ({reason}): {message}")
    } else {
        prefix
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use kuorum_schema::features::Release;

    use super::*;

    #[test]
    fn too_many_pending_evictions_have_a_cause_in_later_releases() {
        let pending: kuorum_schema::Map = (0..=DISRUPTED_PODS_MAX)
            .map(|i| (format!("p{i}"), Value::from(now())))
            .collect();
        let budget = json!({"metadata": {"name": "b"}, "status": {"disruptedPods": Value::from(pending)}});
        for (release, has_cause) in [(Release::OLDEST, false), (Release::LATEST, true)] {
            let error = check_and_decrement(PodDisruptionBudget::of(&budget), "p", Features::defaults(release));
            let error = format!("{:?}", error.unwrap_err());
            assert!(error.contains("DisruptedPods map too big"), "{error}");
            assert_eq!(error.contains("too many pending evictions"), has_cause, "{error}");
        }
    }

    #[test]
    fn rejection_cause_explains_the_budget() {
        let budget = |healthy: i64, status: &str, reason: &str, message: &str| {
            let condition = json!({"type": DISRUPTION_ALLOWED, "status": status, "reason": reason, "message": message});
            let status = json!({"currentHealthy": healthy, "desiredHealthy": 2, "conditions": [condition]});
            json!({"metadata": {"name": "b"}, "status": status})
        };
        let prefix = "The disruption budget b does not allow evicting pods currently";

        for (budget, want) in [
            (budget(1, "False", "SyncFailed", "no"), format!("{prefix} because it failed sync: no")),
            (
                budget(1, "False", "Other", "no"),
                "The disruption budget b needs 2 healthy pods and has 1 currently".into(),
            ),
            (budget(3, "False", "Other", "no"), format!("{prefix} (Other): no")),
            (budget(3, "False", "Other", ""), prefix.to_owned()),
            (budget(3, "True", "Other", "no"), prefix.to_owned()),
        ] {
            let cause = |release| rejection_cause(PodDisruptionBudget::of(&budget), Features::defaults(release));
            assert_eq!(cause(Release::LATEST), want);
            assert!(cause(Release::OLDEST).contains("needs 2 healthy pods"));
        }
    }
}
