//! Arithmetic on requests and limits: rounding, sums over containers and QoS classes.

use std::collections::BTreeMap;

use kuorum_schema::Value;
use kuorum_schema::quantity::Quantity;

use super::defaults::CONTAINER_LISTS;
use crate::value::{child, entries, get, items, items_mut, set, text};

/// Parses a quantity. Invalid ones, which the decoder rejects, yield `None`.
pub fn quantity(value: &Value) -> Option<Quantity> {
    match value {
        Value::String(text) => Quantity::parse(text).ok(),
        Value::Number(number) => Quantity::parse(&number.to_string()).ok(),
        _ => None,
    }
}

/// Rounds a resource list up to milli precision, the finest that Kubernetes stores. Upstream:
/// `SetDefaults_ResourceList`.
pub fn round_up(list: Option<&mut Value>) {
    let Some(map) = list.and_then(Value::as_object_mut) else { return };
    for value in map.values_mut() {
        // Only these notations can express less than a thousandth, so common values skip parsing.
        let fine = value.as_str().is_some_and(|t| t.bytes().any(|b| matches!(b, b'.' | b'n' | b'u' | b'e' | b'E')));
        if fine && let Some(parsed) = quantity(value) {
            let rounded = parsed.round_up(-3);
            if rounded != parsed {
                *value = rounded.to_string().into();
            }
        }
    }
}

/// Defaults each container's missing requests to its limits. Applies to Pods, not templates.
pub fn default_requests_from_limits(spec: &mut Value) {
    for list in ["containers", "initContainers"] {
        for container in items_mut(spec, list) {
            let Some(resources) = container.get_mut("resources") else { continue };
            fill_requests(resources, |_| true);
        }
    }
}

fn fill_requests(resources: &mut Value, applies: impl Fn(&str) -> bool) {
    let missing: Vec<(String, Value)> = entries(resources, "limits")
        .filter(|(name, _)| applies(name) && get(resources, "requests").get(name).is_none())
        .map(|(name, limit)| (name.to_owned(), limit.clone()))
        .collect();
    if missing.is_empty() {
        return;
    }
    if let Some(requests) = child(resources, "requests") {
        for (name, limit) in missing {
            set(requests, &name, limit);
        }
    }
}

/// Defaults pod-level resources, if any are set. Huge page limits are the containers' sum. If there are limits,
/// requests default to the containers' sum or else to the limits. Upstream: `defaultHugePagePodLimits`,
/// `defaultPodRequests`.
pub fn default_pod_level(spec: &mut Value) {
    let given = get(spec, "resources");
    if entries(given, "limits").next().is_none() && entries(given, "requests").next().is_none() {
        return;
    }
    let huge = |name: &str| name.starts_with("hugepages-");
    let (mut limits, requests) = (aggregate(spec, "limits"), aggregate(spec, "requests"));
    limits.retain(|name, _| huge(name) && get(given, "requests").get(name).is_none());
    let Some(resources) = child(spec, "resources") else { return };
    fill_from(resources, "limits", limits.into_iter());
    if entries(resources, "limits").next().is_none() {
        return;
    }
    fill_from(resources, "requests", requests.into_iter().filter(|(name, _)| is_pod_level(name) && !huge(name)));
    fill_requests(resources, is_pod_level);
}

fn fill_from(resources: &mut Value, list: &str, totals: impl Iterator<Item = (String, Quantity)>) {
    for (name, total) in totals {
        if get(resources, list).get(&name).is_none()
            && let Some(resource_list) = child(resources, list)
        {
            set(resource_list, &name, total.to_string());
        }
    }
}

/// Returns whether `name` is supported in pod-level resources.
pub fn is_pod_level(name: &str) -> bool {
    name == "cpu" || name == "memory" || name.starts_with("hugepages-")
}

/// Sums `which` (requests or limits) over a pod: the larger of all concurrently running containers and the largest init
/// container plus the sidecars started before it. Upstream: `AggregateContainerRequests`.
pub fn aggregate(spec: &Value, which: &str) -> BTreeMap<String, Quantity> {
    let mut total: BTreeMap<String, Quantity> = BTreeMap::new();
    for container in items(spec, "containers") {
        add(&mut total, get(get(container, "resources"), which));
    }
    let mut sidecars: BTreeMap<String, Quantity> = BTreeMap::new();
    let mut largest: BTreeMap<String, Quantity> = BTreeMap::new();
    for container in items(spec, "initContainers") {
        let container_resources = get(get(container, "resources"), which);
        if text(container, "restartPolicy") == "Always" {
            add(&mut total, container_resources);
            add(&mut sidecars, container_resources);
        } else {
            // Only the resources that this init container names are considered. For all others the sidecars' sum
            // applies, which `total` already includes.
            let names =
                container_resources.as_object().into_iter().flat_map(|container_resources| container_resources.keys());
            let mut with_sidecars =
                names.filter_map(|name| Some((name.to_string(), *sidecars.get(name.as_str())?))).collect();
            add(&mut with_sidecars, container_resources);
            raise_to(&mut largest, &with_sidecars);
        }
    }
    raise_to(&mut total, &largest);
    total
}

