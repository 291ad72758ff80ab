//! The PodResizeValidator and NodeDeclaredFeatureValidator plugins. A resized pod must fit its node's allocatable
//! resources, and an update or a ResourceSlice may use only features that the node has declared.

use kuorum_apiserver_http::status::ApiError;
use kuorum_kinds::pod_template::resources::quantity;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, Node, Pod, ResourceRequirements, Volume};
use kuorum_schema::changes::Change;

use super::node_allocatable_devices;
use crate::lister::{Lister, check_with_fresh_retry};
use crate::{AdmissionFuture, Operation, Plugin, Review, resource_list};

pub struct PodResizeValidator;
pub struct NodeDeclaredFeatureValidator;

const NODES: Lister = Lister("", "v1", "nodes");

impl Plugin for PodResizeValidator {
    fn name(&self) -> &'static str {
        "PodResizeValidator"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let pod = Pod::of(object?);
        let old = Pod::of(old?);
        if !changes_bound_pod(review, pod, &["resize"])
            || !review.request.app.features().has(Change::POD_RESIZE_VALIDATOR)
        {
            return None;
        }
        // The generation increases whenever the spec changes.
        if pod.metadata().generation() == old.metadata().generation() {
            return None;
        }

        check_with_fresh_retry(review.request, move || {
            let node = get_node(review, pod)?;
            check_platform(Node::of(&node))
                .map_err(|reason| review.forbidden(reason).with_cause("UnsupportedPlatform", "", ""))?;
            if review.request.app.features().has(Change::RESIZE_FITS_NEW_REQUESTS) && requests(pod).eq(requests(old)) {
                return Ok(());
            }
            check_fits_node(pod, Node::of(&node))
                .map_err(|reason| review.forbidden(reason).with_cause("NodeCapacity", "", ""))
        })
    }
}

impl Plugin for NodeDeclaredFeatureValidator {
    fn name(&self) -> &'static str {
        "NodeDeclaredFeatureValidator"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if review.is_kind("resource.k8s.io", "ResourceSlice") {
            return node_allocatable_devices::validate(review, object?);
        }

        let pod = Pod::of(object?);
        let old = Pod::of(old?);
        if !changes_bound_pod(review, pod, &["", "resize"]) || pod.spec().is_shared_with(old.spec()) {
            return None;
        }

        let required = required_features(pod, old);
        if required.is_empty() {
            return None;
        }

        check_with_fresh_retry(review.request, move || {
            let node = get_node(review, pod)?;
            let declared = Node::of(&node).status().declared_features();
            let missing: Vec<&str> = required.iter().copied().filter(|f| !declared.contains(f)).collect();
            if missing.is_empty() {
                return Ok(());
            }

            let name = pod.spec().node_name();
            Err(review.forbidden(format!(
                "pod update requires features {} which are not available on node {name:?}",
                missing.join(", ")
            )))
        })
    }
}

/// Whether the request updates a scheduled pod through one of `subresources`.
fn changes_bound_pod(review: &Review<'_>, pod: &Pod, subresources: &[&str]) -> bool {
    review.operation == Operation::Update
        && review.is_kind("", "Pod")
        && subresources.contains(&review.subresource)
        && !pod.spec().node_name().is_empty()
}

fn get_node(review: &Review<'_>, pod: &Pod) -> Result<Value, ApiError> {
    let name = pod.spec().node_name();
    let node = NODES.get::<Value>(review.request, name)?;
    node.ok_or_else(|| review.forbidden(format!("node {name:?} not found")))
}

/// Yields the requests of the pod and of each container.
fn requests(pod: &Pod) -> impl Iterator<Item = resource_list::ResourceList> {
    let spec = pod.spec();
    let containers = spec.init_containers().iter().chain(spec.containers()).map(Container::resources);
    containers
        .chain([spec.resources()])
        .map(|resources| resource_list::parse(resources.requests().raw()))
}

fn check_fits_node(pod: &Pod, node: &Node) -> Result<(), String> {
    let mut requests = resource_list::pod_spec_total_with_overhead(pod.spec(), resource_list::REQUESTS);
    // A pod's own request includes its claims.
    let claimed = resource_list::claimed(pod, resource_list::REQUESTS);
    let own = pod.spec().resources().requests();
    resource_list::add(&mut requests, &resource_list::filter_by_name(&claimed, |name| !own.contains_key(name)));
    let allocatable = |name: &str| quantity(&node.status().allocatable().raw()[name]);
    let mut errors = Vec::new();
    for (name, scale) in [("cpu", -3), ("memory", 0)] {
        let requested = requests.get(name).map_or(0, |q| q.scaled_value(scale));
        let allocatable = allocatable(name).map_or(0, |q| q.scaled_value(scale));
        if requested > allocatable {
            errors.push(format!("{name}, requested: {requested}, allocatable: {allocatable}"));
        }
    }

    if errors.is_empty() {
        return Ok(());
    }
    Err(format!("node didn't have enough allocatable resources: {}", errors.join("; ")))
}

