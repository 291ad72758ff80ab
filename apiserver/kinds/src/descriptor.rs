//! Resource descriptors: the static properties of a kind, as constants that form one table per group version.

use kuorum_schema::Verb;
use kuorum_schema::features::{Features, Gate, Release};
use kuorum_schema::value::Name;

use crate::hooks::Hooks;
pub use crate::metadata::Scope;

/// The kind as which a resource's objects are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageKind {
    pub group: &'static str,
    pub version: &'static str,
    pub kind: &'static str,
}

/// The verbs of a subresource that is read and written like its parent.
pub const GET_PATCH_UPDATE: &[Verb] = &[Verb::Get, Verb::Patch, Verb::Update];
/// The verbs of a streaming subresource, which opens with GET (WebSocket) or POST (SPDY).
pub const CREATE_GET: &[Verb] = &[Verb::Create, Verb::Get];
/// The verbs of an HTTP proxy: every method.
pub const PROXY_VERBS: &[Verb] = &[Verb::Create, Verb::Delete, Verb::Get, Verb::Patch, Verb::Update];

/// One subresource of a kind, as discovery lists it.
#[derive(Clone, Copy, Debug)]
pub struct Subresource {
    /// `status`, `scale`, `binding`…
    pub name: &'static str,
    /// The body's kind if it differs from the parent's, such as `("autoscaling", "v1", "Scale")`.
    pub kind: Option<(&'static str, &'static str, &'static str)>,
    pub verbs: &'static [Verb],
    /// How request handlers treat the subresource. One with its own protocol is `Connect`.
    pub role: SubresourceRole,
}

impl Subresource {
    pub const STATUS: Subresource = Subresource {
        name: "status",
        kind: None,
        verbs: GET_PATCH_UPDATE,
        role: SubresourceRole::Status,
    };
    pub const SCALE: Subresource = Subresource {
        name: "scale",
        kind: Some(("autoscaling", "v1", "Scale")),
        verbs: GET_PATCH_UPDATE,
        role: SubresourceRole::Scale,
    };
}

/// How the verb handlers treat a subresource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubresourceRole {
    /// Writes only `status` (and metadata where the kind's hooks say so).
    Status,
    /// `autoscaling/v1` Scale view of the object.
    Scale,
    /// Writes one named part of the object through the subresource hooks (finalize, approval, resize…).
    PartialUpdate,
    /// A create-only action (binding, eviction, token).
    Action,
    /// Proxied to a node or a pod (exec, attach, log, portforward, proxy).
    Connect,
}

/// The default propagation policy of a DELETE. Upstream: `DefaultGarbageCollectionPolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultDelete {
    /// The garbage collector deletes the dependents later.
    Background,
    /// The dependents are orphaned, through the `orphan` finalizer.
    Orphan,
    /// The kind does not support garbage collection, so orphaning finalizers are never added.
    Unsupported,
}

/// The condition, besides finalizers, that a deletion waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    Immediate,
    /// A grace period, which the kubelet ends.
    Graceful,
    /// Deletion of the object's contents. It stays `Terminating` until `spec.finalizers` is empty.
    AfterContents,
    /// Deletion of the CRD's custom resources.
    AfterInstances,
}

/// The component that serves a kind's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    Store,
    /// Authenticators or authorizers fill in the status of the posted object.
    Review,
    /// The posted object binds a pod to a node.
    Binding,
    /// Health endpoints are probed on every read.
    Probes,
}

