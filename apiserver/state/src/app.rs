//! The server state that all requests share.

pub mod background;
pub mod caching;
pub mod charges;
pub mod classes;
pub mod crds;
pub mod diagnostics;
pub mod disruption_budgets;
pub mod epoch_key;
pub mod extensions;
pub mod health;
pub mod identity_leases;
pub mod key_locks;
mod loading;
pub mod missing_keys;
pub mod node_clients;
pub mod release;
pub mod work_queues;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use kuorum_apiserver_access::auth::authorizer::Authorization;
use kuorum_apiserver_access::auth::{Authenticator, ClientConnection};
use kuorum_apiserver_access::tls::expiry::Expiries;
use kuorum_apiserver_access::tls::load_proxy_identity;
use kuorum_apiserver_http::body::delivery::Deliveries;
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_options::ranges::ServiceRanges;
use kuorum_apiserver_options::{Config, ConfigError};
use kuorum_apiserver_overload::Overload;
use kuorum_apiserver_overload::cpu_isolation::Executor;
use kuorum_apiserver_telemetry::monitoring::MetricsFilter;
use kuorum_apiserver_telemetry::traces::Tracer;
use kuorum_audit::Auditor;
use kuorum_cache::{Cache, Field, Resource, ResourceSpec};
use kuorum_discovery::Documents;
use kuorum_encryption::Encryption;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::{Registry, UnknownKind};
use kuorum_platform::reloading::Reloading;
use kuorum_schema::features::{Features, Release};
use tokio::sync::SetOnce;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::app::charges::ChargeQueues;
use crate::app::key_locks::KeyLocks;
use crate::index::{Index, controller_uid};
use classes::{ANNOTATION_MARKER, Classes, Defaults, PRIORITY_MARKER, extended_resource_name};
use crds::CrdTracker;
use diagnostics::Diagnostics;
use disruption_budgets::DisruptionBudgets;
use extensions::Extensions;
use identity_leases::IdentityLeases;
use node_clients::NodeClients;
use work_queues::WorkQueues;

/// The label that links an EndpointSlice to its Service.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// The server's handler chain: layers and routes. It is injected into [`App`] so that connections, controllers and
/// plugins can send requests without depending on the handlers.
pub trait HandlerChain: Send + Sync {
    fn handle(
        &self,
        app: Arc<App>,
        connection: Arc<ClientConnection>,
        request: http::Request<Payload>,
    ) -> BoxFuture<'_, http::Response<Body>>;
}

/// The process-wide server state.
pub struct App {
    pub config: Config,
    /// The store client and cache: transactions, fences, snapshots and watches.
    pub cache: Cache,
    /// The served kinds and their discovery documents, swapped atomically.
    pub kinds: ArcSwap<ServedKinds>,
    /// Tracks which CRD changes have been applied to `kinds`.
    pub crds: Arc<CrdTracker>,
    pub extensions: Arc<Extensions>,
    pub identity_leases: Arc<IdentityLeases>,
    pub classes: Classes,
    pub disruption_budgets: DisruptionBudgets,
    /// By the name of their Service.
    pub endpoint_slices: Index,
    /// By the UID of their controller.
    pub resource_claims: Arc<Index>,
    pub node_clients: NodeClients,
    /// Stays loaded, because the clients of extension API servers are built on worker threads, which must not block.
    _proxy_identity: Option<Reloading<kuorum_certificates::Identity>>,
    /// Responses that are waiting for their clients to read them.
    pub deliveries: Deliveries,
    /// Queues concurrent writers of the same object.
    pub key_locks: KeyLocks,
    /// Batches the writes that charge the same quotas or disruption budgets.
    pub charges: Arc<ChargeQueues>,
    pub authenticator: Authenticator,
    /// When this front-end's own certificates expire.
    pub expiries: Expiries,
    pub work_queues: WorkQueues,
    pub diagnostics: Diagnostics,

    pub authorization: Authorization,
    pub overload: Overload,
    pub executor: Arc<Executor>,

    pub service_ranges: ServiceRanges,
    handler_chain: Box<dyn HandlerChain>,
    /// Set once the cluster's release is known.
    features: SetOnce<Features>,
    /// `None` if tracing is disabled.
    pub tracer: Option<Tracer>,
    pub metrics_filter: MetricsFilter,
    /// Unset if auditing is disabled.
    pub auditor: OnceLock<Arc<Auditor>>,
    /// Unset if encryption at rest is disabled.
    pub encryption: OnceLock<Arc<Encryption>>,
    /// The `host:port` at which clients reach this server, for discovery documents.
    pub external_address: String,
    started: Instant,
    /// Whether bootstrapping has finished.
    pub bootstrapped: AtomicBool,
    /// Set at the shutdown signal, after which `/readyz` fails unless the port is shared.
    pub stopping: AtomicBool,
    /// Whether another process listened on the port at the start or, once stopping, at the shutdown signal. The address
    /// then stays in service when this one stops.
    pub shares_port: AtomicBool,
    /// Cancelled at the shutdown signal.
    pub shutdown: CancellationToken,
    /// Cancelled when no connection takes requests any more: background tasks and the remaining streams end.
    pub drain: CancellationToken,
}

