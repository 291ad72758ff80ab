//! The extensions that upstream publishes although they affect no request, so that the type model has no place for
//! them.

use super::operations::capitalize;
use crate::changes::Change;
use crate::features::{Features, Release};
use crate::model::{Object, Schema};
use crate::{Map as JsonMap, Value, json};

/// The structs that are unions, each with its discriminator. All other fields are the members.
const UNIONS: [(&str, Option<&str>); 9] = [
    ("io.k8s.api.core.v1.AppArmorProfile", Some("type")),
    ("io.k8s.api.core.v1.PodSchedulingGroup", None),
    ("io.k8s.api.core.v1.SeccompProfile", Some("type")),
    ("io.k8s.api.core.v1.SecurityProfileOCIBase", Some("type")),
    ("io.k8s.api.flowcontrol.v1.LimitResponse", Some("type")),
    ("io.k8s.api.flowcontrol.v1.PriorityLevelConfigurationSpec", Some("type")),
    ("io.k8s.api.flowcontrol.v1.Subject", Some("kind")),
    ("io.k8s.api.lifecycle.v1alpha1.EvictionRequestTarget", None),
    ("io.k8s.api.lifecycle.v1alpha1.EvictionTarget", None),
];

/// In every version of `scheduling.k8s.io`, the structs whose names end like this are unions without a discriminator,
/// except for the empty ones that are their members.
const SCHEDULING_UNIONS: [&str; 3] = ["PodGroupSchedulingPolicy", "DisruptionMode", ".PodGroupTemplateReference"];

/// Returns the `x-kubernetes-unions` of a struct.
pub(super) fn unions(object: &Object, release: Release) -> Option<Value> {
    let name = object.name();
    if object.fields().is_empty() {
        return None;
    }

    let discriminator = match name.strip_prefix("io.k8s.api.scheduling.") {
        Some(name) => SCHEDULING_UNIONS.iter().any(|end| name.ends_with(end)).then_some(None)?,
        None => UNIONS.into_iter().find(|(union, _)| *union == name)?.1,
    };

    let mut members = JsonMap::new();
    let fields = object.fields().iter().filter(|field| field.releases().contains(release));
    for field in fields.filter(|field| Some(field.name()) != discriminator) {
        let mut go_name = String::new();
        capitalize(field.name(), &mut go_name);
        members.insert(field.name().to_owned(), go_name.replace("Oci", "OCI").into());
    }

    let mut union = JsonMap::new();
    if let Some(discriminator) = discriminator {
        union.insert("discriminator", discriminator.into());
    }
    union.insert("fields-to-discriminateBy", members.into());
    Some(json!([union]))
}

/// Whether a struct declares that it is granular, as all are that say nothing.
pub(super) fn is_marked_granular(object: &Object) -> bool {
    object.name() == "io.k8s.api.lifecycle.v1alpha1.ResponderStatus"
}

/// Whether a field that is no list in the catalog declares that it is an atomic one.
pub(super) fn is_marked_atomic_list(definition: &str, field: &str, features: Features) -> bool {
    match (definition.rsplit('.').next().unwrap_or_default(), field) {
        ("APIServiceSpec", "caBundle") => true,
        ("CertificateSigningRequestSpec", "request")
        | ("CertificateSigningRequestStatus", "certificate")
        | ("Status", "details") => !features.has(Change::OPENAPI_MARKERS),
        _ => false,
    }
}

/// Whether upstream's generator overlooked that a type is an enum, because other packages have aliases of it.
pub(super) fn hides_enum(schema: &Schema, features: Features) -> bool {
    !features.has(Change::OPENAPI_MARKERS) && matches!(schema.go_type(), "v1.ScopeType" | "v1.ReinvocationPolicyType")
}
