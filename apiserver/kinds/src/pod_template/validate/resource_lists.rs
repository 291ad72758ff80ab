//! Validation of resource requests, limits and claims.

use std::collections::{BTreeSet, HashMap, HashSet};

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{PodResourceClaim, PodSpec, ResourceClaim, ResourceRequirements};
use kuorum_schema::api::{Entries, Items};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Gate;
use kuorum_schema::names;
use kuorum_schema::quantity::Quantity;
use kuorum_schema::value::Name;

use super::PodSpecContext;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::resources::{aggregate, is_pod_level, parse_quantity};
use crate::pod_template::{all_containers, container_list};
use crate::quantities::is_fractional;
use crate::resource_names::{is_integer_resource, is_limit_only, is_standard};
use crate::validators::{invalid_each, invalid_each_named};

const STANDARD_FOR_CONTAINERS: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];

/// Upstream: `IsNativeResource`.
fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Upstream: `IsExtendedResourceName`.
pub fn is_extended(name: &str) -> bool {
    !is_native(name)
        && !name.starts_with("requests.")
        && names::validate_qualified_name(&format!("requests.{name}")).is_empty()
}

/// Upstream: `IsOvercommitAllowed`.
pub fn is_overcommitable(name: &str) -> bool {
    is_native(name) && !name.starts_with("hugepages-")
}

/// Whether the pod or one of its containers limits a resource. An imported pod may keep the limit of an unbuilt gate.
fn has_limit(spec: &PodSpec, name: &str) -> bool {
    let mut requirements = all_containers(spec)
        .map(|(.., container)| container.resources())
        .chain([spec.resources()]);
    requirements.any(|resources| resources.limits().contains_key(name))
}

/// A rule for the names in a resource list.
type NameRule = fn(&str, &Path, &mut Errors);

/// Upstream: `ValidateContainerResourceRequirements`.
pub fn validate_requirements(resources: &ResourceRequirements, pod: &PodSpecContext, path: &Path, errors: &mut Errors) {
    validate_requirements_with(validate_container_resource_name, resources, Some(pod), path, errors);
}

/// `pod` is `None` for the overhead of a RuntimeClass. Upstream: `validateResourceRequirements`.
fn validate_requirements_with(
    name_rule: NameRule,
    resources: &ResourceRequirements,
    pod: Option<&PodSpecContext>,
    path: &Path,
    errors: &mut Errors,
) {
    if !resources.is_object() {
        return;
    }

    let limits_path = path.child(ResourceRequirements::LIMITS);
    let requests_path = path.child(ResourceRequirements::REQUESTS);
    let limits = resources.limits();
    let mut huge_pages = false;
    let mut cpu_or_memory = false;
    for (name, value) in limits.iter() {
        let value = parse_quantity(value);
        if !is_limit_only(name) || !pod.is_some_and(|pod| has_limit(pod.options.old.spec(), name)) {
            name_rule(name, &limits_path.key(name), errors);
        }
        validate_quantity(name, value, &limits_path.key(name), errors);
        validate_huge_page_multiple(name, value, pod, &limits_path, errors);
        huge_pages |= name.starts_with("hugepages-");
        cpu_or_memory |= name == "cpu" || name == "memory";
    }

    for (name, value) in resources.requests().iter() {
        let value = parse_quantity(value);
        let error_count = errors.len();
        name_rule(name, &requests_path.key(name), errors);
        let is_known = errors.len() == error_count;
        validate_quantity(name, value, &requests_path.key(name), errors);
        if is_limit_only(name) {
            let detail = format!("{name} may only be specified in limits, not requests");
            errors.extend(is_known.then(|| FieldError::forbidden(requests_path.key(name), &detail)));
            continue;
        }

        match (limits.get(name), value) {
            (Some(limit), Some(request)) => {
                let Some(bound) = parse_quantity(limit) else { continue };
                if !is_overcommitable(name) && request != bound {
                    let detail = format!("must be equal to {name} limit of {bound}");
                    errors.push(FieldError::invalid(requests_path, &request.to_string().into(), &detail));
                } else if is_overcommitable(name) && request > bound {
                    let detail = format!("must be less than or equal to {name} limit of {bound}");
                    errors.push(FieldError::invalid(requests_path, &request.to_string().into(), &detail));
                }
            }
            (None, _) if !is_overcommitable(name) => {
                let detail = "Limit must be set for non overcommitable resources";
                errors.push(FieldError::required(limits_path, detail));
            }
            _ => {}
        }

        validate_huge_page_multiple(name, value, pod, &requests_path, errors);
        huge_pages |= name.starts_with("hugepages-");
        cpu_or_memory |= name == "cpu" || name == "memory";
    }

    if huge_pages && !cpu_or_memory {
        errors.push(FieldError::forbidden(path, "HugePages require cpu or memory"));
    }
    if let Some(pod) = pod {
        validate_container_claims(resources.claims(), &pod.claims, &path.child(ResourceRequirements::CLAIMS), errors);
    }
}

