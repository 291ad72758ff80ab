//! The set of served kinds, indexed by group, version and resource.
//!
//! A registry is immutable. When a CRD changes, a new registry is built and swapped in. Unchanged groups are shared, so
//! the cost is proportional to the change, and data derived from a group can be checked for staleness. Lookups borrow
//! their keys and do not allocate.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashSet};
use std::convert::identity;
use std::sync::Arc;

use kuorum_schema::catalog;
use kuorum_schema::features::Features;

use crate::builtin::GROUP_VERSIONS;
use crate::custom::{GROUP_PRIORITY, VERSION_PRIORITY, compare_versions};
use crate::descriptor::ResourceDescriptor;
use crate::kind::Kind;

/// A descriptor whose kind has no schema in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the catalog has no type for {0}/{1} {2}")]
pub struct UnknownKind(pub &'static str, pub &'static str, pub &'static str);

/// One API group, as `/apis` lists it, with its kinds.
pub struct Group {
    /// Empty for the core group.
    pub name: String,
    /// `groupPriorityMinimum`. Higher values come first.
    pub priority: i32,
    /// The preferred version first.
    pub versions: Vec<GroupVersion>,
    /// Whether the group has only custom kinds.
    pub custom: bool,
    /// The served kinds, sorted by plural within each version.
    kinds: Vec<Arc<Kind>>,
    /// Positions in `kinds`, ordered by (version, plural).
    by_resource: Vec<u32>,
    /// Positions in `kinds`, ordered by (version, kind).
    by_kind: Vec<u32>,
    /// Custom kinds of versions that are not served.
    unserved: Vec<Arc<Kind>>,
}

/// One version of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupVersion {
    pub version: String,
    /// The `apiVersion`, such as `v1` or `apps/v1`.
    pub api_version: String,
    /// `versionPriority`. Higher values come first.
    pub priority: i32,
}

/// An immutable set of kinds with its indexes.
pub struct Registry {
    /// In discovery order: groups with built-in kinds, then the others by name.
    groups: Vec<Arc<Group>>,
    /// Positions in `groups`, ordered by name.
    by_name: Vec<u32>,
    built_in: Arc<BuiltIn>,
}

/// The part of a registry that no CRD changes.
struct BuiltIn {
    features: Features,
    /// The kinds that the release, a feature gate or `--runtime-config` turns off.
    disabled: Vec<Arc<Kind>>,
    /// Those of `disabled` in which the objects of a served version are stored.
    storage_only: Vec<Arc<Kind>>,
}

impl Registry {
    /// Builds the registry of the built-in kinds of all releases and versions, for tools that read any cluster's data.
    /// Their defaults are those of the oldest release, so they add no field that a cluster's release has turned off.
    ///
    /// # Errors
    ///
    /// Fails if the catalog lacks a descriptor's kind, which is a build defect.
    pub fn builtin() -> Result<Self, UnknownKind> {
        Self::build(Features::default(), &|_| true, &identity)
    }

    /// Builds the registry that serves the built-in kinds which are available under `features`, and `enabled`.
    ///
    /// # Errors
    ///
    /// As [`Registry::builtin`].
    pub fn serving(features: Features, enabled: &dyn Fn(&ResourceDescriptor) -> bool) -> Result<Self, UnknownKind> {
        Self::build(features, &|descriptor| descriptor.is_available(features) && enabled(descriptor), &identity)
    }

    /// Builds the registry that serves exactly the built-in kinds that `is_served` selects, shaped by `features`.
    /// `restrict` has the last word on each descriptor.
    ///
    /// # Errors
    ///
    /// As [`Registry::builtin`].
    pub fn build(
        features: Features,
        is_served: &dyn Fn(&ResourceDescriptor) -> bool,
        restrict: &dyn Fn(ResourceDescriptor) -> ResourceDescriptor,
    ) -> Result<Self, UnknownKind> {
        let mut groups = Vec::<Group>::new();
        let mut disabled = Vec::new();
        for gv in GROUP_VERSIONS {
            let mut served = Vec::new();
            for descriptor in gv.kinds {
                let ResourceDescriptor { group, version, kind, .. } = *descriptor;
                let schema = catalog().kind_in(features.release(), group, version, kind);
                let schema = schema.ok_or(UnknownKind(group, version, kind))?;
                let kinds = if is_served(descriptor) { &mut served } else { &mut disabled };
                kinds.push(Arc::new(Kind::new(restrict(descriptor.under(features)), schema)));
            }

            if served.is_empty() {
                continue;
            }

            if groups.last().is_none_or(|last| last.name != gv.group) {
                groups.push(Group::new(gv.group, gv.group_priority, false));
            }

            if let Some(group) = groups.last_mut() {
                group.versions.push(GroupVersion {
                    version: gv.version.to_owned(),
                    api_version: api_version(gv.group, gv.version),
                    priority: gv.version_priority,
                });
                group.kinds.append(&mut served);
            }
        }

        let backs_served_version = |stored: &&Arc<Kind>| {
            let mut served = groups.iter().flat_map(|group| &group.kinds);
            is_storage_version(stored) && served.any(|kind| kind.storage_prefix == stored.storage_prefix)
        };
        let storage_only = disabled.iter().filter(backs_served_version).cloned().collect();
        let groups = groups.into_iter().map(|group| Arc::new(group.indexed())).collect();
        Ok(Self::from_groups(groups, Arc::new(BuiltIn { features, disabled, storage_only })))
    }

