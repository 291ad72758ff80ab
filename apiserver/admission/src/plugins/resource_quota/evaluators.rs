//! Quota evaluators: for each kind, the tracked resources, an object's usage, the relevant operations and scope
//! matching. Upstream: `pkg/quota/v1/evaluator/core`.

use std::collections::BTreeSet;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock::unix_now;
use kuorum_kinds::descriptor::ResourceDescriptor;
use kuorum_kinds::pod_template::resources::{is_pod_level, qos_class, quantity};
use kuorum_kinds::resource_names::{CLAIM_RESOURCES, COMPUTE, SERVICE_RESOURCES, is_pod_resource};
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, PersistentVolumeClaim, Pod, PodAffinity, PodAffinityTerm, Service};
use kuorum_schema::api::resource_v1::{DeviceSubRequest, ResourceClaim};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::quantity::{Format, Quantity};

use super::devices::{DEVICE_CLASS_SUFFIX, Devices, IMPLICIT_PREFIX};
use super::quota::ScopeRequirement;
use crate::Operation;
use crate::resource_list::{self, ResourceList, is_extended, is_native};

/// Computes the quota usage of the objects of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evaluator {
    Pods,
    Services,
    Claims,
    ResourceClaims,
    /// Object count only: `count/<resource>.<group>`, and a legacy name for some kinds.
    Objects,
}

/// The inputs to usage other than the object itself.
#[derive(Default)]
pub struct UsageContext {
    /// The current Unix time in seconds.
    pub now: i64,
    pub devices: Devices,
    pub features: Features,
}

/// Resources that are also counted under their legacy name, without `count/`.
const LEGACY_COUNT_NAMES: [&str; 4] = ["configmaps", "resourcequotas", "replicationcontrollers", "secrets"];

/// Resources that quota ignores because they are short-lived.
const IGNORED: [(&str, &str); 2] = [("", "events"), ("events.k8s.io", "events")];

const STORAGE_CLASS: &str = ".storageclass.storage.k8s.io/";
/// The usage charged for allocation mode `All`, which is the maximum size of an allocation.
const DEVICES_MAX: i64 = 32;

/// Returns the object count resource name, such as `count/pods` or `count/deployments.apps`.
pub fn count_name(descriptor: &ResourceDescriptor) -> String {
    if descriptor.group.is_empty() {
        format!("count/{}", descriptor.plural)
    } else {
        format!("count/{}.{}", descriptor.plural, descriptor.group)
    }
}

/// Builds no [`count_name`], because a recount asks this of every kind for each name in the quota.
fn is_count_name(resource: &str, descriptor: &ResourceDescriptor) -> bool {
    match resource
        .strip_prefix("count/")
        .and_then(|rest| rest.strip_prefix(descriptor.plural))
    {
        Some(rest) if descriptor.group.is_empty() => rest.is_empty(),
        Some(rest) => rest.strip_prefix('.') == Some(descriptor.group),
        None => false,
    }
}

impl Evaluator {
    /// Returns the evaluator for a resource, or `None` if quota ignores it.
    pub fn for_resource(descriptor: &ResourceDescriptor) -> Option<Self> {
        if IGNORED.contains(&(descriptor.group, descriptor.plural)) {
            return None;
        }

        Some(match (descriptor.group, descriptor.plural) {
            ("", "pods") => Evaluator::Pods,
            ("", "services") => Evaluator::Services,
            ("", "persistentvolumeclaims") => Evaluator::Claims,
            ("resource.k8s.io", "resourceclaims") => Evaluator::ResourceClaims,
            _ => Evaluator::Objects,
        })
    }

    pub fn context(self, app: &App) -> Result<UsageContext, ApiError> {
        let devices = if self == Evaluator::ResourceClaims {
            Devices::from_cache(app)?
        } else {
            Devices::default()
        };
        Ok(UsageContext { now: unix_now(), devices, features: app.features() })
    }

    /// Whether a request can change an object's usage, or the set of quotas that match it.
    pub fn handles(self, operation: Operation, subresource: &str, object: &Value, old: Option<&Value>) -> bool {
        if let (Evaluator::Pods, Operation::Update, "", Some(old)) = (self, operation, subresource, old) {
            return is_terminating(Pod::of(object)) != is_terminating(Pod::of(old));
        }

        if let (Evaluator::Pods, Operation::Update, "status", Some(old)) = (self, operation, subresource, old) {
            let [new, old] = [object, old].map(|pod| Pod::of(pod).status().extra_node_allocatable_resources().raw());
            return new.is_set() && new != old;
        }

        matches!(
            (self, operation, subresource),
            (_, Operation::Create, "")
                | (Evaluator::Pods, Operation::Update, "resize")
                | (Evaluator::Services | Evaluator::Claims | Evaluator::ResourceClaims, Operation::Update, "")
                | (Evaluator::Claims, Operation::Update, "status")
        )
    }

