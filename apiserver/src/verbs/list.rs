//! LIST: a snapshot of the cache, or of the past, filtered, cut into pages, and streamed.

pub mod body;
pub mod message;
pub mod token;

use std::sync::Arc;

use http::StatusCode;
use kuorum_cache::{Object, Pinned, Resource, Snapshot, SnapshotError, Walk};

use self::body::{Items, ListEncoder, ListMeta};
use self::token::Token;
use super::selection::Selection;
use crate::answer::render::Renderer;
use crate::answer::respond;
use crate::body::delivery::SendLimits;
use crate::call::{Call, Response};
use crate::conversion;
use crate::objects::{fence, store_error, version};
use crate::request::negotiate::{Format, View};
use crate::request::options::ListOptions;
use crate::scheduler;
use crate::status::{ApiError, package};

/// A list of more bytes takes over a millisecond to encode in another format.
const ENCODED_ON_WORKER_BYTES_MAX: usize = 64 << 10;
/// Comparing an indexed field costs less than reading the clock, so it is done for many objects between checkpoints.
const INDEXED_OBJECTS_PER_CHECKPOINT: usize = 256;

pub async fn list(call: &Call<'_>) -> Result<Response, ApiError> {
    let options = ListOptions::parse(call.query)?;
    let resource = call.app.resource(call.kind)?;
    let selection = Selection::parse(call, &resource, &options)?;
    check_view(call)?;
    let renderer = Renderer::of(call)?;
    let page = find(call, &resource, &selection, &options).await?;
    let meta = page.meta();
    let pinned = resource.pin(&page.snapshot);
    if !is_streamed(call) && page.is_larger_than(ENCODED_ON_WORKER_BYTES_MAX) {
        scheduler::offload().await;
    }
    Ok(holding(pinned, answer(call, ListEncoder::new(renderer, page.items, meta))))
}

/// A list of the objects that were chosen from a page (what a collection delete answers).
pub fn chosen(call: &Call<'_>, objects: Vec<Arc<Object>>, meta: ListMeta) -> Result<Response, ApiError> {
    check_view(call)?;
    let renderer = Renderer::of(call)?;
    let pinned = call.app.store.pin_bytes(objects.iter().map(|object| object.memory_bytes()).sum());
    Ok(holding(pinned, answer(call, ListEncoder::new(renderer, Items::Chosen(objects.into_iter()), meta))))
}

/// Keeps the objects of a list charged to the budget until its body is encoded. An eviction aborts the response.
fn holding(pinned: Pinned, mut response: Response) -> Response {
    response.extensions_mut().get_or_insert_default::<SendLimits>().eviction = pinned.eviction();
    response.body_mut().when_made(move |_| drop(pinned));
    response
}

/// A list has no single object's metadata.
pub fn check_view(call: &Call<'_>) -> Result<(), ApiError> {
    if call.accept.view != View::PartialObjectMetadata {
        return Ok(());
    }
    let row = &call.kind.row;
    Err(ApiError::not_acceptable(format!(
        "you requested PartialObjectMetadata, but the requested object is a list (*{}.{})",
        package(row.group),
        row.list_kind()
    )))
}

/// Whether the list is encoded while it is sent. In the other formats it is encoded, or measured, as a whole.
fn is_streamed(call: &Call<'_>) -> bool {
    call.accept.format == Format::Json && !call.accept.pretty
}

fn answer(call: &Call<'_>, list: ListEncoder) -> Response {
    let accept = &call.accept;
    if accept.format == Format::Protobuf {
        let list = list.into_protobuf();
        let limits = SendLimits { held_bytes: list.own_bytes(), ..SendLimits::default() };
        let mut response = Response::new(list.into_body());
        response.extensions_mut().insert(limits);
        let content_type = http::HeaderValue::from_static(accept.format.content_type());
        response.headers_mut().insert(http::header::CONTENT_TYPE, content_type);
        return response;
    }
    if !is_streamed(call) {
        return respond::json(StatusCode::OK, list.whole(), accept);
    }
    let mut response = Response::new(list.into_body());
    let content_type = http::HeaderValue::from_static(accept.format.content_type());
    response.headers_mut().insert(http::header::CONTENT_TYPE, content_type);
    response
}

/// One page.
pub struct Page {
    /// The state that is shown.
    snapshot: Snapshot,
    items: Items,
    pub next: Option<Token>,
    /// How many objects follow; only where no selector was given.
    pub remaining: Option<usize>,
}

impl Page {
    pub fn into_items(self) -> Items {
        self.items
    }

    fn is_larger_than(&self, limit: usize) -> bool {
        let mut bytes = 0;
        self.items.clone().any(|object| {
            bytes += object.json().len();
            bytes > limit
        })
    }

    /// The metadata of a list that shows this page.
    pub fn meta(&self) -> ListMeta {
        ListMeta {
            resource_version: self.snapshot.revision().to_string(),
            continue_token: self.next.as_ref().map(Token::encode),
            remaining_item_count: self.remaining,
        }
    }
}