/// Requires a Linux node; a node without the OS label counts as Linux. Upstream: `validateLinuxNode`.
fn check_platform(node: &Node) -> Result<(), String> {
    let system = node.metadata().labels().get("kubernetes.io/os").unwrap_or("linux");
    if system == "linux" {
        return Ok(());
    }
    let name = node.metadata().name();
    Err(format!("pod resize is only supported on linux nodes, node {name:?} is {system:?}"))
}

/// Returns the kubelet features that an update requires, sorted.
fn required_features(new: &Pod, old: &Pod) -> Vec<&'static str> {
    let mut required = Vec::new();
    if !resources_equal(new.spec().resources(), old.spec().resources()) {
        required.push("InPlacePodLevelResourcesVerticalScaling");
    }

    let after = new.spec().init_containers();
    let resized = |(index, container): (usize, &Container)| {
        let resources = Container::of(&after.raw()[index]).resources();
        container.restart_policy() != Some("Always") && !resources_equal(container.resources(), resources)
    };
    if old.spec().init_containers().iter().enumerate().any(resized) {
        required.push("InPlacePodVerticalScalingInitContainers");
    }

    if new
        .spec()
        .volumes()
        .iter()
        .zip(old.spec().volumes())
        .any(|(new, old)| resizes_memory(new, old))
    {
        required.push("InPlacePodVerticalScalingMemoryBackedVolumes");
    }
    required
}

fn resizes_memory(new: &Volume, old: &Volume) -> bool {
    let [after, before] = [new, old].map(|volume| quantity(&volume.empty_dir()["sizeLimit"]));
    new.name() == old.name() && new.empty_dir().medium() == "Memory" && after != before
}

fn resources_equal(a: &ResourceRequirements, b: &ResourceRequirements) -> bool {
    [resource_list::REQUESTS, resource_list::LIMITS]
        .iter()
        .all(|list| resource_list::parse(&a[list]) == resource_list::parse(&b[list]))
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn pod(cpu: &str, memory: &str) -> Value {
        json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu, "memory": memory}}}]}})
    }

    #[test]
    fn a_resized_pod_must_fit_its_node() {
        let node = json!({"status": {"allocatable": {"cpu": "2", "memory": "1Gi"}}});
        assert_eq!(check_fits_node(Pod::of(&pod("2", "1Gi")), Node::of(&node)), Ok(()));
        assert_eq!(
            check_fits_node(Pod::of(&pod("2500m", "2Gi")), Node::of(&node)).unwrap_err(),
            "node didn't have enough allocatable resources: cpu, requested: 2500, allocatable: 2000; memory, requested: 2147483648, allocatable: 1073741824"
        );
    }

    #[test]
    fn resizing_requires_a_linux_node() {
        let node = |labels: Value| json!({"metadata": {"name": "n", "labels": labels}});
        assert!(check_platform(Node::of(&node(json!({"kubernetes.io/os": "linux"})))).is_ok());
        assert!(check_platform(Node::of(&node(json!({})))).is_ok());
        assert_eq!(
            check_platform(Node::of(&node(json!({"kubernetes.io/os": "windows"})))).unwrap_err(),
            "pod resize is only supported on linux nodes, node \"n\" is \"windows\""
        );
    }

    #[test]
    fn updates_require_declared_features() {
        let init = |policy: Value, cpu: &str| json!({"spec": {"initContainers": [{"name": "i", "restartPolicy": policy, "resources": {"requests": {"cpu": cpu}}}]}});
        let level = |cpu: &str| json!({"spec": {"resources": {"limits": {"cpu": cpu}}}});
        let cases: [(Value, Value, &[&str]); 6] = [
            (level("1"), level("2"), &["InPlacePodLevelResourcesVerticalScaling"]),
            (level("1"), level("1000m"), &[]),
            (json!({"spec": {}}), level("2"), &["InPlacePodLevelResourcesVerticalScaling"]),
            (init(json!(null), "1"), init(json!(null), "2"), &["InPlacePodVerticalScalingInitContainers"]),
            (init(json!("Always"), "1"), init(json!("Always"), "2"), &[]),
            (pod("1", "1"), pod("2", "1"), &[]),
        ];
        for (old, new, expected) in cases {
            assert_eq!(required_features(Pod::of(&new), Pod::of(&old)), expected, "{old} {new}");
        }
    }
}
