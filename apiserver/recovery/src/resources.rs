//! The identity of an object, and the names by which kubectl knows its resource.

use std::collections::BTreeMap;
use std::fmt;

use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::registry::Registry;
use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::CustomResourceDefinition;
use kuorum_schema::api::meta_v1::OwnerReference;

use crate::error::{Error, Result};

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
        Self { resource: resource.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Returns the ID of a Namespace.
    pub fn of_namespace(name: &str) -> Self {
        Self::new(NAMESPACES, "", name)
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
        write!(f, "{}/{}", self.resource, self.name.escape_debug())?;
        if self.namespace.is_empty() { Ok(()) } else { write!(f, " in {}", self.namespace.escape_debug()) }
    }
}

/// Returns the directory of a resource's keys, such as `core/pods/`.
pub(crate) fn directory(resource: &str) -> String {
    let (plural, group) = resource.split_once('.').unwrap_or((resource, "core"));
    format!("{group}/{plural}/")
}

fn qualified(plural: &str, group: &str) -> String {
    if group.is_empty() { plural.to_owned() } else { format!("{plural}.{group}") }
}

pub(crate) struct Resource {
    /// The name under which the objects are stored, as in [`ObjectId::resource`].
    pub stored_as: String,
    pub is_namespaced: bool,
    group: String,
    kind: String,
    versions: Vec<String>,
    /// The plural, the singular, the kind and the short names, in lower case.
    names: Vec<String>,
}

impl Resource {
    pub fn id(&self, namespace: &str, name: &str) -> ObjectId {
        ObjectId::new(&self.stored_as, if self.is_namespaced { namespace } else { "" }, name)
    }

    /// Matches `NAME`, `NAME.GROUP` and `NAME.VERSION.GROUP`. Unless `exactly`, the start of the group is enough.
    fn is_called(&self, text: &str, exactly: bool) -> bool {
        let (name, qualifier) = text.split_once('.').unwrap_or((text, ""));
        let versioned = qualifier.split_once('.').filter(|(version, _)| self.versions.iter().any(|v| v == version));
        let group = versioned.map_or(qualifier, |(_, group)| group);
        let is_group = if exactly { self.group == group } else { self.group.starts_with(group) };
        is_group && self.names.iter().any(|known| known == name)
    }
}

/// The built-in resources in the order of discovery, and those of CRDs by name.
pub(crate) struct Resources {
    built_in: Vec<Resource>,
    custom: BTreeMap<String, Resource>,
}

impl Resources {
    pub fn built_in() -> Self {
        let registry = Registry::builtin().expect("the catalog has every built-in kind");
        let built_in = registry.iter().filter(|kind| kind.descriptor.is_stored()).map(|kind| {
            let descriptor = &kind.descriptor;
            let names = [descriptor.plural, descriptor.singular, descriptor.kind];
            Resource {
                stored_as: registry.storage_of(kind).qualified_resource(),
                is_namespaced: matches!(descriptor.scope, Scope::Namespaced),
                group: descriptor.group.to_owned(),
                kind: descriptor.kind.to_owned(),
                versions: vec![descriptor.version.to_owned()],
                names: names.iter().chain(descriptor.short_names).map(|name| name.to_lowercase()).collect(),
            }
        });
        Self { built_in: built_in.collect(), custom: BTreeMap::new() }
    }

    /// Adds the resource of a CRD, in place of an earlier version of it.
    pub fn add_crd(&mut self, crd: &Value) {
        let crd = CustomResourceDefinition::of(crd);
        let (spec, names) = (crd.spec(), crd.spec().names());
        let all_names = [names.plural(), names.singular(), names.kind()].into_iter().chain(names.short_names());
        let resource = Resource {
            stored_as: crd.metadata().name().to_owned(),
            is_namespaced: spec.scope() == "Namespaced",
            group: spec.group().to_owned(),
            kind: names.kind().to_owned(),
            versions: spec.versions().iter().map(|version| version.name().to_owned()).collect(),
            names: all_names.map(str::to_lowercase).collect(),
        };
        self.custom.insert(resource.stored_as.clone(), resource);
    }

    pub fn iter(&self) -> impl Iterator<Item = &Resource> {
        self.built_in.iter().chain(self.custom.values())
    }

    pub fn is_custom(&self, resource: &str) -> bool {
        self.custom.contains_key(resource)
    }

    /// Finds a resource by what a user has typed. As in kubectl, a built-in one takes precedence. Where kubectl would
    /// pick one of several CRDs, this fails, since the user may mean one that was deleted.
    pub fn find(&self, name: &str) -> Result<&Resource> {
        let name = name.to_lowercase();
        if let Some(resource) = self.built_in.iter().find(|resource| resource.is_called(&name, false)) {
            return Ok(resource);
        }
        let matching = |exactly| Vec::from_iter(self.custom.values().filter(|custom| custom.is_called(&name, exactly)));
        let found = Some(matching(true)).filter(|found| !found.is_empty()).unwrap_or_else(|| matching(false));
        match found[..] {
            [] => Err(Error::UnknownResource(name)),
            [resource] => Ok(resource),
            _ => {
                let candidates = Vec::from_iter(found.iter().map(|resource| resource.stored_as.as_str())).join(", ");
                Err(Error::AmbiguousResource { name, candidates })
            }
        }
    }

    /// Returns the object that an owner reference of an object in `namespace` names.
    pub fn owner(&self, reference: &OwnerReference, namespace: &str) -> Option<ObjectId> {
        let group = reference.api_version().split_once('/').map_or("", |(group, _)| group);
        let resource = self.iter().find(|resource| resource.group == group && resource.kind == reference.kind())?;
        Some(resource.id(namespace, reference.name()))
    }
}
