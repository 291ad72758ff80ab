//! The head of a request, parsed once for all stages.

use std::borrow::Cow;

use http::request::Parts;

use super::info::{RequestInfo, request_info};
use super::query::{Query, unescape_path};

struct Source {
    parts: Parts,
    /// The percent-decoded path, if it had escapes and they are valid.
    decoded_path: Option<String>,
    malformed_path: bool,
}

struct Parsed<'a> {
    query: Query<'a>,
    info: RequestInfo<'a>,
}

self_cell::self_cell! {
    /// Method, URI and headers, with the query and the request info that borrow from them.
    pub struct RequestHead {
        owner: Source,
        #[covariant]
        dependent: Parsed,
    }
}

impl RequestHead {
    pub fn parse(parts: Parts) -> Self {
        let path = unescape_path(parts.uri.path());
        let malformed_path = path.is_none();
        let decoded_path = if let Some(Cow::Owned(decoded)) = path {
            Some(decoded)
        } else {
            None
        };
        RequestHead::new(Source { parts, decoded_path, malformed_path }, |Source { parts, decoded_path, .. }| {
            let query = Query::parse(parts.uri.query().unwrap_or_default());
            let info = request_info(&parts.method, decoded_path.as_deref().unwrap_or(parts.uri.path()), &query);
            Parsed { query, info }
        })
    }

    pub fn has_malformed_path(&self) -> bool {
        self.borrow_owner().malformed_path
    }

    #[inline]
    pub fn parts(&self) -> &Parts {
        &self.borrow_owner().parts
    }

    #[inline]
    pub fn query(&self) -> &Query<'_> {
        &self.borrow_dependent().query
    }

    #[inline]
    pub fn info(&self) -> &RequestInfo<'_> {
        &self.borrow_dependent().info
    }
}
