//! The request context at each phase: [`ReceivedRequest`] on arrival, [`Request`] after authentication, and
//! [`ResourceRequest`] once the kind is resolved.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use axum::extract::FromRequestParts;
use http::header::X_CONTENT_TYPE_OPTIONS;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use kuorum_kinds::kind::Kind;
use kuorum_schema::Value;
use kuorum_schema::request::Undecided;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::time::{Instant, timeout_at};

use crate::app::App;
use crate::auth::authorizer::{Attributes, Decision};
use crate::auth::credentials::Credentials;
use crate::auth::{Peer, User};
use crate::body::Body;
use crate::overload::large_responses::{Demand, LARGE_BYTES_MIN};
use crate::overload::priority::Priority;
use crate::overload::transfer::Transfer;
use crate::request::audit_id::audit_id;
use crate::request::head::RequestHead;
use crate::request::info::RequestInfo;
use crate::request::negotiate::{Accept, Offer};
use crate::request::query::Query;
use crate::status::ApiError;
use crate::traces::RequestSpan;

/// The HTTP response type of handlers and layers.
pub type Response = http::Response<Body>;

/// A request before authentication, with the warnings, annotations and headers that layers collect for it.
pub struct ReceivedRequest {
    pub app: Arc<App>,
    pub peer: Arc<Peer>,
    /// The request head, with credential headers removed.
    pub head: RequestHead,
    pub credentials: Credentials,
    /// The `Audit-Id`.
    pub id: HeaderValue,
    pub span: RequestSpan,
    pub warnings: Warnings,
    pub annotations: Annotations,
    response_headers: Mutex<SmallVec<[(HeaderName, HeaderValue); 2]>>,
    terminated: AtomicBool,
    waits_for_backend: AtomicBool,
    pub conversions: Conversions,
    /// Set for a list or watch that is subject to priority and fairness.
    pub transfer: OnceLock<Transfer>,
}

