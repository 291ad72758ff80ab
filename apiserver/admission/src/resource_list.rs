//! Arithmetic on resource lists, as used in `resources`, ResourceQuotas and LimitRanges.

use std::collections::{BTreeMap, HashMap};

use kuorum_kinds::pod_template::container_list_mut;
use kuorum_kinds::pod_template::resources::{aggregate, is_pod_level, quantity};
use kuorum_schema::api::core_v1::{Container, ContainerStatus, Pod, PodSpec, ResourceRequirements};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::quantity::Quantity;
use kuorum_schema::value::{Name, ToValue};
use kuorum_schema::{Map, Value};

/// Quantities by resource name (`cpu` to `500m`), sorted by name.
pub type ResourceList = BTreeMap<String, Quantity>;

pub const REQUESTS: Name = ResourceRequirements::REQUESTS;
pub const LIMITS: Name = ResourceRequirements::LIMITS;

/// Parses a resource list. The decoder has already rejected invalid quantities.
pub fn parse(list: &Value) -> ResourceList {
    let entries = list.as_object().into_iter().flatten();
    entries
        .filter_map(|(name, value)| Some((name.to_string(), quantity(value)?)))
        .collect()
}

/// Converts a resource list to the JSON form in which it is stored.
pub fn to_json(quantities: &ResourceList) -> Value {
    // A binary sum that is printed without a suffix is decimal when it is read, and may then get a suffix.
    let stored = |sum: &Quantity| Value::from(quantity(&sum.to_string().into()).unwrap_or(*sum).to_string());
    quantities
        .iter()
        .map(|(name, sum)| (name.clone(), stored(sum)))
        .collect::<Map>()
        .into()
}

/// Formats a resource list as `cpu=1,memory=2Gi`.
pub fn format(quantities: &ResourceList) -> String {
    quantities
        .iter()
        .map(|(name, quantity)| format!("{name}={quantity}"))
        .collect::<Vec<_>>()
        .join(",")
}

pub fn add(total: &mut ResourceList, more: &ResourceList) {
    for (name, quantity) in more {
        let sum = total.get(name).map_or(*quantity, |current| *current + *quantity);
        total.insert(name.clone(), sum);
    }
}

/// Returns `a - b`, keeping only the positive differences.
pub fn positive_difference(a: &ResourceList, b: &ResourceList) -> ResourceList {
    let more = |(name, quantity): (&String, &Quantity)| {
        let rest = b.get(name).map_or(*quantity, |less| *quantity - *less);
        (rest.sign() > 0).then(|| (name.clone(), rest))
    };
    a.iter().filter_map(more).collect()
}

/// Returns the entries whose name satisfies `keep`.
pub fn filter_by_name(quantities: &ResourceList, keep: impl Fn(&str) -> bool) -> ResourceList {
    quantities
        .iter()
        .filter(|(name, _)| keep(name))
        .map(|(name, quantity)| (name.clone(), *quantity))
        .collect()
}

/// Returns the `requests` or `limits` of a pod spec: the pod-level value if set, otherwise the sum over its containers.
pub fn pod_spec_total(spec: &PodSpec, field: Name) -> ResourceList {
    with_pod_level(aggregate(spec, field.as_str()), spec, field)
}

fn with_pod_level(mut total: ResourceList, spec: &PodSpec, field: Name) -> ResourceList {
    total.extend(
        parse(&spec.resources()[field])
            .into_iter()
            .filter(|(name, _)| is_pod_level(name)),
    );
    total
}

/// Like [`pod_spec_total`], plus the pod overhead.
pub fn pod_spec_total_with_overhead(spec: &PodSpec, field: Name) -> ResourceList {
    with_overhead(pod_spec_total(spec, field), spec, field)
}

fn with_overhead(mut total: ResourceList, spec: &PodSpec, field: Name) -> ResourceList {
    for (name, quantity) in parse(spec.overhead().raw()) {
        let current = total.get(&name).copied();
        // Overhead is added to a limit only if that limit is set.
        if field == REQUESTS || current.is_some_and(|current| !current.is_zero()) {
            total.insert(name, current.map_or(quantity, |current| current + quantity));
        }
    }
    total
}