    /// Whether this evaluator tracks the quota resource `resource`.
    pub fn tracks(self, descriptor: &ResourceDescriptor, resource: &str, context: &UsageContext) -> bool {
        if is_count_name(resource, descriptor) {
            return true;
        }

        match self {
            Evaluator::Pods => {
                is_pod_resource(resource)
                    || resource.starts_with("hugepages-")
                    || resource.starts_with("requests.hugepages-")
                    || resource
                        .strip_prefix("requests.")
                        .is_some_and(|name| !is_native(name) || is_device_class(name))
            }
            Evaluator::Services => SERVICE_RESOURCES.contains(&resource),
            Evaluator::Claims => {
                let per_class = resource.split_once(STORAGE_CLASS).map(|(_, rest)| rest);
                CLAIM_RESOURCES.contains(&per_class.unwrap_or(resource))
            }
            Evaluator::ResourceClaims => {
                resource.ends_with(DEVICE_CLASS_SUFFIX) || context.devices.is_extended_request(resource)
            }
            Evaluator::Objects => {
                descriptor.group.is_empty()
                    && LEGACY_COUNT_NAMES.contains(&descriptor.plural)
                    && resource == descriptor.plural
            }
        }
    }

    /// Returns an object's quota usage.
    pub fn usage(self, descriptor: &ResourceDescriptor, object: &Value, context: &UsageContext) -> ResourceList {
        let mut used = ResourceList::from([(count_name(descriptor), count_quantity(1))]);
        match self {
            Evaluator::Pods => add_pod_usage(Pod::of(object), context.now, context.features, &mut used),
            Evaluator::Services => add_service_usage(Service::of(object), &mut used),
            Evaluator::Claims => add_pvc_usage(PersistentVolumeClaim::of(object), &mut used),
            Evaluator::ResourceClaims => add_resource_claim_usage(ResourceClaim::of(object), context, &mut used),
            Evaluator::Objects if descriptor.group.is_empty() && LEGACY_COUNT_NAMES.contains(&descriptor.plural) => {
                used.insert(descriptor.plural.to_owned(), count_quantity(1));
            }
            Evaluator::Objects => {}
        }
        used
    }

    /// Returns the Unix time from which an object's usage may differ although the object has not changed.
    pub fn usage_expiry(self, object: &Value, context: &UsageContext) -> Option<i64> {
        match self {
            Evaluator::Pods => usage_end(Pod::of(object)).filter(|end| *end > context.now),
            // Such a claim depends on its pod and on the pod's other claims, which can change at any time.
            Evaluator::ResourceClaims => super::devices::owning_pod(object).map(|_| i64::MIN),
            Evaluator::Services | Evaluator::Claims | Evaluator::Objects => None,
        }
    }

    /// Checks that every container specifies the compute resources among `resources`. Upstream: `Constraints`.
    pub fn check_constraints(
        self,
        resources: &BTreeSet<&str>,
        object: &Value,
        features: Features,
    ) -> Result<(), String> {
        let is_excused = !features.has(Change::QUOTA_FOLLOWS_POD_LEVEL) && has_pod_level_resources(Pod::of(object));
        if self != Evaluator::Pods || is_excused {
            return Ok(());
        }

        let spec = Pod::of(object).spec();
        let mut missing: Vec<String> = Vec::new();
        for resource in resources
            .iter()
            .filter(|resource| COMPUTE.contains(resource) && !specifies(spec.resources(), resource))
        {
            let unspecified: BTreeSet<&str> = spec
                .containers()
                .iter()
                .chain(spec.init_containers())
                .filter(|container| !specifies(container.resources(), resource))
                .map(Container::name)
                .collect();
            if !unspecified.is_empty() {
                missing.push(format!("{resource} for: {}", unspecified.into_iter().collect::<Vec<_>>().join(",")));
            }
        }

        if missing.is_empty() {
            Ok(())
        } else {
            Err(format!("must specify {}", missing.join("; ")))
        }
    }

