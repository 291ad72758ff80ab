//! Objects whose owner is in another namespace. No such owner can be, so they are deleted, or stay for ever; an event
//! tells their users why.

use kuorum_kinds::row::Scope;
use serde_json::json;

use super::owners::{Meta, OwnerReference};
use super::{GarbageCollector, Item};
use crate::clock::now;
use crate::controllers::{created_or_moot, for_each_namespace};
use crate::request::query::segment;

const COMPONENT: &str = "garbage-collector-controller";
/// Events about objects without a namespace are here.
const DEFAULT_NAMESPACE: &str = "default";
/// Digits of the object's uid in the name of its event: there is one for each object, however often it is looked at.
const EVENT_DIGITS: usize = 16;

impl GarbageCollector {
    /// Writes the event of an object, if it names an owner that is in another namespace.
    pub(super) async fn report_stray(&self, item: &Item) {
        let Some(owner) = item.meta.owner_references.iter().find(|owner| self.is_elsewhere(owner, item)) else {
            return;
        };
        let (object, namespace) = (&item.object, item.object.namespace());
        let OwnerReference { api_version, kind, name, uid, .. } = owner;
        let owner = format!("[{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}]");
        let digits: String = item.meta.uid.chars().filter(char::is_ascii_hexdigit).take(EVENT_DIGITS).collect();
        let time = now();
        let event = json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": format!("{}.{digits}", object.name())},
            "involvedObject": {
                "apiVersion": item.kind.api_version,
                "kind": item.kind.row.kind,
                "namespace": namespace,
                "name": object.name(),
                "uid": item.meta.uid,
            },
            "type": "Warning",
            "reason": "OwnerRefInvalidNamespace",
            "message": format!("ownerRef {owner} does not exist in namespace {namespace:?}"),
            "source": {"component": COMPONENT},
            "reportingComponent": COMPONENT,
            "firstTimestamp": time,
            "lastTimestamp": time,
            "count": 1,
        });
        let at = if namespace.is_empty() { DEFAULT_NAMESPACE } else { namespace };
        let path = format!("/api/v1/namespaces/{}/events", segment(at));
        if let Err(error) = created_or_moot(self.client.post(&path, &event).await) {
            tracing::debug!(key = item.key, %error, "no event tells that the owner is in another namespace");
        }
    }

    /// Whether an owner is there, but not where the object is.
    fn is_elsewhere(&self, owner: &OwnerReference, item: &Item) -> bool {
        let served = self.app.kinds.load();
        let (group, version) = owner.api_version.split_once('/').unwrap_or(("", &owner.api_version));
        let kind = served.registry.kind(group, version, &owner.kind);
        let Some(kind) = kind.filter(|kind| kind.row.scope == Scope::Namespaced) else { return false };
        let Ok(resource) = self.app.resource(kind) else { return false };
        let mut found = false;
        for_each_namespace(&self.app, |namespace| {
            let here = || resource.get(namespace, &owner.name).is_some_and(|object| Meta::of(&object).uid == owner.uid);
            found = found || (namespace != item.object.namespace() && here());
        });
        found
    }
}
