//! Defaulting of a pod spec in a Pod or a template. Pod-only defaults are in `core_v1::pod`.

use kuorum_schema::{Value, json};

use super::{image, resources, volumes};
use crate::value::{
    child, existing, flag, get, int, is_set, items_mut, remove, set, set_default, set_default_int, set_default_text,
    text,
};

/// The three lists of containers of a pod spec.
pub const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// The annotations that preceded the init container fields.
const INIT_CONTAINER_ANNOTATIONS: [&str; 4] = [
    "pod.alpha.kubernetes.io/init-containers",
    "pod.alpha.kubernetes.io/init-container-statuses",
    "pod.beta.kubernetes.io/init-containers",
    "pod.beta.kubernetes.io/init-container-statuses",
];

/// Drops the annotations of a pod or template that fields have replaced.
pub fn drop_init_container_annotations(object: &mut Value) {
    let meta = existing(object, "metadata");
    if let Some(annotations) = meta.and_then(|meta| existing(meta, "annotations")) {
        for key in INIT_CONTAINER_ANNOTATIONS {
            remove(annotations, key);
        }
    }
}

/// Defaults a pod template's `metadata` and `spec`.
pub fn default_template(template: &mut Value) {
    drop_init_container_annotations(template);
    if let Some(spec) = child(template, "spec") {
        default_pod_spec(spec);
    }
}

/// Defaults the `template` in a workload's spec.
pub fn default_workload_template(workload_spec: &mut Value) {
    if let Some(template) = child(workload_spec, "template") {
        default_template(template);
    }
}

/// Upstream: `SetDefaults_PodSpec`.
pub fn default_pod_spec(spec: &mut Value) {
    sync_service_account_alias(spec);
    set_default_text(spec, "dnsPolicy", "ClusterFirst");
    set_default_text(spec, "restartPolicy", "Always");
    set_default(spec, "securityContext", json!({}));
    set_default(spec, "terminationGracePeriodSeconds", 30);
    set_default_text(spec, "schedulerName", "default-scheduler");
    for volume in items_mut(spec, "volumes") {
        volumes::default(volume);
    }
    for list in CONTAINER_LISTS {
        for item in items_mut(spec, list) {
            default_container(item);
        }
    }
    resources::round_up(existing(spec, "overhead"));
    if let Some(pod_resources) = existing(spec, "resources") {
        resources::round_up(existing(pod_resources, "limits"));
        resources::round_up(existing(pod_resources, "requests"));
    }
}

/// Keeps the deprecated `serviceAccount` equal to `serviceAccountName`.
fn sync_service_account_alias(spec: &mut Value) {
    let name = match (text(spec, "serviceAccountName"), text(spec, "serviceAccount")) {
        ("", "") => return,
        ("", old) => old,
        (new, _) => new,
    }
    .to_owned();
    set(spec, "serviceAccountName", name.as_str());
    set(spec, "serviceAccount", name);
}

/// Defaults a regular, init or ephemeral container. Upstream: `SetDefaults_Container`.
pub fn default_container(container: &mut Value) {
    if !is_set(container, "imagePullPolicy") {
        let policy = image::default_pull_policy(text(container, "image"));
        set(container, "imagePullPolicy", policy);
    }
    set_default_text(container, "terminationMessagePath", "/dev/termination-log");
    set_default_text(container, "terminationMessagePolicy", "File");
    for port in items_mut(container, "ports") {
        set_default_text(port, "protocol", "TCP");
    }
    for variable in items_mut(container, "env") {
        if let Some(source) = existing(variable, "valueFrom") {
            if let Some(field) = existing(source, "fieldRef") {
                set_default_text(field, "apiVersion", "v1");
            }
            if let Some(file) = existing(source, "fileKeyRef") {
                set_default(file, "optional", false);
            }
        }
    }
    if let Some(requirements) = existing(container, "resources") {
        resources::round_up(existing(requirements, "limits"));
        resources::round_up(existing(requirements, "requests"));
    }
    for name in ["livenessProbe", "readinessProbe", "startupProbe"] {
        if let Some(probe) = existing(container, name) {
            default_probe(probe);
        }
    }
    if let Some(lifecycle) = existing(container, "lifecycle") {
        for name in ["postStart", "preStop"] {
            if let Some(action) = existing(lifecycle, name).and_then(|handler| existing(handler, "httpGet")) {
                default_http_get(action);
            }
        }
    }
}

/// Upstream: `SetDefaults_Probe`.
fn default_probe(probe: &mut Value) {
    set_default_int(probe, "timeoutSeconds", 1);
    set_default_int(probe, "periodSeconds", 10);
    set_default_int(probe, "successThreshold", 1);
    set_default_int(probe, "failureThreshold", 3);
    if let Some(action) = existing(probe, "httpGet") {
        default_http_get(action);
    }
    if let Some(action) = existing(probe, "grpc") {
        set_default(action, "service", "");
    }
}

/// Upstream: `SetDefaults_HTTPGetAction`.
fn default_http_get(action: &mut Value) {
    set_default_text(action, "path", "/");
    set_default_text(action, "scheme", "HTTP");
}

/// With `hostNetwork`, defaults each host port to the container port. Applies to Pods, not templates. Upstream:
/// `defaultHostNetworkPorts`.
pub fn default_host_ports(spec: &mut Value) {
    if !flag(spec, "hostNetwork") {
        return;
    }
    for list in ["containers", "initContainers"] {
        for port in items_mut(spec, list).iter_mut().flat_map(|container| items_mut(container, "ports")) {
            if int(port, "hostPort").unwrap_or(0) == 0 {
                let number = get(port, "containerPort").clone();
                set(port, "hostPort", number);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_init_container_annotations_are_dropped() {
        let annotations = json!({"pod.beta.kubernetes.io/init-containers": "[]", "a": "b"});
        let mut object = json!({"metadata": {"annotations": annotations}, "spec": {}});
        default_template(&mut object);
        assert_eq!(object["metadata"]["annotations"], json!({"a": "b"}));
    }
}
