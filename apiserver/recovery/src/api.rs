//! The Kubernetes API as a recovery calls it.

use std::sync::atomic::{AtomicUsize, Ordering};

use http::{Method, StatusCode};
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::Status;

use crate::error::Result;
use crate::metadata::api_version;
use crate::resources::ObjectId;

pub(crate) const FIELD_MANAGER: &str = "kuorum-recover";
/// Requests in flight.
const CONCURRENCY: usize = 16;

pub trait Api: Sync {
    /// Sends a request. The body of a PATCH is a JSON merge patch.
    ///
    /// # Errors
    /// [`Error::Api`](crate::Error::Api) if no further request can succeed either.
    fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response>;

    /// Is called whenever one more object has been looked up or written.
    fn advance(&self) {}
}

pub struct Response {
    pub code: StatusCode,
    /// The object, or a Status.
    pub body: Value,
}

impl Response {
    /// Returns the body of a failure. That of a success is an object, which may have fields of the same names.
    pub(crate) fn failure(&self) -> Option<&Status> {
        (!self.code.is_success()).then(|| Status::of(&self.body))
    }

    /// Returns the reason for a failure.
    pub fn message(&self) -> String {
        Some(Status::of(&self.body).message())
            .filter(|message| !message.is_empty())
            .map_or_else(|| format!("the response was {}", self.code), str::to_owned)
    }
}

/// The URL of an object.
pub(crate) struct Location {
    collection: String,
    name: String,
}

impl Location {
    pub fn new(id: &ObjectId, api_version: &str) -> Self {
        let version = escape(api_version.rsplit('/').next().unwrap_or_default());
        let (root, plural) = match id.resource.split_once('.') {
            Some((plural, group)) => (format!("/apis/{}/{version}", escape(group)), plural),
            None => (format!("/api/{version}"), id.resource.as_str()),
        };
        let namespace =
            if id.namespace.is_empty() { String::new() } else { format!("/namespaces/{}", escape(&id.namespace)) };
        Self { collection: format!("{root}{namespace}/{}", escape(plural)), name: escape(&id.name) }
    }

    pub fn of(id: &ObjectId, object: &Value) -> Self {
        Self::new(id, api_version(object))
    }

    pub fn get(&self, api: &dyn Api) -> Result<Response> {
        api.call(Method::GET, &format!("{}/{}", self.collection, self.name), None)
    }

    pub fn write(&self, api: &dyn Api, method: Method, body: &Value) -> Result<Response> {
        let name = if method == Method::POST { String::new() } else { format!("/{}", self.name) };
        api.call(method, &format!("{}{name}?fieldManager={FIELD_MANAGER}", self.collection), Some(body))
    }
}

/// Percent-encodes a path segment. The name of a role may hold almost any character.
fn escape(segment: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._:".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    segment.bytes().map(escape).collect()
}

/// Maps `items` on several threads, and keeps their order.
pub(crate) fn concurrently<T: Sync, U: Send>(items: &[T], work: impl Fn(&T) -> U + Sync) -> Vec<U> {
    let next = AtomicUsize::new(0);
    let worker = || {
        let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        Vec::from_iter(indexes.map_while(|index| Some((index, work(items.get(index)?)))))
    };
    let mut results: Vec<(usize, U)> = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..CONCURRENCY.min(items.len())).map(|_| scope.spawn(worker)));
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