/// Returns the resources that a pod occupies on its node. During a resize the larger of its spec and its status
/// counts, and the spec of an infeasible resize is ignored.
///
/// Upstream: `PodRequests` and `PodLimits` with `UseStatusResources`.
pub fn pod_total(pod: &Pod, field: Name, features: Features) -> ResourceList {
    let spec = pod.spec();
    if features.has(Change::QUOTA_FOLLOWS_POD_LEVEL) {
        return with_overhead(pod_level_total(pod, field), spec, field);
    }
    if features.has(Change::RESIZE_CHARGED_BY_POD) {
        return with_overhead(with_pod_level(largest_sum(pod, field, &ResourceList::new()), spec, field), spec, field);
    }
    pod_spec_total_with_overhead(effective_spec(pod, field).as_ref().map_or(spec, PodSpec::of), field)
}

/// Returns what the pod's claims take of its node's own resources.
pub fn claimed(pod: &Pod, field: Name) -> ResourceList {
    let mut entries = pod.status().extra_node_allocatable_resources().iter();
    entries
        .find(|entry| entry.container_name().is_empty())
        .map(|total| parse(&total[field]))
        .unwrap_or_default()
}

/// Like [`largest_sum`], but prefers the kubelet's report for the whole pod, and the pod's own size.
fn pod_level_total(pod: &Pod, field: Name) -> ResourceList {
    let status = pod.status();
    let running = &status.resources()[field];
    let allocated = if field == REQUESTS {
        status.allocated_resources().raw()
    } else {
        running
    };
    // The kubelet's figures include the overhead, which the caller adds.
    let mut reported = ResourceList::new();
    for figures in [running, allocated] {
        let mut figures = parse(figures);
        for (name, overhead) in parse(pod.spec().overhead().raw()) {
            figures
                .entry(name)
                .and_modify(|figure| *figure = (*figure - overhead).max(Quantity::ZERO));
        }
        raise_to_at_least(&mut reported, &figures);
    }

    let claimed = claimed(pod, field);
    let mut total = if running.is_null() || allocated.is_null() {
        largest_sum(pod, field, &claimed)
    } else {
        let mut total = requested_sum(pod, field, &claimed);
        raise_to_at_least(&mut total, &reported);
        total
    };
    if field == LIMITS {
        total.retain(|name, _| is_limited(pod.spec(), name, !claimed.is_empty()));
    }

    let sizes = [REQUESTS, field].map(|list| parse(&pod.spec().resources()[list]));
    if sizes.iter().flat_map(ResourceList::keys).any(|name| is_pod_level(name)) {
        let [_, wanted] = sizes;
        if !is_resize_infeasible(pod) || reported.is_empty() {
            raise_to_at_least(&mut reported, &wanted);
        }
        total.extend(reported.into_iter().filter(|(name, _)| is_pod_level(name)));
    }
    total
}

/// Whether the sum of the containers' limits bounds the pod. Upstream: `omitPartiallySetCPUMemLimits`,
/// `omitPartiallySetEphemeralStorageLimit`.
fn is_limited(spec: &PodSpec, name: &str, has_claims: bool) -> bool {
    let containers = spec.init_containers().iter().chain(spec.containers());
    let mut limits = containers.map(|container| quantity(&container.resources()[LIMITS][name]));
    match name {
        "cpu" | "memory" => limits.all(|limit| limit.is_some_and(|limit| !limit.is_zero())),
        "ephemeral-storage" if has_claims => limits.any(|limit| limit.is_some()),
        _ => true,
    }
}

fn requested_sum(pod: &Pod, field: Name, claimed: &ResourceList) -> ResourceList {
    if is_resize_infeasible(pod) {
        return ResourceList::new();
    }
    let mut total = aggregate(pod.spec(), field);
    add(&mut total, claimed);
    total
}

