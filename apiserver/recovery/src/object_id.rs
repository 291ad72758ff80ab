//! The identity of an object, and its key in the store.

use std::fmt;

use kuorum_platform::shell;

pub(crate) const NAMESPACES: &str = "namespaces";
pub(crate) const CRDS: &str = "customresourcedefinitions.apiextensions.k8s.io";

/// Identifies an object by its name. Objects that had the name at different times share it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId {
    /// Such as `pods` or `deployments.apps`. For a custom resource, this is the name of its CRD.
    pub resource: String,
    /// Empty for a cluster-scoped object.
    pub namespace: String,
    pub name: String,
}

impl ObjectId {
    pub(crate) fn new(resource: &str, namespace: &str, name: &str) -> Self {
        Self {
            resource: resource.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Returns the ID of a Namespace.
    pub fn of_namespace(name: &str) -> Self {
        Self::new(NAMESPACES, "", name)
    }

    /// Returns the Namespace and the CRD that the object would be deleted with. Not every object has them.
    pub(crate) fn containers(&self) -> [Self; 2] {
        [Self::of_namespace(&self.namespace), Self::new(CRDS, "", &self.resource)]
    }

    /// Returns whether the object is a Namespace or a CRD.
    pub(crate) fn is_container(&self) -> bool {
        matches!(self.resource.as_str(), NAMESPACES | CRDS)
    }

    /// Returns whether `other` is in this Namespace, or of this CRD.
    pub(crate) fn contains(&self, other: &Self) -> bool {
        match self.resource.as_str() {
            NAMESPACES => self.name == other.namespace,
            CRDS => self.name == other.resource,
            _ => false,
        }
    }

    /// A namespaced object owns nothing outside its namespace, whatever an owner reference says.
    pub(crate) fn may_own(&self, dependent: &Self) -> bool {
        self.namespace.is_empty() || self.namespace == dependent.namespace
    }

    /// Parses a key without the cluster's prefix: `GROUP/RESOURCE/[NAMESPACE/]NAME`.
    pub(crate) fn from_key(key: &str) -> Option<Self> {
        let (group, plural, namespace, name) = match key.split('/').collect::<Vec<_>>()[..] {
            [group, plural, name] => (group, plural, "", name),
            [group, plural, namespace, name] => (group, plural, namespace, name),
            _ => return None,
        };
        Some(Self::new(&qualified(plural, if group == "core" { "" } else { group }), namespace, name))
    }

    /// Returns the key without the cluster's prefix. With an empty name, it is the directory of the objects.
    pub(crate) fn key(&self) -> String {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        format!("{}{}{slash}{}", directory(&self.resource), self.namespace, self.name)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The name of a role is almost free text, and must not pass for a command that a message advises.
        write!(f, "{}/{}", self.resource, shell::quote(&self.name))?;
        if self.namespace.is_empty() {
            Ok(())
        } else {
            write!(f, " in {}", shell::quote(&self.namespace))
        }
    }
}

/// Returns the directory of a resource's keys, such as `core/pods/`.
pub(crate) fn directory(resource: &str) -> String {
    let (plural, group) = resource.split_once('.').unwrap_or((resource, "core"));
    format!("{group}/{plural}/")
}

fn qualified(plural: &str, group: &str) -> String {
    if group.is_empty() {
        plural.to_owned()
    } else {
        format!("{plural}.{group}")
    }
}
