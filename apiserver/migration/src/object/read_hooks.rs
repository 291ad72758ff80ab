//! What kube-apiserver changes on a read besides defaulting. Front-ends make these changes when they write.

use crate::untyped::{existing, int, is_set, items, set, text};
use kuorum_kinds::builtin::core_v1::persistent_volume_claim::normalize_data_sources;
use kuorum_kinds::builtin::core_v1::service::drop_unused_traffic_policy;
use kuorum_kinds::builtin::core_v1::service::ip_families::normalize_cluster_ips;
use kuorum_kinds::kind::Kind;
use kuorum_schema::Value;

#[derive(Clone, Copy)]
pub enum IpFamily {
    V4,
    V6,
}

impl IpFamily {
    pub fn of(address: &str) -> IpFamily {
        if address.contains(':') { IpFamily::V6 } else { IpFamily::V4 }
    }

    fn other(self) -> IpFamily {
        match self {
            IpFamily::V4 => IpFamily::V6,
            IpFamily::V6 => IpFamily::V4,
        }
    }

    fn name(self) -> &'static str {
        match self {
            IpFamily::V4 => "IPv4",
            IpFamily::V6 => "IPv6",
        }
    }
}

/// Changes a defaulted object of `kind`.
pub fn apply(object: &mut Value, kind: &Kind, primary: IpFamily) {
    match (kind.descriptor.group, kind.descriptor.kind) {
        // Upstream: `defaultOnReadService`.
        ("", "Service") => {
            normalize_cluster_ips(object, None);
            drop_unused_traffic_policy(object);
            existing(object, "spec")
                .into_iter()
                .for_each(|spec| default_ip_families(spec, primary));
        }
        // Upstream: `defaultOnReadPvc`.
        ("", "PersistentVolumeClaim") => existing(object, "spec").into_iter().for_each(normalize_data_sources),
        // Upstream: `Convert_v1_Pod_To_core_Pod`.
        ("", "Pod") if int(object, "spec.terminationGracePeriodSeconds").is_some_and(i64::is_negative) => {
            set(&mut object["spec"], "terminationGracePeriodSeconds", 1);
        }
        _ => {}
    }
}

/// Completes the spec of a Service from before dual-stack networking. Upstream: `defaultOnReadIPFamilies`.
fn default_ip_families(spec: &mut Value, primary: IpFamily) {
    if text(spec, "type") == "ExternalName" || is_set(spec, "ipFamilies") {
        return;
    }

    let families = match text(spec, "clusterIP") {
        "None" if is_set(spec, "selector") => vec![primary],
        // Without a selector, the endpoints may be of either family.
        "None" => vec![primary, primary.other()],
        _ => items(spec, "clusterIPs")
            .iter()
            .filter_map(Value::as_str)
            .map(IpFamily::of)
            .collect(),
    };

    let policy = match families.len() {
        0 => return,
        1 => "SingleStack",
        _ => "RequireDualStack",
    };
    set(spec, "ipFamilyPolicy", policy);
    set(spec, "ipFamilies", families.into_iter().map(IpFamily::name).collect::<Value>());
}