    /// `groups` must be in discovery order.
    fn from_groups(groups: Vec<Arc<Group>>, built_in: Arc<BuiltIn>) -> Self {
        let mut by_name: Vec<u32> = (0..groups.len() as u32).collect();
        by_name.sort_by(|&a, &b| groups[a as usize].name.cmp(&groups[b as usize].name));
        Registry { groups, by_name, built_in }
    }

    /// The release and the gates that shaped the built-in kinds.
    pub fn features(&self) -> Features {
        self.built_in.features
    }

    /// Returns a registry in which the custom kinds of each group in `changed` are replaced.
    pub fn with_custom(&self, mut changed: BTreeMap<&str, Vec<Arc<Kind>>>) -> Self {
        let mut groups = Vec::with_capacity(self.groups.len() + changed.len());
        for group in &self.groups {
            match changed.remove(group.name.as_str()) {
                None => groups.push(group.clone()),
                Some(kinds) => groups.extend(group.with_custom(kinds).map(Arc::new)),
            }
        }

        let new = |(name, kinds)| Group::new(name, GROUP_PRIORITY, true).with_custom(kinds).map(Arc::new);
        groups.extend(changed.into_iter().filter_map(new));
        let custom = groups.iter().position(|group| group.custom).unwrap_or(groups.len());
        groups[custom..].sort_by(|a, b| a.name.cmp(&b.name));
        Self::from_groups(groups, self.built_in.clone())
    }

