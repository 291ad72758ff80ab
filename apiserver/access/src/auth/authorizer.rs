//! Builds a front-end's authorizer chain from its configuration, and feeds the RBAC index and node graph from the
//! caches.

use std::sync::{Arc, OnceLock};

use anyhow::{anyhow, bail};
use arc_swap::ArcSwap;
use kuorum_apiserver_options::AuthorizationOptions;
use kuorum_apiserver_options::{Config, ConfigError};
use kuorum_auth::authz::RuleList;
use kuorum_auth::authz::config::{self, AuthorizerState, Mode};
use kuorum_auth::authz::node::{Graph, PodReferences, Referenced, VolumeReferences};
use kuorum_auth::authz::rbac::{GROUP, Kind, Rbac};
use kuorum_cache::{Namespaces, Object, Observer, Resource};
use kuorum_platform::reloading::{Contents, ReloadError, WatchedFiles};
use kuorum_schema::Value;
use kuorum_schema::api::certificates_v1::PodCertificateRequest;
use kuorum_schema::api::resource_v1::ResourceSlice;
use kuorum_schema::api::storage_v1::VolumeAttachment;
use kuorum_schema::features::Features;
use kuorum_schema::messages::with_causes;
use kuorum_schema::request::Undecided;

use super::User;
use super::auth_metrics::{AuthorizationMetrics, record_reload};

pub use kuorum_auth::authz::{Attributes, Chain, Decision, Denial, Reason, Selector};

/// The authorization state, consulted on every request.
pub struct Authorization {
    /// Swapped when the configuration file changes.
    chain: ArcSwap<Chain>,
    /// The index of roles and bindings, also used for privilege escalation checks.
    pub rbac: Arc<Rbac>,
    /// The graph of objects that each node may access. Maintained only if the Node authorizer is enabled.
    graph: Arc<Graph>,
    /// The resources from which `rbac` and `graph` are built.
    rbac_sources: Vec<Resource>,
    /// The gates of the Node authorizer.
    features: Arc<OnceLock<Features>>,
    /// The non-webhook modes, which cannot change after startup.
    static_modes: Vec<&'static str>,
    /// Whether there is a webhook, or a configuration file that could gain one.
    pub may_call_webhook: bool,
    file: WatchedFiles,
    pub metrics: AuthorizationMetrics,
}

/// Returns the modes that a configuration reload may not add or remove.
fn static_modes(modes: &[Mode]) -> Vec<&'static str> {
    let mut names: Vec<_> = modes.iter().map(Mode::name).filter(|name| *name != "Webhook").collect();
    names.sort_unstable();
    names
}

impl Authorization {
    /// Builds the authorizers from `--authorization-mode` or `--authorization-config`.
    pub fn from_config(config: &Config) -> Result<Self, ConfigError> {
        let path = config.authorization.authorization_config.as_deref();
        let file = WatchedFiles::new("authorization configuration", path);
        let modes = config.authorization.modes(&config.authorization_mode)?;
        let shared = AuthorizerState::default();
        let chain = config::chain(&modes, &shared).map_err(ConfigError::load("authorization-mode"))?;

        let AuthorizerState { rbac, graph, features } = shared;
        Ok(Authorization {
            chain: ArcSwap::from_pointee(chain),
            rbac,
            graph,
            rbac_sources: Vec::new(),
            features,
            static_modes: static_modes(&modes),
            may_call_webhook: path.is_some() || modes.iter().any(|mode| mode.name() == "Webhook"),
            file,
            metrics: Default::default(),
        })
    }

    /// Fixes the release and the gates, once the cluster's release is known.
    pub fn set_features(&self, features: Features) {
        self.features.get_or_init(|| features);
    }

    /// Reloads the configuration file whenever it changes. An invalid file leaves the current configuration in place.
    pub async fn watch_file(&self, options: &AuthorizationOptions) {
        let apply = |contents: Contents| {
            let result = self
                .reload(options, &contents)
                .map_err(|error| ReloadError::Invalid(with_causes(&error)));
            std::future::ready(record_reload("authorization", result))
        };
        self.file.watch(apply).await;
    }

