//! Converts the plaintext of a value between what kube-apiserver stores and what front-ends store.
//!
//! kube-apiserver converts and defaults an object on every read, whereas a front-end serves the stored bytes of a
//! built-in object. So [`Decoder`] does once all that such a read does. Like a read, it validates nothing.

mod built_in;
mod compression;
mod custom;
mod document;
mod old_versions;
mod read_hooks;

use std::collections::HashMap;

use crate::untyped::{existing, items_mut, remove, text};
use bytes::Bytes;
use kuorum_cache::value::{self, ValueError};
use kuorum_kinds::registry::Registry;
use kuorum_schema::Value;
use kuorum_schema::fields::FieldSet;
use kuorum_schema::{Schema, codec};

use built_in::BuiltInResource;
pub use compression::FrameError;
use custom::CustomResource;
use document::Document;
use read_hooks::IpFamily;

/// Decodes the values that kube-apiserver stores.
pub struct Decoder {
    /// By group, then by plural.
    resources: HashMap<String, HashMap<String, Resource>>,
    primary_ip_family: IpFamily,
}

enum Resource {
    BuiltIn(BuiltInResource),
    Custom(CustomResource),
}

/// An object as kube-apiserver would serve it.
#[derive(Debug)]
pub struct Decoded {
    /// The object without `metadata.resourceVersion`. A built-in object is in kuorum's storage version, and a custom
    /// object in the version in which it was stored. Unset fields may be absent.
    pub object: Value,
    /// The value for the store, not encrypted.
    pub value: Bytes,
    /// The `apiVersion` in which the object was stored.
    pub source_version: String,
    /// The names of the fields that the value had and the object's type lacks.
    pub dropped_fields: Vec<String>,
}

/// Why a value cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("the resource is not built in, and no CustomResourceDefinition defines it")]
    UnknownResource,
    #[error("the value is not a Kubernetes object in protobuf, JSON, CBOR or YAML")]
    UnknownFormat,
    #[error("the value has apiVersion {api_version:?} and kind {kind:?}, which cannot be converted to {expected}")]
    UnknownVersion { api_version: String, kind: String, expected: String },
    #[error("the value is malformed: {0}")]
    Malformed(#[from] codec::DecodeError),
    #[error("the compressed value {0}")]
    Compressed(#[from] FrameError),
    #[error(transparent)]
    StoredFormat(#[from] ValueError),
}

impl Decoder {
    /// Returns a decoder of the built-in resources.
    pub fn new() -> Decoder {
        let registry = Registry::builtin().expect("the catalog has every built-in kind");
        let mut resources: HashMap<String, HashMap<String, Resource>> = HashMap::new();
        for kind in registry.stored() {
            let resource = Resource::BuiltIn(BuiltInResource::new(&registry, kind));
            let group = resources.entry(kind.descriptor.group.to_owned()).or_default();
            group.insert(kind.descriptor.plural.to_owned(), resource);
        }
        Decoder { resources, primary_ip_family: IpFamily::V4 }
    }

    /// Adds the resource of a CRD that [`Decoder::decode`] returned. A built-in resource takes precedence.
    pub fn add_crd(&mut self, crd: &Value) {
        let group = self.resources.entry(text(crd, "spec.group").to_owned()).or_default();
        let plural = text(crd, "spec.names.plural").to_owned();
        group
            .entry(plural)
            .or_insert_with(|| Resource::Custom(CustomResource::new(crd)));
    }

    /// Takes the cluster's primary IP family from its `kubernetes` Service. Headless Services from before Kubernetes
    /// 1.20 get this family. The default is IPv4.
    pub fn set_primary_ip_family(&mut self, kubernetes_service: &Value) {
        self.primary_ip_family = IpFamily::of(text(kubernetes_service, "spec.clusterIP"));
    }

    /// Returns whether a resource is built in and stored, or defined by an added CRD. The core group is `""`.
    pub fn has_resource(&self, group: &str, plural: &str) -> bool {
        self.resource(group, plural).is_some()
    }

    /// Decodes the plaintext of a value of a resource. The core group is `""`.
    ///
    /// A custom object can outlive its CRD, and is served again once the CRD is back. So an unknown resource is an
    /// error only if the value is not a custom object of `group`.
    pub fn decode(&self, group: &str, plural: &str, stored: &[u8]) -> Result<Decoded, DecodeError> {
        let stored = &*compression::decompress(stored)?;
        match self.resource(group, plural) {
            Some(Resource::BuiltIn(resource)) => resource.decode(&Document::detect(stored)?, self.primary_ip_family),
            Some(Resource::Custom(resource)) => resource.decode(group, &Document::detect(stored)?),
            None => Document::detect(stored)
                .and_then(|document| CustomResource::WITHOUT_CRD.decode(group, &document))
                .map_err(|_| DecodeError::UnknownResource),
        }
    }

    fn resource(&self, group: &str, plural: &str) -> Option<&Resource> {
        self.resources.get(group)?.get(plural)
    }
}

impl Default for Decoder {
    fn default() -> Self {
        Self::new()
    }
}

impl Decoded {
    fn new(mut object: Value, schema: &Schema, source_version: String, dropped_fields: Vec<String>) -> Decoded {
        if let Some(metadata) = existing(&mut object, "metadata") {
            remove(metadata, "resourceVersion");
            items_mut(metadata, "managedFields").iter_mut().for_each(canonicalize_field_set);
        }

        let mut json = Vec::with_capacity(4096);
        let offset = codec::encode_stored(&object, schema, &mut json);
        Decoded {
            object,
            value: value::pack(&json, offset),
            source_version,
            dropped_fields,
        }
    }
}

/// A front-end compares the keys of stored field sets as text, and kube-apiserver's releases spell some differently.
fn canonicalize_field_set(entry: &mut Value) {
    if let Some(fields) = existing(entry, "fieldsV1")
        && let Ok(set) = FieldSet::parse(fields)
    {
        *fields = set.into_value();
    }
}

/// Returns what kube-apiserver needs in etcd for the plaintext of a front-end's value. It reads JSON for every kind,
/// whatever its `--storage-media-type`, and takes the `resourceVersion` from the key's revision.
pub fn to_etcd(value: &[u8]) -> Result<&[u8], DecodeError> {
    let (_, json) = value::unpack(value)?;
    let type_meta = codec::exact_type_meta(json)?;
    if type_meta.api_version.is_empty() || type_meta.kind.is_empty() {
        return Err(DecodeError::UnknownFormat);
    }
    Ok(json)
}

#[cfg(test)]
mod tests;