/// Returns the largest of the containers' sums: as requested, as running, and as the kubelet has allocated them.
/// Upstream: `AggregateContainerRequests`, `AggregateContainerLimits`.
fn largest_sum(pod: &Pod, field: Name, claimed: &ResourceList) -> ResourceList {
    let is_infeasible = is_resize_infeasible(pod);
    let mut total = requested_sum(pod, field, claimed);

    let statuses = pod
        .status()
        .init_container_statuses()
        .iter()
        .chain(pod.status().container_statuses());
    let statuses: HashMap<&str, &ContainerStatus> = statuses.map(|status| (status.name(), status)).collect();
    if statuses.is_empty() {
        return total;
    }

    // A container for which nothing is reported counts with its spec.
    let sum = |reported: &dyn Fn(&ContainerStatus) -> Option<Value>| {
        let mut spec = pod.spec().to_value();
        for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
            for container in container_list_mut(PodSpec::of_mut(&mut spec), list) {
                let quantities = statuses.get(container.name()).and_then(|status| reported(status));
                if quantities.is_some() || is_infeasible {
                    container
                        .resources_mut()
                        .or_insert()
                        .set_member(field, quantities.unwrap_or_default());
                }
            }
        }
        aggregate(PodSpec::of(&spec), field)
    };
    let present = |quantities: &Value| (!quantities.is_null()).then(|| quantities.clone());
    let running = |status: &ContainerStatus| present(&status.resources()[field]);
    let allocated = |status: &ContainerStatus| present(status.allocated_resources().raw());

    if field == REQUESTS {
        raise_to_at_least(&mut total, &sum(&|status| running(status).or_else(|| allocated(status))));
        let mut allocated = sum(&allocated);
        add(&mut allocated, claimed);
        raise_to_at_least(&mut total, &allocated);
    } else {
        raise_to_at_least(&mut total, &sum(&running));
    }
    total
}

fn is_resize_infeasible(pod: &Pod) -> bool {
    let mut conditions = pod.status().conditions().iter();
    let pending = conditions.find(|condition| condition.r#type() == "PodResizePending");
    pending.is_some_and(|condition| condition.reason() == "Infeasible")
}

/// Returns the spec with each container's effective resources, or `None` if the kubelet has not reported any.
fn effective_spec(pod: &Pod, field: Name) -> Option<Value> {
    let statuses: HashMap<&str, &ContainerStatus> = pod
        .status()
        .container_statuses()
        .iter()
        .chain(pod.status().init_container_statuses())
        .filter(|status| status.resources().is_object())
        .map(|status| (status.name(), status))
        .collect();
    if statuses.is_empty() {
        return None;
    }

    let infeasible = is_resize_infeasible(pod);
    let mut spec = pod.spec().to_value();
    for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
        let is_long_running =
            |container: &&mut Container| list == PodSpec::CONTAINERS || container.restart_policy() == Some("Always");
        for container in container_list_mut(PodSpec::of_mut(&mut spec), list).filter(is_long_running) {
            let Some(status) = statuses.get(container.name()) else { continue };
            let mut quantities = parse(&status.resources()[field]);
            if field == REQUESTS {
                raise_to_at_least(&mut quantities, &parse(status.allocated_resources().raw()));
            }
            if !infeasible {
                raise_to_at_least(&mut quantities, &parse(&container.resources()[field]));
            }
            container.resources_mut().or_insert().set_member(field, to_json(&quantities));
        }
    }
    Some(spec)
}

fn raise_to_at_least(quantities: &mut ResourceList, floor: &ResourceList) {
    for (name, minimum) in floor {
        if quantities.get(name).is_none_or(|current| current < minimum) {
            quantities.insert(name.clone(), *minimum);
        }
    }
}

