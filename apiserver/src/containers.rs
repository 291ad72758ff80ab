//! Typed access to a pod's three lists of containers.

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{Container, PodSpec};
use kuorum_schema::value::Name;

/// The lists of containers of a pod, in the order in which Kubernetes visits them.
pub const CONTAINER_LISTS: [Name; 3] = [PodSpec::INIT_CONTAINERS, PodSpec::CONTAINERS, PodSpec::EPHEMERAL_CONTAINERS];

/// Returns the containers in one of the [`CONTAINER_LISTS`].
pub fn containers_in(spec: &PodSpec, list: Name) -> Items<'_, &Container> {
    Items::of(spec.member(list))
}

pub fn containers_in_mut(spec: &mut PodSpec, list: Name) -> impl Iterator<Item = &mut Container> {
    spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten().map(Container::of_mut)
}

pub fn all_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    CONTAINER_LISTS.into_iter().flat_map(|list| containers_in(spec, list))
}
