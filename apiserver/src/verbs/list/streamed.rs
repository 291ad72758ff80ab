//! The body of a list whose pages are read from the store while it is sent.

use std::io;

use futures_util::{Stream, TryStreamExt, stream};
use kuorum_apiserver_core::body::Body;
use kuorum_apiserver_core::context::ResourceRequest;
use kuorum_apiserver_core::request::negotiate::Accept;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::Variant;

use super::body::ListEncoder;
use super::items::Items;

/// A page after the first.
pub struct LaterPage {
    pub items: Items,
    /// The results of the conversion webhook, which must stay alive until the items are encoded.
    pub conversions: Vec<Variant>,
}

/// Encodes the items of `list`, and then those of `pages`. A page that cannot be read aborts the response, because a
/// clean end would make the list look complete.
pub fn body(mut list: ListEncoder, pages: impl Stream<Item = Result<LaterPage, ApiError>> + Send + 'static) -> Body {
    list.expect_pages();
    let state = (list, Box::pin(pages), Vec::new());
    Body::relayed(stream::try_unfold(state, async |(mut list, mut pages, mut converted)| {
        loop {
            match list.next_bytes() {
                Some(part) if part.is_empty() => converted.clear(),
                part => return Ok(part.map(|part| (part, (list, pages, converted)))),
            }

            let page = pages.try_next().await.map_err(|error| io::Error::other(error.to_string()))?;
            list.continue_with(page.map(|LaterPage { items, conversions }| {
                converted = conversions;
                items
            }));
        }
    }))
}

/// Returns the format of a list whose length is unknown, if the client accepts one. Protobuf and CBOR begin with it.
pub fn format(request: &ResourceRequest<'_>) -> Option<Accept> {
    request.accept.as_compact_json(request.headers, request.offer)
}
