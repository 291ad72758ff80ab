//! Requests about objects: finds the kind and the verb, or the 404, 405 and 406 of a request that has none.

mod route;

use std::sync::Arc;

use axum::extract::State;
use http::{Method, StatusCode};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::row::{Backend, Subresource};
use kuorum_schema::Verb;

use crate::admission::Chain;
use crate::answer::{Answer, respond, websocket};
use crate::app::App;
use crate::body::Payload;
use crate::call::{Call, Request, Response};
use crate::custom::{self, Freshness};
use crate::objects::wait_loaded;
use crate::request::info::{RequestInfo, verb_on_object};
use crate::request::negotiate::{Accept, Offer, Views};
use crate::request::target::Target;
use crate::status::ApiError;
use crate::verbs;
use route::Route;

/// How often a write begins again because its custom kind was defined anew.
const ATTEMPTS_MAX: usize = 8;

pub async fn serve(
    State(admission): State<Arc<Chain>>,
    request: Request,
    payload: Payload,
) -> Result<Answer, ApiError> {
    if !request.info().is_resource() {
        return Ok(Answer(respond::page_not_found()));
    }
    wait_loaded(&request.app, request.deadline).await?;
    let found = custom::find(&request, Freshness::AsNeeded).await?;
    let response = match found.definition {
        None => of_kind(&request, &admission, &found, payload).await?,
        Some(_) => Box::pin(write_as_defined(&request, &admission, found, payload)).await?,
    };
    Ok(Answer(response))
}

/// Writes a custom resource by the definition that is known here. To ask for a newer one first would cost each write a
/// fence: the transaction compares the definition's version instead, and only a refusal is looked at again.
async fn write_as_defined(
    request: &Request,
    admission: &Chain,
    mut found: custom::Found,
    payload: Payload,
) -> Result<Response, ApiError> {
    let body = payload.read().await?;
    let mut attempts = 1;
    loop {
        let error = match of_kind(request, admission, &found, body.clone().into()).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        let now = custom::find(request, Freshness::Fenced).await?;
        if now.is_same(&found) || attempts == ATTEMPTS_MAX {
            return Err(error);
        }
        // The warnings of the older definition are void.
        request.warnings.take();
        found = now;
        attempts += 1;
    }
}

async fn of_kind(
    request: &Request,
    admission: &Chain,
    found: &custom::Found,
    payload: Payload,
) -> Result<Response, ApiError> {
    let (app, info) = (&request.app, request.info());
    let Some(kind) = &found.kind else { return unknown_kind(app, info) };
    if info.verb == Verb::Proxy {
        return Err(ApiError::no_such_path());
    }
    let route = match Route::of(&kind.row, info) {
        Some(route) if route.serves(&kind.row, &request.parts().method, info) => route,
        route => return unserved(request, kind, route),
    };
    warn_of_deprecation(request, kind);
    if route.connects() {
        return Box::pin(verbs::connect::respond(request, admission, kind, payload)).await;
    }
    let offer = Offer { views: route.views(kind), cbor: app.features.cbor };
    let accept = negotiate(request, route, offer)?;
    check_name(info.name())?;
    let call = &Call { offer, accept, fenced: found.fenced, definition: found.definition, ..Call::new(request, kind) };
    // Boxed, all but the smallest: a future is as large as its largest branch.
    match (route, info.verb) {
        (Route::Subresource(subresource), verb) => {
            Box::pin(verbs::subresource::handle(call, admission, subresource, verb, payload)).await
        }
        (_, verb) if kind.row.backend == Backend::Probes => {
            Box::pin(verbs::component_status::respond(call, verb)).await
        }
        (_, Verb::Get) => verbs::get::get(call).await,
        (_, Verb::List) => Box::pin(verbs::list::list(call)).await,
        (_, Verb::Watch) => {
            let events = Box::pin(verbs::watch::watch(call)).await?;
            Ok(websocket::or_plain(request, events, accept.format))
        }
        (_, Verb::Create) => Box::pin(verbs::create::create(call, admission, payload)).await,
        (_, Verb::Update) => Box::pin(verbs::update::update(call, admission, payload)).await,
        (_, Verb::Patch) => Box::pin(verbs::patch::patch(call, admission, payload)).await,
        (_, Verb::Delete) => Box::pin(verbs::delete::delete(call, admission, payload)).await,
        (_, Verb::DeleteCollection) => {
            Box::pin(verbs::delete_collection::delete_collection(call, admission, payload)).await
        }
        (_, Verb::Proxy | Verb::Method(_)) => Err(ApiError::method_not_allowed()),
    }
}

fn negotiate(request: &Request, route: Route, offer: Offer) -> Result<Accept, ApiError> {
    let parts = request.parts();
    if offer.views != Views::Custom {
        let reads_collection = route.is_collection() && parts.method == Method::GET;
        let streams = offer.stream_types().filter(|_| reads_collection);
        Accept::routable(&parts.headers, offer.media_types().chain(streams))?;
    }
    Accept::negotiate(&parts.headers, request.query().get("pretty"), offer)
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let complaints = kuorum_schema::names::path_segment_name(name);
    if complaints.is_empty() {
        return Ok(());
    }
    Err(ApiError::bad_request(format!("Name parameter invalid: {name:?}: {}", complaints.join(";"))))
}

fn warn_of_deprecation(request: &Request, kind: &Kind) {
    if let Some(text) = kind.row.deprecation {
        request.warnings.add(text);
        request.annotations.add("k8s.io/deprecated", "true");
    }
}

/// A built-in group refuses with a Status, any other in plain text.
fn unknown_kind(app: &App, info: &RequestInfo<'_>) -> Result<Response, ApiError> {
    let built_in = app.kinds.load().registry.group(info.group).is_some_and(|group| !group.custom);
    if built_in {
        return Err(ApiError::no_such_path());
    }
    Ok(respond::page_not_found())
}

/// The answer to a path (`route` is `None`) or a method that a kind does not have.
fn unserved(request: &Request, kind: &Kind, route: Option<Route>) -> Result<Response, ApiError> {
    let (row, info) = (&kind.row, request.info());
    let watches = route.is_some() && info.verb == Verb::Watch;
    if watches || kind.is_unstructured() {
        warn_of_deprecation(request, kind);
    }
    if watches && request.parts().method == Method::GET && row.verbs.contains(&Verb::List) {
        let text = format!("watch is not supported on resources of kind {:?}", row.plural);
        return Err(
            ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", text).about(row.group, row.plural, "")
        );
    }
    if kind.is_unstructured() {
        return custom::unrouted(kind, info);
    }
    Err(match (route, &info.target) {
        (Some(_), _) => ApiError::method_not_allowed(),
        (None, Target::Malformed { name: "", subresource }) if !info.legacy_watch => {
            missing_name(row.subresource(subresource), &request.parts().method)
        }
        (None, _) => ApiError::no_such_path(),
    })
}

/// The error for `pods//log`. Upstream's router takes the empty segment for a name, which only its handler misses.
fn missing_name(subresource: Option<&Subresource>, method: &Method) -> ApiError {
    match subresource {
        Some(known) if method != Method::HEAD && known.verbs.contains(&verb_on_object(method)) => {
            ApiError::bad_request("name must be provided")
        }
        Some(_) => ApiError::method_not_allowed(),
        None => ApiError::no_such_path(),
    }
}
