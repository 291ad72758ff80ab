//! The extensions that upstream publishes although they affect no request, so that the type model has no place for them.

use super::operations::capitalize;
use crate::model::Object;
use crate::{Map as JsonMap, Value, json};

/// The structs that are unions, each with its discriminator. All other fields are the members.
const UNIONS: [(&str, Option<&str>); 8] = [
    ("io.k8s.api.core.v1.AppArmorProfile", Some("type")),
    ("io.k8s.api.core.v1.PodSchedulingGroup", None),
    ("io.k8s.api.core.v1.SeccompProfile", Some("type")),
    ("io.k8s.api.flowcontrol.v1.LimitResponse", Some("type")),
    ("io.k8s.api.flowcontrol.v1.PriorityLevelConfigurationSpec", Some("type")),
    ("io.k8s.api.flowcontrol.v1.Subject", Some("kind")),
    ("io.k8s.api.scheduling.v1alpha3.WorkloadPodGroupDisruptionMode", None),
    ("io.k8s.api.scheduling.v1alpha3.WorkloadPodGroupSchedulingPolicy", None),
];

/// Returns the `x-kubernetes-unions` of a struct.
pub(super) fn unions(object: &Object) -> Option<Value> {
    let (_, discriminator) = UNIONS.into_iter().find(|(name, _)| *name == object.name())?;
    let mut members = JsonMap::new();
    for field in object.fields().iter().filter(|field| Some(field.name()) != discriminator) {
        let mut go_name = String::new();
        capitalize(field.name(), &mut go_name);
        members.insert(field.name().to_owned(), go_name.into());
    }
    let mut union = JsonMap::new();
    if let Some(discriminator) = discriminator {
        union.insert("discriminator", discriminator.into());
    }
    union.insert("fields-to-discriminateBy", members.into());
    Some(json!([union]))
}

/// Adds the list type of a field of bytes, which the catalog does not treat as a list.
pub(super) fn add_list_type(definition: &str, field: &str, keywords: &mut JsonMap) {
    if definition.ends_with(".APIServiceSpec") && field == "caBundle" {
        keywords.insert("x-kubernetes-list-type", "atomic".into());
    }
}