    /// Whether a quota scope matches an object.
    pub fn matches_scope(self, scope: &ScopeRequirement, object: &Value) -> bool {
        match (self, scope.name.as_str()) {
            (Evaluator::Pods, "Terminating") => is_terminating(Pod::of(object)),
            (Evaluator::Pods, "NotTerminating") => !is_terminating(Pod::of(object)),
            (Evaluator::Pods, "BestEffort") => is_best_effort(Pod::of(object)),
            (Evaluator::Pods, "NotBestEffort") => !is_best_effort(Pod::of(object)),
            (Evaluator::Pods, "CrossNamespacePodAffinity") => uses_cross_namespace_affinity(Pod::of(object)),
            (Evaluator::Pods, "PriorityClass") => {
                let class = Pod::of(object).spec().priority_class_name();
                scope.matches(if class.is_empty() { &[] } else { std::slice::from_ref(&class) })
            }
            (Evaluator::Claims, "VolumeAttributesClass") => {
                scope.matches(&attribute_classes(PersistentVolumeClaim::of(object)))
            }
            _ => false,
        }
    }
}

/// Whether an update changes a pod's usage, or the set of quotas that match it.
pub fn changes_pod_usage(old: &Pod, new: &Pod, features: Features) -> bool {
    let now = unix_now();
    let [old, new] = [old, new].map(|pod| {
        let mut used = ResourceList::new();
        add_pod_usage(pod, now, features, &mut used);
        (used, is_terminating(pod))
    });
    old != new
}

fn count_quantity(count: i64) -> Quantity {
    Quantity::from_i64(count, Format::DecimalSi)
}

fn is_device_class(name: &str) -> bool {
    name.starts_with(IMPLICIT_PREFIX)
}

/// Whether the pod has `spec.resources`. It is then charged for those, and its containers need not specify any.
fn has_pod_level_resources(pod: &Pod) -> bool {
    let resources = pod.spec().resources();
    resources.requests().keys().chain(resources.limits().keys()).any(is_pod_level)
}

/// Whether a container's resources specify a quota resource such as `requests.cpu` (or `cpu`) or `limits.cpu`.
fn specifies(resources: &Value, resource: &str) -> bool {
    let (list, name) = match resource.split_once('.') {
        Some((list, name)) => (list, name),
        None => ("requests", resource),
    };
    !resources[list][name].is_null()
}

/// Returns the Unix time at which a terminating pod is past its deletion grace period.
fn usage_end(pod: &Pod) -> Option<i64> {
    let deleted_at = kuorum_schema::time::Timestamp::parse(pod.metadata().deletion_timestamp()?).ok()?;
    Some(
        deleted_at
            .seconds
            .saturating_add(pod.metadata().deletion_grace_period_seconds()?),
    )
}

/// Adds a pod's usage. A terminal pod, or one past its deletion grace period, counts only toward `count/pods`.
fn add_pod_usage(pod: &Pod, now: i64, features: Features, used: &mut ResourceList) {
    if matches!(pod.status().phase(), "Failed" | "Succeeded") {
        return;
    }

    // `now` is rounded down, so it has passed a time that it equals.
    if usage_end(pod).is_some_and(|end| now >= end) {
        return;
    }

    used.insert("pods".to_owned(), count_quantity(1));
    for (name, quantity) in resource_list::pod_total(pod, resource_list::REQUESTS, features) {
        match name.as_str() {
            "cpu" | "memory" | "ephemeral-storage" => {
                used.insert(format!("requests.{name}"), quantity);
                used.insert(name, quantity);
            }
            _ if name.starts_with("hugepages-") => {
                used.insert(format!("requests.{name}"), quantity);
                used.insert(name, quantity);
            }
            _ if is_extended(&name) || is_device_class(&name) => {
                used.insert(format!("requests.{name}"), quantity);
            }
            _ => {}
        }
    }

    for (name, quantity) in resource_list::pod_total(pod, resource_list::LIMITS, features) {
        if matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") {
            used.insert(format!("limits.{name}"), quantity);
        }
    }
}

fn add_service_usage(service: &Service, used: &mut ResourceList) {
    let ports = service.spec().ports();
    let all = ports.len();
    let explicit = ports.iter().filter(|port| port.node_port() != 0).count();
    let suppressed = service.spec().allocate_load_balancer_node_ports() == Some(false);
    // Node ports are not allocated yet at this point, so count the ports that will need one.
    let (node_ports, load_balancers) = match service.spec().r#type() {
        "NodePort" => (all, 0),
        "LoadBalancer" => (if suppressed { explicit } else { all }, 1),
        _ => (0, 0),
    };

    used.insert("services".to_owned(), count_quantity(1));
    used.insert("services.nodeports".to_owned(), count_quantity(i64::try_from(node_ports).unwrap_or(i64::MAX)));
    used.insert("services.loadbalancers".to_owned(), count_quantity(load_balancers));
}