/// Finds the page that the options ask for.
pub async fn find(
    call: &Call<'_>,
    resource: &Resource,
    selection: &Selection,
    options: &ListOptions,
) -> Result<Page, ApiError> {
    let wanted = options.version()?;
    let limit = usize::try_from(options.limit).unwrap_or(0);
    // The part of a key that tokens leave out.
    let prefix = if resource.spec().namespaced && !call.info.namespace.is_empty() {
        format!("{}/", call.info.namespace)
    } else {
        String::new()
    };
    // Of one object there are no pages, whatever is said of them.
    let pages = selection.scope.name.is_none() || resource.spec().namespaced && selection.scope.namespace.is_none();
    let mut start = String::new();
    let (snapshot, limit) = if options.continue_token.is_empty() || !pages {
        let exact = options.resource_version_match == "Exact"
            || (options.resource_version_match.is_empty() && pages && limit > 0 && wanted.unwrap_or(0) > 0);
        match wanted {
            None => {
                if !call.fenced {
                    fence(call.app, call.deadline).await?;
                }
                (resource.snapshot(), limit)
            }
            // What a client accepts from any cache is answered as a whole.
            Some(0) => (resource.snapshot(), 0),
            Some(revision) => {
                version::not_older_than(call, revision).await?;
                match exact {
                    true => (at(call, resource, revision).await.map_err(version::snapshot_error)?, limit),
                    false => (resource.snapshot(), limit),
                }
            }
        }
    } else {
        let token = Token::decode(&options.continue_token)
            .map_err(|why| ApiError::bad_request(format!("invalid continue token: {why}")))?;
        if wanted.is_some_and(|revision| revision > 0) {
            return Err(ApiError::bad_request("specifying resource version is not allowed when using continue"));
        }
        start = format!("{prefix}{}", token.start);
        // The real server answers from its cache here, too, and as a whole.
        (continued(call, resource, &token).await?, if wanted == Some(0) { 0 } else { limit })
    };
    // A list without what cannot be read would say that it is not there.
    let namespace = selection.scope.namespace.as_deref().unwrap_or("");
    let readable = match &selection.scope.name {
        Some(name) if !namespace.is_empty() || !resource.spec().namespaced => resource.check_readable(namespace, name),
        _ => resource.check_all_readable(namespace),
    };
    readable.map_err(store_error)?;
    let (mut walk, scoped) = match (&selection.scope.namespace, &selection.scope.name) {
        (Some(namespace), Some(name)) => (snapshot.walk_one(&format!("{namespace}/{name}")), true),
        (None, Some(name)) if !resource.spec().namespaced => (snapshot.walk_one(name), true),
        (namespace, name) => (snapshot.walk(namespace.as_deref().unwrap_or(""), &start), name.is_none()),
    };
    let converts = selection.needs_conversion(call);
    if converts && selection.reads_served_fields {
        conversion::prepare(call, &Items::Walk(walk.clone()).collect::<Vec<_>>()).await?;
    }
    let limit = if limit == 0 { usize::MAX } else { limit };
    let (selected, passed) = if scoped && selection.is_key_range() {
        (None, limit)
    } else {
        let (selected, passed) = select(selection, walk.clone(), limit).await;
        (Some(selected), passed)
    };
    let remaining = walk.truncate(passed);
    let next = walk.last().filter(|_| remaining > 0).map(|last| {
        let key = last.key().strip_prefix(&prefix).unwrap_or(last.key());
        Token::behind(key, Some(snapshot.revision()))
    });
    if next.is_some() {
        // The later pages show this state.
        resource.retain(&snapshot);
    }
    let remaining = next.as_ref().filter(|_| selection.everything).map(|_| remaining);
    let items = selected.map_or(Items::Walk(walk), |objects| Items::Chosen(objects.into_iter()));
    if converts {
        conversion::prepare(call, &items.clone().collect::<Vec<_>>()).await?;
    }
    Ok(Page { snapshot, items, next, remaining })
}

/// The first `limit` objects that match, and how many objects were looked at to find them.
async fn select(selection: &Selection, mut walk: Walk, limit: usize) -> (Vec<Arc<Object>>, usize) {
    let (mut selected, mut passed) = (Vec::new(), 0_usize);
    while selected.len() < limit
        && let Some(object) = walk.next_object()
    {
        passed += 1;
        if selection.matches(object) {
            selected.push(object.clone());
        }
        if selection.filter.is_some() || passed.is_multiple_of(INDEXED_OBJECTS_PER_CHECKPOINT) {
            scheduler::checkpoint().await;
        }
    }
    (selected, passed)
}

async fn at(call: &Call<'_>, resource: &Resource, revision: u64) -> Result<Snapshot, SnapshotError> {
    resource.snapshot_at(revision, call.deadline).await
}

/// The state that a token's list shows; 410, with a token to go on anyway, when it is gone.
async fn continued(call: &Call<'_>, resource: &Resource, token: &Token) -> Result<Snapshot, ApiError> {
    let Some(revision) = token.revision else {
        fence(call.app, call.deadline).await?;
        return Ok(resource.snapshot());
    };
    version::not_older_than(call, revision).await?;
    match at(call, resource, revision).await {
        Ok(snapshot) => Ok(snapshot),
        Err(SnapshotError::Compacted { .. }) => {
            let go_on = Token { revision: None, start: token.start.clone() };
            Err(ApiError::expired(INCONSISTENT).with_continue(go_on.encode()))
        }
        Err(error) => Err(version::snapshot_error(error)),
    }
}

const INCONSISTENT: &str = "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";
