//! Resource descriptors for events.k8s.io/v1.

mod event;

use crate::descriptor::{DefaultDelete, ResourceDescriptor, StorageKind};

const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
    group: "events.k8s.io",
    version: "v1",
    ..ResourceDescriptor::NAMESPACED
};

pub const KINDS: &[ResourceDescriptor] = &[ResourceDescriptor {
    kind: "Event",
    plural: "events",
    singular: "event",
    short_names: &["ev"],
    storage: Some(StorageKind { group: "", version: "v1", kind: "Event" }),
    fields: crate::builtin::core_v1::event::EVENTS_V1_FIELDS,
    create_on_update: true,
    default_delete: DefaultDelete::Unsupported,
    hooks: event::HOOKS,
    ..NAMESPACED
}];
