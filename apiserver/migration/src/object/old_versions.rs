//! The old API versions that etcd may hold, and their conversion to a version that is served.
//!
//! An object keeps the version in which it was last written, however many upgrades ago that was. Its layout comes from
//! `old_versions.tsv`, which `schema/generate/old_versions.py` writes, or else from the catalog. A kind that neither
//! has is laid out like its successor.

mod admission;
mod certificates;
mod crd;
mod flowcontrol;
mod networking;
mod node;
mod rbac;
mod workloads;

use std::sync::{Arc, LazyLock};

use crate::untyped::{child, remove, set};
use kuorum_kinds::builtin::resource_v1beta1;
use kuorum_kinds::kind::Kind;
use kuorum_schema::Value;
use kuorum_schema::{Catalog, Schema, catalog};

use Conversion::{Complete, Convert, Same};

const LAYOUTS: &str = include_str!("old_versions.tsv");

pub struct OldVersion {
    pub api_version: &'static str,
    /// The `apiVersion` of the served version to which the kinds convert.
    pub successor: &'static str,
    pub kinds: &'static [(&'static str, Conversion)],
}

/// How an object becomes one of its successor's version.
#[derive(Clone, Copy)]
pub enum Conversion {
    /// The fields and defaults are the successor's.
    Same,
    /// The function applies the defaults that differ, and moves fields. The successor's defaults fill in the rest.
    Convert(fn(&mut Value)),
    /// The function does everything, because the successor has defaults that the old version lacks.
    Complete(fn(&mut Value)),
}

impl Conversion {
    /// Converts an object to the storage version of `successor`, with its defaults.
    pub fn apply(self, object: &mut Value, successor: &Kind) {
        if let Convert(convert) | Complete(convert) = self {
            convert(object);
        }
        if !matches!(self, Complete(_)) {
            successor.default(object);
        }
        successor.to_storage(object);
    }
}

/// Returns the layout of a kind in an old version, or `None` if it is that of the successor.
pub fn layout(api_version: &str, kind: &str) -> Option<Arc<Schema>> {
    static CATALOG: LazyLock<Catalog> = LazyLock::new(|| Catalog::extension(LAYOUTS));
    let (group, version) = api_version.split_once('/')?;
    CATALOG
        .kind(group, version, kind)
        .or_else(|| catalog().kind(group, version, kind))
}

const fn old(
    api_version: &'static str,
    successor: &'static str,
    kinds: &'static [(&'static str, Conversion)],
) -> OldVersion {
    OldVersion { api_version, successor, kinds }
}

