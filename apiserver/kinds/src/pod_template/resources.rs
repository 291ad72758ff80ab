//! Arithmetic on requests and limits: rounding, sums over containers and QoS classes.

use std::collections::BTreeMap;

use kuorum_schema::Value;
use kuorum_schema::api::Entries;
use kuorum_schema::api::core_v1::{Container, Pod, PodSpec, ResourceRequirements};
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::quantity::Quantity;
use kuorum_schema::value::{AsKey, ToValue};

use crate::pod_template::{all_containers, container_list_mut};
pub use crate::quantities::{parse_quantity, quantity};
use crate::resource_names::is_limit_only;

/// Rounds a resource list up to milli precision, the finest that Kubernetes stores. Upstream:
/// `SetDefaults_ResourceList`.
pub fn round_up(list: Option<&mut Value>) {
    let Some(map) = list.filter(|list| !list.is_stored()).and_then(Value::as_object_mut) else {
        return;
    };

    for value in map.values_mut() {
        // Only these notations can express less than a thousandth, so common values skip parsing.
        let fine = value
            .as_str()
            .is_some_and(|t| t.bytes().any(|b| matches!(b, b'.' | b'n' | b'u' | b'e' | b'E')));
        if fine && let Some(parsed) = quantity(value) {
            let rounded = parsed.round_up(-3);
            if rounded != parsed {
                *value = rounded.to_string().into();
            }
        }
    }
}

/// Defaults each container's missing requests to its limits. Applies to Pods, not templates.
pub fn default_requests_from_limits(spec: &mut PodSpec) {
    for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
        for resources in container_list_mut(spec, list).filter_map(|container| container.resources_mut().existing()) {
            fill_requests(resources, |name| !is_limit_only(name));
        }
    }
}

fn fill_requests(resources: &mut ResourceRequirements, applies: impl Fn(&str) -> bool) {
    let limits = resources.limits().to_value();
    for (name, limit) in limits.as_object().into_iter().flatten() {
        if applies(name) && !resources.requests().contains_key(name) {
            resources.requests_mut().insert(name, limit.clone());
        }
    }
}

/// Defaults pod-level resources, if any are set, while a request is decoded. Requests are defaulted only if there are
/// limits. Upstream: `SetDefaults_Pod`.
pub fn default_pod_level(spec: &mut PodSpec) {
    if has_pod_level(spec) {
        default_huge_page_limits(spec);
        if !spec.resources().limits().is_empty() {
            default_pod_requests(spec);
        }
    }
}

/// Replaces [`default_pod_level`] under `PodLevelResourcesFixDefaulting`. It runs once, after mutating admission has
/// added its containers. Upstream: `DefaultPodLevelResources`.
pub fn complete_pod_level(spec: &mut PodSpec) {
    if has_pod_level(spec) {
        default_huge_page_limits(spec);
        default_pod_requests(spec);
        default_pod_limits(spec);
    }
}

/// Returns whether the pod as a whole has requests or limits.
pub fn has_pod_level(spec: &PodSpec) -> bool {
    !spec.resources().limits().is_empty() || !spec.resources().requests().is_empty()
}

fn is_huge_pages(name: &str) -> bool {
    name.starts_with("hugepages-")
}

/// Huge page limits default to the containers' sum. Upstream: `defaultHugePagePodLimits`.
fn default_huge_page_limits(spec: &mut PodSpec) {
    let totals = aggregate(spec, ResourceRequirements::LIMITS);
    let resources = spec.resources_mut().or_insert();
    for (name, total) in totals {
        if is_huge_pages(&name) && !resources.requests().contains_key(&name) && !resources.limits().contains_key(&name)
        {
            resources.limits_mut().insert(name, total.to_string());
        }
    }
}

/// Requests default to the containers' sum, or else to the limits. Upstream: `defaultPodRequests`.
fn default_pod_requests(spec: &mut PodSpec) {
    let totals = aggregate(spec, ResourceRequirements::REQUESTS);
    let resources = spec.resources_mut().or_insert();
    for (name, total) in totals {
        if is_pod_level(&name) && !is_huge_pages(&name) && !resources.requests().contains_key(&name) {
            resources.requests_mut().insert(name, total.to_string());
        }
    }
    fill_requests(resources, is_pod_level);
}

/// A resource that every container limits gets their sum as its limit, or the pod's request if that is larger.
/// Upstream: `defaultPodLevelLimits`.
fn default_pod_limits(spec: &mut PodSpec) {
    for (name, total) in aggregate(spec, ResourceRequirements::LIMITS) {
        let Some(request) = spec.resources().requests().get(&name).and_then(parse_quantity) else {
            continue;
        };

        if is_pod_level(&name)
            && !spec.resources().limits().contains_key(&name)
            && all_containers(spec).all(|(.., container)| container.resources().limits().contains_key(&name))
        {
            let limit = if request > total { request } else { total };
            spec.resources_mut().or_insert().limits_mut().insert(name, limit.to_string());
        }
    }
}

/// Returns whether `name` is supported in pod-level resources.
pub fn is_pod_level(name: &str) -> bool {
    name == "cpu" || name == "memory" || is_huge_pages(name)
}

