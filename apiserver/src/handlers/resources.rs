//! Dispatches resource requests to their verb handler, or responds with 404, 405 or 406.

mod route;

use std::sync::Arc;

use axum::extract::State;
use http::Method;
use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::info::{RequestInfo, verb_on_object};
use kuorum_apiserver_http::request::negotiate::{Accept, Offer, Views};
use kuorum_apiserver_http::request::target::Target;
use kuorum_apiserver_http::response::{HandlerResponse, Response};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::context::{Request, ResourceRequest};
use kuorum_apiserver_state::custom::{self, Freshness};
use kuorum_apiserver_state::objects::wait_loaded;
use kuorum_apiserver_state::response::api_response::unknown_path;
use kuorum_kinds::descriptor::{Backend, Subresource};
use kuorum_kinds::kind::Kind;
use kuorum_schema::Verb;
use kuorum_schema::features::Gate;

use crate::websocket;
use crate::{subresources, verbs, virtual_resources};
use route::Route;

/// Maximum number of attempts for a write whose CRD keeps getting a new spec.
const ATTEMPTS_MAX: usize = 8;

pub async fn serve(
    State(admission): State<Arc<Chain>>,
    request: Request,
    payload: Payload,
) -> Result<HandlerResponse, ApiError> {
    if !request.info().is_resource() {
        return unknown_path(request.app.features()).map(HandlerResponse);
    }

    wait_loaded(&request).await?;
    let resolved = custom::resolve_kind(&request, Freshness::AsNeeded).await?;
    let response = match resolved.crd_revision {
        None => dispatch(&request, &admission, &resolved, payload).await?,
        Some(_) => Box::pin(write_custom_resource(&request, &admission, resolved, payload)).await?,
    };
    Ok(HandlerResponse(response))
}

/// Writes a custom resource using the cached CRD. Checking for a newer CRD first would cost every write a fence.
/// Instead the transaction compares the CRD's revision, and a rejected write is retried if the kind has changed.
async fn write_custom_resource(
    request: &Request,
    admission: &Chain,
    mut resolved: custom::ResolvedKind,
    payload: Payload,
) -> Result<Response, ApiError> {
    let body = request.read_body(payload).await?;
    let mut attempts = 1;
    loop {
        let error = match dispatch(request, admission, &resolved, body.clone().into()).await {
            Err(error) if !request.may_have_committed() => error,
            outcome => return outcome,
        };

        let latest = custom::resolve_kind(request, Freshness::Fenced).await?;
        if latest.is_kind(resolved.kind.as_ref()) || attempts == ATTEMPTS_MAX {
            return Err(error);
        }

        // Discard the warnings from the outdated CRD.
        request.warnings.take();
        resolved = latest;
        attempts += 1;
    }
}

async fn dispatch(
    request: &Request,
    admission: &Chain,
    resolved: &custom::ResolvedKind,
    payload: Payload,
) -> Result<Response, ApiError> {
    let app = &request.app;
    let info = request.info();
    let Some(kind) = &resolved.kind else {
        return respond_unknown_kind(app, info);
    };
    if info.verb == Verb::Proxy {
        return Err(ApiError::no_such_path());
    }

    let route = match Route::resolve(&kind.descriptor, info) {
        Some(route) if route.serves(&kind.descriptor, &request.parts().method, info) => route,
        route => return respond_unsupported(request, kind, route),
    };
    warn_of_deprecation(request, kind);
    if route.connects() {
        return Box::pin(subresources::connect::respond(request, admission, kind, payload)).await;
    }

    let offer = Offer {
        views: route.views(kind),
        cbor: app.features().enabled(Gate::CBORServingAndStorage),
    };
    let accept = negotiate(request, route, offer)?;
    validate_name(info.name())?;

    let resource_request = &ResourceRequest {
        offer,
        accept,
        fenced: resolved.fenced,
        crd_revision: resolved.crd_revision,
        ..ResourceRequest::new(request, kind)
    };

    // All but the smallest branch are boxed, because a future is as large as its largest branch.
    match (route, info.verb) {
        (Route::Subresource(subresource), verb) => {
            Box::pin(subresources::handle(resource_request, admission, subresource, verb, payload)).await
        }
        (_, verb) if kind.descriptor.backend == Backend::Probes => {
            Box::pin(virtual_resources::component_status::respond(resource_request, verb)).await
        }
        (_, Verb::Get) => verbs::get::get(resource_request).await,
        (_, Verb::List) => Box::pin(verbs::list::list(resource_request)).await,
        (_, Verb::Watch) => {
            let events = Box::pin(verbs::watch::watch(resource_request)).await?;
            Ok(websocket::upgrade_watch_if_requested(request, events, accept.format))
        }
        (_, Verb::Create) if !kind.descriptor.is_stored() => {
            Box::pin(virtual_resources::create(resource_request, admission, payload)).await
        }
        (_, Verb::Create) => Box::pin(verbs::create::create(resource_request, admission, payload)).await,
        (_, Verb::Update) => Box::pin(verbs::update::update(resource_request, admission, payload)).await,
        (_, Verb::Patch) => Box::pin(verbs::patch::patch(resource_request, admission, payload)).await,
        (_, Verb::Delete) => Box::pin(verbs::delete::delete(resource_request, admission, payload)).await,
        (_, Verb::DeleteCollection) => {
            Box::pin(verbs::delete_collection::delete_collection(resource_request, admission, payload)).await
        }
        (_, Verb::Proxy | Verb::Method(_)) => Err(ApiError::method_not_allowed()),
    }
}

