//! Hooks, selectable fields and defaulting for Pod.

mod app_armor;
mod prepare;
mod table;
#[cfg(test)]
mod tests;
mod validate;

use kuorum_schema::Value;

use crate::descriptor::SelectableField;
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::{defaults, resources, warnings};
use crate::value::{child, flag, get, items, set_default, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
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
    SelectableField { name: "spec.restartPolicy", value: |pod| text(pod, "spec.restartPolicy").to_owned() },
    SelectableField { name: "spec.schedulerName", value: |pod| text(pod, "spec.schedulerName").to_owned() },
    SelectableField { name: "spec.serviceAccountName", value: |pod| text(pod, "spec.serviceAccountName").to_owned() },
    SelectableField { name: "spec.hostNetwork", value: |pod| flag(pod, "spec.hostNetwork").to_string() },
    SelectableField { name: "status.phase", value: |pod| text(pod, "status.phase").to_owned() },
    SelectableField { name: "status.podIP", value: |pod| text(pod, "status.podIP").to_owned() },
    // Accepted in selectors, but always empty in kube-apiserver.
    SelectableField { name: "status.podIPs", value: |_| String::new() },
    SelectableField { name: "status.nominatedNodeName", value: |pod| text(pod, "status.nominatedNodeName").to_owned() },
];

/// Warns only on create, because pod updates are frequent and come from controllers.
fn warnings(pod: &Value, old: Option<&Value>) -> Vec<String> {
    if old.is_some() { Vec::new() } else { warnings::for_pod(pod) }
}

/// Warns about non-canonical IP addresses.
fn status_warnings(pod: &Value) -> Vec<String> {
    let mut texts = Vec::new();
    for list in ["podIPs", "hostIPs"] {
        let status = Path::new("status");
        let path = status.child(list);
        for (i, entry) in items(get(pod, "status"), list).iter().enumerate() {
            texts.extend(warnings::ip_warning(text(entry, "ip"), &path.index(i).child("ip")));
        }
    }
    texts
}

fn node_name(pod: &Value) -> String {
    text(pod, "spec.nodeName").to_owned()
}

/// Upstream: `SetDefaults_Pod`.
fn default(pod: &mut Value) {
    defaults::drop_init_container_annotations(pod);
    if let Some(spec) = child(pod, "spec") {
        defaults::default_pod_spec(spec);
        set_default(spec, "enableServiceLinks", true);
        resources::default_requests_from_limits(spec);
        resources::default_pod_level(spec);
        defaults::default_host_ports(spec);
    }
    sync_pod_ips(pod);
}

/// Mirrors `status.podIP` and the first of `status.podIPs`. If they differ, `podIP` wins.
fn sync_pod_ips(pod: &mut Value) {
    let Some(status) = crate::value::existing(pod, "status") else { return };
    let pod_ip = text(status, "podIP").to_owned();
    let first = crate::value::items(status, "podIPs").first().map(|entry| text(entry, "ip").to_owned());
    match first {
        Some(first) if pod_ip.is_empty() => crate::value::set(status, "podIP", first),
        first if !pod_ip.is_empty() && first.as_deref() != Some(pod_ip.as_str()) => {
            crate::value::set(status, "podIPs", vec![kuorum_schema::json!({"ip": pod_ip})]);
        }
        _ => {}
    }
}
