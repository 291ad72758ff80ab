//! Custom resources. Every front-end observes the CRDs in its cache and serves the kinds that they define
//! ([`serving`]).
//!
//! The served kinds are swapped shortly after a CRD changes. A custom resource request therefore first waits until this
//! front-end has applied every CRD change that was acknowledged before the request arrived. A CRD written through one
//! front-end is thus in effect on all others.

mod serving;

use std::sync::Arc;

use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::request::target::Target;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::Resource;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_schema::Verb;
use kuorum_schema::features::Features;
use kuorum_schema::request::{Cause, Undecided};
use tokio::time::Instant;

use crate::app::App;
use crate::context::{Request, ResourceRequest};
use crate::loopback::Loopback;
use crate::objects::transaction::{PreconditionReason, Transaction};
use crate::objects::{fence, wait_loaded};
use crate::response::api_response::unknown_path;

pub use serving::is_built_in;

/// Keeps the served kinds in sync with the CRDs until the server drains.
pub async fn run(app: Arc<App>) {
    let serve = async {
        // The cluster's release may replace the registry, which is only safe while it has no custom kinds.
        app.wait_loaded().await;
        serving::run(&app).await;
    };
    app.drain.run_until_cancelled(serve).await;
}

/// Frees the compiled validators of the custom kinds that were not written since the previous call. A kind's next write
/// compiles them again. The kinds stay the same, so watches, discovery and requests in flight are not affected.
pub fn release_schemas(app: &App) {
    let served = app.kinds.load();
    // Each CRD has one storage version. A second visit would free what the first one has spared.
    for version in served.registry.stored().filter_map(|kind| kind.custom.as_ref()) {
        version.crd.release_idle_validators();
    }
}

/// Waits until this front-end serves every CRD change that has been acknowledged so far.
pub async fn catch_up(app: &App, deadline: Instant) -> Result<(), ApiError> {
    fence(app, deadline).await?;
    wait_until_applied(app, app.crds.count(), deadline).await
}

/// Best-effort [`catch_up`] for discovery and OpenAPI, which serve the last known state while the store has no leader.
pub async fn try_catch_up(app: &App, deadline: Instant) {
    if app.cache.available()
        && let Err(error) = catch_up(app, deadline).await
    {
        tracing::debug!(%error, "serving discovery from the last known CRDs");
    }
}

/// Waits until discovery and OpenAPI are up to date. Before the initial load they would omit every CRD.
pub async fn wait_for_discovery(request: &Request) -> Result<(), ApiError> {
    wait_loaded(request).await?;
    try_catch_up(&request.app, request.deadline).await;
    Ok(request.app.check_apis_known()?)
}

/// Finds the built-in or custom kind that a guard was told to look at. `None` means that the cluster has no such kind,
/// because whatever keeps this front-end from knowing is an error to retry.
pub async fn find_kind(
    request: &Request,
    group: &str,
    version: &str,
    kind: &str,
) -> Result<Option<Arc<Kind>>, Undecided> {
    let app = &request.app;
    let find = || app.kinds.load().registry.kind(group, version, kind).cloned();
    if let found @ Some(_) = find() {
        return Ok(found);
    }

    catch_up(app, request.deadline).await.map_err(ApiError::into_undecided)?;
    if let found @ Some(_) = find() {
        return Ok(found);
    }

    app.check_apis_known()?;
    app.check_apis_readable()?;
    Ok(None)
}

/// Waits until this front-end serves the CRDs that it has now.
pub async fn wait_until_served(app: &App) {
    let changes = app.crds.count();
    // The sender lives as long as `app`.
    let _ = app.crds.served().wait_for(|served| *served >= changes).await;
}

/// Waits until at least `changes` CRD changes have been applied.
async fn wait_until_applied(app: &App, changes: u64, deadline: Instant) -> Result<(), ApiError> {
    let mut served = app.crds.served();
    let caught_up = served.wait_for(|served| *served >= changes);
    match tokio::time::timeout_at(deadline, caught_up).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(ApiError::unavailable(Cause::Loading, "the custom resources are not loaded yet".to_owned(), 1)),
    }
}

/// The result of resolving a request's kind.
pub struct ResolvedKind {
    pub kind: Option<Arc<Kind>>,
    /// Whether the caches contain every write that was acknowledged before the request arrived.
    pub fenced: bool,
    /// For a write of a custom resource, the revision of its CRD. See [`add_crd_precondition`].
    pub crd_revision: Option<u64>,
}

impl ResolvedKind {
    /// Whether `kind` is still the one served. A new spec, new accepted names or the CRD's deletion replaces it.
    pub fn is_kind(&self, kind: Option<&Arc<Kind>>) -> bool {
        self.kind.as_ref().map(Arc::as_ptr) == kind.map(Arc::as_ptr)
    }
}

/// How fresh the CRD of a custom kind must be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// For a read, as fresh as the requested objects; for a write, the cached CRD.
    AsNeeded,
    /// Includes every change acknowledged so far.
    Fenced,
}

