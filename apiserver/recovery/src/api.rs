//! The Kubernetes API as a recovery calls it.

use std::sync::atomic::{AtomicUsize, Ordering};

use http::{Method, StatusCode};
use kuorum_schema::api::meta_v1::Status;
use kuorum_schema::{Value, json};

use crate::error::Result;
use crate::metadata::api_version;
use crate::object_id::ObjectId;

pub(crate) const FIELD_MANAGER: &str = "kuorum-recover";
/// Requests in flight.
const CONCURRENCY: usize = 16;
const PAGE_SIZE: usize = 250;
/// The annotations of an object may have 256 KiB, and a response is limited.
const METADATA_PAGE_SIZE: usize = 50;

pub trait Api: Sync {
    /// Sends a request. The body of a PATCH is a JSON merge patch.
    ///
    /// # Errors
    /// [`Error::Api`](crate::Error::Api) if no further request can succeed either.
    fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response>;

    /// Gets a list of which only the metadata is read, so that the server may omit the rest.
    ///
    /// # Errors
    /// As for [`Api::call`].
    fn get_metadata(&self, path: &str) -> Result<Response> {
        self.call(Method::GET, path, None)
    }

    /// Posts a review to a webhook, without the user's credentials. `ca_bundle` is in Base64, or empty for the
    /// system's.
    ///
    /// # Errors
    /// Why the call has failed.
    fn call_webhook(&self, url: &str, ca_bundle: &str, review: &Value) -> anyhow::Result<Value>;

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

        let namespace = if id.namespace.is_empty() {
            String::new()
        } else {
            format!("/namespaces/{}", escape(&id.namespace))
        };
        Self {
            collection: format!("{root}{namespace}/{}", escape(plural)),
            name: escape(&id.name),
        }
    }

    pub fn of(id: &ObjectId, object: &Value) -> Self {
        Self::new(id, api_version(object))
    }

    pub fn get(&self, api: &dyn Api) -> Result<Response> {
        api.call(Method::GET, &format!("{}/{}", self.collection, self.name), None)
    }

    pub fn write(&self, api: &dyn Api, method: Method, body: &Value) -> Result<Response> {
        let name = if method == Method::POST {
            String::new()
        } else {
            format!("/{}", self.name)
        };
        api.call(method, &format!("{}{name}?fieldManager={FIELD_MANAGER}", self.collection), Some(body))
    }

    /// Creates a custom resource with its status and generation, in one write. Only kuorum's front-ends can do that.
    pub fn create_with_status(&self, api: &dyn Api, body: &Value) -> Result<Response> {
        let path = format!("{}?fieldManager={FIELD_MANAGER}&kuorumKeepStatus=true", self.collection);
        api.call(Method::POST, &path, Some(body))
    }

    pub fn patch_status(&self, api: &dyn Api, status: &Value) -> Result<Response> {
        let path = format!("{}/{}/status?fieldManager={FIELD_MANAGER}", self.collection, self.name);
        api.call(Method::PATCH, &path, Some(&json!({"status": status})))
    }
}

/// Visits the objects of a resource in version `v1`, in all namespaces, as far as the API lists them.
pub(crate) fn list(api: &dyn Api, resource: &str, visit: impl FnMut(&Value)) -> Result<()> {
    list_in(api, &ObjectId::new(resource, "", ""), "v1", visit)
}

/// Like [`list`], and returns the code of the last response.
pub(crate) fn try_list(api: &dyn Api, resource: &str, visit: impl FnMut(&Value)) -> Result<StatusCode> {
    let location = Location::new(&ObjectId::new(resource, "", ""), "v1");
    pages(&location, PAGE_SIZE, |path| api.call(Method::GET, path, None), visit)
}

/// Like [`list`], for the resource and the namespace of `scope`.
pub(crate) fn list_in(api: &dyn Api, scope: &ObjectId, version: &str, visit: impl FnMut(&Value)) -> Result<()> {
    pages(&Location::new(scope, version), PAGE_SIZE, |path| api.call(Method::GET, path, None), visit).map(drop)
}

/// Like [`list_in`], for objects of any size. Returns the code of the last response.
pub(crate) fn list_metadata(
    api: &dyn Api,
    scope: &ObjectId,
    version: &str,
    visit: impl FnMut(&Value),
) -> Result<StatusCode> {
    pages(&Location::new(scope, version), METADATA_PAGE_SIZE, |path| api.get_metadata(path), visit)
}

fn pages(
    location: &Location,
    limit: usize,
    get: impl Fn(&str) -> Result<Response>,
    mut visit: impl FnMut(&Value),
) -> Result<StatusCode> {
    let mut token = String::new();
    loop {
        let page = get(&format!("{}?limit={limit}&continue={token}", location.collection))?;
        page.body["items"].as_array().into_iter().flatten().for_each(&mut visit);
        match page.body["metadata"]["continue"].as_str() {
            Some(next) if page.code.is_success() && !next.is_empty() => token = escape(next),
            _ => return Ok(page.code),
        }
    }
}

/// Percent-encodes a path segment. The name of a role may hold almost any character.
pub(crate) fn escape(segment: &str) -> String {
    kuorum_go_syntax::percent_encode(segment, b"-._:")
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