/// An error from [`App::new`].
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A descriptor names a kind that is missing from the catalog, which is a bug.
    #[error(transparent)]
    UnknownKind(#[from] UnknownKind),
    /// This is a bug too.
    #[error("the built-in resource {0} has no descriptor")]
    MissingResource(&'static str),
}

/// The served kinds and the documents derived from them.
pub struct ServedKinds {
    pub registry: Registry,
    pub documents: Documents,
}

impl ServedKinds {
    fn built_in(config: &Config, release: Release) -> Result<Self, AppError> {
        let apis = config.apis()?;
        let features = config.features(release);
        let registry = apis.registry(features)?;
        Ok(ServedKinds { documents: Documents::new(&registry, None), registry })
    }
}

impl App {
    /// Registers the built-in kinds with the store's cache. Call before [`Cache::start`], and run [`release::run`]
    /// after it.
    ///
    /// Kinds that are turned off are cached too. One load then serves any release, and what is stored stays in force
    /// for authorizers and admission plugins.
    pub fn new(
        config: Config,
        cache: Cache,
        authenticator: Authenticator,
        external_address: String,
        handler_chain: Box<dyn HandlerChain>,
    ) -> Result<Arc<Self>, AppError> {
        let kinds = ServedKinds::built_in(&config, config.emulated_version.unwrap_or(Release::LATEST))?;
        let registry = &kinds.registry;
        cache.defer(loading::DEFERRED);
        cache.register(release::resource_spec());
        for kind in registry.all_built_in_stored() {
            caching::register(&cache, &config, kind).encode_eagerly(&kind.schema);
        }

        let mut authorization = Authorization::from_config(&config)?;
        authorization.observe(|group, plural| {
            let mut kinds = registry.all_built_in_stored();
            let kind = kinds.find(|kind| kind.descriptor.group == group && kind.descriptor.plural == plural)?;
            cache.resource(&kind.storage_prefix)
        });

        let crds = registry.known_resource("apiextensions.k8s.io", "v1", "customresourcedefinitions");
        let crds = crds.map(|kind| CrdTracker::observe(&cache.register(resource_spec(kind))));
        let extensions = Arc::<Extensions>::default();

        // A copy of a cluster cannot reach extension API servers, and clients fail on groups that are unavailable.
        let api_services = registry.known_resource("apiregistration.k8s.io", "v1", "apiservices");
        if !config.is_read_only()
            && let Some(kind) = api_services
        {
            cache.register(resource_spec(kind)).observe(extensions.clone());
        }

        let identity_leases = Arc::<IdentityLeases>::default();
        if let Some(kind) = registry.known_resource("coordination.k8s.io", "v1", "leases") {
            cache.register(resource_spec(kind)).observe(identity_leases.clone());
        }

        let built_in = |group, plural| {
            let kind = registry
                .known_resource(group, "v1", plural)
                .ok_or(AppError::MissingResource(plural))?;
            Ok::<_, AppError>(cache.register(resource_spec(kind)))
        };
        let classes = Classes {
            priority: Defaults::new(built_in("scheduling.k8s.io", "priorityclasses")?, PRIORITY_MARKER),
            storage: Defaults::new(built_in("storage.k8s.io", "storageclasses")?, ANNOTATION_MARKER),
            ingress: Defaults::new(built_in("networking.k8s.io", "ingressclasses")?, ANNOTATION_MARKER),
            devices: Arc::new(Index::new(built_in("resource.k8s.io", "deviceclasses")?, extended_resource_name)),
        };
        let disruption_budgets = DisruptionBudgets::new(built_in("policy", "poddisruptionbudgets")?);
        let endpoint_slices = Index::new(built_in("discovery.k8s.io", "endpointslices")?, |slice| {
            slice.labels().get(SERVICE_NAME).map(str::to_owned)
        });
        let resource_claims = Index::new(built_in("resource.k8s.io", "resourceclaims")?, controller_uid);

        let cores = kuorum_platform::cores::count();
        Ok(Arc::new(App {
            service_ranges: ServiceRanges::from_config(&config)?,

            authorization,
            overload: Overload::new(&config, cores),
            executor: Arc::new(Executor::new(cores)),

            kinds: ArcSwap::from_pointee(kinds),
            crds: crds.unwrap_or_default(),
            handler_chain,
            features: SetOnce::new(),
            extensions,
            identity_leases,
            classes,
            disruption_budgets,
            endpoint_slices,
            resource_claims: Arc::new(resource_claims),
            node_clients: NodeClients::new(&config.backends)?,
            _proxy_identity: load_proxy_identity(&config.backends)?,
            deliveries: Deliveries::default(),
            key_locks: KeyLocks::default(),
            charges: Arc::default(),
            tracer: Tracer::from_config(&config, &external_address)?,
            metrics_filter: MetricsFilter::new(&config.metrics)?,
            auditor: OnceLock::new(),
            encryption: OnceLock::new(),
            authenticator,
            expiries: Expiries::default(),
            work_queues: WorkQueues::default(),
            diagnostics: Diagnostics::default(),

            external_address,
            started: Instant::now(),
            bootstrapped: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            shares_port: AtomicBool::new(false),
            shutdown: CancellationToken::new(),
            drain: CancellationToken::new(),
            cache,
            config,
        }))
    }

    /// Returns the release that this front-end serves, and its gates. They are fixed once [`App::is_loaded`]. Before
    /// that, the release is that of `--emulated-version`, or the latest.
    pub fn features(&self) -> Features {
        self.features
            .get()
            .copied()
            .unwrap_or_else(|| self.kinds.load().registry.features())
    }

    /// Fixes the release, and logs the settings that have no effect under it.
    fn serve_release(&self, release: Release) -> Result<(), AppError> {
        if release != self.features().release() {
            self.kinds.store(Arc::new(ServedKinds::built_in(&self.config, release)?));
        }

        let features = self.features();
        for warning in self.config.warnings(features) {
            tracing::warn!("{warning}");
        }

        tracing::info!(%release, "serving Kubernetes");
        self.authorization.set_features(features);
        if let Some(auditor) = self.auditor.get() {
            auditor.set_retention(self.config.audit.retention(release));
        }
        // Only `release::run` calls this, and only while the value is unset.
        let _ = self.features.set(features);
        Ok(())
    }

    /// Whether clients can reach the resource in any version.
    pub fn serves(&self, group: &str, plural: &str) -> bool {
        self.served_kind(group, plural).is_some()
    }

    /// Returns the most stable version in which a built-in resource is served.
    pub fn served_kind(&self, group: &str, plural: &str) -> Option<Arc<Kind>> {
        let served = self.kinds.load();
        let kinds = served.registry.group(group)?.kinds();
        kinds.iter().find(|kind| kind.descriptor.plural == plural).cloned()
    }

    /// Handles one request. Errors are returned as responses.
    pub fn handle<'a>(
        self: &'a Arc<Self>,
        connection: Arc<ClientConnection>,
        request: http::Request<Payload>,
    ) -> BoxFuture<'a, http::Response<Body>> {
        self.handler_chain.handle(self.clone(), connection, request)
    }

    /// Returns the cache of a kind, whether it is loaded or not. Some resources may not be cached: see [`caching`].
    pub fn resource(&self, kind: &Kind) -> Result<Resource, ApiError> {
        self.cache
            .resource(&kind.storage_prefix)
            .ok_or_else(|| ApiError::internal(format!("{} is not stored", kind.qualified_resource())))
    }

    /// Like [`App::resource`], for a built-in kind, also one that is turned off.
    pub fn resource_named(&self, group: &str, version: &str, plural: &str) -> Result<(Arc<Kind>, Resource), ApiError> {
        let served = self.kinds.load();
        let kind = served
            .registry
            .known_resource(group, version, plural)
            .ok_or_else(|| ApiError::internal(format!("{plural}.{group} is unknown")))?;
        Ok((kind.clone(), self.resource(kind)?))
    }

    /// Whether requests get 429 during the drain. With a successor on the port, there is no reason to reject any.
    pub fn rejects_while_draining(&self) -> bool {
        self.config.serving.shutdown_send_retry_after && !self.shares_port.load(Ordering::Acquire)
    }
}

/// Describes a kind to the cache.
pub fn resource_spec(kind: &Arc<Kind>) -> ResourceSpec {
    let field = |f: &kuorum_kinds::descriptor::SelectableField| Field::new(f.name, f.value);
    // Fields that defaulting or conversion may change on read are not indexed; they are evaluated when a selector uses
    // them.
    let custom = kind
        .crd_selectable_fields()
        .iter()
        .filter(|field| field.as_stored && kind.conversion_webhook().is_none())
        .map(|field| {
            let field = field.clone();
            Field::new(field.name.clone(), move |object| field.value(object))
        });

    ResourceSpec {
        prefix: kind.storage_prefix.clone(),
        namespaced: kind.descriptor.scope == Scope::Namespaced,
        fields: kind.descriptor.fields.iter().map(field).chain(custom).collect(),
    }
}