/// The static description of a resource.
#[derive(Clone, Copy)]
pub struct ResourceDescriptor {
    pub group: &'static str,
    pub version: &'static str,
    pub kind: &'static str,
    /// The resource name, such as `pods`.
    pub plural: &'static str,
    /// The singular name, such as `pod`.
    pub singular: &'static str,
    /// `None` for the usual `<kind>List`.
    pub list_kind: Option<&'static str>,
    pub short_names: &'static [&'static str],
    pub categories: &'static [&'static str],
    /// The first release that has the resource in this version.
    pub since: Release,
    /// The last release that has it, if it has been removed.
    pub until: Option<Release>,
    /// The feature gate without which it is not served.
    pub gate: Option<Gate>,
    /// The names of fields that are stored although their gate is off.
    pub ungated_fields: &'static [Name],
    /// Whether a write to `/status` stores the fields of gates that are off.
    pub ungated_status: bool,
    /// How later releases changed the resource, oldest first.
    pub changes: &'static [(Release, Change)],
    pub scope: Scope,
    pub verbs: &'static [Verb],
    pub subresources: &'static [Subresource],
    /// The stored kind if it differs. HPA v1 is stored as v2, and events.k8s.io as core.
    pub storage: Option<StorageKind>,
    /// The version that kube-apiserver stores, if it differs from `storage`. It affects only `storageVersionHash`.
    pub hash_version: Option<&'static str>,
    /// The selectable fields besides `metadata.name` and `metadata.namespace`.
    pub fields: &'static [SelectableField],
    /// Whether `metadata.generation` is maintained (by `Kind::prepare_create` and `prepare_update`).
    pub generation: bool,
    /// Whether a PUT creates a missing object. Upstream: `AllowCreateOnUpdate`.
    pub create_on_update: bool,
    /// Whether a PUT may omit `resourceVersion`. Upstream: `AllowUnconditionalUpdate`.
    pub unconditional_update: bool,
    pub backend: Backend,
    /// The store deletes objects `--event-ttl` after their last write.
    pub expires: bool,
    /// Whether objects are allocated cluster IPs and node ports.
    pub allocates: bool,
    /// Whether objects are namespaces, so that the namespace segment of a URL names the object.
    pub is_namespace: bool,
    /// Objects are webhook configurations, admission policies or their bindings.
    pub configures_admission: bool,
    /// Objects are admission policies or their bindings.
    pub configures_policies: bool,
    pub deletion: Deletion,
    pub default_delete: DefaultDelete,
    /// The warning for a DELETE that relies on `default_delete`.
    pub default_delete_warning: Option<&'static str>,
    /// Whether a DELETE returns the deleted object instead of a Status. Upstream: `ReturnDeletedObject`.
    pub return_deleted_object: bool,
    /// The warning sent with every request for the kind.
    pub deprecation: Option<&'static str>,
    /// The first release that sends `deprecation`. Upstream: `IsDeprecated`.
    pub deprecated_since: Release,
    /// Builds the error message for a field selector that uses none of `fields`.
    pub unknown_field_error: fn(field: &str) -> String,
    pub hooks: Hooks,
    /// Whether upstream's tags default the spec, and validate the object also before 1.37.
    pub declarative: bool,
    /// Replaces what depends on the release or its gates in a descriptor, such as a defaulting hook or a table. It runs
    /// once, when the registry is built.
    pub adapt: Option<fn(&mut ResourceDescriptor, Features)>,
    /// Whether image volumes get defaults. It follows their feature gate.
    pub defaults_image_volumes: bool,
    /// The release that [`ResourceDescriptor::under`] has adapted the descriptor to.
    pub release: Release,
}

/// Amends a descriptor for a later release.
pub type Change = fn(&mut ResourceDescriptor);

/// A field that a field selector may name.
#[derive(Clone, Copy)]
pub struct SelectableField {
    /// The selector key, such as `spec.nodeName`.
    pub name: &'static str,
    /// Returns the field's value, or an empty string if it is unset.
    pub value: fn(&kuorum_schema::Value) -> String,
}

impl ResourceDescriptor {
    /// The common defaults: namespaced, all verbs, no generation, unconditional updates allowed.
    pub const NAMESPACED: ResourceDescriptor = ResourceDescriptor {
        group: "",
        version: "v1",
        kind: "",
        plural: "",
        singular: "",
        list_kind: None,
        short_names: &[],
        categories: &[],
        since: Release::OLDEST,
        until: None,
        gate: None,
        ungated_fields: &[],
        ungated_status: false,
        changes: &[],
        scope: Scope::Namespaced,
        verbs: Verb::ALL,
        subresources: &[],
        storage: None,
        hash_version: None,
        fields: &[],
        generation: false,
        create_on_update: false,
        unconditional_update: true,
        backend: Backend::Store,
        expires: false,
        allocates: false,
        is_namespace: false,
        configures_admission: false,
        configures_policies: false,
        deletion: Deletion::Immediate,
        default_delete: DefaultDelete::Background,
        default_delete_warning: None,
        return_deleted_object: false,
        deprecation: None,
        deprecated_since: Release::OLDEST,
        unknown_field_error: |field| format!("field label not supported: {field}"),
        hooks: Hooks::NONE,
        declarative: false,
        adapt: None,
        defaults_image_volumes: true,
        release: Release::BASELINE,
    };

