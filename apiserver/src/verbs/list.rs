//! The list verb: filters, paginates and streams a current or historical snapshot.

pub mod body;
mod items;
mod parts;
pub mod protobuf_body;
pub mod reservation;
mod scan;
mod streamed;
pub mod token;

use std::sync::Arc;

use http::StatusCode;
use kuorum_apiserver_core::body::delivery::SendLimits;
use kuorum_apiserver_core::context::{OwnedRequest, ResourceRequest, Response};
use kuorum_apiserver_core::objects::{fence, version};
use kuorum_apiserver_core::overload::cpu_isolation;
use kuorum_apiserver_core::overload::fair_queue::Urgency;
use kuorum_apiserver_core::overload::transfer::LARGE_BYTES_MIN;
use kuorum_apiserver_core::request::negotiate::{Format, View};
use kuorum_apiserver_core::request::options::ListOptions;
use kuorum_apiserver_core::response::render::Renderer;
use kuorum_apiserver_core::response::{compression, respond};
use kuorum_apiserver_core::status::{ApiError, go_package};
use kuorum_apiserver_core::{audit, conversion};
use kuorum_cache::{Object, Pinned, Resource};

use self::body::ListEncoder;
use self::items::{Items, ListMeta};
use self::reservation::Reservation;
use self::scan::{Scan, Scanned};
use self::streamed::LaterPage;
use self::token::ContinueToken;
use super::selection::Selection;

/// A larger list is encoded in the executor's pool unless it is compact JSON, because that takes over a millisecond.
const ENCODED_ON_WORKER_BYTES_MAX: usize = 64 << 10;

pub async fn list(request: &ResourceRequest<'_>) -> Result<Response, ApiError> {
    let options = ListOptions::parse(request.query)?;
    let resource = request.app.resource(request.kind)?;
    let selection = Selection::parse(request, &resource, &options)?;
    check_list_view(request)?;

    let renderer = Renderer::for_request(request)?;
    let page = read_page(request, &resource, &selection, &options).await?;
    page.admit(request, &options)?;
    if page.is_cut(&options) {
        return respond_in_pages(request, selection, page);
    }

    let meta = page.meta();
    if !is_compact_json(request)
        && page.is_larger_than(ENCODED_ON_WORKER_BYTES_MAX, |object| renderer.encoding_work(object))
    {
        cpu_isolation::offload().await;
    }

    let response = list_response(request, ListEncoder::new(renderer, page.items, meta));
    Ok(with_memory(request, page.pinned, page.reservation, response))
}

/// Responds with all pages from `first` on, as one list. Only one is in memory at a time.
pub fn respond_in_pages(
    request: &ResourceRequest<'_>,
    selection: Selection,
    first: Page,
) -> Result<Response, ApiError> {
    let accept = streamed::format(request).ok_or_else(|| ApiError::internal("the list cannot be streamed"))?;
    let request = &ResourceRequest { accept, ..*request };
    let meta = ListMeta {
        resource_version: first.revision.to_string(),
        ..ListMeta::default()
    };
    let list = ListEncoder::new(Renderer::for_request(request)?, first.items, meta);
    let later = Arc::new(PagedList { request: OwnedRequest::from(request), selection });
    let pages = futures_util::stream::try_unfold(first.next, move |token| read_later_page(later.clone(), token));
    let response = respond::with_body(StatusCode::OK, streamed::body(list, pages), accept.format.content_type());
    Ok(with_memory(request, None, first.reservation, response))
}

/// What a streaming body needs to read further pages.
struct PagedList {
    request: OwnedRequest,
    selection: Selection,
}

/// Returns the page that begins at `token`, and the next token.
async fn read_later_page(
    list: Arc<PagedList>,
    token: Option<ContinueToken>,
) -> Result<Option<(LaterPage, Option<ContinueToken>)>, ApiError> {
    let Some(token) = token else { return Ok(None) };
    let request = &list.request.as_request();

    let page = read_next_page(request, &list.selection, &token).await?;
    let later = LaterPage {
        items: page.items,
        conversions: conversion::take_held(request),
    };
    Ok(Some((later, page.next)))
}

/// Reads the page after one that [`Page::is_cut`]. The caller keeps the reservation of the first page.
pub async fn read_next_page(
    request: &ResourceRequest<'_>,
    selection: &Selection,
    token: &ContinueToken,
) -> Result<Page, ApiError> {
    let options = ListOptions { continue_token: token.encode(), ..ListOptions::default() };
    read_page_into(Reservation::Inherited, request, &request.app.resource(request.kind)?, selection, &options).await
}

