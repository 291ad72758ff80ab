//! The list verb: filters, paginates and streams a current or historical snapshot.

pub mod body;
mod items;
mod parts;
pub mod protobuf_body;
pub mod token;

use std::sync::Arc;

use http::StatusCode;
use kuorum_apiserver_core::body::delivery::SendLimits;
use kuorum_apiserver_core::context::{ResourceRequest, Response};
use kuorum_apiserver_core::objects::{fence, store_error, version};
use kuorum_apiserver_core::overload::cpu_isolation;
use kuorum_apiserver_core::request::negotiate::{Format, View};
use kuorum_apiserver_core::request::options::ListOptions;
use kuorum_apiserver_core::response::render::Renderer;
use kuorum_apiserver_core::response::{compression, respond};
use kuorum_apiserver_core::status::{ApiError, go_package};
use kuorum_apiserver_core::{audit, conversion};
use kuorum_cache::{Object, Pinned, Resource, Snapshot, SnapshotCursor, SnapshotError};

use self::body::ListEncoder;
use self::items::{Items, ListMeta};
use self::token::ContinueToken;
use super::selection::Selection;

/// A larger list is encoded in the executor's pool unless it is compact JSON, because that takes over a millisecond.
const ENCODED_ON_WORKER_BYTES_MAX: usize = 64 << 10;
/// A selector that needs the conversion webhook sends it this many objects at a time, and stops when the page is full.
const CONVERTED_OBJECTS_PER_BATCH: usize = 500;
/// Matching a typical object costs less than reading the clock. It takes longer only if the object has many labels,
/// so objects with this much JSON are matched between checkpoints.
const MATCHED_BYTES_PER_CHECKPOINT: usize = 256 << 10;

pub async fn list(request: &ResourceRequest<'_>) -> Result<Response, ApiError> {
    let options = ListOptions::parse(request.query)?;
    let resource = request.app.resource(request.kind)?;
    let selection = Selection::parse(request, &resource, &options)?;
    check_list_view(request)?;
    let renderer = Renderer::for_request(request)?;
    let page = read_page(request, &resource, &selection, &options).await?;
    let meta = page.meta();
    let pinned = resource.pin(&page.snapshot);
    if !is_compact_json(request)
        && page.is_larger_than(ENCODED_ON_WORKER_BYTES_MAX, |object| renderer.encoding_work(object))
    {
        cpu_isolation::offload().await;
    }
    Ok(with_pinned(request, pinned, list_response(request, ListEncoder::new(renderer, page.items, meta))))
}

/// Responds with a list of the given objects, as deletecollection does.
pub fn respond_with(
    request: &ResourceRequest<'_>,
    objects: Vec<Arc<Object>>,
    meta: ListMeta,
) -> Result<Response, ApiError> {
    check_list_view(request)?;
    let renderer = Renderer::for_request(request)?;
    let pinned = request.app.store.pin_bytes(objects.iter().map(|object| object.memory_bytes()).sum());
    Ok(with_pinned(
        request,
        pinned,
        list_response(request, ListEncoder::new(renderer, Items::Selected(objects.into_iter()), meta)),
    ))
}

/// Keeps the objects of a list charged to the pinned memory budget until its body is encoded. Eviction from that budget
/// aborts the response. Their conversions are held for as long.
fn with_pinned(request: &ResourceRequest<'_>, pinned: Pinned, mut response: Response) -> Response {
    let converted = conversion::take_held(request);
    let limits = response.extensions_mut().get_or_insert_default::<SendLimits>();
    limits.eviction = pinned.eviction();
    // Only the cache and other requests can have further references. What they share is not this client's cost.
    let unshared = converted.iter().filter(|json| Arc::strong_count(json) == 1);
    limits.held_bytes += unshared.map(|json| json.len()).sum::<usize>();
    response.body_mut().on_complete(move |_| drop((pinned, converted)));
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
    response.extensions_mut().insert(SendLimits { held_bytes, ..SendLimits::default() });
    response
}

/// One page of a list.
pub struct Page {
    /// The snapshot that the page was read from.
    snapshot: Snapshot,
    items: Items,
    pub next: Option<ContinueToken>,
    /// The number of remaining objects; only set without a selector.
    pub remaining: Option<usize>,
}

impl Page {
    pub fn into_items(self) -> Items {
        self.items
    }

    fn is_larger_than(&self, limit: usize, size: impl Fn(&Object) -> usize) -> bool {
        let (mut items, mut bytes) = (self.items.clone(), 0);
        while bytes <= limit && items.visit_next(|object| bytes += size(object)) {}
        bytes > limit
    }

