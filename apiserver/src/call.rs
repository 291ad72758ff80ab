//! One request, as more becomes known of it: [`Received`] at the door, a [`Request`] once it has a user, a [`Call`] once
//! it has a kind.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::FromRequestParts;
use http::header::X_CONTENT_TYPE_OPTIONS;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use kuorum_kinds::kind::Kind;
use parking_lot::Mutex;
use serde_json::Value;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::app::App;
use crate::auth::credentials::Credentials;
use crate::auth::{Peer, User};
use crate::body::Body;
use crate::request::audit_id::audit_id;
use crate::request::head::Head;
use crate::request::info::RequestInfo;
use crate::request::negotiate::{Accept, Offer};
use crate::request::query::Query;
use crate::status::ApiError;

/// What a request is answered with.
pub type Response = http::Response<Body>;

/// A request as it arrived, with what stages note for its answer.
pub struct Received {
    pub app: Arc<App>,
    pub peer: Arc<Peer>,
    /// Without the headers that carry credentials.
    pub head: Head,
    pub credentials: Credentials,
    /// The `Audit-Id`.
    pub id: HeaderValue,
    pub warnings: Warnings,
    pub annotations: Annotations,
    answer_headers: Mutex<SmallVec<[(HeaderName, HeaderValue); 2]>>,
    terminated: AtomicBool,
    waits_for_backend: AtomicBool,
    pub conversions: Conversions,
}

impl Received {
    pub fn new(app: Arc<App>, peer: Arc<Peer>, mut parts: Parts) -> Self {
        Received {
            credentials: Credentials::take(&mut parts.headers, app.authenticator.header_names()),
            id: audit_id(&parts.headers),
            head: Head::read(parts),
            warnings: Warnings::default(),
            annotations: Annotations::default(),
            answer_headers: Mutex::default(),
            terminated: AtomicBool::new(false),
            waits_for_backend: AtomicBool::new(false),
            conversions: Conversions::default(),
            app,
            peer,
        }
    }

    pub fn parts(&self) -> &Parts {
        self.head.parts()
    }

    pub fn query(&self) -> &Query<'_> {
        self.head.query()
    }

    pub fn info(&self) -> &RequestInfo<'_> {
        self.head.info()
    }

    /// Notes a header for the answer, be it a success or a refusal.
    pub fn answer_header(&self, name: HeaderName, value: HeaderValue) {
        self.answer_headers.lock().push((name, value));
    }

    /// For a refusal in the words of an authorizer, which may look like anything to a browser.
    pub fn forbid_sniffing(&self) {
        self.answer_header(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }

    pub fn move_answer_headers(&self, to: &mut HeaderMap) {
        for (name, value) in self.answer_headers.lock().drain(..) {
            to.insert(name, value);
        }
    }

    /// Notes that the server has refused or ended the request to protect itself.
    pub fn mark_terminated(&self) {
        self.terminated.store(true, Ordering::Relaxed);
    }

    /// Notes that the request is about to wait for another server: its seats go to requests that can use them.
    pub fn give_up_seats(&self) {
        self.waits_for_backend.store(true, Ordering::Relaxed);
    }

    pub fn has_given_up_seats(&self) -> bool {
        self.waits_for_backend.load(Ordering::Relaxed)
    }

    pub fn is_terminated(&self) -> bool {
        self.terminated.load(Ordering::Relaxed)
    }
}

/// An authenticated request. Handlers take it as an extractor; by then it is authorized, too.
#[derive(Clone)]
pub struct Request {
    pub received: Arc<Received>,
    pub user: Arc<User>,
    pub deadline: Instant,
}

impl Deref for Request {
    type Target = Received;

    fn deref(&self) -> &Received {
        &self.received
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Request {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parts.extensions.remove().ok_or_else(|| ApiError::internal("the request has not passed authentication"))
    }
}

/// One request on its way to a verb handler. Everything is borrowed: a call lives as long as its request, and what
/// a streaming body needs is cloned out of it.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub request: &'a Request,
    pub app: &'a Arc<App>,
    pub info: &'a RequestInfo<'a>,
    pub query: &'a Query<'a>,
    pub headers: &'a HeaderMap,
    /// What the endpoint can answer with.
    pub offer: Offer,
    /// What it answers with.
    pub accept: Accept,
    pub user: &'a User,
    pub kind: &'a Arc<Kind>,
    /// The caches hold all that was acknowledged before the request came.
    pub fenced: bool,
    /// What a write of a custom resource goes by: see [`custom::Found`](crate::custom::Found).
    pub definition: Option<u64>,
    /// When the request must have been answered. Watches have their own.
    pub deadline: Instant,
    pub warnings: &'a Warnings,
    /// What admission adds to the request's audit event.
    pub annotations: &'a Annotations,
}

impl<'a> Call<'a> {
    /// A call that is answered in JSON, and knows nothing yet of how fresh the caches are.
    pub fn new(request: &'a Request, kind: &'a Arc<Kind>) -> Self {
        Call {
            request,
            app: &request.app,
            info: request.info(),
            query: request.query(),
            headers: &request.parts().headers,
            offer: Offer::DOCUMENT,
            accept: Accept::default(),
            user: &request.user,
            kind,
            fenced: false,
            definition: None,
            deadline: request.deadline,
            warnings: &request.warnings,
            annotations: &request.annotations,
        }
    }
}

/// Texts for `Warning:` headers, collected while a request is worked on; each text once.
#[derive(Default)]
pub struct Warnings(Mutex<FirstValues<()>>);

impl Warnings {
    pub fn add(&self, text: impl Into<String>) {
        self.0.lock().insert(text.into(), ());
    }

    pub fn take(&self) -> Vec<String> {
        self.0.lock().take().into_iter().map(|(text, ())| text).collect()
    }
}

/// Annotations for the audit event of a request, collected while it is worked on. The first value of a key stays.
#[derive(Default)]
pub struct Annotations(Mutex<FirstValues<String>>);

impl Annotations {
    pub fn add(&self, key: impl Into<String>, value: impl Into<String>) {
        self.0.lock().insert(key.into(), value.into());
    }

    pub fn take(&self) -> Vec<(String, String)> {
        self.0.lock().take()
    }
}

/// The first value of each key, with its position in the order of insertion.
#[derive(Default)]
struct FirstValues<V>(HashMap<String, (usize, V)>);

impl<V> FirstValues<V> {
    fn insert(&mut self, key: String, value: V) {
        let position = self.0.len();
        self.0.entry(key).or_insert((position, value));
    }

    fn take(&mut self) -> Vec<(String, V)> {
        let mut entries: Vec<_> = self.0.drain().collect();
        entries.sort_unstable_by_key(|(_, (position, _))| *position);
        entries.into_iter().map(|(key, (_, value))| (key, value)).collect()
    }
}

/// Objects that field ownership needs in other versions, where only a webhook can say what they are there.
pub type Conversions = Mutex<Vec<Conversion>>;

pub struct Conversion {
    pub object: Value,
    pub to: Arc<Kind>,
    /// `None`: the webhook has not been asked yet.
    pub converted: Option<Value>,
}
