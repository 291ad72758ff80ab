//! Custom resources: every front-end follows the CustomResourceDefinitions in its cache, serves the kinds that they
//! define ([`serving`]).
//!
//! Kinds are swapped in a moment after the change of a definition. So a request about a custom resource first waits until
//! this front-end serves what was acknowledged anywhere before it came: whoever saw a definition written through one
//! front-end finds it in force at every other.

mod serving;

use std::sync::Arc;

use http::StatusCode;
use kuorum_cache::Resource;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::row::Scope;
use kuorum_schema::Verb;
use tokio::time::Instant;

use crate::answer::respond;
use crate::app::App;
use crate::call::{Call, Request, Response};
use crate::objects::transaction::{Reason, Transaction};
use crate::objects::{fence, wait_loaded};
use crate::request::info::RequestInfo;
use crate::request::target::Target;
use crate::status::ApiError;

pub use serving::is_built_in;

/// Serves what the definitions define. Until the drain.
pub async fn run(app: Arc<App>) {
    app.drain.run_until_cancelled(serving::run(&app)).await;
}

/// Waits until every definition that was acknowledged before now is served by this front-end.
pub async fn catch_up(app: &App, deadline: Instant) -> Result<(), ApiError> {
    fence(app, deadline).await?;
    serve(app, app.definitions.count(), deadline).await
}

/// As [`catch_up`], for documents about all that is served: while the store has no leader, these say what was true last.
pub async fn settle(app: &App, deadline: Instant) {
    if app.store.available()
        && let Err(error) = catch_up(app, deadline).await
    {
        tracing::debug!(%error, "what is served is described as it was known last");
    }
}

/// Waits until discovery and OpenAPI can describe what is served. Before the first load they would omit every CRD.
pub async fn describable(request: &Request) -> Result<(), ApiError> {
    wait_loaded(&request.app, request.deadline).await?;
    settle(&request.app, request.deadline).await;
    Ok(())
}

/// Waits until the definitions are served as they were after so many changes.
async fn serve(app: &App, changes: u64, deadline: Instant) -> Result<(), ApiError> {
    let mut served = app.definitions.served();
    let caught_up = served.wait_for(|served| *served >= changes);
    match tokio::time::timeout_at(deadline, caught_up).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(ApiError::unavailable("the custom resources are not loaded yet".to_owned(), 1)),
    }
}

/// The kind that a request is about.
pub struct Found {
    pub kind: Option<Arc<Kind>>,
    /// The caches hold all that was acknowledged before the request came.
    pub fenced: bool,
    /// Of a custom kind that is to be written to: the version of its definition. Somebody may have acknowledged a newer one
    /// that is not known here; then the write fails, and is tried again.
    pub definition: Option<u64>,
}

impl Found {
    pub fn is_same(&self, other: &Found) -> bool {
        let same = match (&self.kind, &other.kind) {
            (Some(kind), Some(other)) => Arc::ptr_eq(kind, other),
            (kind, other) => kind.is_none() && other.is_none(),
        };
        same && self.definition == other.definition
    }
}

/// How new the definition of a custom kind must be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// As new as the objects that a read asks for; for a write, what the cache has.
    AsNeeded,
    /// As acknowledged before now.
    Fenced,
}

