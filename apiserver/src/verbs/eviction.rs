//! Eviction: the deletion of a pod within its disruption budget.

use http::StatusCode;
use kuorum_cache::Txn;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::value as json;
use kuorum_schema::selector::Selector;
use serde_json::{Value, json};

use super::action::{self, set_condition};
use super::delete::decision::{Decision, decide};
use super::delete::{self, Removal};
use super::delete_options::{DeleteOptions, IGNORE_READ_ERRORS};
use crate::admission::{Chain, Operation, Review};
use crate::answer::reply;
use crate::body::Payload;
use crate::call::{Call, Response};
use crate::clock::{now, unix_now};
use crate::objects::retry::{Seen, retry};
use crate::objects::transaction::{Failure, Reason};
use crate::objects::{Current, Objects, ownership, packed, store_error};
use crate::request::options::WriteOptions;
use crate::status::ApiError;

/// Seconds after which a client may ask again for an eviction that a budget cannot judge yet.
const RETRY_AFTER_SECONDS: u32 = 10;
/// Evictions that a budget's controller has not confirmed yet (upstream's `MaxDisruptedPodSize`).
const DISRUPTED_PODS_MAX: usize = 2000;

/// POST pods/eviction: a deletion that disruption budgets must allow.
pub async fn evict(call: &Call<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let (mut object, options) = action::body(call, payload, ("policy", "v1", "Eviction"), |_| ()).await?;
    let mut review = Review::new(call, Operation::Create, options.dry_run).of_kind("policy", "v1", "Eviction");
    admission.admit(&mut review, Some(&mut object), None).await?;
    if json::text(&object, "metadata.name") != call.info.name() {
        return Err(ApiError::bad_request("name in URL does not match name in Eviction object"));
    }
    let wanted = json::get(&object, "deleteOptions");
    let asked: Vec<&str> = call.query.all("dryRun").collect();
    let said: Vec<&str> = json::items(wanted, "dryRun").iter().filter_map(Value::as_str).collect();
    if !asked.is_empty() && !said.is_empty() && asked != said {
        let (asked, said) = (asked.join(" "), said.join(" "));
        let why = format!("Non-matching dry-run options in request and content: [{asked}] and [{said}]");
        return Err(ApiError::plain_500(why));
    }
    if json::flag(wanted, IGNORE_READ_ERRORS) {
        let why = "can not be set for pod eviction, try after removing the option";
        let error = FieldError::invalid(format!("deleteOptions.{IGNORE_READ_ERRORS}"), &true.into(), why);
        return Err(ApiError::invalid("policy", "Eviction", call.info.name(), &[error]));
    }
    admission.validate(&review, Some(&object), None).await?;
    let objects = Objects::of(call)?;
    let seen = Seen::cached(&objects, objects.namespace(), call.info.name());
    retry(seen, |seen| attempt(&objects, seen, wanted, &options)).await?;
    Ok(reply::success(call, StatusCode::CREATED))
}

/// Charges the budget in the transaction that begins the pod's deletion: never the one without the other.
async fn attempt(
    objects: &Objects<'_>,
    seen: Seen<'_>,
    delete_options: &Value,
    options: &WriteOptions,
) -> Result<(), Failure> {
    let (call, mut pod) = (objects.call, seen.existing().await?);
    let mut transaction = seen.transaction(objects.key(call.info.name()));
    if needs_budget(&pod.value) {
        transaction.join(Reason::Budget, budget_charge(call, &pod)?);
    }
    // kube-apiserver validates the options after the budget.
    let mut delete_options = DeleteOptions::from_value(delete_options)?;
    delete_options.dry_run |= options.dry_run;
    delete::check_preconditions(call.kind, call.info.name(), &pod, &delete_options)?;
    mark_disrupted(&mut pod.value);
    let decision = match decide(call.kind, &pod.value, &delete_options, unix_now()) {
        // A pod that is terminating already still gets the condition.
        Decision::Pending => Decision::Mark(pod.value.clone()),
        decision => decision,
    };
    let removal = Removal { objects, seen: &seen, current: &pod, dry_run: delete_options.dry_run };
    removal.carry_out(decision, transaction).await.map(drop)
}

/// The pod says why it goes.
fn mark_disrupted(pod: &mut Value) {
    if let Some(status) = json::child(pod, "status") {
        set_condition(
            status,
            json!({
                "type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI",
                "message": "Eviction API: evicting",
            }),
        );
    }
}

/// A pod that is finished, not started or going already disrupts nothing.
fn needs_budget(pod: &Value) -> bool {
    !matches!(json::text(pod, "status.phase"), "Succeeded" | "Failed" | "Pending")
        && !json::is_set(pod, "metadata.deletionTimestamp")
}

/// What takes one disruption from the budget that covers the pod; nothing where none does.
fn budget_charge(call: &Call<'_>, pod: &Current) -> Result<Txn, ApiError> {
    let (kind, budgets) = call.app.resource_named("policy", "v1", "poddisruptionbudgets")?;
    // A budget that cannot be decrypted might cover the pod.
    budgets.check_all_readable(call.info.namespace).map_err(store_error)?;
    let mut covering = Vec::new();
    let mut walk = budgets.snapshot().walk(call.info.namespace, "");
    while let Some(object) = walk.next_object() {
        let budget = object.value();
        if covers(&budget, pod.object.labels()) {
            covering.push((object.clone(), budget));
        }
    }
    if covering.len() > 1 {
        return Err(ApiError::plain_500(
            "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
        ));
    }
    let Some((object, budget)) = covering.pop() else { return Ok(Txn::new()) };
    let ready = json::items(&pod.value, "status.conditions")
        .iter()
        .any(|c| json::text(c, "type") == "Ready" && json::text(c, "status") == "True");
    if !ready && may_evict_unhealthy(&budget) {
        return Ok(Txn::new());
    }
    let mut charged = charged(&budget, pod.object.name())?;
    ownership::by_server(call, &kind, "status", Some(&budget), &mut charged);

    let key = budgets.key(object.namespace(), object.name());
    Ok(Txn::update(key, object.revision(), packed(&kind, &charged)))
}

