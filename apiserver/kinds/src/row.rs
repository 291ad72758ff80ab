//! A row: everything about a kind that is data. Constant, so that a table of rows reads like a table.

use kuorum_schema::Verb;

use crate::hooks::Hooks;

/// Whether objects live in a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Namespaced,
    Cluster,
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
    /// The kind of its body where it is not the parent's: `("autoscaling", "v1", "Scale")`.
    pub kind: Option<(&'static str, &'static str, &'static str)>,
    pub verbs: &'static [Verb],
    /// What it does. Data for the verbs; a subresource with its own protocol is `Connect`.
    pub role: SubresourceRole,
}

impl Subresource {
    pub const STATUS: Subresource =
        Subresource { name: "status", kind: None, verbs: GET_PATCH_UPDATE, role: SubresourceRole::Status };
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
    Part,
    /// A create-only action (binding, eviction, token).
    Action,
    /// Proxied to a node or a pod (exec, attach, log, portforward, proxy).
    Connect,
}

/// What a DELETE without a propagation policy does to dependents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultDelete {
    /// The garbage collector removes them later.
    Background,
    /// They stay, without their owner (finalizer `orphan`).
    Orphan,
    /// The kind knows no garbage collection: orphaning finalizers are never added.
    Unsupported,
}

/// What a DELETE waits for, besides finalizers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    Immediate,
    /// A grace period, which the object's kubelet ends.
    Graceful,
    /// The objects inside it: it is `Terminating` until `spec.finalizers` is empty.
    AfterContents,
    /// The objects of the kind that it defines.
    AfterInstances,
}

/// What answers the requests for a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    Store,
    /// Authenticators or authorizers fill in the status of what is posted.
    Review,
    /// What is posted assigns a pod to a node.
    Binding,
    /// Health endpoints are asked on every read.
    Probes,
}

/// One built-in kind.
#[derive(Clone, Copy)]
pub struct KindRow {
    pub group: &'static str,
    pub version: &'static str,
    pub kind: &'static str,
    /// `pods`
    pub plural: &'static str,
    /// `pod`
    pub singular: &'static str,
    /// `None` for the usual `<kind>List`.
    pub list_kind: Option<&'static str>,
    pub short_names: &'static [&'static str],
    pub categories: &'static [&'static str],
    pub scope: Scope,
    pub verbs: &'static [Verb],
    pub subresources: &'static [Subresource],
    /// `group/version/kind` that is stored; `None`: this one. (HPA v1 is stored as v2, events.k8s.io as core.)
    pub storage: Option<(&'static str, &'static str, &'static str)>,
    /// The version that kube-apiserver stores, where it differs from `storage`: only `storageVersionHash` tells.
    pub hash_version: Option<&'static str>,
    /// Selectable besides metadata.name and metadata.namespace.
    pub fields: &'static [SelectableField],
    /// Whether `metadata.generation` is maintained (by `Kind::prepare_create` and `prepare_update`).
    pub generation: bool,
    /// PUT of an absent object creates it.
    pub create_on_update: bool,
    /// PUT without a resourceVersion is allowed.
    pub unconditional_update: bool,
    pub backend: Backend,
    /// The store deletes objects `--event-ttl` after their last write.
    pub expires: bool,
    /// Objects are given cluster addresses and node ports.
    pub allocates: bool,
    /// Objects are namespaces: in their paths, the segment of the scope names the object.
    pub is_namespace: bool,
    /// Objects are webhook configurations, admission policies or their bindings.
    pub configures_admission: bool,
    pub deletion: Deletion,
    pub default_delete: DefaultDelete,
    /// The `Warning:` for a DELETE that leaves dependents to `default_delete`.
    pub default_delete_warning: Option<&'static str>,
    /// DELETE answers with the object as it was, where others answer with a Status.
    pub answers_delete_whole: bool,
    /// The `Warning:` that every use of the kind brings.
    pub deprecation: Option<&'static str>,
    /// What is said of a field selector that names none of `fields`.
    pub unknown_field: fn(field: &str) -> String,
    pub hooks: Hooks,
}

/// A field that a field selector may name.
#[derive(Clone, Copy)]
pub struct SelectableField {
    /// As the selector spells it: `spec.nodeName`.
    pub name: &'static str,
    /// Reads its text from an object (empty where unset).
    pub value: fn(&serde_json::Value) -> String,
}

impl KindRow {
    /// What most rows share: namespaced, all verbs, no generation, unconditional updates allowed.
    pub const NAMESPACED: KindRow = KindRow {
        group: "",
        version: "v1",
        kind: "",
        plural: "",
        singular: "",
        list_kind: None,
        short_names: &[],
        categories: &[],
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
        deletion: Deletion::Immediate,
        default_delete: DefaultDelete::Background,
        default_delete_warning: None,
        answers_delete_whole: false,
        deprecation: None,
        unknown_field: |field| format!("field label not supported: {field}"),
        hooks: Hooks::NONE,
    };

    /// As `NAMESPACED`, cluster-scoped.
    pub const CLUSTER: KindRow = KindRow { scope: Scope::Cluster, ..Self::NAMESPACED };

    /// `"v1"`, `"apps/v1"`
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.to_owned() } else { format!("{}/{}", self.group, self.version) }
    }

    /// The kind of a list of these: `PodList`.
    pub fn list_kind(&self) -> String {
        self.list_kind.map_or_else(|| format!("{}List", self.kind), str::to_owned)
    }

    /// Whether objects of this kind are kept in the store (reviews and bindings are not).
    pub fn is_stored(&self) -> bool {
        self.backend == Backend::Store
    }

    /// `(group, version, kind)` of the stored form.
    pub fn storage_kind(&self) -> (&'static str, &'static str, &'static str) {
        self.storage.unwrap_or((self.group, self.version, self.kind))
    }

    pub fn subresource(&self, name: &str) -> Option<&'static Subresource> {
        self.subresources.iter().find(|s| s.name == name)
    }

    pub fn has_status(&self) -> bool {
        self.subresource("status").is_some()
    }
}