/// Upstream: `validateResourceName`.
pub fn validate_resource_name(name: &str, path: &Path, errors: &mut Errors) {
    let messages = names::validate_qualified_name(name);
    if messages.is_empty() && !name.contains('/') && !is_standard(name) {
        let detail = "must be a standard resource type or fully qualified";
        errors.push(FieldError::invalid_named(path, &name.into(), detail));
    }
    invalid_each_named(*path, name, messages, errors);
}

/// Upstream: `ValidateContainerResourceName`.
pub fn validate_container_resource_name(name: &str, path: &Path, errors: &mut Errors) {
    validate_resource_name(name, path, errors);
    if !name.contains('/') {
        if !STANDARD_FOR_CONTAINERS.contains(&name) && !name.starts_with("hugepages-") {
            errors.push(FieldError::invalid_named(path, &name.into(), "must be a standard resource for containers"));
        }
    } else if !is_native(name) && !is_extended(name) {
        errors.push(FieldError::invalid_named(path, &name.into(), "doesn't follow extended resource name standard"));
    }
}

/// Upstream: `validatePodResourceName`.
fn validate_pod_resource_name(name: &str, path: &Path, errors: &mut Errors) {
    let before = errors.len();
    validate_resource_name(name, path, errors);
    if errors.len() == before && !is_pod_level(name) {
        errors.push(FieldError::not_supported(path, &name.into(), &["cpu", "hugepages-", "memory"]));
    }
}

/// Upstream: `ValidateResourceQuantityValue`.
pub fn validate_quantity(name: &str, value: Option<Quantity>, path: &Path, errors: &mut Errors) {
    let Some(parsed) = value else { return };
    if parsed.sign() < 0 {
        let detail = "must be greater than or equal to 0";
        errors.push(FieldError::invalid(path, &parsed.to_string().into(), detail));
    }

    let integer_only = is_extended(name) || is_integer_resource(name);
    if integer_only && is_fractional(parsed) {
        errors.push(FieldError::invalid(path, &parsed.to_string().into(), "must be an integer"));
    }
}

fn validate_huge_page_multiple(
    name: &str,
    value: Option<Quantity>,
    pod: Option<&PodSpecContext>,
    path: &Path,
    errors: &mut Errors,
) {
    let Some(requested) = value.filter(|value| is_partial_huge_page(name, *value)) else {
        return;
    };

    if !pod.is_some_and(|pod| {
        *pod.had_partial_huge_pages
            .get_or_init(|| has_partial_huge_pages(pod.options.old.spec()))
    }) {
        let detail = format!("{requested} is not positive integer multiple of {name}");
        errors.push(FieldError::invalid(path.key(name), &requested.to_string().into(), &detail));
    }
}

/// A page size that is not a positive integer has no valid multiples.
fn is_partial_huge_page(name: &str, requested: Quantity) -> bool {
    let Some(size) = name.strip_prefix("hugepages-") else {
        return false;
    };
    let page = parse_quantity(size)
        .filter(|page| page.milli_value() % 1000 == 0)
        .map_or(0, |page| page.value());
    page <= 0 || requested.value() % page != 0
}