fn covers(budget: &Value, labels: kuorum_cache::Labels<'_>) -> bool {
    let selector = json::get(budget, "spec.selector");
    if selector.is_null() {
        return false;
    }
    let labels: Value =
        labels.iter().map(|(k, v)| (k.to_owned(), Value::from(v))).collect::<serde_json::Map<_, _>>().into();
    Selector::from_label_selector(selector).is_ok_and(|s| s.matches(&labels))
}

/// A pod that is not ready may go if the policy says so, or if enough others are healthy.
fn may_evict_unhealthy(budget: &Value) -> bool {
    if json::text(budget, "spec.unhealthyPodEvictionPolicy") == "AlwaysAllow" {
        return true;
    }
    let (healthy, desired) = (json::int(budget, "status.currentHealthy"), json::int(budget, "status.desiredHealthy"));
    desired.unwrap_or(0) > 0 && healthy.unwrap_or(0) >= desired.unwrap_or(0)
}

/// The budget with one disruption fewer, or 429.
fn charged(budget: &Value, pod: &str) -> Result<Value, ApiError> {
    let name = json::text(budget, "metadata.name");
    let refuse = |why: String, wait: bool| {
        let error = ApiError::new(
            StatusCode::TOO_MANY_REQUESTS,
            "TooManyRequests",
            "Cannot evict pod as it would violate the pod's disruption budget.",
        )
        .cause("DisruptionBudget", why, "");
        Err(if wait { error.retry_after(RETRY_AFTER_SECONDS) } else { error })
    };
    let observed = json::int(budget, "status.observedGeneration").unwrap_or(0);
    if observed < json::int(budget, "metadata.generation").unwrap_or(0) {
        return refuse(format!("The disruption budget {name} is still being processed by the server."), true);
    }
    if json::entries(budget, "status.disruptedPods").count() > DISRUPTED_PODS_MAX {
        let why = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        return Err(ApiError::forbidden("policy", "poddisruptionbudget", name, why));
    }
    let allowed = json::int(budget, "status.disruptionsAllowed").unwrap_or(0);
    if allowed <= 0 {
        return refuse(why_not(budget), false);
    }
    let mut charged = budget.clone();
    if let Some(status) = json::child(&mut charged, "status") {
        json::set(status, "disruptionsAllowed", allowed - 1);
        if let Some(pods) = json::child(status, "disruptedPods") {
            json::set(pods, pod, now());
        }
        if allowed == 1 {
            let mut condition =
                json!({ "type": DISRUPTION_ALLOWED, "status": "False", "reason": "InsufficientPods", "message": "" });
            json::carry_over(&mut condition, json::get(budget, "status"), "observedGeneration");
            set_condition(status, condition);
        }
    }
    Ok(charged)
}

/// The condition of a budget that says whether pods may go.
const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";

/// Why a budget allows no disruption.
fn why_not(budget: &Value) -> String {
    let name = json::text(budget, "metadata.name");
    let healthy = json::int(budget, "status.currentHealthy").unwrap_or(0);
    let desired = json::int(budget, "status.desiredHealthy").unwrap_or(0);
    let condition =
        json::items(budget, "status.conditions").iter().find(|c| json::text(c, "type") == DISRUPTION_ALLOWED);
    let said = condition.filter(|c| json::text(c, "status") == "False" && json::is_set(c, "message"));
    let (reason, message) = said.map_or(("", ""), |c| (json::text(c, "reason"), json::text(c, "message")));
    let refuses = format!("The disruption budget {name} does not allow evicting pods currently");
    match () {
        () if reason == "SyncFailed" => format!("{refuses} because it failed sync: {message}"),
        () if healthy <= desired => {
            format!("The disruption budget {name} needs {desired} healthy pods and has {healthy} currently")
        }
        () if said.is_some() => format!("{refuses} ({reason}): {message}"),
        () => refuses,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_says_why_nobody_may_go() {
        let budget = |healthy: i64, status: &str, reason: &str, message: &str| {
            let condition = json!({"type": DISRUPTION_ALLOWED, "status": status, "reason": reason, "message": message});
            let status = json!({"currentHealthy": healthy, "desiredHealthy": 2, "conditions": [condition]});
            json!({"metadata": {"name": "b"}, "status": status})
        };
        let refuses = "The disruption budget b does not allow evicting pods currently";
        for (budget, want) in [
            (budget(1, "False", "SyncFailed", "no"), format!("{refuses} because it failed sync: no")),
            (
                budget(1, "False", "Other", "no"),
                "The disruption budget b needs 2 healthy pods and has 1 currently".into(),
            ),
            (budget(3, "False", "Other", "no"), format!("{refuses} (Other): no")),
            (budget(3, "False", "Other", ""), refuses.to_owned()),
            (budget(3, "True", "Other", "no"), refuses.to_owned()),
        ] {
            assert_eq!(why_not(&budget), want);
        }
    }
}