fn add(total: &mut BTreeMap<String, Quantity>, list: &Value) {
    for (name, value) in list.as_object().into_iter().flatten() {
        let Some(parsed) = quantity(value) else { continue };
        match total.remove(name.as_str()) {
            Some(sum) => total.insert(name.to_string(), sum + parsed),
            None => total.insert(name.to_string(), parsed),
        };
    }
}

fn raise_to(total: &mut BTreeMap<String, Quantity>, floor: &BTreeMap<String, Quantity>) {
    for (name, value) in floor {
        match total.get(name) {
            Some(have) if have >= value => {}
            _ => {
                total.insert(name.clone(), *value);
            }
        }
    }
}

/// Returns a pod's QoS class: `Guaranteed`, `Burstable` or `BestEffort`. Upstream: `ComputePodQOS`.
pub fn qos_class(pod: &Value) -> &'static str {
    let spec = get(pod, "spec");
    if spec.get("resources").is_some_and(Value::is_object) {
        return pod_level_qos(get(spec, "resources"));
    }
    let mut any = false;
    let mut guaranteed = true;
    for list in &CONTAINER_LISTS[..2] {
        for container in items(spec, list) {
            let resources = get(container, "resources");
            for name in ["cpu", "memory"] {
                let request = positive(get(resources, "requests").get(name));
                let limit = positive(get(resources, "limits").get(name));
                any |= request.is_some() || limit.is_some();
                guaranteed &= limit.is_some() && request == limit;
            }
        }
    }
    match (any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

fn pod_level_qos(resources: &Value) -> &'static str {
    let (mut any, mut guaranteed) = (false, true);
    for name in ["cpu", "memory"] {
        let request = positive(get(resources, "requests").get(name));
        let limit = positive(get(resources, "limits").get(name));
        any |= request.is_some() || limit.is_some();
        guaranteed &= limit.is_some() && request == limit;
    }
    match (any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

fn positive(value: Option<&Value>) -> Option<Quantity> {
    quantity(value?).filter(|q| q.sign() > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn qos_class_follows_requests_and_limits() {
        let qos_for = |resources: Value| {
            let mut spec = json!({"containers": [{"resources": resources}]});
            default_requests_from_limits(&mut spec);
            qos_class(&json!({"spec": spec}))
        };
        let all = json!({"cpu": "1", "memory": "1Gi"});
        for (resources, class) in [
            (json!({}), "BestEffort"),
            (json!({"limits": all}), "Guaranteed"),
            (json!({"limits": all, "requests": {"cpu": "0"}}), "Burstable"),
            (json!({"limits": {"cpu": "1"}}), "Burstable"),
        ] {
            assert_eq!(qos_for(resources.clone()), class, "{resources}");
        }
    }

    #[test]
    fn pod_level_requests_are_defaulted_if_limits_exist() {
        let container_resources =
            json!({"limits": {"hugepages-2Mi": "2Mi"}, "requests": {"cpu": "1", "hugepages-2Mi": "2Mi"}});
        let defaulted = |resources: Value, container_resources: &Value| {
            let mut spec = json!({"containers": [{"resources": container_resources}], "resources": resources});
            default_pod_level(&mut spec);
            spec["resources"].take()
        };
        let cpu = json!({"requests": {"cpu": "1"}});
        assert_eq!(defaulted(json!({"requests": {"memory": "1Gi"}}), &cpu), json!({"requests": {"memory": "1Gi"}}));
        assert_eq!(
            defaulted(json!({"limits": {"memory": "1Gi"}}), &cpu),
            json!({"limits": {"memory": "1Gi"}, "requests": {"memory": "1Gi", "cpu": "1"}})
        );
        assert_eq!(
            defaulted(json!({"requests": {"memory": "1Gi"}}), &container_resources),
            json!({"limits": {"hugepages-2Mi": "2Mi"},
                "requests": {"memory": "1Gi", "cpu": "1", "hugepages-2Mi": "2Mi"}})
        );
        let requested = json!({"requests": {"hugepages-2Mi": "4Mi"}});
        assert_eq!(defaulted(requested.clone(), &container_resources), requested);
    }
}