    fn reload(&self, options: &AuthorizationOptions, contents: &Contents) -> anyhow::Result<()> {
        let modes = config::parse(contents.single()?, options.authorization_policy_file.as_deref());
        let modes = modes.map_err(|errors| anyhow!(errors.join("; ")))?;
        if static_modes(&modes) != self.static_modes {
            bail!("only webhook authorizers can be added or removed without a restart");
        }

        let shared = AuthorizerState {
            rbac: self.rbac.clone(),
            graph: self.graph.clone(),
            features: self.features.clone(),
        };
        self.chain.store(Arc::new(config::chain(&modes, &shared)?));
        Ok(())
    }

    /// Runs the authorizers. Requests use `Request::authorize`, which knows when a denial is unreliable.
    pub async fn authorize(&self, attributes: &Attributes<'_>) -> Result<Decision, Undecided> {
        self.chain.load().authorize(attributes).await
    }

    /// Returns a user's rules in a namespace, from the authorizers that can list them.
    pub fn rules(&self, user: &User, namespace: &str) -> RuleList {
        self.chain.load().rules(user, namespace)
    }

    /// Subscribes to the objects that authorization depends on. `resource` looks up a resource by group and plural.
    pub fn observe(&mut self, resource: impl Fn(&str, &str) -> Option<Resource>) {
        for kind in Kind::ALL {
            if let Some(resource) = resource(GROUP, kind.plural()) {
                resource.observe(Arc::new(RbacObserver { rbac: self.rbac.clone(), kind }));
                self.rbac_sources.push(resource);
            }
        }

        if !self.static_modes.contains(&"Node") {
            return;
        }

        for (group, plural, source) in [
            ("", "pods", GraphSource::Pods),
            ("", "persistentvolumes", GraphSource::Volumes),
            ("storage.k8s.io", "volumeattachments", GraphSource::Attachments),
            ("resource.k8s.io", "resourceslices", GraphSource::Slices),
            ("certificates.k8s.io", "podcertificaterequests", GraphSource::CertificateRequests),
        ] {
            if let Some(resource) = resource(group, plural) {
                let node_field = resource.field_index("spec.nodeName");
                resource.observe(Arc::new(GraphObserver { graph: self.graph.clone(), source, node_field }));
            }
        }
    }

    /// Whether an RBAC object cannot be decrypted that could grant a permission in `namespace`, or outside of all.
    pub fn has_unreadable_source(&self, namespace: &str) -> bool {
        self.rbac_sources.iter().any(|source| {
            let granting = if source.spec().namespaced {
                Namespaces::Only(namespace)
            } else {
                Namespaces::All
            };
            source.check_all_readable(granting).is_err()
        })
    }
}

fn decode(object: &Object) -> Value {
    // Stored objects were written through this API; one that is not valid JSON grants nothing.
    object.value()
}

/// Maintains the RBAC index.
struct RbacObserver {
    rbac: Arc<Rbac>,
    kind: Kind,
}

impl Observer for RbacObserver {
    fn replaced(&self, objects: &[Arc<Object>]) {
        let fresh = RbacObserver { rbac: Arc::default(), kind: self.kind };
        objects.iter().for_each(|object| fresh.changed(None, Some(object)));
        self.rbac.replace(self.kind, &fresh.rbac);
    }

    /// These objects then grant nothing, and `Request::authorize` turns each denial into an error to retry.
    fn unloaded(&self) {
        self.replaced(&[]);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        match (before, after) {
            (_, Some(object)) => self.rbac.put(self.kind, object.namespace(), object.name(), &decode(object)),
            (Some(object), None) => self.rbac.remove(self.kind, object.namespace(), object.name()),
            (None, None) => {}
        }
    }
}

/// The resources from which the node graph is built.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GraphSource {
    Pods,
    Volumes,
    Attachments,
    Slices,
    CertificateRequests,
}

