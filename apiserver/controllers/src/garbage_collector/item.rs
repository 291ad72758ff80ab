//! An object as the garbage collector reads and writes it, in the store or in an extension API server.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use http::Method;
use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_cache::Object;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::meta_v1::{self, DeleteOptions, ObjectMeta};
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::codec;
use kuorum_schema::value::Name;
use kuorum_schema::{Value, json};

use super::GarbageCollector;
use crate::extension_objects::ExtensionResource;
use crate::requests::{collection_path, delete_options, ignore_not_found};
use crate::{ControllerError, caches};

/// The field manager that kube-controller-manager uses.
const FIELD_MANAGER: &str = "kube-controller-manager";

/// An object being processed.
pub struct GcItem {
    pub source: Source,
    /// Its type and a part of its metadata.
    pub object: Value,
    pub meta: GcMetadata,
    /// The object's queue key.
    pub key: String,
}

/// Where an object is kept.
pub enum Source {
    Store(Arc<Kind>),
    Extension(ExtensionResource),
}

impl GcItem {
    pub fn namespace(&self) -> &str {
        object_meta(&self.object).namespace()
    }

    pub fn name(&self) -> &str {
        object_meta(&self.object).name()
    }

    pub fn is_deleting(&self) -> bool {
        object_meta(&self.object).deletion_timestamp().is_some()
    }

    pub fn is_finalizing(&self, finalizer: &str) -> bool {
        self.is_deleting() && self.meta.has_finalizer(finalizer)
    }

    fn path(&self, kind: &Kind) -> String {
        format!("{}/{}", collection_path(kind, self.namespace()), escape_segment(self.name()))
    }
}

/// The `metadata` fields that garbage collection needs.
#[derive(Debug, Default)]
pub struct GcMetadata {
    pub uid: String,
    pub owner_references: Vec<OwnerReference>,
    pub finalizers: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct OwnerReference {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
    /// Whether foreground deletion of the owner waits for this object.
    pub block_owner_deletion: Option<bool>,
}

impl OwnerReference {
    /// Whether the reference names this kind. client-go's REST mapper also knows each kind in lower case.
    pub fn has_kind(&self, kind: &str) -> bool {
        self.kind == kind || self.kind.bytes().eq(kind.bytes().map(|byte| byte.to_ascii_lowercase()))
    }

    pub fn group_version(&self) -> (&str, &str) {
        self.api_version.split_once('/').unwrap_or(("", &self.api_version))
    }
}

impl From<&meta_v1::OwnerReference> for OwnerReference {
    fn from(reference: &meta_v1::OwnerReference) -> Self {
        OwnerReference {
            api_version: reference.api_version().to_owned(),
            kind: reference.kind().to_owned(),
            name: reference.name().to_owned(),
            uid: reference.uid().to_owned(),
            block_owner_deletion: reference.block_owner_deletion(),
        }
    }
}

impl fmt::Display for OwnerReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {:?}", self.api_version, self.kind, self.name)
    }
}

impl GcMetadata {
    pub fn has_finalizer(&self, finalizer: &str) -> bool {
        self.finalizers.iter().any(|name| name == finalizer)
    }

    pub fn from_object(object: &Object) -> Self {
        Self::from_value(&object.partial())
    }

    fn from_value(object: &Value) -> Self {
        let meta = object_meta(object);
        GcMetadata {
            uid: meta.uid().to_owned(),
            owner_references: meta.owner_references().iter().map(OwnerReference::from).collect(),
            finalizers: meta.finalizers().iter().map(str::to_owned).collect(),
        }
    }

    pub fn from_json(json: &[u8]) -> Self {
        Self::from_value(&codec::parse(json).or_report_bug())
    }
}

impl GarbageCollector {
    /// Returns the object at a queue key. If it is gone, its dependents have already been queued.
    pub async fn find(&self, key: &str) -> Result<Option<GcItem>, ControllerError> {
        let Some(resource) = self.app.cache.resource_for_key(key.as_bytes()) else {
            return Ok(self.find_in_extensions(key));
        };

        let spec = resource.spec();
        let relative = key.strip_prefix(&spec.prefix).unwrap_or_default();
        let (namespace, name) = match relative.split_once('/') {
            Some(parts) if spec.namespaced => parts,
            _ => ("", relative),
        };
        let Some(object) = resource.read_metadata(namespace, name, caches::deadline()).await? else {
            return Ok(None);
        };

        let kind = self.kind_at(&spec.prefix).await?;
        let mut partial = object.partial();
        partial["apiVersion"] = kind.api_version.to_string().into();
        partial["kind"] = kind.descriptor.kind.into();

        Ok(Some(GcItem {
            source: Source::Store(kind),
            meta: GcMetadata::from_value(&partial),
            object: partial,
            key: key.to_owned(),
        }))
    }