/// Upstream: `usesIndivisibleHugePagesValues`.
fn has_partial_huge_pages(spec: &PodSpec) -> bool {
    let requirements = all_containers(spec)
        .map(|(.., container)| container.resources())
        .chain([spec.resources()]);
    let lists = requirements.flat_map(|resources| [resources.limits(), resources.requests()]);
    let mut sizes = lists.chain([spec.overhead()]).flat_map(|list| list.iter());
    sizes.any(|(name, size)| parse_quantity(size).is_some_and(|size| is_partial_huge_page(name, size)))
}

/// Validates pod overhead as a list of limits.
pub fn validate_overhead(list: &Value, pod: Option<&PodSpecContext>, path: &Path, errors: &mut Errors) {
    let mut resources = Value::Null;
    ResourceRequirements::of_mut(&mut resources).limits_mut().set(list.clone());
    validate_requirements_with(
        validate_container_resource_name,
        ResourceRequirements::of(&resources),
        pod,
        path,
        errors,
    );
}

/// Upstream: `validateResourceClaimNames`.
fn validate_container_claims(
    claims: Items<&ResourceClaim>,
    pod_claims: &BTreeSet<&str>,
    path: &Path,
    errors: &mut Errors,
) {
    // The request names in earlier entries, by claim name.
    let mut seen: HashMap<&str, HashSet<&str>> = HashMap::new();
    for (i, claim) in claims.iter().enumerate() {
        let field_path = path.index(i);
        let name = claim.name();
        let request = claim.request();
        if name.is_empty() {
            errors.push(FieldError::required(field_path, ""));
            continue;
        }

        let requests = seen.entry(name).or_default();
        if requests.contains("") {
            // An earlier entry already covers the whole claim.
            errors.push(FieldError::duplicate(field_path, &name.into()));
        } else {
            if !request.is_empty() {
                invalid_each(
                    field_path.child(ResourceClaim::REQUEST),
                    request,
                    names::validate_dns1123_label(request),
                    errors,
                );
            }

            if requests.contains(request) {
                errors.push(FieldError::duplicate(field_path, &format!("{name}/{request}").into()));
            } else if request.is_empty() {
                errors.extend(requests.iter().map(|_| FieldError::duplicate(field_path, &name.into())));
            }
            requests.insert(request);
        }

        if !pod_claims.contains(name) && !errors.is_full() {
            let names: Vec<&str> = pod_claims.iter().copied().collect();
            let which = if names.is_empty() {
                " which is empty".to_owned()
            } else {
                format!(": {}", names.join(", "))
            };
            let detail = format!("must be one of the names in pod.spec.resourceClaims{which}");
            errors.push(FieldError::not_found_with_detail(field_path, &name.into(), &detail));
        }
    }
}

/// Validates `spec.resourceClaims`, which static pods must not use. Upstream: `validatePodResourceClaims`.
pub fn validate_pod_claims(claims: Items<&PodResourceClaim>, is_static: bool, path: &Path, errors: &mut Errors) {
    if is_static {
        errors.extend(
            claims
                .iter()
                .map(|_| FieldError::forbidden("[]", "static pods do not support resource claims")),
        );
        return;
    }

    let mut seen: HashSet<&str> = HashSet::new();
    for (i, claim) in claims.iter().enumerate() {
        let field_path = path.index(i);
        let name = claim.name();
        if name.is_empty() {
            errors.push(FieldError::required(field_path.child(PodResourceClaim::NAME), ""));
        } else if !seen.insert(name) {
            errors.push(FieldError::duplicate(field_path.child(PodResourceClaim::NAME), &name.into()));
        } else {
            invalid_each(field_path.child(PodResourceClaim::NAME), name, names::validate_dns1123_label(name), errors);
        }

        let sources = [
            ("resourceClaimName", claim.resource_claim_name()),
            ("resourceClaimTemplateName", claim.resource_claim_template_name()),
        ];
        let set = sources.map(|(_, value)| value.is_some());
        let rendered = || crate::internal::render("PodResourceClaim", claim);
        if set == [true, true] {
            let detail = "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified";
            errors.push(FieldError::invalid_rendered(field_path, &rendered(), detail));
        } else if set == [false, false] {
            let detail = "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`";
            errors.push(FieldError::invalid_rendered(field_path, &rendered(), detail));
        }

        for (source, value) in sources {
            if let Some(value) = value {
                invalid_each(field_path.child(source), value, names::validate_dns1123_subdomain(value), errors);
            }
        }
    }
}

