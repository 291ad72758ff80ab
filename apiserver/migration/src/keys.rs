//! Maps keys between kube-apiserver's layout and kuorum's. Both keep a cluster below one prefix, and the *paths* in
//! this module are what follows it.
//!
//! | path in etcd | path in kuorum |
//! |---|---|
//! | `minions/a`, `deployments/default/web` | `core/nodes/a`, `apps/deployments/default/web` |
//! | `example.com/widgets/default/a` | the same |
//! | a foreign key that a front-end would read | `kuorum/foreign/<path>` |
//! | any other foreign key | the same |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::registry::Registry;
use kuorum_proto::prefix::{Prefix, REGISTRY};

/// Holds kuorum's internal keys.
pub const INTERNAL: &str = "kuorum/";
/// Holds the foreign keys whose own paths front-ends would read.
pub const FOREIGN: &str = "kuorum/foreign/";

/// Returns the path of a key, if it is below the prefix.
pub fn path<'a>(prefix: &Prefix, key: &'a [u8]) -> Option<&'a [u8]> {
    key.strip_prefix(prefix.as_bytes())
}

/// Returns where a key that starts with `/registry/` inside a front-end is stored.
pub fn store_key(prefix: &Prefix, registry_key: &str) -> Bytes {
    prefix.key(registry_key.trim_prefix(REGISTRY))
}

/// Returns the prefix of a cluster in kube-apiserver's layout, if `key` is a namespace that every cluster has.
pub fn etcd_cluster_identified_by(key: &[u8]) -> Option<Prefix> {
    let key = std::str::from_utf8(key).ok()?;
    let prefix = key
        .strip_suffix("/namespaces/default")
        .or_else(|| key.strip_suffix("/namespaces/kube-system"))?;
    prefix.parse().ok()
}

/// A stored resource and its place in both layouts.
#[derive(Debug, PartialEq, Eq)]
pub struct Resource {
    pub group: String,
    pub plural: String,
    /// `pods` or `deployments.apps`.
    pub name: String,
    /// Such as `minions/`.
    pub etcd_directory: String,
    /// Such as `/registry/core/nodes/`.
    pub store_prefix: String,
    /// `None` for a custom resource, whose keys do not depend on its CRD.
    scope: Option<Scope>,
}

impl Resource {
    fn new(group: &str, plural: &str, etcd_directory: &str, scope: Option<Scope>) -> Arc<Self> {
        let (name, store_group) = if group.is_empty() {
            (plural.to_owned(), "core")
        } else {
            (format!("{plural}.{group}"), group)
        };
        Arc::new(Resource {
            group: group.to_owned(),
            plural: plural.to_owned(),
            name,
            etcd_directory: format!("{etcd_directory}/"),
            store_prefix: format!("{REGISTRY}{store_group}/{plural}/"),
            scope,
        })
    }

    /// Returns the built-in resource of this name, or else a custom one if a CRD may have the group.
    pub fn named(group: &str, plural: &str) -> Option<Arc<Self>> {
        let directory = format!("{}/{plural}", if group.is_empty() { "core" } else { group });
        let custom = || (group.contains('.') && !plural.is_empty()).then(|| Self::new(group, plural, &directory, None));
        BUILT_IN.by_store_directory.get(&directory).cloned().or_else(custom)
    }

    pub fn built_in() -> impl Iterator<Item = Arc<Self>> {
        BUILT_IN.by_store_directory.values().cloned()
    }

    /// Returns kube-apiserver's key of an object, or with an empty name the prefix of all.
    pub fn etcd_key(&self, prefix: &Prefix, name: &str) -> Bytes {
        prefix.key([self.etcd_directory.as_str(), name].concat())
    }

    fn is_custom(&self) -> bool {
        self.scope.is_none()
    }

    pub fn is(&self, group: &str, plural: &str) -> bool {
        self.group == group && self.plural == plural
    }
}

/// The key of an object, independent of the layout.
pub struct ObjectKey<'a> {
    pub resource: Arc<Resource>,
    /// `<namespace>/<name>` or `<name>`.
    pub name: &'a str,
}

impl<'a> ObjectKey<'a> {
    /// Parses a path of kube-apiserver's.
    pub fn from_etcd(path: &'a [u8]) -> Option<Self> {
        let path = std::str::from_utf8(path).ok()?;
        let mut directories = path.match_indices('/').take(2).map(|(end, _)| (&path[..end], &path[end + 1..]));
        match directories.find_map(|(directory, name)| Some((BUILT_IN.by_etcd_directory.get(directory)?, name))) {
            Some((resource, name)) => Self::new(resource.clone(), name),
            None => Self::from_store(path.as_bytes()).filter(|key| key.resource.is_custom()),
        }
    }

    /// Parses a path of kuorum's.
    pub fn from_store(path: &'a [u8]) -> Option<Self> {
        let (group, rest) = std::str::from_utf8(path)
            .ok()?
            .split_once('/')
            .filter(|(group, _)| !group.is_empty())?;
        let (plural, name) = rest.split_once('/')?;
        Self::new(Resource::named(group, plural)?, name)
    }