/// Finds the kind of a request.
pub async fn find(request: &Request, freshness: Freshness) -> Result<Found, ApiError> {
    let (app, info, query, deadline) = (&request.app, request.info(), request.query(), request.deadline);
    let find = || app.kinds.load().registry.resource(info.group, info.version, info.resource).cloned();
    let kind = find();
    if info.group.is_empty() || kind.as_ref().is_some_and(|kind| kind.custom.is_none()) {
        return Ok(Found { kind, fenced: false, definition: None });
    }
    // A read that accepts stale objects accepts a stale schema. A deletion needs no schema.
    let reads = info.verb.is_read() && query.text("resourceVersion").is_empty();
    let fenced = kind.is_none() || reads || freshness == Freshness::Fenced;
    if fenced {
        fence(app, deadline).await?;
    }
    let (_, definitions) = resource(app)?;
    let name = format!("{}.{}", info.resource, info.group);
    let definition = loop {
        // Looked up first: whatever is known of it now, is served if it is not pending.
        let definition = definitions.get("", &name).map(|definition| definition.revision());
        if !app.definitions.is_pending(&name) {
            break definition;
        }
        serve(app, app.definitions.count(), deadline).await?;
    };
    let kind = find();
    let writes = matches!(info.verb, Verb::Create | Verb::Update | Verb::Patch);
    if writes && let Some(kind) = kind.clone().filter(|kind| kind.custom.as_ref().is_some_and(|own| !own.is_compiled()))
    {
        // Making the rules of a large schema takes milliseconds: not on a thread that others wait for.
        let made = tokio::task::spawn_blocking(move || kind.schema.clone()).await;
        made.map_err(ApiError::internal)?;
    }
    Ok(Found { kind, fenced, definition: definition.filter(|_| writes) })
}

/// Makes the write of a custom resource depend on the definition that it was validated by. Fails if the cache has a newer
/// one already: the request then begins again.
pub fn guard(call: &Call<'_>, transaction: &mut Transaction) -> Result<(), ApiError> {
    let Some(revision) = call.definition else { return Ok(()) };
    let name = call.kind.qualified_resource();
    let (_, definitions) = resource(call.app)?;
    if definitions.get("", &name).is_none_or(|definition| definition.revision() != revision) {
        return Err(ApiError::unavailable(format!("{name} is being defined anew, please try again"), 1));
    }
    transaction.require(Reason::Definition, definitions.key("", &name), revision);
    Ok(())
}

/// Ends when the objects of a request's kind are shown by another schema than that of its definition now.
pub async fn changed_schema(app: Arc<App>, kind: Arc<Kind>) {
    let Some(version) = &kind.custom else { return std::future::pending().await };
    let schema = app.definitions.schema(&kind);
    let row = &kind.row;
    let now = app.kinds.load().registry.resource(row.group, row.version, row.plural).cloned();
    let same = now.and_then(|now| Some(Arc::ptr_eq(&now.custom.as_ref()?.definition, &version.definition)));
    if same == Some(true) {
        schema.cancelled_owned().await;
    }
}

/// 403 where an object would be made of a kind whose definition is being deleted: that would have to wait for it, too.
pub fn creatable(call: &Call<'_>, name: &str) -> Result<(), ApiError> {
    if call.kind.custom.as_ref().is_none_or(|version| !version.terminating) {
        return Ok(());
    }
    let why = "create not allowed while custom resource definition is terminating";
    Err(ApiError::forbidden(call.kind.row.group, call.kind.row.plural, name, why))
}

/// What a path or method that a custom kind does not have is answered with.
pub fn unrouted(kind: &Kind, info: &RequestInfo<'_>) -> Result<Response, ApiError> {
    let row = &kind.row;
    let elsewhere = (row.scope == Scope::Namespaced) == info.namespace.is_empty();
    let everywhere = row.scope == Scope::Namespaced && matches!(info.verb, Verb::List | Verb::Watch);
    let has_gap = matches!(info.target, Target::Malformed { subresource: "", .. });
    if has_gap || (elsewhere && !everywhere) {
        return Ok(respond::page_not_found());
    }
    if !info.subresource().is_empty() && row.subresource(info.subresource()).is_none() {
        return Err(ApiError::not_found(row.group, row.plural, info.name()));
    }
    let why = format!("{} is not supported on resources of kind {:?}", info.verb, kind.qualified_resource());
    Err(ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", why).about(row.group, row.plural, ""))
}

/// The cached definitions.
pub fn resource(app: &App) -> Result<(Arc<Kind>, Resource), ApiError> {
    app.resource_named("apiextensions.k8s.io", "v1", "customresourcedefinitions")
}