impl GraphSource {
    fn kind(self) -> Referenced {
        match self {
            GraphSource::Pods => Referenced::Pod,
            GraphSource::Volumes => Referenced::Volume,
            GraphSource::Attachments => Referenced::Attachment,
            GraphSource::Slices => Referenced::Slice,
            GraphSource::CertificateRequests => Referenced::CertificateRequest,
        }
    }
}

/// Maintains the node graph.
struct GraphObserver {
    graph: Arc<Graph>,
    source: GraphSource,
    /// For pods, the index of `spec.nodeName` among the cached fields.
    node_field: Option<usize>,
}

/// Fields of a pod that refer to other objects and can be set, changed or cleared after it was bound.
const MUTABLE_REFERENCES: [&[u8]; 3] =
    [b"\"ephemeralContainers\"", b"\"resourceClaimStatuses\"", b"\"extendedResourceClaimStatus\""];

impl GraphObserver {
    fn node_of<'o>(&self, pod: &'o Object) -> &'o str {
        self.node_field.map_or("", |index| pod.field(index))
    }

    /// Whether a bound pod's references may have changed. This avoids decoding status updates, which are most pod
    /// changes.
    fn references_may_differ(&self, before: Option<&Arc<Object>>, after: &Object) -> bool {
        let Some(before) = before else { return true };
        let has_mutable_references = |pod: &Object| {
            // This copies a Pod that shares a template, in which a field's name can span two pieces.
            let json = pod.json();
            MUTABLE_REFERENCES
                .iter()
                .any(|field| memchr::memmem::find(&json, field).is_some())
        };
        before.create_revision() != after.create_revision()
            || self.node_of(before) != self.node_of(after)
            || has_mutable_references(after)
            || has_mutable_references(before)
    }

    fn put(&self, object: &Object) {
        let value = decode(object);
        let link_to = |node| {
            self.graph
                .put_direct(self.source.kind(), object.namespace(), object.name(), node)
        };

        match self.source {
            GraphSource::Pods => {
                let references = PodReferences::from_pod(&value);
                self.graph
                    .put_pod(object.namespace(), object.name(), self.node_of(object), &references);
            }
            GraphSource::Volumes => match VolumeReferences::from_volume(&value) {
                Some(references) => self.graph.put_volume(object.name(), references),
                None => self.graph.remove_volume(object.name()),
            },
            GraphSource::Attachments => link_to(VolumeAttachment::of(&value).spec().node_name()),
            GraphSource::Slices => link_to(ResourceSlice::of(&value).spec().node_name().unwrap_or_default()),
            GraphSource::CertificateRequests => link_to(PodCertificateRequest::of(&value).spec().node_name()),
        }
    }
}

impl Observer for GraphObserver {
    fn replaced(&self, objects: &[Arc<Object>]) {
        let fresh = GraphObserver { graph: Arc::default(), ..*self };
        objects.iter().for_each(|object| fresh.changed(None, Some(object)));
        self.graph.replace(self.source.kind(), &fresh.graph);
    }

    /// As for the RBAC index.
    fn unloaded(&self) {
        self.replaced(&[]);
    }

    fn changed(&self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        match (before, after) {
            (_, Some(pod)) if self.source == GraphSource::Pods => {
                if self.node_of(pod).is_empty() {
                    // The pod is not bound, but an earlier pod with the same name may have been.
                    if before.is_some_and(|b| !self.node_of(b).is_empty()) {
                        self.graph.remove_pod(pod.namespace(), pod.name());
                    }
                } else if self.references_may_differ(before, pod) {
                    self.put(pod);
                }
            }
            (_, Some(object)) => self.put(object),
            (Some(deleted), None) => match self.source {
                GraphSource::Pods => self.graph.remove_pod(deleted.namespace(), deleted.name()),
                GraphSource::Volumes => self.graph.remove_volume(deleted.name()),
                direct => self.graph.put_direct(direct.kind(), deleted.namespace(), deleted.name(), ""),
            },
            (None, None) => {}
        }
    }
}