/// Responds with a page whose objects have been deleted.
pub fn respond_with_deleted(request: &ResourceRequest<'_>, page: Page) -> Result<Response, ApiError> {
    let renderer = Renderer::for_request(request)?;
    let items = Items::Selected(page.items().collect::<Vec<_>>().into_iter());

    let is_reserved = matches!(page.reservation, Reservation::Held(_));
    let pinned = (!is_reserved).then(|| request.app.store.pin_bytes(items.total(Object::memory_bytes)));

    let response = list_response(request, ListEncoder::new(renderer, items, page.meta()));
    Ok(with_memory(request, pinned, page.reservation, response))
}

/// Keeps the objects of a list and their conversions charged until its body is encoded. Eviction from the pinned memory
/// budget aborts the response.
fn with_memory(
    request: &ResourceRequest<'_>,
    pinned: Option<Pinned>,
    reservation: Reservation,
    mut response: Response,
) -> Response {
    let converted = conversion::take_held(request);
    let limits = response.extensions_mut().get_or_insert_default::<SendLimits>();
    limits.eviction = pinned.as_ref().map(Pinned::eviction).unwrap_or_default();

    // Only the cache and other requests can have further references. What they share is not this client's cost.
    let unshared = converted.iter().filter(|json| Arc::strong_count(json) == 1);
    limits.held_bytes += unshared.map(|json| json.len()).sum::<usize>();
    response.body_mut().on_complete(move |_| drop((pinned, reservation, converted)));
    response
}

/// Rejects the `PartialObjectMetadata` view, which only applies to single objects.
pub fn check_list_view(request: &ResourceRequest<'_>) -> Result<(), ApiError> {
    if request.accept.view != View::PartialObjectMetadata {
        return Ok(());
    }

    let descriptor = &request.kind.descriptor;
    Err(ApiError::not_acceptable(format!(
        "you requested PartialObjectMetadata, but the requested object is a list (*{}.{})",
        go_package(descriptor.group),
        descriptor.list_kind()
    )))
}

/// Whether the list is mostly the cache's bytes. The other formats measure all objects before the first is sent.
fn is_compact_json(request: &ResourceRequest<'_>) -> bool {
    request.accept.format == Format::Json && !request.accept.pretty
}

fn list_response(request: &ResourceRequest<'_>, list: ListEncoder) -> Response {
    let accept = &request.accept;
    let (held_bytes, body) = match accept.format {
        Format::Json if !accept.pretty => (0, list.into_body()),
        Format::Protobuf => {
            let list = list.into_protobuf();
            (list.unshared_bytes(), list.into_body(compression::accepts_gzip(request.headers)))
        }
        // An audit event needs the list as compact JSON, from which the response is then converted.
        _ if list.is_empty() || audit::wants_response_object() => {
            return respond::json(StatusCode::OK, list.into_vec(), accept);
        }
        Format::Json => (list.held_bytes(), list.into_indented()),
        Format::Yaml => (list.held_bytes(), list.into_items().into_yaml()),
        Format::Cbor => (list.held_bytes(), list.into_items().into_cbor()),
    };

    let mut response = respond::with_body(StatusCode::OK, body, accept.format.content_type());
    response
        .extensions_mut()
        .insert(SendLimits { held_bytes, ..SendLimits::default() });
    response
}

/// One page of a list.
pub struct Page {
    revision: u64,
    pinned: Option<Pinned>,
    reservation: Reservation,
    items: Items,
    pub next: Option<ContinueToken>,
    /// The number of remaining objects; only set without a selector.
    pub remaining: Option<usize>,
}

impl Page {
    pub fn items(&self) -> Items {
        self.items.clone()
    }

    /// Whether the client has asked for all objects, but the resource is evicted and more of them follow.
    pub fn is_cut(&self, options: &ListOptions) -> bool {
        self.next.is_some() && options.limit <= 0
    }

    /// Asks to send the page.
    fn admit(&self, request: &ResourceRequest<'_>, options: &ListOptions) -> Result<(), ApiError> {
        let bytes = match &self.items {
            Items::Range(cursor) => cursor.json_bytes(LARGE_BYTES_MIN),
            Items::Selected(_) => self.items.total(Object::json_len),
        };
        // A later page goes first, because the earlier ones are wasted unless the list completes.
        let urgency = if options.continue_token.is_empty() {
            Urgency::Normal
        } else {
            Urgency::Urgent
        };
        request.base.admit_response(bytes, urgency)
    }