    /// Returns a version in which the objects with this prefix can be written, if possible the storage version.
    async fn kind_at(&self, prefix: &str) -> Result<Arc<Kind>, ControllerError> {
        let find = || {
            let served = self.app.kinds.load();
            let is_usable =
                |kind: &&Arc<Kind>| kind.storage_prefix == prefix && (kind.custom.is_none() || kind.is_served());
            served.registry.stored().chain(served.registry.iter()).find(is_usable).cloned()
        };
        if let Some(kind) = find() {
            return Ok(kind);
        }

        // A front-end caches the objects of a CRD shortly before it serves them.
        caches::catch_up(&self.app).await?;
        find().ok_or_else(|| ControllerError::Incomplete("its CRD serves no version".to_owned()))
    }

    /// Deletes the `observed` version of an object.
    pub async fn delete(&self, item: &GcItem, observed: &Value, policy: &str) -> Result<(), ControllerError> {
        let mut options = delete_options(observed);
        DeleteOptions::of_mut(&mut options).propagation_policy_mut().set(policy);
        self.write(item, Method::DELETE, &options).await.map(drop)
    }

    /// Keeps an object from blocking the deletion of its owners. Returns its new version, or `None` if it is gone.
    pub async fn unblock_owners(&self, item: &GcItem) -> Result<Option<Value>, ControllerError> {
        let mut owners = owner_references(item);
        for owner in owners.iter_mut().map(meta_v1::OwnerReference::of_mut) {
            if owner.block_owner_deletion() == Some(true) {
                owner.block_owner_deletion_mut().set(false);
            }
        }
        self.patch(item, ObjectMeta::OWNER_REFERENCES, owners).await
    }

    /// Removes the owner references with the given UIDs from an object. Returns its new version, unless it is gone.
    pub async fn remove_owners(&self, item: &GcItem, uids: &[&str]) -> Result<Option<Value>, ControllerError> {
        let mut owners = owner_references(item);
        let uids: HashSet<&str> = uids.iter().copied().collect();
        owners.retain(|owner| !uids.contains(meta_v1::OwnerReference::of(owner).uid()));
        self.patch(item, ObjectMeta::OWNER_REFERENCES, owners).await
    }

    /// Removes a finalizer from an object.
    pub async fn remove_finalizer(&self, item: &GcItem, finalizer: &str) -> Result<(), ControllerError> {
        let remaining = item.meta.finalizers.iter().filter(|name| *name != finalizer);
        self.patch(item, ObjectMeta::FINALIZERS, remaining.map(|name| name.as_str().into()).collect())
            .await
            .map(drop)
    }

    /// Replaces a metadata list, conditional on the object's UID and resource version. Returns `None` if the object is
    /// gone.
    async fn patch(&self, item: &GcItem, list: Name, values: Vec<Value>) -> Result<Option<Value>, ControllerError> {
        let version = object_meta(&item.object).resource_version();
        let patch = json!({"metadata": {"uid": item.meta.uid, "resourceVersion": version, list: values}});
        self.write(item, Method::PATCH, &patch).await
    }

    /// Sends a merge patch or a deletion. Returns `None` if the object is gone.
    async fn write(&self, item: &GcItem, method: Method, body: &Value) -> Result<Option<Value>, ControllerError> {
        match &item.source {
            Source::Store(kind) if method == Method::PATCH => {
                let path = format!("{}?fieldManager={FIELD_MANAGER}", item.path(kind));
                Ok(ignore_not_found(self.client.patch(&path, body).await)?)
            }
            Source::Store(kind) => Ok(ignore_not_found(self.client.send(method, &item.path(kind), Some(body)).await)?),
            Source::Extension(resource) => {
                let user = &self.extensions.user;
                let name = (item.namespace(), item.name());
                let write = resource.call(&self.app, user, method, name, Some(body));
                self.client.on_worker(write).await.map_err(ControllerError::Extension)
            }
        }
    }
}

fn owner_references(item: &GcItem) -> Vec<Value> {
    object_meta(&item.object).owner_references().as_slice().to_vec()
}