fn add_pvc_usage(claim: &PersistentVolumeClaim, used: &mut ResourceList) {
    let annotation = claim.metadata().annotations().get("volume.beta.kubernetes.io/storage-class");
    let class = annotation.or(claim.spec().storage_class_name()).unwrap_or_default();
    let requested = quantity(&claim.spec().resources().requests().raw()["storage"]);
    let allocated = quantity(&claim.status().allocated_resources().raw()["storage"]);
    let size = requested.map(|requested| allocated.filter(|more| *more > requested).unwrap_or(requested).round_up(0));
    let mut charge = |resource: &str, quantity: Quantity| {
        used.insert(resource.to_owned(), quantity);
        if !class.is_empty() {
            used.insert(format!("{class}{STORAGE_CLASS}{resource}"), quantity);
        }
    };
    charge("persistentvolumeclaims", count_quantity(1));

    if let Some(size) = size {
        charge("requests.storage", size);
    }
}

fn add_resource_claim_usage(claim: &ResourceClaim, context: &UsageContext, used: &mut ResourceList) {
    let devices = |request: &DeviceSubRequest| match request.allocation_mode() {
        "All" => DEVICES_MAX,
        "ExactCount" | "" if request.count() == 0 => 1,
        "ExactCount" | "" => request.count(),
        _ => 0,
    };

    for request in claim.spec().devices().requests() {
        let mut requested = ResourceList::new();
        let exactly = request.exactly().present().map(|exactly| DeviceSubRequest::of(exactly));
        // For `firstAvailable`, charge the largest alternative of each class.
        for choice in request.first_available().iter().chain(exactly) {
            let name = format!("{}{DEVICE_CLASS_SUFFIX}", choice.device_class_name());
            let count = count_quantity(devices(choice));
            let largest = requested
                .get(&name)
                .copied()
                .filter(|current| *current > count)
                .unwrap_or(count);
            requested.insert(name, largest);
        }
        resource_list::add(used, &requested);
    }

    let mut already_charged = ResourceList::new();
    if let Some(owner) = context.devices.accounting_pod(claim) {
        add_pod_usage(Pod::of(&owner), context.now, context.features, &mut already_charged);
    }
    let extended = context.devices.as_extended_requests(used);
    used.extend(resource_list::positive_difference(&extended, &already_charged));
}

fn is_terminating(pod: &Pod) -> bool {
    pod.spec().active_deadline_seconds().is_some_and(|seconds| seconds >= 0)
}

fn is_best_effort(pod: &Pod) -> bool {
    match pod.status().qos_class() {
        // A pod without a recorded class predates the gates that affect it.
        "" => qos_class(pod, Features::default()) == "BestEffort",
        class => class == "BestEffort",
    }
}

/// Whether the pod's affinity or anti-affinity selects pods in other namespaces. Upstream:
/// `usesCrossNamespacePodAffinity`.
fn uses_cross_namespace_affinity(pod: &Pod) -> bool {
    let crosses = |term: &PodAffinityTerm| !term.namespaces().is_empty() || term.namespace_selector().is_object();
    let affinity = pod.spec().affinity();
    [affinity.pod_affinity(), PodAffinity::of(affinity.pod_anti_affinity())]
        .iter()
        .any(|affinity| {
            let preferred = affinity
                .preferred_during_scheduling_ignored_during_execution()
                .iter()
                .map(|weighted| weighted.pod_affinity_term());
            affinity
                .required_during_scheduling_ignored_during_execution()
                .iter()
                .chain(preferred)
                .any(crosses)
        })
}

/// Returns the VolumeAttributesClasses that a PVC references: desired, current and target.
pub fn attribute_classes(claim: &PersistentVolumeClaim) -> Vec<&str> {
    let status = claim.status();
    let names = [
        claim.spec().volume_attributes_class_name(),
        status.current_volume_attributes_class_name(),
        Some(status.modify_volume_status().target_volume_attributes_class_name()),
    ];
    let names: BTreeSet<&str> = names.into_iter().flatten().filter(|name| !name.is_empty()).collect();
    names.into_iter().collect()
}
