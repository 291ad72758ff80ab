//! Defaulting of a pod spec in a Pod or a template. Pod-only defaults are in `core_v1::pod`.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{
    Container, ContainerPort, HTTPGetAction, Lifecycle, PodSpec, PodTemplateSpec, Probe, ResourceRequirements,
};
use kuorum_schema::api::meta_v1::ObjectMeta;

use super::{image, resources, volumes};
use crate::metadata::remove_annotation;
use crate::pod_template::{CONTAINER_LISTS, container_list_mut};

/// The annotations that preceded the init container fields.
const INIT_CONTAINER_ANNOTATIONS: [&str; 4] = [
    "pod.alpha.kubernetes.io/init-containers",
    "pod.alpha.kubernetes.io/init-container-statuses",
    "pod.beta.kubernetes.io/init-containers",
    "pod.beta.kubernetes.io/init-container-statuses",
];

/// Drops the annotations of a pod or template that fields have replaced.
pub fn drop_init_container_annotations(meta: &mut ObjectMeta) {
    for key in INIT_CONTAINER_ANNOTATIONS {
        remove_annotation(meta, key);
    }
}

/// Defaults a pod template's `metadata` and `spec`. What is still as stored is skipped, so that scaling a workload does
/// not parse its template.
pub fn default_template(template: &mut PodTemplateSpec) {
    if template.is_stored() {
        return;
    }
    if let Some(meta) = template.metadata_mut().existing() {
        drop_init_container_annotations(meta);
    }
    default_pod_spec(template.spec_mut().or_insert());
}

/// Upstream: `SetDefaults_PodSpec`.
pub fn default_pod_spec(spec: &mut PodSpec) {
    if spec.is_stored() {
        return;
    }

    sync_service_account_alias(spec);
    spec.dns_policy_mut().set_default("ClusterFirst");
    spec.restart_policy_mut().set_default("Always");
    spec.security_context_mut().or_insert();
    spec.termination_grace_period_seconds_mut().set_default(30);
    spec.scheduler_name_mut().set_default("default-scheduler");
    spec.volumes_mut().items().for_each(volumes::default);
    for list in CONTAINER_LISTS {
        container_list_mut(spec, list).for_each(default_container);
    }

    resources::round_up(spec.overhead_mut().raw());
    if let Some(requirements) = spec.resources_mut().existing() {
        default_requirements(requirements);
    }
}

/// Keeps the deprecated `serviceAccount` equal to `serviceAccountName`.
fn sync_service_account_alias(spec: &mut PodSpec) {
    let name = Value::from(match (spec.service_account_name(), spec.service_account()) {
        (name, alias) if name == alias => return,
        ("", name) | (name, _) => name,
    });
    spec.service_account_name_mut().set(name.clone());
    spec.service_account_mut().set(name);
}

/// Defaults a regular, init or ephemeral container. Upstream: `SetDefaults_Container`.
fn default_container(container: &mut Container) {
    if container.image_pull_policy().is_empty() {
        let policy = image::default_pull_policy(container.image());
        container.image_pull_policy_mut().set(policy);
    }

    container.termination_message_path_mut().set_default("/dev/termination-log");
    container.termination_message_policy_mut().set_default("File");
    for port in container.ports_mut().items() {
        port.protocol_mut().set_default("TCP");
    }

    for source in container
        .env_mut()
        .items()
        .filter_map(|variable| variable.value_from_mut().existing())
    {
        if let Some(field) = source.field_ref_mut().existing() {
            field.api_version_mut().set_default("v1");
        }
        if let Some(file) = source.file_key_ref_mut().existing() {
            file.optional_mut().set_default(false);
        }
    }

    if let Some(requirements) = container.resources_mut().existing() {
        default_requirements(requirements);
    }

    for slot in [Container::liveness_probe_mut, Container::readiness_probe_mut, Container::startup_probe_mut] {
        if let Some(probe) = slot(container).existing() {
            default_probe(probe);
        }
    }

    for_each_http_get(container, default_http_get);
}

/// Calls `visit` with the HTTP action of each probe and lifecycle handler.
fn for_each_http_get(container: &mut Container, visit: fn(&mut HTTPGetAction)) {
    for slot in [Container::liveness_probe_mut, Container::readiness_probe_mut, Container::startup_probe_mut] {
        if let Some(action) = slot(container).existing().and_then(|probe| probe.http_get_mut().existing()) {
            visit(action);
        }
    }

    if let Some(lifecycle) = container.lifecycle_mut().existing() {
        for slot in [Lifecycle::post_start_mut, Lifecycle::pre_stop_mut] {
            if let Some(action) = slot(lifecycle).existing().and_then(|handler| handler.http_get_mut().existing()) {
                visit(action);
            }
        }
    }
}

/// Rounds the requests and limits.
pub fn default_requirements(requirements: &mut ResourceRequirements) {
    resources::round_up(requirements.limits_mut().raw());
    resources::round_up(requirements.requests_mut().raw());
}

/// Upstream: `SetDefaults_Probe`.
fn default_probe(probe: &mut Probe) {
    probe.timeout_seconds_mut().set_default(1);
    probe.period_seconds_mut().set_default(10);
    probe.success_threshold_mut().set_default(1);
    probe.failure_threshold_mut().set_default(3);
    if let Some(action) = probe.grpc_mut().existing() {
        action.service_mut().set_default("");
    }
}

/// Upstream: `SetDefaults_HTTPGetAction`.
fn default_http_get(action: &mut HTTPGetAction) {
    action.path_mut().set_default("/");
    action.scheme_mut().set_default("HTTP");
}

/// Applies to Pods, not templates. Upstream: `defaultHTTPProbeProtocol`.
pub fn default_http_protocols(spec: &mut PodSpec) {
    for list in CONTAINER_LISTS {
        for container in container_list_mut(spec, list) {
            for_each_http_get(container, |action| action.protocol_mut().set_default("HTTP1"));
        }
    }
}

/// With `hostNetwork`, defaults each host port to the container port. Applies to Pods, not templates. Upstream:
/// `defaultHostNetworkPorts`.
pub fn default_host_ports(spec: &mut PodSpec) {
    if !spec.host_network() {
        return;
    }

    for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
        for port in container_list_mut(spec, list).flat_map(|container| container.ports_mut().items()) {
            let number = port[ContainerPort::CONTAINER_PORT].clone();
            port.host_port_mut().set_default(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn legacy_init_container_annotations_are_dropped() {
        let annotations = json!({"pod.beta.kubernetes.io/init-containers": "[]", "a": "b"});
        let mut object = json!({"metadata": {"annotations": annotations}, "spec": {}});
        default_template(PodTemplateSpec::of_mut(&mut object));
        assert_eq!(object["metadata"]["annotations"], json!({"a": "b"}));
    }
}