    /// Like `NAMESPACED`, but cluster-scoped.
    pub const CLUSTER: ResourceDescriptor = ResourceDescriptor { scope: Scope::Cluster, ..Self::NAMESPACED };

    /// Returns this kind in an alpha or beta version that is stored as this one, shares its rules, and is in the oldest
    /// release.
    pub const fn in_version(self, version: &'static str) -> Self {
        ResourceDescriptor {
            version,
            storage: Some(self.storage_kind()),
            since: Release::OLDEST,
            ..self
        }
    }

    /// Returns the descriptor as it is in a release, with these gates.
    pub fn under(mut self, features: Features) -> Self {
        for (_, change) in self.changes.iter().filter(|(since, _)| *since <= features.release()) {
            change(&mut self);
        }

        if features.release() < self.deprecated_since {
            self.deprecation = None;
        }
        if self.version.contains("alpha") && features.has(kuorum_schema::changes::Change::LASTING_ALPHA_VERSIONS) {
            self.deprecation = self.deprecation.and_then(|warning| warning.split(", unavailable").next());
        }
        self.release = features.release();
        self.defaults_image_volumes = features.enabled(Gate::ImageVolume);
        if let Some(adapt) = self.adapt {
            adapt(&mut self, features);
        }
        self
    }

    /// Returns the `apiVersion`, such as `v1` or `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.to_owned()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// Returns the list kind, such as `PodList`.
    pub fn list_kind(&self) -> String {
        self.list_kind.map_or_else(|| format!("{}List", self.kind), str::to_owned)
    }

    /// Whether `release` has the resource in this version.
    pub fn exists_in(&self, release: Release) -> bool {
        self.since <= release && self.until.is_none_or(|until| release <= until)
    }

    /// Whether the release has the resource and its gate is on. `--runtime-config` decides whether it is then served.
    pub fn is_available(&self, features: Features) -> bool {
        self.exists_in(features.release()) && self.gate.is_none_or(|gate| features.enabled(gate))
    }

    /// Whether objects of this kind are kept in the store (reviews and bindings are not).
    pub fn is_stored(&self) -> bool {
        self.backend == Backend::Store
    }

    /// The kind of the stored form.
    pub const fn storage_kind(&self) -> StorageKind {
        match self.storage {
            Some(stored) => stored,
            None => StorageKind { group: self.group, version: self.version, kind: self.kind },
        }
    }

    pub fn subresource(&self, name: &str) -> Option<&'static Subresource> {
        self.subresources.iter().find(|s| s.name == name)
    }

    pub fn has_status(&self) -> bool {
        self.subresource("status").is_some()
    }
}

/// Marks a descriptor as deprecated from one minor release, and as removed in another. The warning begins with `$name`,
/// such as `batch/v1beta1 CronJob`, and may name a successor. With `kept`, the removal was announced and did not happen.
macro_rules! deprecated_version {
    (kept $($arguments:tt)*) => {
        $crate::descriptor::ResourceDescriptor { until: None, ..$crate::descriptor::deprecated_version!($($arguments)*) }
    };
    ($descriptor:expr, $name:literal, $since:literal, $removed:literal $(, $successor:literal)?) => {
        $crate::descriptor::ResourceDescriptor {
            until: Some(kuorum_schema::features::Release::new($removed - 1)),
            deprecated_since: kuorum_schema::features::Release::new($since),
            deprecation: Some(concat!(
                $name, " is deprecated in v1.", $since, "+, unavailable in v1.", $removed, "+" $(, "; use ", $successor)?
            )),
            ..$descriptor
        }
    };
}
pub(crate) use deprecated_version;