    /// The kind of `/apis/<group>/<version>/<plural>` (group `""`: `/api`).
    pub fn resource(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<Kind>> {
        let group = self.group(group)?;
        group.find(&group.by_resource, resource_key, (version, plural))
    }

    /// The kind of an object's `apiVersion` and `kind`.
    pub fn kind(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<Kind>> {
        let group = self.group(group)?;
        group.find(&group.by_kind, kind_key, (version, kind))
    }

    /// The built-in kinds that are turned off.
    pub fn disabled(&self) -> &[Arc<Kind>] {
        &self.built_in.disabled
    }

    /// As [`Registry::resource`], but also finds a built-in kind that is turned off.
    pub fn known_resource(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<Kind>> {
        self.resource(group, version, plural)
            .or_else(|| self.find_disabled(group, resource_key, (version, plural)))
    }

    /// As [`Registry::kind`], but also finds a built-in kind that is turned off.
    pub fn known_kind(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<Kind>> {
        self.kind(group, version, kind)
            .or_else(|| self.find_disabled(group, kind_key, (version, kind)))
    }

    fn find_disabled(&self, group: &str, key: fn(&Kind) -> (&str, &str), target: (&str, &str)) -> Option<&Arc<Kind>> {
        self.disabled()
            .iter()
            .find(|kind| kind.descriptor.group == group && key(kind) == target)
    }

    /// The storage version of every built-in resource, whether it is served or not.
    pub fn all_built_in_stored(&self) -> impl Iterator<Item = &Arc<Kind>> {
        self.iter()
            .chain(self.disabled())
            .filter(|kind| kind.custom.is_none() && is_storage_version(kind))
    }

    /// Every served kind, groups in discovery order, kinds of a version by plural.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Kind>> {
        self.groups.iter().flat_map(|group| group.kinds())
    }

    /// The kinds of one group version, by plural.
    pub fn version_kinds<'a>(&'a self, group: &str, version: &'a str) -> impl Iterator<Item = &'a Arc<Kind>> {
        self.group(group)
            .into_iter()
            .flat_map(move |group| group.version_kinds(version))
    }

    /// The kinds that are read from and written to the store, one for each storage prefix (the stored version's).
    /// A built-in resource is left out if all of its versions are turned off.
    pub fn stored(&self) -> impl Iterator<Item = &Arc<Kind>> {
        let all = self.groups.iter().flat_map(|group| group.kinds.iter().chain(&group.unserved));
        all.filter(|kind| is_storage_version(kind)).chain(&self.built_in.storage_only)
    }

    /// Returns the kind of the storage version of `kind`, which may be `kind` itself.
    pub fn storage_of<'a>(&'a self, kind: &'a Arc<Kind>) -> &'a Arc<Kind> {
        match (&kind.custom, kind.descriptor.storage) {
            (Some(version), _) => version.stored.as_ref().unwrap_or(kind),
            (None, None) => kind,
            (None, Some(stored)) => self.known_kind(stored.group, stored.version, stored.kind).unwrap_or(kind),
        }
    }

    /// All groups, the core group (`""`) first, in discovery order.
    pub fn groups(&self) -> &[Arc<Group>] {
        &self.groups
    }

    pub fn group(&self, name: &str) -> Option<&Arc<Group>> {
        self.groups.get(self.position(name)?)
    }

    /// The position of a group in [`Registry::groups`].
    pub fn position(&self, name: &str) -> Option<usize> {
        let found = self
            .by_name
            .binary_search_by(|&index| compare_names(&self.groups[index as usize].name, name));
        Some(self.by_name[found.ok()?] as usize)
    }
}

impl Group {
    fn new(name: &str, priority: i32, custom: bool) -> Self {
        Group {
            name: name.to_owned(),
            priority,
            versions: Vec::new(),
            custom,
            kinds: Vec::new(),
            by_resource: Vec::new(),
            by_kind: Vec::new(),
            unserved: Vec::new(),
        }
    }

    fn indexed(mut self) -> Self {
        let order = |key: fn(&Kind) -> (&str, &str)| {
            let mut index: Vec<u32> = (0..self.kinds.len() as u32).collect();
            index.sort_by(|&a, &b| key(&self.kinds[a as usize]).cmp(&key(&self.kinds[b as usize])));
            index
        };
        self.by_resource = order(resource_key);
        self.by_kind = order(kind_key);
        self
    }

    /// Returns the group with its custom kinds replaced, or `None` if it would be empty.
    fn with_custom(&self, custom: Vec<Arc<Kind>>) -> Option<Self> {
        let mut group = Group::new(&self.name, self.priority, self.custom);
        group.kinds = self.kinds.iter().filter(|kind| kind.custom.is_none()).cloned().collect();
        let has_version = |kinds: &[Arc<Kind>], name: &str| kinds.iter().any(|kind| kind.descriptor.version == name);
        group.versions = self
            .versions
            .iter()
            .filter(|v| has_version(&group.kinds, &v.version))
            .cloned()
            .collect();
        let (mut served, unserved): (Vec<_>, Vec<_>) = custom.into_iter().partition(|kind| kind.is_served());
        served.sort_by(|a, b| resource_key(a).cmp(&resource_key(b)));

        let mut seen_versions: HashSet<String> = group.versions.iter().map(|version| version.version.clone()).collect();
        for kind in &served {
            if seen_versions.insert(kind.descriptor.version.to_owned()) {
                group.versions.push(GroupVersion {
                    version: kind.descriptor.version.to_owned(),
                    api_version: kind.api_version.clone(),
                    priority: VERSION_PRIORITY,
                });
            }
        }

        // Sort by descending priority, then by version stability.
        let order = |a: &GroupVersion, b: &GroupVersion| {
            b.priority
                .cmp(&a.priority)
                .then_with(|| compare_versions(&a.version, &b.version))
        };
        if !served.is_empty() {
            group.versions.sort_by(order);
        }

        group.kinds.append(&mut served);
        group.unserved = unserved;
        (!group.kinds.is_empty() || !group.unserved.is_empty()).then(|| group.indexed())
    }

    /// Returns the served kinds, sorted by plural within each version.
    pub fn kinds(&self) -> &[Arc<Kind>] {
        &self.kinds
    }

    /// Custom kinds of versions that are not served. Objects, field managers and webhooks may still use them.
    pub fn unserved(&self) -> &[Arc<Kind>] {
        &self.unserved
    }

    /// The kinds of one version, by plural.
    pub fn version_kinds<'a>(&'a self, version: &'a str) -> impl Iterator<Item = &'a Arc<Kind>> {
        self.kinds.iter().filter(move |kind| kind.descriptor.version == version)
    }

    /// If two kinds have the same key, the first is returned.
    fn find(&self, index: &[u32], key: fn(&Kind) -> (&str, &str), target: (&str, &str)) -> Option<&Arc<Kind>> {
        let compare = |(version, name)| compare_names(version, target.0).then_with(|| compare_names(name, target.1));
        let position = index.partition_point(|&i| compare(key(&self.kinds[i as usize])).is_lt());
        let kind = &self.kinds[*index.get(position)? as usize];
        (key(kind) == target).then_some(kind)
    }
}

/// Equals `a.cmp(b)`. Every request looks up several names, which are too short to be worth calls of `memcmp`.
fn compare_names(a: &str, b: &str) -> Ordering {
    a.bytes().cmp(b.bytes())
}

fn is_storage_version(kind: &Kind) -> bool {
    kind.descriptor.is_stored() && kind.descriptor.storage.is_none()
}

fn api_version(group: &str, version: &str) -> String {
    if group.is_empty() {
        version.to_owned()
    } else {
        format!("{group}/{version}")
    }
}

fn resource_key(kind: &Kind) -> (&str, &str) {
    (kind.descriptor.version, kind.descriptor.plural)
}

fn kind_key(kind: &Kind) -> (&str, &str) {
    (kind.descriptor.version, kind.descriptor.kind)
}
