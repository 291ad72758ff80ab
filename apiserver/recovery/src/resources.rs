//! The resources of a cluster, and the names by which kubectl knows them.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::registry::Registry;
use kuorum_schema::api::apiextensions_v1::CustomResourceDefinition;
use kuorum_schema::api::meta_v1::OwnerReference;
use kuorum_schema::{Value, json};

use crate::error::{Error, Result};
use crate::object_id::ObjectId;

pub(crate) struct Resource {
    /// The name under which the objects are stored, as in [`ObjectId::resource`].
    pub stored_as: String,
    pub is_namespaced: bool,
    group: String,
    kind: String,
    versions: BTreeSet<String>,
    /// The plural, the singular, the kind and the short names, in lower case.
    names: BTreeSet<String>,
}

/// How much of a resource's group a name must spell out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GroupMatch {
    Exact,
    Prefix,
}

impl Resource {
    pub fn id(&self, namespace: &str, name: &str) -> ObjectId {
        ObjectId::new(&self.stored_as, if self.is_namespaced { namespace } else { "" }, name)
    }

    /// Matches `NAME`, `NAME.GROUP` and `NAME.VERSION.GROUP`.
    fn is_called(&self, text: &str, group_match: GroupMatch) -> bool {
        let (name, qualifier) = text.split_once('.').unwrap_or((text, ""));
        let versioned = qualifier
            .split_once('.')
            .filter(|(version, _)| self.versions.contains(*version));
        let group = versioned.map_or(qualifier, |(_, group)| group);
        let is_group = if group_match == GroupMatch::Exact {
            self.group == group
        } else {
            self.group.starts_with(group)
        };
        is_group && self.names.contains(name)
    }
}

/// The built-in resources in the order of discovery, and those of CRDs by name.
#[derive(Default)]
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
                versions: [descriptor.version.to_owned()].into(),
                names: names
                    .iter()
                    .chain(descriptor.short_names)
                    .map(|name| name.to_lowercase())
                    .collect(),
            }
        });
        Self { built_in: built_in.collect(), custom: BTreeMap::new() }
    }

    /// Adds the resource of a CRD, in place of an earlier version of it, whose names and versions stay known. As in the
    /// API, a CRD with the name of a built-in resource has no effect.
    pub fn add_crd(&mut self, crd: &Value) {
        let crd = CustomResourceDefinition::of(crd);
        if self.built_in.iter().any(|resource| resource.stored_as == crd.metadata().name()) {
            return;
        }

        let spec = crd.spec();
        let names = crd.spec().names();
        let all_names = [names.plural(), names.singular(), names.kind()]
            .into_iter()
            .chain(names.short_names());
        let mut resource = Resource {
            stored_as: crd.metadata().name().to_owned(),
            is_namespaced: spec.scope() == "Namespaced",
            group: spec.group().to_owned(),
            kind: names.kind().to_owned(),
            versions: spec.versions().iter().map(|version| version.name().to_owned()).collect(),
            names: all_names.map(str::to_lowercase).collect(),
        };

        if let Some(earlier) = self.custom.remove(&resource.stored_as) {
            resource.versions.extend(earlier.versions);
            resource.names.extend(earlier.names);
        }
        self.custom.insert(resource.stored_as.clone(), resource);
    }

    /// Adds the resource of a CRD of which only the name is known. Its objects are looked for in namespaces.
    pub fn add_unreadable_crd(&mut self, name: &str) {
        self.add_crd(&json!({"metadata": {"name": name}, "spec": {"scope": "Namespaced"}}));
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
        if let Some(resource) = self
            .built_in
            .iter()
            .find(|resource| resource.is_called(&name, GroupMatch::Prefix))
        {
            return Ok(resource);
        }

        let matching =
            |group_match| Vec::from_iter(self.custom.values().filter(|custom| custom.is_called(&name, group_match)));
        let found = Some(matching(GroupMatch::Exact))
            .filter(|found| !found.is_empty())
            .unwrap_or_else(|| matching(GroupMatch::Prefix));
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
        let resource = self
            .iter()
            .find(|resource| resource.group == group && resource.kind == reference.kind())?;
        Some(resource.id(namespace, reference.name()))
    }
}
