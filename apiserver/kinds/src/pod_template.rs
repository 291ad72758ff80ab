//! Defaulting, validation, warnings and resource arithmetic for pod specs, in Pods and in workload templates.

pub mod claim_spec;
pub mod defaults;
pub mod gated_fields;
pub mod image;
pub mod resources;
pub mod validate;
pub mod volumes;
pub mod warnings;

use std::collections::HashMap;

use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{AppArmorProfile, Container, PodSpec, PodTemplateSpec};
use kuorum_schema::value::{Name, name};
use kuorum_schema::{Value, object};

/// Where most workloads have their template.
pub const IN_SPEC: &[Name] = &[name::SPEC, name::TEMPLATE];

/// Returns the template to which the fields of `path` lead.
pub fn at<'o>(object: &'o Value, path: &[Name]) -> &'o PodTemplateSpec {
    PodTemplateSpec::of(path.iter().fold(object, |value, name| value.member(*name)))
}

/// Returns the spec of the template at `path`, unless it is absent or still as stored.
pub fn changed_spec<'o>(object: &'o mut Value, path: &[Name]) -> Option<&'o mut PodSpec> {
    let mut names = path.iter().copied().chain([PodTemplateSpec::SPEC]);
    names
        .try_fold(object, |value, name| value.get_mut(name).filter(|member| !member.is_stored()))
        .map(PodSpec::of_mut)
}

/// Prefix of the per-container AppArmor annotation. The container's name follows.
pub const APP_ARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// The legacy seccomp annotation of a pod.
const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";

/// Prefix of the legacy per-container seccomp annotation. The container's name follows.
const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";

/// Maximum length of an AppArmor profile name: `PATH_MAX` without the terminating NUL.
pub const APP_ARMOR_PROFILE_BYTES_MAX: usize = 4095;

/// The three lists of containers of a pod spec.
pub const CONTAINER_LISTS: [Name; 3] = [PodSpec::INIT_CONTAINERS, PodSpec::CONTAINERS, PodSpec::EPHEMERAL_CONTAINERS];

/// Returns one of the [`CONTAINER_LISTS`]. An ephemeral container has all fields of a regular one.
pub fn container_list(spec: &PodSpec, list: Name) -> Items<'_, &Container> {
    Items::of(&spec[list])
}

/// Like [`container_list`], for writing.
pub fn container_list_mut(spec: &mut PodSpec, list: Name) -> impl Iterator<Item = &mut Container> {
    spec.get_mut(list)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
        .map(Container::of_mut)
}

/// Yields every container with the name of its list and its index.
pub fn all_containers(spec: &PodSpec) -> impl Iterator<Item = (Name, usize, &Container)> {
    CONTAINER_LISTS.into_iter().flat_map(move |list| {
        container_list(spec, list)
            .iter()
            .enumerate()
            .map(move |(i, container)| (list, i, container))
    })
}

/// Indexes the containers of `lists` by name. If names are duplicated, the first container wins.
pub fn containers_by_name<'a>(spec: &'a PodSpec, lists: &[Name]) -> HashMap<&'a str, &'a Container> {
    let containers = lists.iter().flat_map(|list| container_list(spec, *list));
    containers.rev().map(|container| (container.name(), container)).collect()
}

/// Converts an AppArmor annotation value to the equivalent field, or `None` if it is invalid. Upstream:
/// `ApparmorFieldForAnnotation`.
pub fn app_armor_profile(annotation: &str) -> Option<Value> {
    Some(match annotation {
        "runtime/default" => object!(AppArmorProfile { TYPE: "RuntimeDefault" }),
        "unconfined" => object!(AppArmorProfile { TYPE: "Unconfined" }),
        other => {
            let profile = other.strip_prefix("localhost/")?;
            let valid =
                !profile.is_empty() && profile.trim() == profile && profile.len() <= APP_ARMOR_PROFILE_BYTES_MAX;
            valid.then_some(())?;
            object!(AppArmorProfile { TYPE: "Localhost", LOCALHOST_PROFILE: profile })
        }
    })
}
