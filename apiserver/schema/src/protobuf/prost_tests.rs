//! Checks the encoder against an independent codec. prost decodes our output using the published .proto files (crate
//! `k8s-pb`) and re-encodes it. A wrong field number would be dropped and a wrong type rejected.

use prost::Message;

use super::*;
use crate::features::Release;
use crate::protobuf::tests::ValueGenerator;

/// Decodes a message and encodes it again.
type Reencode = fn(&[u8]) -> Result<Vec<u8>, prost::DecodeError>;

fn reencode<M: Message + Default>(message: &[u8]) -> Result<Vec<u8>, prost::DecodeError> {
    M::decode(message).map(|decoded| decoded.encode_to_vec())
}

#[rustfmt::skip]
const KINDS: &[(&str, &str, &str, Reencode)] = &[
    ("", "v1", "Binding", reencode::<k8s_pb::api::core::v1::Binding>),
    ("", "v1", "ComponentStatus", reencode::<k8s_pb::api::core::v1::ComponentStatus>),
    ("", "v1", "ConfigMap", reencode::<k8s_pb::api::core::v1::ConfigMap>),
    ("", "v1", "Endpoints", reencode::<k8s_pb::api::core::v1::Endpoints>),
    ("", "v1", "Event", reencode::<k8s_pb::api::core::v1::Event>),
    ("", "v1", "LimitRange", reencode::<k8s_pb::api::core::v1::LimitRange>),
    ("", "v1", "Namespace", reencode::<k8s_pb::api::core::v1::Namespace>),
    ("", "v1", "Node", reencode::<k8s_pb::api::core::v1::Node>),
    ("", "v1", "NodeProxyOptions", reencode::<k8s_pb::api::core::v1::NodeProxyOptions>),
    ("", "v1", "PersistentVolume", reencode::<k8s_pb::api::core::v1::PersistentVolume>),
    ("", "v1", "PersistentVolumeClaim", reencode::<k8s_pb::api::core::v1::PersistentVolumeClaim>),
    ("", "v1", "Pod", reencode::<k8s_pb::api::core::v1::Pod>),
    ("", "v1", "PodAttachOptions", reencode::<k8s_pb::api::core::v1::PodAttachOptions>),
    ("", "v1", "PodExecOptions", reencode::<k8s_pb::api::core::v1::PodExecOptions>),
    ("", "v1", "PodLogOptions", reencode::<k8s_pb::api::core::v1::PodLogOptions>),
    ("", "v1", "PodPortForwardOptions", reencode::<k8s_pb::api::core::v1::PodPortForwardOptions>),
    ("", "v1", "PodProxyOptions", reencode::<k8s_pb::api::core::v1::PodProxyOptions>),
    ("", "v1", "PodTemplate", reencode::<k8s_pb::api::core::v1::PodTemplate>),
    ("", "v1", "RangeAllocation", reencode::<k8s_pb::api::core::v1::RangeAllocation>),
    ("", "v1", "ReplicationController", reencode::<k8s_pb::api::core::v1::ReplicationController>),
    ("", "v1", "ResourceQuota", reencode::<k8s_pb::api::core::v1::ResourceQuota>),
    ("", "v1", "Secret", reencode::<k8s_pb::api::core::v1::Secret>),
    ("", "v1", "SerializedReference", reencode::<k8s_pb::api::core::v1::SerializedReference>),
    ("", "v1", "Service", reencode::<k8s_pb::api::core::v1::Service>),
    ("", "v1", "ServiceAccount", reencode::<k8s_pb::api::core::v1::ServiceAccount>),
    ("", "v1", "ServiceProxyOptions", reencode::<k8s_pb::api::core::v1::ServiceProxyOptions>),
    ("admission.k8s.io", "v1", "AdmissionReview", reencode::<k8s_pb::api::admission::v1::AdmissionReview>),
    ("admissionregistration.k8s.io", "v1", "MutatingWebhookConfiguration", reencode::<k8s_pb::api::admissionregistration::v1::MutatingWebhookConfiguration>),
    ("admissionregistration.k8s.io", "v1", "ValidatingAdmissionPolicy", reencode::<k8s_pb::api::admissionregistration::v1::ValidatingAdmissionPolicy>),
    ("admissionregistration.k8s.io", "v1", "ValidatingAdmissionPolicyBinding", reencode::<k8s_pb::api::admissionregistration::v1::ValidatingAdmissionPolicyBinding>),
    ("admissionregistration.k8s.io", "v1", "ValidatingWebhookConfiguration", reencode::<k8s_pb::api::admissionregistration::v1::ValidatingWebhookConfiguration>),
    ("admissionregistration.k8s.io", "v1alpha1", "MutatingAdmissionPolicy", reencode::<k8s_pb::api::admissionregistration::v1alpha1::MutatingAdmissionPolicy>),
    ("admissionregistration.k8s.io", "v1alpha1", "MutatingAdmissionPolicyBinding", reencode::<k8s_pb::api::admissionregistration::v1alpha1::MutatingAdmissionPolicyBinding>),
    ("admissionregistration.k8s.io", "v1beta1", "MutatingAdmissionPolicy", reencode::<k8s_pb::api::admissionregistration::v1beta1::MutatingAdmissionPolicy>),
    ("admissionregistration.k8s.io", "v1beta1", "MutatingAdmissionPolicyBinding", reencode::<k8s_pb::api::admissionregistration::v1beta1::MutatingAdmissionPolicyBinding>),
    ("apidiscovery.k8s.io", "v2", "APIGroupDiscovery", reencode::<k8s_pb::api::apidiscovery::v2::APIGroupDiscovery>),
    ("apiextensions.k8s.io", "v1", "CustomResourceDefinition", reencode::<k8s_pb::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition>),
    ("apiregistration.k8s.io", "v1", "APIService", reencode::<k8s_pb::kube_aggregator::pkg::apis::apiregistration::v1::APIService>),
    ("apps", "v1", "ControllerRevision", reencode::<k8s_pb::api::apps::v1::ControllerRevision>),
    ("apps", "v1", "DaemonSet", reencode::<k8s_pb::api::apps::v1::DaemonSet>),
    ("apps", "v1", "Deployment", reencode::<k8s_pb::api::apps::v1::Deployment>),
    ("apps", "v1", "ReplicaSet", reencode::<k8s_pb::api::apps::v1::ReplicaSet>),
    ("apps", "v1", "StatefulSet", reencode::<k8s_pb::api::apps::v1::StatefulSet>),
    ("authentication.k8s.io", "v1", "SelfSubjectReview", reencode::<k8s_pb::api::authentication::v1::SelfSubjectReview>),
    ("authentication.k8s.io", "v1", "TokenRequest", reencode::<k8s_pb::api::authentication::v1::TokenRequest>),
    ("authentication.k8s.io", "v1", "TokenReview", reencode::<k8s_pb::api::authentication::v1::TokenReview>),
    ("authorization.k8s.io", "v1", "LocalSubjectAccessReview", reencode::<k8s_pb::api::authorization::v1::LocalSubjectAccessReview>),
    ("authorization.k8s.io", "v1", "SelfSubjectAccessReview", reencode::<k8s_pb::api::authorization::v1::SelfSubjectAccessReview>),
    ("authorization.k8s.io", "v1", "SelfSubjectRulesReview", reencode::<k8s_pb::api::authorization::v1::SelfSubjectRulesReview>),
    ("authorization.k8s.io", "v1", "SubjectAccessReview", reencode::<k8s_pb::api::authorization::v1::SubjectAccessReview>),
    ("autoscaling", "v1", "HorizontalPodAutoscaler", reencode::<k8s_pb::api::autoscaling::v1::HorizontalPodAutoscaler>),
    ("autoscaling", "v1", "Scale", reencode::<k8s_pb::api::autoscaling::v1::Scale>),
    ("autoscaling", "v2", "HorizontalPodAutoscaler", reencode::<k8s_pb::api::autoscaling::v2::HorizontalPodAutoscaler>),
    ("batch", "v1", "CronJob", reencode::<k8s_pb::api::batch::v1::CronJob>),
    ("batch", "v1", "Job", reencode::<k8s_pb::api::batch::v1::Job>),
    ("certificates.k8s.io", "v1", "CertificateSigningRequest", reencode::<k8s_pb::api::certificates::v1::CertificateSigningRequest>),
    ("certificates.k8s.io", "v1alpha1", "ClusterTrustBundle", reencode::<k8s_pb::api::certificates::v1alpha1::ClusterTrustBundle>),
    ("certificates.k8s.io", "v1beta1", "ClusterTrustBundle", reencode::<k8s_pb::api::certificates::v1beta1::ClusterTrustBundle>),
    ("certificates.k8s.io", "v1beta1", "PodCertificateRequest", reencode::<k8s_pb::api::certificates::v1beta1::PodCertificateRequest>),
    ("coordination.k8s.io", "v1", "Lease", reencode::<k8s_pb::api::coordination::v1::Lease>),
    ("coordination.k8s.io", "v1alpha2", "LeaseCandidate", reencode::<k8s_pb::api::coordination::v1alpha2::LeaseCandidate>),
    ("coordination.k8s.io", "v1beta1", "LeaseCandidate", reencode::<k8s_pb::api::coordination::v1beta1::LeaseCandidate>),
    ("discovery.k8s.io", "v1", "EndpointSlice", reencode::<k8s_pb::api::discovery::v1::EndpointSlice>),
    ("events.k8s.io", "v1", "Event", reencode::<k8s_pb::api::events::v1::Event>),
    ("flowcontrol.apiserver.k8s.io", "v1", "FlowSchema", reencode::<k8s_pb::api::flowcontrol::v1::FlowSchema>),
    ("flowcontrol.apiserver.k8s.io", "v1", "PriorityLevelConfiguration", reencode::<k8s_pb::api::flowcontrol::v1::PriorityLevelConfiguration>),
    ("internal.apiserver.k8s.io", "v1alpha1", "StorageVersion", reencode::<k8s_pb::api::apiserverinternal::v1alpha1::StorageVersion>),
    ("networking.k8s.io", "v1", "IPAddress", reencode::<k8s_pb::api::networking::v1::IPAddress>),
    ("networking.k8s.io", "v1", "Ingress", reencode::<k8s_pb::api::networking::v1::Ingress>),
    ("networking.k8s.io", "v1", "IngressClass", reencode::<k8s_pb::api::networking::v1::IngressClass>),
    ("networking.k8s.io", "v1", "NetworkPolicy", reencode::<k8s_pb::api::networking::v1::NetworkPolicy>),
    ("networking.k8s.io", "v1", "ServiceCIDR", reencode::<k8s_pb::api::networking::v1::ServiceCIDR>),
    ("networking.k8s.io", "v1beta1", "IPAddress", reencode::<k8s_pb::api::networking::v1beta1::IPAddress>),
    ("networking.k8s.io", "v1beta1", "ServiceCIDR", reencode::<k8s_pb::api::networking::v1beta1::ServiceCIDR>),
    ("node.k8s.io", "v1", "RuntimeClass", reencode::<k8s_pb::api::node::v1::RuntimeClass>),
    ("policy", "v1", "Eviction", reencode::<k8s_pb::api::policy::v1::Eviction>),
    ("policy", "v1", "PodDisruptionBudget", reencode::<k8s_pb::api::policy::v1::PodDisruptionBudget>),
    ("rbac.authorization.k8s.io", "v1", "ClusterRole", reencode::<k8s_pb::api::rbac::v1::ClusterRole>),
    ("rbac.authorization.k8s.io", "v1", "ClusterRoleBinding", reencode::<k8s_pb::api::rbac::v1::ClusterRoleBinding>),
    ("rbac.authorization.k8s.io", "v1", "Role", reencode::<k8s_pb::api::rbac::v1::Role>),
    ("rbac.authorization.k8s.io", "v1", "RoleBinding", reencode::<k8s_pb::api::rbac::v1::RoleBinding>),
    ("resource.k8s.io", "v1", "DeviceClass", reencode::<k8s_pb::api::resource::v1::DeviceClass>),
    ("resource.k8s.io", "v1", "ResourceClaim", reencode::<k8s_pb::api::resource::v1::ResourceClaim>),
    ("resource.k8s.io", "v1", "ResourceClaimTemplate", reencode::<k8s_pb::api::resource::v1::ResourceClaimTemplate>),
    ("resource.k8s.io", "v1", "ResourceSlice", reencode::<k8s_pb::api::resource::v1::ResourceSlice>),
    ("resource.k8s.io", "v1alpha3", "DeviceTaintRule", reencode::<k8s_pb::api::resource::v1alpha3::DeviceTaintRule>),
    ("resource.k8s.io", "v1beta1", "DeviceClass", reencode::<k8s_pb::api::resource::v1beta1::DeviceClass>),
    ("resource.k8s.io", "v1beta1", "ResourceClaim", reencode::<k8s_pb::api::resource::v1beta1::ResourceClaim>),
    ("resource.k8s.io", "v1beta1", "ResourceClaimTemplate", reencode::<k8s_pb::api::resource::v1beta1::ResourceClaimTemplate>),
    ("resource.k8s.io", "v1beta1", "ResourceSlice", reencode::<k8s_pb::api::resource::v1beta1::ResourceSlice>),
    ("resource.k8s.io", "v1beta2", "DeviceClass", reencode::<k8s_pb::api::resource::v1beta2::DeviceClass>),
    ("resource.k8s.io", "v1beta2", "ResourceClaim", reencode::<k8s_pb::api::resource::v1beta2::ResourceClaim>),
    ("resource.k8s.io", "v1beta2", "ResourceClaimTemplate", reencode::<k8s_pb::api::resource::v1beta2::ResourceClaimTemplate>),
    ("resource.k8s.io", "v1beta2", "ResourceSlice", reencode::<k8s_pb::api::resource::v1beta2::ResourceSlice>),
    ("scheduling.k8s.io", "v1", "PriorityClass", reencode::<k8s_pb::api::scheduling::v1::PriorityClass>),
    ("storage.k8s.io", "v1", "CSIDriver", reencode::<k8s_pb::api::storage::v1::CSIDriver>),
    ("storage.k8s.io", "v1", "CSINode", reencode::<k8s_pb::api::storage::v1::CSINode>),
    ("storage.k8s.io", "v1", "CSIStorageCapacity", reencode::<k8s_pb::api::storage::v1::CSIStorageCapacity>),
    ("storage.k8s.io", "v1", "StorageClass", reencode::<k8s_pb::api::storage::v1::StorageClass>),
    ("storage.k8s.io", "v1", "VolumeAttachment", reencode::<k8s_pb::api::storage::v1::VolumeAttachment>),
    ("storage.k8s.io", "v1", "VolumeAttributesClass", reencode::<k8s_pb::api::storage::v1::VolumeAttributesClass>),
    ("storage.k8s.io", "v1beta1", "VolumeAttributesClass", reencode::<k8s_pb::api::storage::v1beta1::VolumeAttributesClass>),
    ("storagemigration.k8s.io", "v1beta1", "StorageVersionMigration", reencode::<k8s_pb::api::storagemigration::v1beta1::StorageVersionMigration>),
    ("", "v1", "Status", reencode::<k8s_pb::apimachinery::pkg::apis::meta::v1::Status>),
    ("", "v1", "DeleteOptions", reencode::<k8s_pb::apimachinery::pkg::apis::meta::v1::DeleteOptions>),
    ("", "v1", "APIGroupList", reencode::<k8s_pb::apimachinery::pkg::apis::meta::v1::APIGroupList>),
    ("", "v1", "APIResourceList", reencode::<k8s_pb::apimachinery::pkg::apis::meta::v1::APIResourceList>),
    ("", "v1", "APIVersions", reencode::<k8s_pb::apimachinery::pkg::apis::meta::v1::APIVersions>),
];