/// Sums `which` (requests or limits) over a pod: the larger of all concurrently running containers and the largest init
/// container plus the sidecars started before it. Upstream: `AggregateContainerRequests`.
pub fn aggregate(spec: &PodSpec, which: impl AsKey) -> BTreeMap<String, Quantity> {
    let mut total: BTreeMap<String, Quantity> = BTreeMap::new();
    for container in spec.containers() {
        add(&mut total, &container.resources()[&which]);
    }

    let mut sidecars: BTreeMap<String, Quantity> = BTreeMap::new();
    let mut largest: BTreeMap<String, Quantity> = BTreeMap::new();
    for container in spec.init_containers() {
        let container_resources = &container.resources()[&which];
        if container.restart_policy() == Some("Always") {
            add(&mut total, container_resources);
            add(&mut sidecars, container_resources);
        } else {
            // Only the resources that this init container names are considered. For all others the sidecars' sum
            // applies, which `total` already includes.
            let names = Entries::<&str>::of(container_resources).keys();
            let mut with_sidecars: BTreeMap<_, _> =
                names.filter_map(|name| Some((name.to_owned(), *sidecars.get(name)?))).collect();
            add(&mut with_sidecars, container_resources);
            raise_to(&mut largest, &with_sidecars);
        }
    }

    raise_to(&mut total, &largest);
    total
}

fn add(total: &mut BTreeMap<String, Quantity>, list: &Value) {
    for (name, value) in Entries::of(list).iter() {
        let Some(parsed) = quantity(value) else { continue };
        total
            .entry(name.to_owned())
            .and_modify(|sum| *sum = *sum + parsed)
            .or_insert(parsed);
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

/// Returns the QoS class in the status, or computes it if there is none. Upstream: `GetPodQOS`.
pub fn reported_qos_class(pod: &Pod, features: Features) -> &str {
    match pod.status().qos_class() {
        "" => qos_class(pod, features),
        class => class,
    }
}

/// Returns a pod's QoS class: `Guaranteed`, `Burstable` or `BestEffort`. Upstream: `ComputePodQOS`.
pub fn qos_class(pod: &Pod, features: Features) -> &'static str {
    let spec = pod.spec();
    let decides = |resources: &&ResourceRequirements| {
        let mut names = resources.requests().keys().chain(resources.limits().keys());
        features.enabled(Gate::PodLevelResources)
            && (!features.enabled(Gate::PodLevelResourcesFixKubeletQOSClass) || names.any(is_pod_level))
    };
    match spec.resources().present().filter(decides) {
        Some(resources) => qos_class_of([resources]),
        None => qos_class_of(spec.init_containers().iter().chain(spec.containers()).map(Container::resources)),
    }
}

fn qos_class_of<'a>(requirements: impl IntoIterator<Item = &'a ResourceRequirements>) -> &'static str {
    let mut any = false;
    let mut guaranteed = true;
    for resources in requirements {
        for name in ["cpu", "memory"] {
            let [request, limit] = [resources.requests(), resources.limits()]
                .map(|list| list.get(name).and_then(parse_quantity).filter(|size| size.sign() > 0));
            any |= request.is_some() || limit.is_some();
            guaranteed &= limit.is_some() && request == limit;
        }
    }

    match (any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::features::Release;
    use kuorum_schema::json;

    #[test]
    fn qos_class_follows_requests_and_limits() {
        let qos_for = |resources: Value| {
            let mut spec = json!({"containers": [{"resources": resources}]});
            default_requests_from_limits(PodSpec::of_mut(&mut spec));
            qos_class(Pod::of(&json!({"spec": spec})), Features::default())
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
            default_pod_level(PodSpec::of_mut(&mut spec));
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

    #[test]
    fn empty_pod_level_resources_decide_the_qos_class_only_without_the_fix() {
        let pod = json!({"spec": {"resources": {}, "containers": [{"resources": {"requests": {"cpu": "1"}}}]}});
        for (gate, enabled, class) in [
            (Gate::PodLevelResourcesFixKubeletQOSClass, true, "Burstable"),
            (Gate::PodLevelResourcesFixKubeletQOSClass, false, "BestEffort"),
            (Gate::PodLevelResources, false, "Burstable"),
        ] {
            assert_eq!(
                qos_class(Pod::of(&pod), Features::defaults(Release::new(37)).with(gate, enabled)),
                class,
                "{gate} {enabled}"
            );
        }
    }

    #[test]
    fn pod_level_limits_are_completed_if_every_container_has_one() {
        let both =
            json!({"resources": {"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"cpu": "2", "memory": "1Gi"}}});
        let cpu = json!({"resources": {"requests": {"cpu": "1"}, "limits": {"cpu": "1"}}});

        for (given, expected) in [
            (json!({}), json!({})),
            (
                json!({"requests": {"cpu": "2"}}),
                json!({"requests": {"cpu": "2", "memory": "1Gi"}, "limits": {"cpu": "3"}}),
            ),
            (
                json!({"requests": {"cpu": "4"}}),
                json!({"requests": {"cpu": "4", "memory": "1Gi"}, "limits": {"cpu": "4"}}),
            ),
            (
                json!({"limits": {"cpu": "9"}}),
                json!({"requests": {"cpu": "2", "memory": "1Gi"}, "limits": {"cpu": "9"}}),
            ),
        ] {
            let mut spec = json!({"containers": [both, cpu], "resources": given});
            complete_pod_level(PodSpec::of_mut(&mut spec));
            assert_eq!(spec["resources"], expected, "{given}");
        }
    }
}
