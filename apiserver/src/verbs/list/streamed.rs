//! The body of a list whose pages are read from the store while it is sent.

use std::io;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, TryStreamExt, stream};
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::request::negotiate::Accept;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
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
    let unsent = Unsent { list, pages: Box::pin(pages), conversions: Vec::new() };
    Body::relayed(stream::try_unfold(unsent, Unsent::next_part))
}

/// The rest of a streamed list.
struct Unsent {
    list: ListEncoder,
    pages: BoxStream<'static, Result<LaterPage, ApiError>>,
    /// The conversions of the page that is being encoded.
    conversions: Vec<Variant>,
}

impl Unsent {
    async fn next_part(mut self) -> io::Result<Option<(Bytes, Self)>> {
        loop {
            let Some(part) = self.list.next_bytes() else { return Ok(None) };
            if !part.is_empty() {
                return Ok(Some((part, self)));
            }

            // The page is encoded, so its conversions are released before the next one is read.
            self.conversions.clear();
            let page = self
                .pages
                .try_next()
                .await
                .map_err(|error| io::Error::other(error.to_string()))?;
            match page {
                Some(LaterPage { items, conversions }) => {
                    self.conversions = conversions;
                    self.list.continue_with(Some(items));
                }
                None => self.list.continue_with(None),
            }
        }
    }
}

/// Returns the format of a list whose length is unknown, if the client accepts one. Protobuf and CBOR begin with it.
pub fn format(request: &ResourceRequest<'_>) -> Option<Accept> {
    request.accept.as_compact_json(request.headers, request.offer)
}