    /// Returns the list metadata for this page.
    pub fn meta(&self) -> ListMeta {
        ListMeta {
            resource_version: self.snapshot.revision().to_string(),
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
    let requested = options.version()?;
    let limit = usize::try_from(options.limit).unwrap_or(0);
    // The key prefix that continue tokens omit.
    let prefix = if resource.spec().namespaced && !request.info.namespace.is_empty() {
        format!("{}/", request.info.namespace)
    } else {
        String::new()
    };
    // A list of a single object is never paginated.
    let paginates = selection.scope.name.is_none() || resource.spec().namespaced && selection.scope.namespace.is_none();
    let mut start = String::new();
    let (snapshot, limit) = if options.continue_token.is_empty() || !paginates {
        let exact = options.resource_version_match == "Exact"
            || (options.resource_version_match.is_empty() && paginates && limit > 0 && requested.unwrap_or(0) > 0);
        match requested {
            None => {
                if !request.fenced {
                    fence(request.app, request.deadline).await?;
                }
                (resource.snapshot(), limit)
            }
            // `resourceVersion=0` ignores the limit.
            Some(0) => (resource.snapshot(), 0),
            Some(revision) => {
                version::wait_for_revision(request, revision).await?;
                match exact {
                    true => (snapshot_at(request, resource, revision).await.map_err(version::snapshot_error)?, limit),
                    false => (resource.snapshot(), limit),
                }
            }
        }
    } else {
        let token = ContinueToken::decode(&options.continue_token)
            .map_err(|error| ApiError::bad_request(format!("invalid continue token: {error}")))?;
        if requested.is_some_and(|revision| revision > 0) {
            return Err(ApiError::bad_request("specifying resource version is not allowed when using continue"));
        }
        start = format!("{prefix}{}", token.start);
        // With `resourceVersion=0`, kube-apiserver ignores the limit here too.
        (snapshot_for_token(request, resource, &token).await?, if requested == Some(0) { 0 } else { limit })
    };
    // Fail if any object is unreadable, since omitting it would suggest that it does not exist.
    let namespace = selection.scope.namespace.as_deref().unwrap_or("");
    let readable = match &selection.scope.name {
        Some(name) if !namespace.is_empty() || !resource.spec().namespaced => resource.check_readable(namespace, name),
        _ => resource.check_all_readable(namespace),
    };
    readable.map_err(store_error)?;
    let limit = if limit == 0 { usize::MAX } else { limit };
    // A page that may be full is scanned, because its continue token depends on all remaining objects.
    let on_node = resource.node_cursor(&snapshot, &selection.scope, &start).filter(|cursor| cursor.remaining() < limit);
    let (mut cursor, scoped) = match (&selection.scope.namespace, &selection.scope.name) {
        (Some(namespace), Some(name)) => (snapshot.cursor_for_key(&format!("{namespace}/{name}")), true),
        (None, Some(name)) if !resource.spec().namespaced => (snapshot.cursor_for_key(name), true),
        (namespace, name) => {
            (on_node.unwrap_or_else(|| snapshot.cursor(namespace.as_deref().unwrap_or(""), &start)), name.is_none())
        }
    };
    let (selected, scanned) = if scoped && selection.is_key_range() {
        (None, limit)
    } else {
        let (selected, scanned) = select(request, selection, cursor.clone(), limit).await?;
        (Some(selected), scanned)
    };
    let remaining = cursor.truncate(scanned);
    let next = cursor.last().filter(|_| remaining > 0).map(|last| {
        let key = last.key().strip_prefix(&prefix).unwrap_or(last.key());
        ContinueToken::after(key, Some(snapshot.revision()))
    });
    if next.is_some() {
        // Later pages read the same snapshot.
        resource.retain(&snapshot);
    }
    let remaining = next.as_ref().filter(|_| selection.everything).map(|_| remaining);
    let items = selected.map_or(Items::Range(cursor), |objects| Items::Selected(objects.into_iter()));
    if selection.needs_conversion(request) {
        conversion::ensure_converted(request, &items.clone().collect::<Vec<_>>()).await?;
    }
    Ok(Page { snapshot, items, next, remaining })
}

/// Returns the first `limit` matching objects, and the number of objects scanned.
async fn select(
    request: &ResourceRequest<'_>,
    selection: &Selection,
    mut cursor: SnapshotCursor,
    limit: usize,
) -> Result<(Vec<Arc<Object>>, usize), ApiError> {
    let converts = selection.reads_served_fields && selection.needs_conversion(request);
    let (mut selected, mut scanned, mut bytes, mut _batch) = (Vec::new(), 0_usize, 0, Vec::new());
    while selected.len() < limit {
        if converts && scanned.is_multiple_of(CONVERTED_OBJECTS_PER_BATCH) {
            let objects: Vec<_> = Items::Range(cursor.clone()).take(CONVERTED_OBJECTS_PER_BATCH).collect();
            _batch = conversion::convert_all(request.base, request.kind, &objects, request.deadline).await?;
        }
        let Some(object) = cursor.next_object() else { break };
        scanned += 1;
        if selection.matches(object) {
            if converts {
                conversion::hold(request, object.variant(request.kind));
            }
            selected.push(object.clone());
        }
        bytes += object.json_len();
        if selection.reads_served_fields || bytes >= MATCHED_BYTES_PER_CHECKPOINT {
            bytes = 0;
            cpu_isolation::checkpoint().await;
        }
    }
    Ok((selected, scanned))
}

async fn snapshot_at(
    request: &ResourceRequest<'_>,
    resource: &Resource,
    revision: u64,
) -> Result<Snapshot, SnapshotError> {
    resource.snapshot_at(revision, request.deadline).await
}

/// Returns the snapshot for a continue token. If it has been compacted, fails with 410 and a token for an inconsistent
/// continuation.
async fn snapshot_for_token(
    request: &ResourceRequest<'_>,
    resource: &Resource,
    token: &ContinueToken,
) -> Result<Snapshot, ApiError> {
    let Some(revision) = token.revision else {
        fence(request.app, request.deadline).await?;
        return Ok(resource.snapshot());
    };
    version::wait_for_revision(request, revision).await?;
    match snapshot_at(request, resource, revision).await {
        Ok(snapshot) => Ok(snapshot),
        Err(SnapshotError::Compacted { .. }) => {
            let inconsistent = ContinueToken { revision: None, start: token.start.clone() };
            Err(ApiError::expired(INCONSISTENT).with_continue(inconsistent.encode()))
        }
        Err(error) => Err(version::snapshot_error(error)),
    }
}

const INCONSISTENT: &str = "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";