fn negotiate(request: &Request, route: Route, offer: Offer) -> Result<Accept, ApiError> {
    let parts = request.parts();
    if offer.views != Views::Custom {
        let reads_collection = route.is_collection() && parts.method == Method::GET;
        if reads_collection {
            Accept::check_routable(&parts.headers, offer.media_types().chain(offer.stream_types()))?;
        } else {
            Accept::check_routable(&parts.headers, offer.media_types())?;
        }
    }
    Accept::negotiate(&parts.headers, request.query().get("pretty"), offer)
}

fn validate_name(name: &str) -> Result<(), ApiError> {
    let errors = kuorum_schema::names::validate_path_segment_name(name);
    if errors.is_empty() {
        return Ok(());
    }
    Err(ApiError::bad_request(format!("Name parameter invalid: {name:?}: {}", errors.join(";"))))
}

fn warn_of_deprecation(request: &Request, kind: &Kind) {
    if let Some(text) = kind.descriptor.deprecation {
        request.warnings.add(text);
        request.annotations.add("k8s.io/deprecated", "true");
    }
    if let Some(release) = kind.removed_release() {
        request.annotations.add("k8s.io/removed-release", release);
    }
}

/// Responds with 404: with other words in a built-in group.
fn respond_unknown_kind(app: &App, info: &RequestInfo<'_>) -> Result<Response, ApiError> {
    let built_in = app.kinds.load().registry.group(info.group).is_some_and(|group| !group.custom);
    if built_in {
        return Err(ApiError::no_such_path());
    }
    unknown_path(app.features())
}

/// Responds to a path (`route` is `None`) or method that the kind does not support.
fn respond_unsupported(request: &Request, kind: &Kind, route: Option<Route>) -> Result<Response, ApiError> {
    let descriptor = &kind.descriptor;
    let info = request.info();
    let watches = route.is_some() && info.verb == Verb::Watch;
    if watches || kind.is_unstructured() {
        warn_of_deprecation(request, kind);
    }

    if watches && request.parts().method == Method::GET && descriptor.verbs.contains(&Verb::List) {
        let text = format!("watch is not supported on resources of kind {:?}", descriptor.plural);
        return Err(ApiError::not_supported(text).with_object(descriptor.group, descriptor.plural, ""));
    }

    if kind.is_unstructured() {
        return custom::respond_unsupported(kind, info, request.app.features());
    }

    Err(match (route, &info.target) {
        (Some(_), _) => ApiError::method_not_allowed(),
        (None, Target::Malformed { name: "", subresource }) if !info.legacy_watch => {
            missing_name_error(descriptor.subresource(subresource), &request.parts().method)
        }
        (None, _) => ApiError::no_such_path(),
    })
}

/// Returns the error for paths like `pods//log`. Upstream's router accepts the empty segment as a name, and the handler
/// rejects it.
fn missing_name_error(subresource: Option<&Subresource>, method: &Method) -> ApiError {
    match subresource {
        Some(descriptor) if method != Method::HEAD && descriptor.verbs.contains(&verb_on_object(method)) => {
            ApiError::bad_request("name must be provided")
        }
        Some(_) => ApiError::method_not_allowed(),
        None => ApiError::no_such_path(),
    }
}