    fn is_larger_than(&self, limit: usize, size: impl Fn(&Object) -> usize) -> bool {
        let mut items = self.items.clone();
        let mut bytes = 0;
        while bytes <= limit && items.visit_next(|object| bytes += size(object)) {}
        bytes > limit
    }

    /// Returns the list metadata for this page.
    pub fn meta(&self) -> ListMeta {
        ListMeta {
            resource_version: self.revision.to_string(),
            continue_token: self.next.as_ref().map(ContinueToken::encode),
            remaining_item_count: self.remaining,
        }
    }
}

/// Reads the page that the options request.
pub async fn read_page(
    request: &ResourceRequest<'_>,
    resource: &Resource,
    selection: &Selection,
    options: &ListOptions,
) -> Result<Page, ApiError> {
    read_page_into(Reservation::Empty, request, resource, selection, options).await
}

async fn read_page_into(
    mut reservation: Reservation,
    request: &ResourceRequest<'_>,
    resource: &Resource,
    selection: &Selection,
    options: &ListOptions,
) -> Result<Page, ApiError> {
    // The key prefix that continue tokens omit.
    let prefix = if resource.spec().namespaced && !request.info.namespace.is_empty() {
        format!("{}/", request.info.namespace)
    } else {
        String::new()
    };

    // A list of a single object has one page.
    let paginates = selection.scope.key(resource.spec().namespaced).is_none();
    let token = (!options.continue_token.is_empty())
        .then(|| ContinueToken::decode(&options.continue_token))
        .transpose()
        .map_err(|error| ApiError::bad_request(format!("invalid continue token: {error}")))?;
    if token.is_some() && !matches!(options.resource_version.as_str(), "" | "0") {
        return Err(ApiError::bad_request("specifying resource version is not allowed when using continue"));
    }

    let revision = token.as_ref().map_or(options.version()?, |token| token.revision);
    match revision {
        None if request.fenced => {}
        None => drop(fence(request.app, request.deadline).await?),
        Some(revision) => version::wait_for_revision(request, revision).await?,
    }

    let is_exact = token.is_some()
        || options.resource_version_match == "Exact"
        || (options.resource_version_match.is_empty() && paginates && options.limit > 0);
    let start = token
        .as_ref()
        .map(|token| format!("{prefix}{}", token.start))
        .unwrap_or_default();

    let scan = Scan {
        request,
        resource,
        selection,
        start,
        limit: page_limit(resource, options),
        has_limit: options.limit > 0,
        reservation: &mut reservation,
    };

    let scanned = scan.run(revision.filter(|revision| is_exact && *revision > 0)).await;
    let Scanned { revision, mut items, rest, pinned } = scanned.map_err(|error| offer_continuation(error, token))?;
    let mut remaining = rest.as_ref().and_then(|rest| rest.count).filter(|_| selection.everything);

    let next = rest.map(|rest| {
        let key = rest.after.key();
        ContinueToken::after(key.strip_prefix(&prefix).unwrap_or(key), Some(revision))
    });
    if selection.needs_conversion(request) {
        let mut objects: Vec<_> = items.clone().collect();
        conversion::retain_listable(request, &mut objects);
        conversion::ensure_converted(request, &objects).await?;
        if request.app.config.is_read_only() {
            items = Items::Selected(objects.into_iter());
            remaining = None;
        }
    }
    Ok(Page { revision, pinned, reservation, items, next, remaining })
}

/// kube-apiserver's watch cache ignores the limit if `resourceVersion` is the text `0`, but it does not hold Events.
/// Upstream: `computeListLimit`.
fn page_limit(resource: &Resource, options: &ListOptions) -> usize {
    let is_ignored =
        options.resource_version == "0" && !resource.is_evicted() && resource.spec().prefix != "/registry/core/events/";
    usize::try_from(options.limit)
        .ok()
        .filter(|limit| *limit > 0 && !is_ignored)
        .unwrap_or(usize::MAX)
}

/// Adds a token for an inconsistent continuation to the 410 for a token whose revision has been compacted.
fn offer_continuation(error: ApiError, token: Option<ContinueToken>) -> ApiError {
    match token {
        Some(token) if error.code() == StatusCode::GONE => {
            ApiError::expired(INCONSISTENT).with_continue(ContinueToken { revision: None, ..token }.encode())
        }
        _ => error,
    }
}

const INCONSISTENT: &str = "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";
