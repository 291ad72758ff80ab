//! Hooks, selectable fields and defaulting for Pod.

mod app_armor;
mod prepare;
mod table;
#[cfg(test)]
mod tests;
mod validate;

use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{ContainerStatus, Pod, PodIP, PodStatus};
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::{Value, json, object};

use crate::descriptor::{ResourceDescriptor, SelectableField};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::{defaults, resources, warnings};

pub const HOOKS: Hooks<Pod> = Hooks {
    default: Some(default_metadata),
    default_spec: Some(default_spec),
    default_status: Some(default_status),
    // `prepare::create` replaces the status, except for the QoS class.
    keeps_status: true,
    prepare_create: Some(prepare::create),
    prepare_update: Some(prepare::update),
    validate_create: Some(validate::create),
    validate_update: Some(validate::update),
    warnings: Some(warnings),
    early_warnings: Some(app_armor::early_warnings),
    status_warnings: Some(status_warnings),
    table: Some(table::TABLE),
    update_passes: &[Pass::MetadataUpdate, Pass::MetadataCreate],
    name_used_in: Some("the Pod's hostname"),
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[
    SelectableField { name: "spec.nodeName", value: node_name },
    // A legacy alias that clients still send.
    SelectableField { name: "spec.host", value: node_name },
    SelectableField {
        name: "spec.restartPolicy",
        value: |pod| Pod::of(pod).spec().restart_policy().to_owned(),
    },
    SelectableField {
        name: "spec.schedulerName",
        value: |pod| Pod::of(pod).spec().scheduler_name().to_owned(),
    },
    SelectableField {
        name: "spec.serviceAccountName",
        value: |pod| Pod::of(pod).spec().service_account_name().to_owned(),
    },
    SelectableField {
        name: "spec.hostNetwork",
        value: |pod| Pod::of(pod).spec().host_network().to_string(),
    },
    SelectableField {
        name: "status.phase",
        value: |pod| Pod::of(pod).status().phase().to_owned(),
    },
    SelectableField {
        name: "status.podIP",
        value: |pod| Pod::of(pod).status().pod_ip().to_owned(),
    },
    // Accepted in selectors, but always empty in kube-apiserver.
    SelectableField { name: "status.podIPs", value: |_| String::new() },
    SelectableField {
        name: "status.nominatedNodeName",
        value: |pod| Pod::of(pod).status().nominated_node_name().to_owned(),
    },
];

/// Warns only on create, because pod updates are frequent and come from controllers.
fn warnings(pod: &Pod, old: Option<&Pod>) -> Vec<String> {
    if old.is_some() { Vec::new() } else { warnings::for_pod(pod) }
}

/// Warns about non-canonical IP addresses.
fn status_warnings(pod: &Pod) -> Vec<String> {
    let mut texts = Vec::new();
    for list in [PodStatus::POD_IPS, PodStatus::HOST_IPS] {
        let status = Path::STATUS;
        let path = status.child(list);
        for (i, entry) in Items::<&PodIP>::of(&pod.status()[list]).iter().enumerate() {
            texts.extend(warnings::ip_warning(entry.ip(), &path.index(i).child(PodIP::IP)));
        }
    }
    texts
}

fn node_name(pod: &Value) -> String {
    Pod::of(pod).spec().node_name().to_owned()
}

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    table::adapt(descriptor, features);
    // With the fix, `prepare::create` defaults the pod-level resources.
    if !features.enabled(Gate::PodLevelResources) || features.enabled(Gate::PodLevelResourcesFixDefaulting) {
        descriptor.hooks.default_spec = Some(|pod| default_except_pod_level(Pod::of_mut(pod)));
    }

    if features.enabled(Gate::H2CContainerProbe) {
        descriptor.hooks.default_on_read = Some(|pod| default_protocols(Pod::of_mut(pod)));
        descriptor.hooks.default = Some(|pod| {
            let pod = Pod::of_mut(pod);
            default_metadata(pod);
            if !pod.spec().is_stored() {
                default_protocols(pod);
            }
        });
    }
}

fn default_protocols(pod: &mut Pod) {
    if let Some(spec) = pod.spec_mut().existing() {
        defaults::default_http_protocols(spec);
    }
}

fn default_metadata(pod: &mut Pod) {
    if let Some(meta) = pod.metadata_mut().existing() {
        defaults::drop_init_container_annotations(meta);
    }
}

/// Upstream: `SetDefaults_Pod`.
fn default_spec(pod: &mut Pod) {
    // Upstream adds up the containers' resources before it rounds them.
    if let Some(spec) = pod.spec_mut().existing().filter(|spec| resources::has_pod_level(spec)) {
        resources::default_requests_from_limits(spec);
        resources::default_pod_level(spec);
    }
    default_except_pod_level(pod);
}

fn default_except_pod_level(pod: &mut Pod) {
    let spec = pod.spec_mut().or_insert();
    defaults::default_pod_spec(spec);
    if spec.termination_grace_period_seconds().is_some_and(|seconds| seconds < 0) {
        spec.termination_grace_period_seconds_mut().set(1);
    }

    spec.enable_service_links_mut().set_default(true);
    resources::default_requests_from_limits(spec);
    defaults::default_host_ports(spec);
}

fn default_status(pod: &mut Pod) {
    let Some(status) = pod.status_mut().existing() else { return };
    mirror_pod_ip(status);

    // The pod reports its resources in the same two fields as a container.
    round_resources(ContainerStatus::of_mut(status));
    for list in
        [PodStatus::INIT_CONTAINER_STATUSES, PodStatus::CONTAINER_STATUSES, PodStatus::EPHEMERAL_CONTAINER_STATUSES]
    {
        let changed = status
            .get_mut(list)
            .filter(|list| !list.is_stored())
            .and_then(Value::as_array_mut);
        changed
            .into_iter()
            .flatten()
            .map(ContainerStatus::of_mut)
            .for_each(round_resources);
    }
}

fn round_resources(status: &mut ContainerStatus) {
    if status.is_stored() {
        return;
    }

    resources::round_up(status.allocated_resources_mut().raw());
    if let Some(requirements) = status
        .resources_mut()
        .existing()
        .filter(|requirements| !requirements.is_stored())
    {
        defaults::default_requirements(requirements);
    }
}

/// Mirrors `status.podIP` and the first of `status.podIPs`. If they differ, `podIP` wins.
fn mirror_pod_ip(status: &mut PodStatus) {
    match (status.pod_ip(), status.pod_ips().first().map(PodIP::ip)) {
        ("", Some(first)) => {
            let first = Value::from(first);
            status.pod_ip_mut().set(first);
        }
        (ip, first) if !ip.is_empty() && first != Some(ip) => {
            let ips = json!([object!(PodIP { IP: ip })]);
            status.pod_ips_mut().set(ips);
        }
        _ => {}
    }
}
