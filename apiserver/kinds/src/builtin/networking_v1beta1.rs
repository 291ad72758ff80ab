//! Resource descriptors for networking.k8s.io/v1beta1, whose remaining kinds have the fields and rules of v1.

use super::networking_v1::{IP_ADDRESS, SERVICE_CIDR};
use crate::descriptor::{ResourceDescriptor, deprecated_version};

pub const KINDS: &[ResourceDescriptor] = &[
    deprecated_version!(IP_ADDRESS.in_version("v1beta1"), "networking.k8s.io/v1beta1 IPAddress", 34, 37),
    deprecated_version!(SERVICE_CIDR.in_version("v1beta1"), "networking.k8s.io/v1beta1 ServiceCIDR", 34, 37),
];