/// Every old version of a served kind that kube-apiserver decodes, and autoscaling/v2beta2.
#[rustfmt::skip]
pub const OLD_VERSIONS: &[OldVersion] = &[
    old("admissionregistration.k8s.io/v1alpha1", "admissionregistration.k8s.io/v1", &[
        ("ValidatingAdmissionPolicy", Same),
        ("ValidatingAdmissionPolicyBinding", Convert(admission::policy_binding_v1alpha1)),
    ]),
    old("admissionregistration.k8s.io/v1beta1", "admissionregistration.k8s.io/v1", &[
        ("MutatingAdmissionPolicy", Same),
        ("MutatingAdmissionPolicyBinding", Same),
        ("MutatingWebhookConfiguration", Convert(admission::webhook_configuration)),
        ("ValidatingAdmissionPolicy", Same),
        ("ValidatingAdmissionPolicyBinding", Same),
        ("ValidatingWebhookConfiguration", Convert(admission::webhook_configuration)),
    ]),
    old("apiextensions.k8s.io/v1beta1", "apiextensions.k8s.io/v1", &[
        ("CustomResourceDefinition", Convert(crd::definition)),
    ]),
    old("apiregistration.k8s.io/v1beta1", "apiregistration.k8s.io/v1", &[("APIService", Same)]),
    old("apps/v1beta1", "apps/v1", &[
        ("ControllerRevision", Same),
        ("Deployment", Convert(workloads::apps_deployment)),
        ("StatefulSet", Convert(workloads::stateful_set)),
    ]),
    old("apps/v1beta2", "apps/v1", &[
        ("ControllerRevision", Same),
        ("DaemonSet", Same),
        ("Deployment", Same),
        ("ReplicaSet", Same),
        ("StatefulSet", Same),
    ]),
    old("autoscaling/v1", "autoscaling/v2", &[("HorizontalPodAutoscaler", Complete(workloads::autoscaler))]),
    old("autoscaling/v2beta2", "autoscaling/v2", &[("HorizontalPodAutoscaler", Same)]),
    old("batch/v1beta1", "batch/v1", &[("CronJob", Same)]),
    old("certificates.k8s.io/v1beta1", "certificates.k8s.io/v1", &[
        ("CertificateSigningRequest", Convert(certificates::signing_request)),
    ]),
    old("coordination.k8s.io/v1beta1", "coordination.k8s.io/v1", &[("Lease", Same)]),
    old("discovery.k8s.io/v1beta1", "discovery.k8s.io/v1", &[("EndpointSlice", Convert(networking::endpoint_slice))]),
    old("events.k8s.io/v1beta1", "events.k8s.io/v1", &[("Event", Same)]),
    old("extensions/v1beta1", "apps/v1", &[
        ("DaemonSet", Convert(workloads::daemon_set)),
        ("Deployment", Convert(workloads::extensions_deployment)),
        ("ReplicaSet", Convert(workloads::default_from_template_labels)),
    ]),
    old("extensions/v1beta1", "networking.k8s.io/v1", &[
        ("Ingress", Convert(networking::ingress)),
        ("NetworkPolicy", Complete(networking::network_policy)),
    ]),
    old("flowcontrol.apiserver.k8s.io/v1beta1", "flowcontrol.apiserver.k8s.io/v1", &[
        ("FlowSchema", Same),
        ("PriorityLevelConfiguration", Convert(flowcontrol::priority_level_v1beta1)),
    ]),
    old("flowcontrol.apiserver.k8s.io/v1beta2", "flowcontrol.apiserver.k8s.io/v1", &[
        ("FlowSchema", Same),
        ("PriorityLevelConfiguration", Convert(flowcontrol::priority_level_v1beta1)),
    ]),
    old("flowcontrol.apiserver.k8s.io/v1beta3", "flowcontrol.apiserver.k8s.io/v1", &[
        ("FlowSchema", Same),
        ("PriorityLevelConfiguration", Convert(flowcontrol::priority_level_v1beta3)),
    ]),
    old("networking.k8s.io/v1beta1", "networking.k8s.io/v1", &[
        ("Ingress", Convert(networking::ingress)),
        ("IngressClass", Complete(|_| {})),
    ]),
    old("node.k8s.io/v1alpha1", "node.k8s.io/v1", &[("RuntimeClass", Convert(node::runtime_class))]),
    old("node.k8s.io/v1beta1", "node.k8s.io/v1", &[("RuntimeClass", Same)]),
    old("policy/v1beta1", "policy/v1", &[("PodDisruptionBudget", Convert(workloads::disruption_budget))]),
    old("rbac.authorization.k8s.io/v1alpha1", "rbac.authorization.k8s.io/v1", &[
        ("ClusterRole", Same),
        ("ClusterRoleBinding", Convert(rbac::role_binding)),
        ("Role", Same),
        ("RoleBinding", Convert(rbac::role_binding)),
    ]),
    old("rbac.authorization.k8s.io/v1beta1", "rbac.authorization.k8s.io/v1", &[
        ("ClusterRole", Same),
        ("ClusterRoleBinding", Same),
        ("Role", Same),
        ("RoleBinding", Same),
    ]),
    old("resource.k8s.io/v1beta1", "resource.k8s.io/v1", &[
        ("DeviceClass", Same),
        ("ResourceClaim", Convert(resource_v1beta1::to_v1)),
        ("ResourceClaimTemplate", Convert(resource_v1beta1::to_v1)),
        ("ResourceSlice", Convert(resource_v1beta1::to_v1)),
    ]),
    old("resource.k8s.io/v1beta2", "resource.k8s.io/v1", &[
        ("DeviceClass", Same),
        ("DeviceTaintRule", Same),
        ("ResourceClaim", Same),
        ("ResourceClaimTemplate", Same),
        ("ResourceSlice", Same),
    ]),
    old("scheduling.k8s.io/v1beta1", "scheduling.k8s.io/v1", &[("PriorityClass", Same)]),
    old("storage.k8s.io/v1alpha1", "storage.k8s.io/v1", &[
        ("CSIStorageCapacity", Same),
        ("VolumeAttachment", Same),
    ]),
    old("storage.k8s.io/v1beta1", "storage.k8s.io/v1", &[
        ("CSIDriver", Same),
        ("CSINode", Same),
        ("CSIStorageCapacity", Same),
        ("StorageClass", Same),
        ("VolumeAttachment", Same),
    ]),
];

fn rename(object: &mut Value, from: &str, to: &str) {
    if let Some(value) = remove(object, from) {
        set(object, to, value);
    }
}

/// Moves the fields of the struct in field `name` up into `object`.
fn flatten(object: &mut Value, name: &str) {
    if let (Some(Value::Object(inner)), Value::Object(outer)) = (remove(object, name), object) {
        outer.extend(inner);
    }
}

fn annotate(object: &mut Value, key: &str, value: String) {
    if let Some(annotations) = child(object, "metadata").and_then(|metadata| child(metadata, "annotations")) {
        set(annotations, key, value);
    }
}

#[cfg(test)]
mod tests;