/// Validates `spec.resources`, which bounds all containers together. Upstream: `validatePodResources`.
pub fn validate_pod_level(pod: &PodSpecContext, spec_path: &Path, errors: &mut Errors) {
    let resources = pod.spec.resources();
    if !resources.is_object() {
        return;
    }

    let path = spec_path.child(PodSpec::RESOURCES);
    if pod.spec.os().name() == "windows" {
        errors.push(FieldError::forbidden(path, "may not be set for a windows pod"));
        return;
    }

    if !resources.as_sent(ResourceRequirements::CLAIMS).is_null() {
        let detail = "claims may not be set for Resources at pod-level";
        errors.push(FieldError::forbidden(path.child(ResourceRequirements::CLAIMS), detail));
    }

    let knows_pids = pod.options.features.has(Change::LIMIT_ONLY_RESOURCES);
    let name_rule: NameRule = match knows_pids {
        true => |name, path, errors| {
            if name != "pids" {
                validate_pod_resource_name(name, path, errors);
            }
        },
        false => validate_pod_resource_name,
    };
    validate_requirements_with(name_rule, resources, Some(pod), &path, errors);
    if knows_pids && resources.limits().contains_key("pids") && !has_limit(pod.options.old.spec(), "pids") {
        let limits = path.child(ResourceRequirements::LIMITS);
        errors.push(FieldError::forbidden(limits.key("pids"), "requires the PerPodPIDLimit feature gate"));
    }
    for list in [ResourceRequirements::REQUESTS, ResourceRequirements::LIMITS] {
        // Container limits may add up to more than the pod's, except for huge pages, which cannot be overcommitted.
        let counts = |name: &str| list == ResourceRequirements::REQUESTS || name.starts_with("hugepages-");
        for (name, total) in aggregate(pod.spec, list).iter().filter(|(name, _)| counts(name)) {
            if let Some(bound) = Entries::of(&resources[list]).get(name).and_then(parse_quantity)
                && *total > bound
            {
                let rendered = total.to_string();
                let detail = format!("must be greater than or equal to aggregate container {list} of {rendered}");
                errors.push(FieldError::invalid(path.child(list).key(name), &bound.to_string().into(), &detail));
            }
        }
    }

    let containers = path.child(PodSpec::CONTAINERS);
    for (i, name, excess) in limits_above_pod(pod.spec, PodSpec::CONTAINERS) {
        errors.push(excess.at(containers.index(i).key(name).child(ResourceRequirements::LIMITS)));
    }

    if pod.options.features.enabled(Gate::PodLevelResourcesFixInitContainerLimits)
        && limits_above_pod(pod.options.old.spec(), PodSpec::INIT_CONTAINERS)
            .next()
            .is_none()
    {
        let containers = spec_path.child(PodSpec::INIT_CONTAINERS);
        for (i, name, excess) in limits_above_pod(pod.spec, PodSpec::INIT_CONTAINERS) {
            errors.push(excess.at(containers.index(i).child("resources.limits").key(name)));
        }
    }
}

/// A container's limit that exceeds the pod's.
struct Excess {
    limit: Quantity,
    bound: Quantity,
}

impl Excess {
    fn at(&self, path: Path) -> FieldError {
        let detail = format!("must be less than or equal to pod limits of {}", self.bound);
        FieldError::invalid(path, &self.limit.to_string().into(), &detail)
    }
}

/// Yields each excess in one list of containers, with the container's position and the resource.
fn limits_above_pod(spec: &PodSpec, list: Name) -> impl Iterator<Item = (usize, &str, Excess)> {
    container_list(spec, list).iter().enumerate().flat_map(move |(i, container)| {
        container.resources().limits().iter().filter_map(move |(name, limit)| {
            let bound = parse_quantity(spec.resources().limits().get(name)?)?;
            let limit = parse_quantity(limit).filter(|limit| *limit > bound)?;
            Some((i, name, Excess { limit, bound }))
        })
    })
}
