//! Decides whether a request fits the quotas of its namespace and computes their new usage. The module does no I/O.

use std::collections::BTreeSet;

use kuorum_kinds::descriptor::ResourceDescriptor;
use kuorum_schema::Value;
use serde::Deserialize;

use super::evaluators::{Evaluator, UsageContext};
use super::quota::{Quota, ScopeRequirement};
use crate::resource_list::{self, ResourceList};

/// An entry of `limitedResources`: a resource that may be consumed only if a quota covers it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LimitedResource {
    pub api_group: String,
    pub resource: String,
    /// Substrings of quota resource names.
    pub match_contains: Vec<String>,
    pub match_scopes: Vec<ScopeRequirement>,
}

/// A request to check against quotas.
pub struct QuotaRequest<'a> {
    pub descriptor: &'a ResourceDescriptor,
    pub evaluator: Evaluator,
    pub subresource: &'a str,
    pub object: &'a Value,
    /// The previous object, or `None` for a create.
    pub old: Option<&'a Value>,
    pub context: &'a UsageContext,
}

/// The reason why a request is not admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuotaError {
    /// Returned as 403.
    Forbidden(String),
    /// Returned as 500, because kube-apiserver does not convert this error to Forbidden.
    Internal(String),
}

/// The index and new total usage of each quota that the request changes.
pub type UsageUpdates = Vec<(usize, ResourceList)>;

/// Runs the checks in kube-apiserver's order: required fields, known usage, limited resources, hard limits. Upstream:
/// `CheckRequest`.
pub fn check_request(
    request: &QuotaRequest<'_>,
    quotas: &[Quota],
    limited: &[LimitedResource],
) -> Result<UsageUpdates, QuotaError> {
    let QuotaRequest { descriptor, evaluator, object, old, context, .. } = *request;
    let mut covered_resources: BTreeSet<&str> = BTreeSet::new();
    let mut covering_scopes: BTreeSet<&str> = BTreeSet::new();
    let mut matching = Vec::new();

    for (index, quota) in quotas.iter().enumerate() {
        covering_scopes.extend(
            quota
                .scopes
                .iter()
                .filter(|s| evaluator.matches_scope(s, object))
                .map(|s| s.name.as_str()),
        );
        if !applies(request, quota, object) {
            continue;
        }

        let tracked: BTreeSet<&str> = tracked_resources(request, quota).collect();
        evaluator
            .check_constraints(&tracked, object, context.features)
            .map_err(|reason| QuotaError::Forbidden(format!("failed quota: {}: {reason}", quota.name)))?;
        if tracked.iter().any(|resource| !quota.used.contains_key(*resource)) {
            let names = tracked.into_iter().collect::<Vec<_>>().join(",");
            return Err(QuotaError::Forbidden(format!("status unknown for quota: {}, resources: {names}", quota.name)));
        }

        covered_resources.extend(tracked);
        matching.push(index);
    }

    let usage = evaluator.usage(descriptor, object, context);
    let negative: Vec<&str> = usage
        .iter()
        .filter(|(_, a)| a.sign() < 0)
        .map(|(name, _)| name.as_str())
        .collect();
    if !negative.is_empty() {
        return Err(QuotaError::Forbidden(format!("quota usage is negative for resource(s): {}", negative.join(","))));
    }

    let increase = old.map_or_else(
        || usage.clone(),
        |old| resource_list::positive_difference(&usage, &evaluator.usage(descriptor, old, context)),
    );
    // A quota that did not match the old object is charged the new object's full usage.
    let delta = |quota: &Quota| match old {
        Some(old) if applies(request, quota, old) => &increase,
        _ => &usage,
    };

    let is_nonzero = |quantities: &ResourceList| quantities.values().any(|quantity| !quantity.is_zero());
    let changes = match matching.as_slice() {
        [] => is_nonzero(&increase),
        some => some.iter().any(|index| is_nonzero(delta(&quotas[*index]))),
    };
    if !changes {
        return Ok(Vec::new());
    }

    check_covered(request, limited, &usage, &covered_resources, &covering_scopes)?;
    let mut updates = Vec::new();
    for index in matching {
        let quota = &quotas[index];
        let requested = resource_list::filter_by_name(delta(quota), |name| quota.hard.contains_key(name));
        let requested: ResourceList = requested.into_iter().filter(|(_, quantity)| !quantity.is_zero()).collect();
        if requested.is_empty() {
            continue;
        }

        let mut used = quota.used.clone();
        resource_list::add(&mut used, &requested);
        let exceeds = |name: &str| used.get(name).zip(quota.hard.get(name)).is_some_and(|(used, hard)| used > hard);
        let exceeding = resource_list::filter_by_name(&requested, exceeds);

        // A status update reports usage that already exists, unless the scheduler adds claims to a pod.
        if !exceeding.is_empty() && (request.subresource != "status" || evaluator == Evaluator::Pods) {
            let format_exceeded = |quantities: &ResourceList| {
                resource_list::format(&resource_list::filter_by_name(quantities, |name| exceeding.contains_key(name)))
            };
            return Err(QuotaError::Forbidden(format!(
                "exceeded quota: {}, requested: {}, used: {}, limited: {}",
                quota.name,
                resource_list::format(&exceeding),
                format_exceeded(&quota.used),
                format_exceeded(&quota.hard)
            )));
        }
        updates.push((index, used));
    }
    Ok(updates)
}

/// Whether a quota applies to an object: it tracks a resource of the kind, and all its scopes match.
fn applies(request: &QuotaRequest<'_>, quota: &Quota, object: &Value) -> bool {
    tracked_resources(request, quota).next().is_some()
        && quota.scopes.iter().all(|s| request.evaluator.matches_scope(s, object))
}

/// Returns the resources in the quota's `status.hard` that the evaluator tracks.
fn tracked_resources<'a>(request: &'a QuotaRequest<'_>, quota: &'a Quota) -> impl Iterator<Item = &'a str> {
    quota
        .hard
        .keys()
        .map(String::as_str)
        .filter(|name| request.evaluator.tracks(request.descriptor, name, request.context))
}

/// Checks that a quota covers every limited resource and scope that the request uses.
fn check_covered(
    request: &QuotaRequest<'_>,
    limited: &[LimitedResource],
    usage: &ResourceList,
    resources: &BTreeSet<&str>,
    scopes: &BTreeSet<&str>,
) -> Result<(), QuotaError> {
    let for_kind = limited
        .iter()
        .filter(|l| l.api_group == request.descriptor.group && l.resource == request.descriptor.plural);
    let substrings: Vec<&str> = for_kind.flat_map(|l| &l.match_contains).map(String::as_str).collect();
    let uncovered: Vec<&str> = usage
        .iter()
        .filter(|(name, quantity)| quantity.sign() > 0 && substrings.iter().any(|part| name.contains(part)))
        .map(|(name, _)| name.as_str())
        .filter(|name| !resources.contains(name))
        .collect();
    if !uncovered.is_empty() {
        return Err(QuotaError::Forbidden(format!("insufficient quota to consume: {}", uncovered.join(","))));
    }

    let uncovered: Vec<String> = limited
        .iter()
        .flat_map(|l| &l.match_scopes)
        .filter(|scope| request.evaluator.matches_scope(scope, request.object) && !scopes.contains(scope.name.as_str()))
        .map(ToString::to_string)
        .collect();
    if !uncovered.is_empty() {
        let reason = format!("insufficient quota to match these scopes: [{}]", uncovered.join(" "));
        return Err(QuotaError::Internal(reason));
    }
    Ok(())
}
