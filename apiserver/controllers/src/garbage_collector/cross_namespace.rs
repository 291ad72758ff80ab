//! Reports owner references that point into another namespace. Such a reference is invalid, so the dependent is deleted
//! or, if it is cluster-scoped, never collected. An `OwnerRefInvalidNamespace` event explains this.

use kuorum_apiserver_core::clock::now;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_kinds::descriptor::Scope;
use kuorum_schema::api::core_v1::{Event, EventSource, ObjectReference};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::object;

use super::owners::{GcMetadata, OwnerReference};
use super::{GarbageCollector, GcItem};
use crate::{for_each_namespace, ignore_not_found_or_conflict};

const COMPONENT: &str = "garbage-collector-controller";
/// The namespace of events about cluster-scoped objects.
const DEFAULT_NAMESPACE: &str = "default";
/// The number of UID digits in the event name. A deterministic name yields one event per object, however often it is
/// processed.
const EVENT_DIGITS: usize = 16;

impl GarbageCollector {
    /// Records an event if the object references an owner in another namespace.
    pub(super) async fn report_cross_namespace_owner(&self, item: &GcItem) {
        let Some(owner) = item.meta.owner_references.iter().find(|owner| self.is_in_other_namespace(owner, item))
        else {
            return;
        };
        let (object, namespace) = (&item.object, item.namespace());
        let OwnerReference { api_version, kind, name, uid, .. } = owner;
        let owner = format!("[{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}]");
        let digits: String = item.meta.uid.chars().filter(char::is_ascii_hexdigit).take(EVENT_DIGITS).collect();
        let time = now();
        let event = object!(Event {
            API_VERSION: "v1",
            KIND: "Event",
            METADATA: ObjectMeta { NAME: format!("{}.{digits}", item.name()) },
            INVOLVED_OBJECT: ObjectReference {
                API_VERSION: object["apiVersion"],
                KIND: object["kind"],
                NAMESPACE: namespace,
                NAME: item.name(),
                UID: item.meta.uid,
            },
            TYPE: "Warning",
            REASON: "OwnerRefInvalidNamespace",
            MESSAGE: format!("ownerRef {owner} does not exist in namespace {namespace:?}"),
            SOURCE: EventSource { COMPONENT: COMPONENT },
            REPORTING_COMPONENT: COMPONENT,
            FIRST_TIMESTAMP: time,
            LAST_TIMESTAMP: time,
            COUNT: 1,
        });
        let event_namespace = if namespace.is_empty() { DEFAULT_NAMESPACE } else { namespace };
        let path = format!("/api/v1/namespaces/{}/events", escape_segment(event_namespace));
        if let Err(error) = ignore_not_found_or_conflict(self.client.post(&path, &event).await) {
            tracing::debug!(key = item.key, %error, "failed to record OwnerRefInvalidNamespace event");
        }
    }

    /// Whether the owner exists in a namespace other than the object's.
    fn is_in_other_namespace(&self, owner: &OwnerReference, item: &GcItem) -> bool {
        let served = self.app.kinds.load();
        let (group, version) = owner.group_version();
        let kind = served.registry.kind(group, version, &owner.kind);
        let Some(kind) = kind.filter(|kind| kind.descriptor.scope == Scope::Namespaced) else { return false };
        let Ok(resource) = self.app.resource(kind) else { return false };
        let mut found = false;
        for_each_namespace(&self.app, |namespace| {
            let has_owner = || {
                resource
                    .get(namespace, &owner.name)
                    .is_some_and(|object| GcMetadata::from_object(&object).uid == owner.uid)
            };
            found = found || (namespace != item.namespace() && has_owner());
        });
        found
    }
}
