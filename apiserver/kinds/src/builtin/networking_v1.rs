//! Resource descriptors for networking.k8s.io/v1.

pub mod ingress;
mod ingress_class;
mod ip_address;
mod network_policy;
mod service_cidr;

use crate::descriptor::{ResourceDescriptor, Subresource};
use crate::hooks::untyped;

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "networking.k8s.io",
    version: "v1",
    ..ResourceDescriptor::NAMESPACED
};
const CLUSTER: ResourceDescriptor = ResourceDescriptor {
    group: "networking.k8s.io",
    version: "v1",
    ..ResourceDescriptor::CLUSTER
};

pub(super) const IP_ADDRESS: ResourceDescriptor = ResourceDescriptor {
    kind: "IPAddress",
    plural: "ipaddresses",
    singular: "ipaddress",
    short_names: &["ip"],
    hooks: untyped!(ip_address::HOOKS),
    ..CLUSTER
};

pub(super) const SERVICE_CIDR: ResourceDescriptor = ResourceDescriptor {
    kind: "ServiceCIDR",
    plural: "servicecidrs",
    singular: "servicecidr",
    subresources: &[Subresource::STATUS],
    hooks: untyped!(service_cidr::HOOKS),
    adapt: Some(service_cidr::adapt),
    ..CLUSTER
};

pub const KINDS: &[ResourceDescriptor] = &[
    ResourceDescriptor {
        kind: "IngressClass",
        plural: "ingressclasses",
        singular: "ingressclass",
        generation: true,
        hooks: untyped!(ingress_class::HOOKS),
        adapt: Some(ingress_class::adapt),
        ..CLUSTER
    },
    ResourceDescriptor {
        kind: "Ingress",
        plural: "ingresses",
        singular: "ingress",
        short_names: &["ing"],
        subresources: &[Subresource::STATUS],
        generation: true,
        hooks: untyped!(ingress::HOOKS),
        ..NAMESPACED
    },
    IP_ADDRESS,
    ResourceDescriptor {
        kind: "NetworkPolicy",
        plural: "networkpolicies",
        singular: "networkpolicy",
        short_names: &["netpol"],
        generation: true,
        hooks: untyped!(network_policy::HOOKS),
        ..NAMESPACED
    },
    SERVICE_CIDR,
];