impl ReceivedRequest {
    pub fn new(app: Arc<App>, peer: Arc<Peer>, mut parts: Parts) -> Self {
        ReceivedRequest {
            credentials: Credentials::take(&mut parts.headers, app.authenticator.header_names()),
            id: audit_id(&parts.headers),
            head: RequestHead::parse(parts),
            span: RequestSpan::on_arrival(app.tracer.as_ref()),
            warnings: Warnings::default(),
            annotations: Annotations::default(),
            response_headers: Mutex::default(),
            terminated: AtomicBool::new(false),
            waits_for_backend: AtomicBool::new(false),
            conversions: Conversions::default(),
            transfer: OnceLock::new(),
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

    /// Adds a header to the response, whether it is a success or an error.
    pub fn add_response_header(&self, name: HeaderName, value: HeaderValue) {
        self.response_headers.lock().push((name, value));
    }

    /// Sets `nosniff`, because a browser could interpret an authorizer's denial message as HTML.
    pub fn forbid_sniffing(&self) {
        self.add_response_header(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }

    pub fn move_response_headers(&self, to: &mut HeaderMap) {
        for (name, value) in self.response_headers.lock().drain(..) {
            to.insert(name, value);
        }
    }

    /// Records that overload protection rejected the request, or that it timed out.
    pub fn mark_terminated(&self) {
        self.terminated.store(true, Ordering::Relaxed);
    }

    /// Signals that the request is about to wait for a backend, so that other requests can use its seats.
    pub fn release_seats(&self) {
        self.waits_for_backend.store(true, Ordering::Relaxed);
    }

    pub fn has_released_seats(&self) -> bool {
        self.waits_for_backend.load(Ordering::Relaxed)
    }

    /// Asks to send a response of about `bytes`, which is part of `demand`. Call it before encoding anything. If it
    /// fails, the request gives up its seats and its snapshot, and runs again when its turn comes.
    pub fn admit_response(&self, bytes: usize, demand: Demand) -> Result<(), ApiError> {
        match self.transfer.get() {
            Some(transfer) if bytes >= LARGE_BYTES_MIN && !transfer.admit(&self.app.large_responses, demand) => {
                Err(ApiError::too_many_requests("too many large responses are being sent", 1))
            }
            _ => Ok(()),
        }
    }

    pub fn is_terminated(&self) -> bool {
        self.terminated.load(Ordering::Relaxed)
    }
}

/// An authenticated request. By the time a handler extracts it, it has also been authorized.
#[derive(Clone)]
pub struct Request {
    pub received: Arc<ReceivedRequest>,
    pub user: Arc<User>,
    pub deadline: Instant,
}

impl Request {
    pub fn priority(&self) -> Priority {
        Priority::of(&self.user, self.info())
    }

    /// Runs the authorizers for this request, or for a further permission that it needs or asks about.
    pub async fn authorize(&self, attributes: &Attributes<'_>) -> Result<Decision, Undecided> {
        let is_reliable = self.app.can_authorize(attributes.user);
        let decision = timeout_at(self.deadline, self.app.authorization.authorize(attributes)).await;
        let decision = decision.unwrap_or(Err(Undecided::Deadline))?;
        if is_reliable || decision.is_allowed() { Ok(decision) } else { Err(self.app.not_loaded(self.priority())) }
    }
}

impl Deref for Request {
    type Target = ReceivedRequest;

    fn deref(&self) -> &ReceivedRequest {
        &self.received
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Request {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parts.extensions.remove().ok_or_else(|| ApiError::internal("the request has not passed authentication"))
    }
}

/// A request for a resolved kind, as passed to verb handlers. All fields are borrowed from the authenticated request,
/// `base`; a streaming body clones the ones it needs.
#[derive(Clone, Copy)]
pub struct ResourceRequest<'a> {
    pub base: &'a Request,
    pub app: &'a Arc<App>,
    pub info: &'a RequestInfo<'a>,
    pub query: &'a Query<'a>,
    pub headers: &'a HeaderMap,
    /// The formats and views that the endpoint supports.
    pub offer: Offer,
    /// The negotiated format and view.
    pub accept: Accept,
    pub user: &'a User,
    pub kind: &'a Arc<Kind>,
    /// Whether the caches contain every write that was acknowledged before the request arrived.
    pub fenced: bool,
    /// For writes of custom resources, the CRD's revision. See [`custom::ResolvedKind`](crate::custom::ResolvedKind).
    pub crd_revision: Option<u64>,
    /// The request deadline. Watches have their own timeout.
    pub deadline: Instant,
    pub warnings: &'a Warnings,
    /// Annotations that admission adds to the audit event.
    pub annotations: &'a Annotations,
}

impl<'a> ResourceRequest<'a> {
    /// Creates an unfenced request with a JSON response.
    pub fn new(base: &'a Request, kind: &'a Arc<Kind>) -> Self {
        ResourceRequest {
            base,
            app: &base.app,
            info: base.info(),
            query: base.query(),
            headers: &base.parts().headers,
            offer: Offer::DOCUMENT,
            accept: Accept::default(),
            user: &base.user,
            kind,
            fenced: false,
            crd_revision: None,
            deadline: base.deadline,
            warnings: &base.warnings,
            annotations: &base.annotations,
        }
    }
}

/// The deduplicated messages for a request's `Warning` headers.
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

/// Annotations for a request's audit event. The first value of a key wins.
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

/// Per-request cache of the webhook conversions that field management and the response need.
pub type Conversions = Mutex<ConversionCache>;

#[derive(Default)]
pub struct ConversionCache {
    /// The conversions of stored objects that the request still needs.
    pub held: Vec<kuorum_cache::Variant>,
    /// The conversions so far, with their results.
    pub done: Vec<(Conversion, Value)>,
    pub needed: Option<Conversion>,
    /// Set when a call has failed, after which no other is made.
    pub has_failed: bool,
}

/// The conversion of `object` to the version `to`.
pub struct Conversion {
    pub object: Value,
    pub to: Arc<Kind>,
}