/// Whether the resource is defined by Kubernetes itself. Upstream: `IsNativeResource`.
pub fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Whether `name` is an extended resource, such as `example.com/gpu`. Upstream: `IsExtendedResourceName`.
pub fn is_extended(name: &str) -> bool {
    !is_native(name)
        && !name.starts_with("requests.")
        && kuorum_schema::names::validate_qualified_name(&format!("requests.{name}")).is_empty()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::features::Release;
    use kuorum_schema::json;

    use super::*;

    fn total_in(release: u8, pod: &Value, field: Name) -> ResourceList {
        pod_total(Pod::of(pod), field, Features::defaults(Release::new(release)))
    }

    fn total_in_all_releases(pod: &Value, field: Name) -> ResourceList {
        assert_eq!(total_in(36, pod, field), total_in(37, pod, field), "{pod}");
        total_in(37, pod, field)
    }

    #[test]
    fn a_cpu_that_moves_between_containers_counts_once_from_1_37() {
        let containers = |a: &str, b: &str| {
            let container = |name, cpu| json!({"name": name, "resources": {"requests": {"cpu": cpu}}});
            json!([container("a", a), container("b", b)])
        };
        let pod = json!({"spec": {"containers": containers("1", "2")}, "status": {"containerStatuses": containers("2", "1")}});
        assert_eq!(format(&total_in(36, &pod, REQUESTS)), "cpu=4");
        assert_eq!(format(&total_in(37, &pod, REQUESTS)), "cpu=3");
    }

    #[test]
    fn a_sum_is_stored_as_it_reads_back() {
        let mut total = parse(&json!({"memory": "1Ki"}));
        add(&mut total, &parse(&json!({"memory": "976"})));
        assert_eq!(to_json(&total), json!({"memory": "2k"}));
    }

    #[test]
    fn pod_total_sums_containers_and_overhead() {
        let container =
            |cpu: &str| json!({"name": "c", "resources": {"requests": {"cpu": cpu}, "limits": {"cpu": cpu}}});
        let sidecar =
            |cpu: &str| json!({"name": "s", "restartPolicy": "Always", "resources": {"requests": {"cpu": cpu}}});
        let cases = [
            (json!({"containers": [container("1"), container("500m")]}), "cpu=1500m"),
            (json!({"containers": [container("1")], "initContainers": [container("3")]}), "cpu=3"),
            (json!({"containers": [container("1")], "initContainers": [sidecar("1"), container("500m")]}), "cpu=2"),
            (json!({"containers": [container("1")], "resources": {"requests": {"cpu": "4", "x.y/z": "1"}}}), "cpu=4"),
            (
                json!({"containers": [container("1")], "overhead": {"cpu": "100m", "memory": "1Mi"}}),
                "cpu=1100m,memory=1Mi",
            ),
        ];

        for (spec, expected) in cases {
            assert_eq!(format(&total_in_all_releases(&json!({"spec": spec}), REQUESTS)), expected, "{spec}");
        }

        let pod = json!({"spec": {"containers": [container("1")], "overhead": {"cpu": "100m", "memory": "1Mi"}}});
        assert_eq!(format(&total_in_all_releases(&pod, LIMITS)), "cpu=1100m");
    }

    #[test]
    fn a_resize_counts_the_larger_quantity() {
        let pod = |status: Value| {
            json!({
                "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "1"}, "limits": {"cpu": "2"}}}]},
                "status": {"containerStatuses": [status]},
            })
        };

        let cases = [
            (json!({"name": "c"}), "cpu=1", "cpu=2"),
            (json!({"name": "c", "resources": {"requests": {"cpu": "3"}, "limits": {"cpu": "4"}}}), "cpu=3", "cpu=4"),
            (
                json!({"name": "c", "allocatedResources": {"cpu": "2"}, "resources": {"requests": {"cpu": "500m"}}}),
                "cpu=2",
                "cpu=2",
            ),
            (json!({"name": "other", "allocatedResources": {"cpu": "2"}}), "cpu=1", "cpu=2"),
        ];

        for (status, requests, limits) in cases {
            let pod = pod(status);
            assert_eq!(
                (format(&total_in_all_releases(&pod, REQUESTS)), format(&total_in_all_releases(&pod, LIMITS))),
                (requests.into(), limits.into())
            );
        }
    }

    #[test]
    fn the_spec_of_an_infeasible_resize_does_not_count() {
        let cpu = |cpu: &str| json!([{"name": "c", "resources": {"requests": {"cpu": cpu}}}]);
        for (reason, expected) in [("Infeasible", "cpu=1"), ("Deferred", "cpu=100")] {
            let conditions = json!([{"type": "PodResizePending", "reason": reason}]);
            let status = json!({"containerStatuses": cpu("1"), "conditions": conditions});
            let pod = json!({"spec": {"containers": cpu("100")}, "status": status});
            assert_eq!(format(&total_in_all_releases(&pod, REQUESTS)), expected);
        }
    }

    #[test]
    fn arithmetic() {
        let quantities = |list: Value| parse(&list);
        let mut total = quantities(json!({"cpu": "0", "pods": "1"}));
        add(&mut total, &quantities(json!({"cpu": "1500m", "memory": "1Gi"})));
        assert_eq!(format(&total), "cpu=1500m,memory=1Gi,pods=1");

        let more = positive_difference(
            &quantities(json!({"a": "3", "b": "1", "c": "1"})),
            &quantities(json!({"a": "1", "b": "2"})),
        );
        assert_eq!(format(&more), "a=2,c=1");
        assert_eq!(to_json(&filter_by_name(&total, |name| name == "cpu")), json!({"cpu": "1500m"}));
    }

    #[test]
    fn extended_resources_have_a_domain() {
        for (name, expected) in [
            ("cpu", false),
            ("example.com/gpu", true),
            ("kubernetes.io/x", false),
            ("requests.example.com/gpu", false),
            ("hugepages-2Mi", false),
            ("bad name/x", false),
        ] {
            assert_eq!(is_extended(name), expected, "{name}");
        }
    }
}
