//! Generates `apiserver/schema/catalog/descriptions.json` from the `k8s-openapi` crate, so that the product need not
//! compile that crate.
//!
//! The test fails when the file is stale. `make docs` rewrites the file by running it with `KUORUM_UPDATE_DOCS=1`.

use std::collections::BTreeMap;
use std::fs;

use k8s_openapi::schemars::SchemaGenerator;
use k8s_openapi::schemars::generate::SchemaSettings;
use kuorum_tests::paths;
use serde_json::Value;

/// Adds the schemas of the given types, and of all types that they reference.
macro_rules! describe {
    ($generator:expr; $($($module:ident)::+::{$($kind:ident),+};)+) => {
        $({
            use k8s_openapi::$($module)::+::{$($kind),+};
            $($generator.subschema_for::<$kind>();)+
        })+
    };
}

#[test]
fn descriptions_are_current() {
    let path = paths::repository().join("apiserver/schema/catalog/descriptions.json");
    let json = serde_json::to_string_pretty(&descriptions()).unwrap() + "\n";
    let is_current = fs::read_to_string(&path).is_ok_and(|stored| stored == json);
    // Writing the same content would make Cargo recompile almost every crate.
    if !is_current && std::env::var_os("KUORUM_UPDATE_DOCS").is_some_and(|value| value == "1") {
        return fs::write(&path, &json).unwrap();
    }
    assert!(is_current, "{} is stale; run `make docs`", path.display());
}

/// Returns `{definition: {"": text, field: text}}`.
fn descriptions() -> BTreeMap<String, BTreeMap<String, Value>> {
    let mut generator = SchemaGenerator::new(SchemaSettings::default());
    // The served kinds of all versions. List kinds have no descriptions of their own.
    add_root_types(&mut generator);

    let mut descriptions = BTreeMap::new();
    for (definition, schema) in generator.take_definitions(true) {
        let mut texts = BTreeMap::new();
        if let Some(text) = schema.get("description") {
            texts.insert(String::new(), text.clone());
        }

        let properties = schema.get("properties").and_then(Value::as_object);
        for (field, property) in properties.into_iter().flatten() {
            if let Some(text) = property.get("description") {
                texts.insert(field.clone(), text.clone());
            }
        }
        descriptions.insert(definition, texts);
    }
    descriptions
}

#[rustfmt::skip]
fn add_root_types(generator: &mut SchemaGenerator) {
    describe! { generator;
        api::admissionregistration::v1::{MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, MutatingWebhookConfiguration, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding, ValidatingWebhookConfiguration};
        api::admissionregistration::v1alpha1::{MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding};
        api::admissionregistration::v1beta1::{MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding};
        api::apiserverinternal::v1alpha1::{StorageVersion};
        api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
        api::authentication::v1::{SelfSubjectReview, TokenRequest, TokenReview};
        api::authorization::v1::{LocalSubjectAccessReview, SelfSubjectAccessReview, SelfSubjectRulesReview, SubjectAccessReview};
        api::autoscaling::v1::{HorizontalPodAutoscaler, Scale};
        api::autoscaling::v2::{HorizontalPodAutoscaler};
        api::batch::v1::{CronJob, Job};
        api::certificates::v1::{CertificateSigningRequest};
        api::certificates::v1alpha1::{ClusterTrustBundle};
        api::certificates::v1beta1::{ClusterTrustBundle, PodCertificateRequest};
        api::coordination::v1::{Lease};
        api::coordination::v1alpha2::{LeaseCandidate};
        api::coordination::v1beta1::{LeaseCandidate};
        api::core::v1::{Binding, ComponentStatus, ConfigMap, Endpoints, Event, LimitRange, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, PodTemplate, ReplicationController, ResourceQuota, Secret, Service, ServiceAccount};
        api::discovery::v1::{EndpointSlice};
        api::events::v1::{Event};
        api::flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration};
        api::networking::v1::{IPAddress, Ingress, IngressClass, NetworkPolicy, ServiceCIDR};
        api::networking::v1beta1::{IPAddress, ServiceCIDR};
        api::node::v1::{RuntimeClass};
        api::policy::v1::{Eviction, PodDisruptionBudget};
        api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
        api::resource::v1::{DeviceClass, ResourceClaim, ResourceClaimTemplate, ResourceSlice};
        api::resource::v1alpha3::{DeviceTaintRule, ResourcePoolStatusRequest};
        api::resource::v1beta1::{DeviceClass, ResourceClaim, ResourceClaimTemplate, ResourceSlice};
        api::resource::v1beta2::{DeviceClass, DeviceTaintRule, ResourceClaim, ResourceClaimTemplate, ResourceSlice};
        api::scheduling::v1::{PriorityClass};
        api::scheduling::v1alpha2::{PodGroup, Workload};
        api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment, VolumeAttributesClass};
        api::storage::v1beta1::{VolumeAttributesClass};
        api::storagemigration::v1beta1::{StorageVersionMigration};
        apiextensions_apiserver::pkg::apis::apiextensions::v1::{CustomResourceDefinition};
        apimachinery::pkg::apis::meta::v1::{APIGroup, APIVersions, DeleteOptions, Status};
        kube_aggregator::pkg::apis::apiregistration::v1::{APIService};
    }
}
