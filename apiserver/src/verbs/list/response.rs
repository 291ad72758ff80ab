//! Turns the pages of a list into a response, in the format that the client has asked for.

use std::sync::Arc;

use http::StatusCode;
use kuorum_apiserver_http::audit;
use kuorum_apiserver_http::request::negotiate::{Format, View};
use kuorum_apiserver_http::response::gzip::accepts_gzip;
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::cpu_isolation;
use kuorum_apiserver_state::context::{OwnedRequest, ResourceRequest};
use kuorum_apiserver_state::conversion;
use kuorum_apiserver_state::response::render::Renderer;
use kuorum_cache::Object;

use super::body::ListEncoder;
use super::items::{Items, ListMeta};
use super::streamed::{self, LaterPage};
use super::token::ContinueToken;
use super::{Page, Query};
use crate::verbs::density::Dense;

/// A larger list is encoded in the executor's pool unless it is compact JSON, because that takes over a millisecond.
const ENCODED_ON_WORKER_BYTES_MAX: usize = 64 << 10;

pub(super) async fn with_page(request: &ResourceRequest<'_>, renderer: Renderer, page: Page) -> Response {
    // Compact JSON is mostly the cache's bytes. The other formats measure all objects before the first is sent.
    let is_compact_json = request.accept.format == Format::Json && !request.accept.pretty;
    if !is_compact_json && page.is_larger_than(ENCODED_ON_WORKER_BYTES_MAX, |object| renderer.encoding_work(object)) {
        cpu_isolation::offload().await;
    }
    encode(request, renderer, page)
}

/// Responds with a page whose objects have been deleted.
pub fn with_deleted(request: &ResourceRequest<'_>, mut page: Page) -> Result<Response, ApiError> {
    let renderer = Renderer::for_request(request)?;
    // The objects are taken out of their snapshot, which would keep all others too.
    page.items = Items::Selected(page.items.collect::<Vec<_>>().into_iter());
    page.holds.pin_deleted(request, page.items.total(Object::memory_bytes));
    Ok(encode(request, renderer, page))
}

/// Responds with all pages from `first` on, as one list. Only one is in memory at a time.
pub fn with_all_pages(request: &ResourceRequest<'_>, query: Query, first: Page) -> Result<Response, ApiError> {
    let accept = streamed::format(request).ok_or_else(|| ApiError::internal("the list cannot be streamed"))?;
    let request = &ResourceRequest { accept, ..*request };
    let meta = ListMeta {
        resource_version: first.revision.to_string(),
        shard_info: first.shard_info,
        ..ListMeta::default()
    };
    let list = ListEncoder::new(Renderer::for_request(request)?, first.items, meta);

    let later = Arc::new(LaterPages { request: OwnedRequest::from(request), query });
    let pages = futures_util::stream::try_unfold(first.next, move |token| later.clone().read(token));
    let response = respond::with_body(StatusCode::OK, streamed::body(list, pages), accept.format.content_type());
    Ok(first.holds.attach(request, response))
}

/// What a streaming body needs to read further pages.
struct LaterPages {
    request: OwnedRequest,
    query: Query,
}

impl LaterPages {
    /// Returns the page that begins at `token`, and the next token.
    async fn read(
        self: Arc<Self>,
        token: Option<ContinueToken>,
    ) -> Result<Option<(LaterPage, Option<ContinueToken>)>, ApiError> {
        let Some(token) = token else { return Ok(None) };
        let request = &self.request.as_request();

        let page = self.query.later_page(request, &token).await?;
        let later = LaterPage {
            items: page.items,
            conversions: conversion::take_held(request),
        };
        Ok(Some((later, page.next)))
    }
}

fn encode(request: &ResourceRequest<'_>, renderer: Renderer, page: Page) -> Response {
    let meta = page.meta();
    let Page { items, mut holds, .. } = page;
    let may_compress = accepts_gzip(request.headers);
    let is_dense = may_compress && renderer.view() == View::Object && items.are_dense();
    let list = ListEncoder::new(renderer, items, meta);

    let accept = &request.accept;
    let (encoder_bytes, body) = match accept.format {
        Format::Json if !accept.pretty => (0, list.into_body()),
        Format::Protobuf => {
            let list = list.into_protobuf();
            (list.unshared_bytes(), list.into_body(may_compress && !is_dense))
        }
        // An audit event needs the list as compact JSON, from which the response is then converted.
        _ if list.is_empty() || audit::wants_response_object() => {
            return holds.attach(request, respond::json(StatusCode::OK, list.into_vec(), accept));
        }
        Format::Json => (list.held_bytes(), list.into_indented()),
        Format::Yaml => (list.held_bytes(), list.into_items().into_yaml()),
        Format::Cbor => (list.held_bytes(), list.into_items().into_cbor()),
    };

    holds.add_encoder(encoder_bytes);
    let mut response = respond::with_body(StatusCode::OK, body, accept.format.content_type());
    if is_dense {
        response.extensions_mut().insert(Dense);
    }
    holds.attach(request, response)
}
