//! Minimal deserialized forms of the objects that the workload uses.

use std::fmt::Debug;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::register::Value;

/// The object metadata that the checks need.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    /// The object's name, which is empty in a bookmark.
    #[serde(default)]
    pub name: String,
    /// The revision of the object's last change.
    pub resource_version: String,
}

impl Metadata {
    /// Returns the revision as a number, or 0, which the store never assigns, if it is malformed.
    pub fn revision(&self) -> u64 {
        self.resource_version.parse().unwrap_or(0)
    }
}

/// A kind of object whose timeline is checked.
pub trait Kind: Debug + DeserializeOwned + Send + Sync + 'static {
    /// The value to compare, which distinguishes any two versions of an object, or `()` to check only revisions.
    type Value: Clone + Debug + PartialEq + Send + Sync;
    /// The URL path of the collection.
    const PATH: &'static str;

    /// Name and revision.
    fn metadata(&self) -> &Metadata;

    /// Returns `None` for objects that the workload did not create.
    fn value(&self) -> Option<Self::Value>;
}

/// The namespace that the workload writes to.
pub const NAMESPACE: &str = "torture";

/// A ConfigMap that is used as a register.
#[derive(Debug, Deserialize)]
pub struct RegisterObject {
    metadata: Metadata,
    data: Option<RegisterData>,
}

#[derive(Debug, Deserialize)]
struct RegisterData {
    value: Option<String>,
}

impl Kind for RegisterObject {
    type Value = Value;
    const PATH: &'static str = "/api/v1/namespaces/torture/configmaps";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn value(&self) -> Option<Value> {
        self.data.as_ref()?.value.as_ref()?.parse().ok()
    }
}

/// A Service, reduced to the allocations that must be unique.
#[derive(Debug, Deserialize)]
pub struct ServiceObject {
    metadata: Metadata,
    spec: Option<ServiceSpec>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServiceSpec {
    #[serde(rename = "clusterIP")]
    cluster_ip: Option<String>,
    #[serde(default)]
    ports: Vec<ServicePort>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServicePort {
    node_port: Option<u16>,
}

/// A Service's cluster IP and node port.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Allocation {
    /// `10.0.0.7`
    pub address: String,
    /// The allocated node port.
    pub node_port: u16,
}

impl Kind for ServiceObject {
    type Value = Allocation;
    const PATH: &'static str = "/api/v1/namespaces/torture/services";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn value(&self) -> Option<Allocation> {
        let spec = self.spec.as_ref()?;
        let node_port = spec.ports.first()?.node_port?;
        Some(Allocation { address: spec.cluster_ip.clone()?, node_port })
    }
}

/// A ResourceQuota. One Service charges several in its transaction.
#[derive(Debug, Deserialize)]
pub struct QuotaObject {
    metadata: Metadata,
}

impl Kind for QuotaObject {
    type Value = ();
    const PATH: &'static str = "/api/v1/namespaces/torture/resourcequotas";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn value(&self) -> Option<()> {
        Some(())
    }
}

/// An Event. Several expire in one transaction.
#[derive(Debug, Deserialize)]
pub struct EventObject {
    metadata: Metadata,
}

impl Kind for EventObject {
    type Value = ();
    const PATH: &'static str = "/api/v1/namespaces/torture/events";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn value(&self) -> Option<()> {
        Some(())
    }
}

/// A list, or a page of one.
#[derive(Debug, Deserialize)]
#[serde(bound = "K: Kind")]
pub struct List<K> {
    /// The list's revision and continue token.
    pub metadata: ListMetadata,
    /// The objects.
    pub items: Vec<K>,
}

/// The metadata of a list.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListMetadata {
    /// The revision of all items.
    pub resource_version: String,
    /// The continue token, which is empty on the last page.
    #[serde(rename = "continue", default)]
    pub next: String,
}

/// One event of a watch stream.
#[derive(Debug, Deserialize)]
pub struct Event<'a> {
    /// `ADDED`, `MODIFIED`, `DELETED`, `BOOKMARK`, `ERROR`
    #[serde(rename = "type")]
    pub kind: &'a str,
    /// The object, or an error's status.
    #[serde(borrow)]
    pub object: &'a RawValue,
}