    fn new(resource: Arc<Resource>, name: &'a str) -> Option<Self> {
        let scope = match name.split('/').count() {
            1 => Scope::Cluster,
            2 => Scope::Namespaced,
            _ => return None,
        };
        let fits = resource.scope.is_none_or(|expected| expected == scope) && !name.split('/').any(str::is_empty);
        fits.then_some(ObjectKey { resource, name })
    }

    pub fn etcd_key(&self, prefix: &Prefix) -> Bytes {
        self.resource.etcd_key(prefix, self.name)
    }

    /// Returns the key as a front-end sees it, whatever the cluster's prefix is.
    pub fn registry_key(&self) -> String {
        [self.resource.store_prefix.as_str(), self.name].concat()
    }
}

/// Returns whether front-ends read this path, or would once a CRD is created.
pub fn is_reserved(path: &[u8]) -> bool {
    let Some(end) = path.iter().position(|byte| *byte == b'/') else {
        return false;
    };
    path.starts_with(INTERNAL.as_bytes()) || path[..end].contains(&b'.') || BUILT_IN.groups.contains(&path[..end])
}

/// A resource as `--etcd-servers-overrides` names it: `/events` or `coordination.k8s.io/leases`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceName(pub(crate) Arc<Resource>);

impl ResourceName {
    /// Returns whether a key of kube-apiserver's belongs to this resource.
    pub fn contains(&self, prefix: &Prefix, etcd_key: &[u8]) -> bool {
        path(prefix, etcd_key).is_some_and(|path| path.starts_with(self.0.etcd_directory.as_bytes()))
    }
}

impl FromStr for ResourceName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let resource = match text.split_once('/') {
            Some(("events.k8s.io", "events")) => Resource::named("", "events"),
            Some((group, plural)) => Resource::named(group, plural),
            None => return Err(format!("{text:?} is not GROUP/RESOURCE, such as /events")),
        };
        // kube-apiserver applies overrides to no others.
        let built_in = resource.filter(|resource| !resource.is_custom());
        built_in
            .map(ResourceName)
            .ok_or_else(|| format!("{text:?} is not a built-in resource"))
    }
}

impl fmt::Display for ResourceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0.group, self.0.plural)
    }
}

#[derive(Default)]
struct BuiltIn {
    by_etcd_directory: BTreeMap<String, Arc<Resource>>,
    by_store_directory: BTreeMap<String, Arc<Resource>>,
    /// The first segments of their paths in kuorum.
    groups: BTreeSet<Vec<u8>>,
}

static BUILT_IN: LazyLock<BuiltIn> = LazyLock::new(|| {
    let mut built_in = BuiltIn::default();
    for kind in Registry::builtin().expect("the catalog has every built-in kind").stored() {
        let descriptor = &kind.descriptor;
        let etcd_directory = kind.etcd_directory();
        let resource = Resource::new(descriptor.group, descriptor.plural, &etcd_directory, Some(descriptor.scope));
        let store_directory = kind.storage_prefix[REGISTRY.len()..].trim_end_matches('/');
        built_in.groups.extend(store_directory.split('/').next().map(Vec::from));
        built_in.by_store_directory.insert(store_directory.to_owned(), resource.clone());
        built_in.by_etcd_directory.insert(etcd_directory, resource);
    }
    built_in
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_keys_map_in_both_directions() {
        for (etcd, store) in [
            ("minions/a", "core/nodes/a"),
            ("services/specs/default/a", "core/services/default/a"),
            ("services/endpoints/default/a", "core/endpoints/default/a"),
            ("ingress/default/a", "networking.k8s.io/ingresses/default/a"),
            ("events/default/a", "core/events/default/a"),
            ("apiregistration.k8s.io/apiservices/v1.", "apiregistration.k8s.io/apiservices/v1."),
            ("example.com/pods/default/a", "example.com/pods/default/a"),
            ("networking.k8s.io/widgets/a", "networking.k8s.io/widgets/a"),
        ] {
            assert_eq!(ObjectKey::from_etcd(etcd.as_bytes()).unwrap().registry_key(), format!("/registry/{store}"));
            assert_eq!(
                ObjectKey::from_store(store.as_bytes()).unwrap().etcd_key(&"p".parse().unwrap()),
                format!("/p/{etcd}")
            );
            assert!(is_reserved(store.as_bytes()));
        }
    }

    #[test]
    fn other_paths_are_foreign() {
        for (path, reserved) in [
            ("podsecuritypolicy/a", false),
            ("pods/a", false),
            ("minions/", false),
            ("health", false),
            ("/pods/default/a", false),
            ("core/pods/default/a", true),
            ("networking.k8s.io/ingresses/default/a", true),
            ("example.com/a/b/c/d", true),
            ("kuorum/nodeports/30000", true),
        ] {
            assert!(ObjectKey::from_etcd(path.as_bytes()).is_none(), "{path}");
            assert_eq!(is_reserved(path.as_bytes()), reserved, "{path}");
        }
    }
}