/// Resolves the kind of a request.
pub async fn resolve_kind(request: &Request, freshness: Freshness) -> Result<ResolvedKind, ApiError> {
    let app = &request.app;
    let info = request.info();
    let query = request.query();
    let deadline = request.deadline;
    let find = || {
        app.kinds
            .load()
            .registry
            .resource(info.group, info.version, info.resource)
            .cloned()
    };

    // The server's own requests also reach the built-in kinds that are turned off.
    let kind = find().or_else(|| {
        request.parts().extensions.get::<Loopback>()?;
        app.kinds
            .load()
            .registry
            .known_resource(info.group, info.version, info.resource)
            .cloned()
    });
    if info.group.is_empty() || kind.as_ref().is_some_and(|kind| kind.custom.is_none()) {
        return Ok(ResolvedKind { kind, fenced: false, crd_revision: None });
    }

    // A read that accepts stale objects accepts a stale schema. A deletion needs no schema.
    let reads = info.verb.is_read() && query.text("resourceVersion").is_empty();
    let fenced = kind.is_none() || reads || freshness == Freshness::Fenced;
    if fenced {
        fence(app, deadline).await?;
    }

    let (_, crds) = crd_resource(app)?;
    let name = format!("{}.{}", info.resource, info.group);
    let crd_revision = loop {
        // Read the revision first: if the CRD is not pending afterwards, that revision is being served.
        let crd_revision = crds.view()?.get("", &name).map(|crd| crd.revision());
        if !app.crds.is_pending(&name) {
            break crd_revision;
        }
        wait_until_applied(app, app.crds.count(), deadline).await?;
    };

    let kind = find();
    if kind.is_none() {
        app.check_apis_known()?;
    }

    let writes = matches!(info.verb, Verb::Create | Verb::Update | Verb::Patch);
    if writes
        && let Some(kind) = kind
            .clone()
            .filter(|kind| kind.custom.as_ref().is_some_and(|version| !version.is_compiled()))
    {
        // Compiling the rules of a large schema takes milliseconds, so it runs off the worker threads.
        let compile = move || kind.custom.iter().for_each(|version| version.compile());
        tokio::task::spawn_blocking(compile).await.map_err(ApiError::internal)?;
    }

    let crd_revision = if writes { crd_revision } else { None };
    Ok(ResolvedKind { kind, fenced, crd_revision })
}

/// Adds the precondition that the CRD still defines the kind which validated this write. Fails if the cached CRD no
/// longer does, in which case the request is retried.
pub async fn add_crd_precondition(
    request: &ResourceRequest<'_>,
    transaction: &mut Transaction,
) -> Result<(), ApiError> {
    let Some(mut revision) = request.crd_revision else { return Ok(()) };
    let name = request.kind.qualified_resource();
    let (_, crds) = crd_resource(request.app)?;
    if crds.view()?.get("", &name).is_none_or(|crd| crd.revision() != revision) {
        revision = Box::pin(equivalent_crd_revision(request)).await?;
    }

    transaction.require(PreconditionReason::Crd, crds.key("", &name), revision);
    Ok(())
}

/// Returns the revision of the cached CRD, if its changes since the request began have left the kind as it was.
async fn equivalent_crd_revision(request: &ResourceRequest<'_>) -> Result<u64, ApiError> {
    let latest = resolve_kind(request.base, Freshness::AsNeeded).await?;
    match latest.crd_revision {
        Some(revision) if latest.is_kind(Some(request.kind)) => Ok(revision),
        _ => {
            let name = request.kind.qualified_resource();
            Err(ApiError::unavailable(
                Cause::Loading,
                format!("{name} has a changed CustomResourceDefinition, please try again"),
                1,
            ))
        }
    }
}

/// Whether `kind` is custom, and its CRD has since got another schema or was deleted.
pub fn is_outdated(app: &App, kind: &Kind) -> bool {
    let Some(version) = &kind.custom else { return false };
    let descriptor = &kind.descriptor;
    let served = app.kinds.load();
    let current = served
        .registry
        .resource(descriptor.group, descriptor.version, descriptor.plural);
    current
        .and_then(|current| current.custom.as_ref())
        .is_none_or(|current| !Arc::ptr_eq(&current.crd, &version.crd))
}

/// Rejects a create with 403 while the CRD is terminating, since the new object would delay its deletion.
pub fn check_not_terminating(request: &ResourceRequest<'_>, name: &str) -> Result<(), ApiError> {
    if request.kind.custom.as_ref().is_none_or(|version| !version.terminating) {
        return Ok(());
    }
    let message = "create not allowed while custom resource definition is terminating";
    Err(ApiError::forbidden(request.kind.descriptor.group, request.kind.descriptor.plural, name, message)
        .caused_by(Cause::Ordinary("clients create objects of a terminating CRD")))
}

/// Responds to a path or method that a custom kind does not support.
pub fn respond_unsupported(kind: &Kind, info: &RequestInfo<'_>, features: Features) -> Result<Response, ApiError> {
    let descriptor = &kind.descriptor;
    let wrong_scope = (descriptor.scope == Scope::Namespaced) == info.namespace.is_empty();
    let all_namespaces = descriptor.scope == Scope::Namespaced && matches!(info.verb, Verb::List | Verb::Watch);
    let has_gap = matches!(info.target, Target::Malformed { subresource: "", .. });
    if has_gap || (wrong_scope && !all_namespaces) {
        return unknown_path(features);
    }
    if !info.subresource().is_empty() && descriptor.subresource(info.subresource()).is_none() {
        return Err(ApiError::not_found(descriptor.group, descriptor.plural, info.name()));
    }

    let message = format!("{} is not supported on resources of kind {:?}", info.verb, kind.qualified_resource());
    Err(ApiError::not_supported(message).with_object(descriptor.group, descriptor.plural, ""))
}

/// Returns the CRD kind and its cache.
pub fn crd_resource(app: &App) -> Result<(Arc<Kind>, Resource), ApiError> {
    app.resource_named("apiextensions.k8s.io", "v1", "customresourcedefinitions")
}