/// Fields that the oldest served release has and the crate's older files do not.
const NEWER: &[&str] = &[
    "schedulingGroup",
    "nodeAllocatableResourceClaimStatuses",
    "nodeAllocatableResourceMappings",
    "preventPodSchedulingIfMissing",
    "shardInfo",
    "stubPKCS10Request",
    "volumeStatus",
];

/// Like [`NEWER`], for the fields of DeviceAttribute.
const NEWER_IN_ATTRIBUTES: &[&str] = &["strings", "ints", "bools", "versions"];

fn remove_newer_fields(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|name, _| !NEWER.contains(&name.as_str()));
            let attributes = members.get_mut("attributes").and_then(Value::as_object_mut);
            for attribute in attributes
                .into_iter()
                .flat_map(|all| all.values_mut())
                .filter_map(Value::as_object_mut)
            {
                attribute.retain(|name, _| !NEWER_IN_ATTRIBUTES.contains(&name.as_str()));
            }
            members.values_mut().for_each(remove_newer_fields);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_newer_fields),
        _ => {}
    }
}

#[test]
fn every_kind_round_trips_through_prost() {
    let mut generator = ValueGenerator::new(7);
    for (group, version, name, reencode) in KINDS {
        let schema = crate::catalog().kind(group, version, name).unwrap();
        for _ in 0..20 {
            let mut value = generator.value(&schema, 0);
            crate::gated::drop_unknown(&mut value, &schema, &Value::Null, Release::BASELINE);
            remove_newer_fields(&mut value);
            let object = crate::codec::decode_value(&value, &schema).unwrap().value;
            let mut message = Vec::new();
            encode(&object, &schema, &mut message);

            let reencoded = reencode(&message).unwrap_or_else(|e| panic!("{group}/{version} {name}: {e}: {object}"));
            let decoded = crate::codec::decode_value(&decode(&reencoded, &schema).unwrap(), &schema)
                .unwrap()
                .value;
            assert_eq!(decoded, object, "{group}/{version} {name}");
        }
    }
}
