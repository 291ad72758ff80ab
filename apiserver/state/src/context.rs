//! The request context at each phase: [`ReceivedRequest`] on arrival, [`Request`] after authentication, and
//! [`ResourceRequest`] once the kind is resolved.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use axum::extract::FromRequestParts;
use bytes::Bytes;
use http::header::X_CONTENT_TYPE_OPTIONS;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use kuorum_apiserver_access::auth::authorizer::{Attributes, Decision};
use kuorum_apiserver_access::auth::credentials::Credentials;
use kuorum_apiserver_access::auth::{ClientConnection, User};
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::audit_id::audit_id;
use kuorum_apiserver_http::request::head::RequestHead;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::request::negotiate::{Accept, Offer};
use kuorum_apiserver_http::request::query::Query;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::bodies::Demand;
use kuorum_apiserver_overload::cpu_isolation::{LARGE_INPUT_BYTES, Meter};
use kuorum_apiserver_overload::fair_queue::{FairQueue, Permit, Urgency};
use kuorum_apiserver_overload::fairness::queue_deadline;
use kuorum_apiserver_overload::owner::Owner;
use kuorum_apiserver_overload::priority::Priority;
use kuorum_apiserver_overload::transfer::{LARGE_BYTES_MIN, Transfer};
use kuorum_apiserver_overload::{CAUSE_HEADER, Overloaded};
use kuorum_apiserver_telemetry::monitoring::excluded_time::ExcludedTime;
use kuorum_apiserver_telemetry::traces::RequestSpan;
use kuorum_cache::UnloadCount;
use kuorum_diagnostics::steps::Step;
use kuorum_kinds::kind::Kind;
use kuorum_schema::Value;
use kuorum_schema::request::{Cause, Limit, Undecided};
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::time::{Instant, timeout_at};

use crate::app::App;
use crate::request_record::RequestRecord;
use crate::workers::WorkerClaim;

const TOO_MANY_LARGE: &str = "too many large requests are in progress for this front-end's memory";

/// A request before authentication, with the warnings, annotations and headers that layers collect for it.
pub struct ReceivedRequest {
    pub app: Arc<App>,
    pub connection: Arc<ClientConnection>,
    pub arrived: std::time::Instant,
    /// The request head, with credential headers removed.
    pub head: RequestHead,
    pub credentials: Credentials,
    /// The `Audit-Id`.
    pub id: HeaderValue,
    pub span: RequestSpan,
    pub excluded_time: ExcludedTime,
    pub record: RequestRecord,
    pub warnings: Warnings,
    pub annotations: Annotations,
    response_headers: Mutex<SmallVec<(HeaderName, HeaderValue), 2>>,
    terminated: AtomicBool,
    waits_for_backend: AtomicBool,
    may_have_committed: AtomicBool,
    pub conversions: Conversions,
    /// The count at the arrival. See [`ReceivedRequest::check_no_unload`].
    unload_count: UnloadCount,
    /// Set for a list or watch that is subject to priority and fairness.
    pub transfer: OnceLock<Transfer>,
    /// The share of memory for the body that is being handled.
    body_memory: Mutex<Option<(Demand, Permit)>>,
}

impl ReceivedRequest {
    pub fn new(app: Arc<App>, connection: Arc<ClientConnection>, mut parts: Parts) -> Self {
        ReceivedRequest {
            arrived: std::time::Instant::now(),
            credentials: Credentials::take(&mut parts.headers, app.authenticator.header_names()),
            id: audit_id(&parts.headers),
            head: RequestHead::parse(parts),
            span: RequestSpan::on_arrival(app.tracer.as_ref()),
            excluded_time: ExcludedTime::default(),
            record: RequestRecord::default(),
            warnings: Warnings::default(),
            annotations: Annotations::default(),
            response_headers: Mutex::default(),
            terminated: AtomicBool::new(false),
            waits_for_backend: AtomicBool::new(false),
            may_have_committed: AtomicBool::new(false),
            conversions: Conversions::default(),
            unload_count: app.cache.unload_count(),
            transfer: OnceLock::new(),
            body_memory: Mutex::default(),
            app,
            connection,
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

    /// Fails with 429 if an observer's index may have been emptied while this request read it.
    pub fn check_no_unload(&self) -> Result<(), ApiError> {
        if self.has_seen_unload() {
            return Err(self.app.not_loaded(Priority::System).into());
        }
        Ok(())
    }

    fn has_seen_unload(&self) -> bool {
        self.app.cache.unload_count() != self.unload_count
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

    /// Records that the request timed out, or was rejected because of overload or an unavailable APIService.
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

    /// Records that a transaction may have committed, so that repeating the request could apply it twice.
    pub fn mark_possible_commit(&self) {
        self.may_have_committed.store(true, Ordering::Relaxed);
    }

    pub fn may_have_committed(&self) -> bool {
        self.may_have_committed.load(Ordering::Relaxed)
    }

    pub fn release_body_memory(&self) {
        let _released_outside_the_lock = self.body_memory.lock().take();
    }

    pub fn is_terminated(&self) -> bool {
        self.terminated.load(Ordering::Relaxed)
    }
}

impl Meter for ReceivedRequest {
    fn record_poll(&self, time: std::time::Duration) {
        self.record.cpu_nanos.add(time.as_nanos() as u64);
    }
}

/// An authenticated request. By the time a handler extracts it, it has also been authorized.
#[derive(Clone)]
pub struct Request {
    pub received: Arc<ReceivedRequest>,
    pub user: Arc<User>,
    pub deadline: Instant,
    /// Set in the copy that deletes one object of a collection.
    pub collection_worker: Option<Arc<WorkerClaim>>,
}

impl Request {
    /// Returns the priority that the user has without any FlowSchema.
    pub fn priority(&self) -> Priority {
        Priority::of(&self.user, self.info(), None)
    }

    pub fn owner(&self) -> Owner {
        Owner::of(&self.user, self.connection.address.ip())
    }

    /// Asks to send a response of about `bytes`. Call it before encoding anything. If it fails, the request gives up
    /// its seats and its snapshot, and runs again when its turn comes.
    pub fn admit_response(&self, bytes: usize, urgency: Urgency) -> Result<(), ApiError> {
        let queue = &self.app.overload.large_responses;
        if bytes >= LARGE_BYTES_MIN
            && let Some(transfer) = self.transfer.get()
            && !transfer.admit(queue, &self.owner(), bytes, urgency)
        {
            return Err(ApiError::too_many_requests(
                Limit::LargeResponses,
                "too many large responses are being sent",
                1,
            ));
        }
        Ok(())
    }

    /// Reads the whole body. A large one first waits for the memory to receive it, and then for that to decode it.
    pub async fn read_body(&self, payload: Payload) -> Result<Bytes, ApiError> {
        // A write of a custom resource may read its body again.
        let is_first = self.body_memory.lock().is_none();
        let free_bytes = if is_first { LARGE_INPUT_BYTES } else { usize::MAX };
        let receiving = Step::Receiving.begin();
        let uploads = &self.app.overload.bodies.uploads;
        let (body, _upload) = payload.read(free_bytes, |bytes| self.reserve_memory(uploads, bytes)).await?;
        drop(receiving);

        if is_first && let Some(demand) = Demand::of_body(&body) {
            if demand.bytes > self.app.cache.memory_shares().objects() {
                return Err(ApiError::too_large("the request has too many items for this front-end's memory"));
            }
            let decoding =
                Box::pin(self.reserve_memory(self.app.overload.bodies.queue_for(demand), demand.bytes)).await?;
            // The queue admits any request that is alone.
            if demand.is_large
                && demand.bytes > self.app.cache.memory_shares().unused(self.app.cache.memory_usage().heap)
            {
                return Err(lacks_memory("the data leaves too little memory for this request"));
            }
            *self.body_memory.lock() = Some((demand, decoding));
        }
        Ok(body)
    }

    /// Waits for the memory to change a stored object, unless that for the body covers it.
    pub async fn reserve_for_stored(&self, demand: Demand) -> Result<Option<Permit>, ApiError> {
        match &mut *self.body_memory.lock() {
            Some((body, _)) if demand.is_large && !body.is_large => {}
            // A request that waited in a queue of which it holds a part could wait for itself.
            Some((body, permit)) => {
                let is_covered = !demand.is_large || demand.bytes <= 2 * body.bytes || permit.resize(demand.bytes);
                return if is_covered { Ok(None) } else { Err(lacks_memory(TOO_MANY_LARGE)) };
            }
            None => {}
        }
        let queue = self.app.overload.bodies.queue_for(demand);
        self.reserve_memory(queue, demand.bytes).await.map(Some)
    }

    /// Waits for `bytes` of a memory budget, or fails with 429.
    pub async fn reserve_memory(&self, queue: &FairQueue, bytes: usize) -> Result<Permit, ApiError> {
        let owner = self.owner();
        let rejection = Overloaded::from(Limit::Memory);
        let turn = async {
            let mut permit = queue.enqueue(&owner, bytes, Urgency::Normal).ok_or(rejection)?;
            timeout_at(queue_deadline(self.deadline), permit.granted())
                .await
                .map_err(|_| rejection)?;
            Ok(permit)
        };

        let granted = self.app.overload.wait(|| owner.clone(), Limit::Memory, turn).await;
        granted.map_err(|_| {
            self.mark_terminated();
            self.add_response_header(CAUSE_HEADER, HeaderValue::from_static(Limit::Memory.name()));
            lacks_memory(TOO_MANY_LARGE)
        })
    }

    /// Must precede each call of a webhook, and the measurement of its latency. It waits only if the server itself runs
    /// this work beside others: see [`workers`](crate::workers).
    pub async fn take_workers(&self) -> Result<(), Undecided> {
        if let Some(claim) = &self.collection_worker {
            let taken = Box::pin(timeout_at(self.deadline, claim.take())).await;
            taken.unwrap_or(Err(Undecided::Deadline))?;
        }
        // A controller's request gives up early, because a call that began near the deadline would be wasted.
        if let Some(claim) = self.parts().extensions.get::<Arc<WorkerClaim>>() {
            Box::pin(claim.take_by(queue_deadline(self.deadline))).await?;
        }
        Ok(())
    }

    /// Runs the authorizers for this request, or for a further permission that it needs or asks about.
    pub async fn authorize(&self, attributes: &Attributes<'_>) -> Result<Decision, Undecided> {
        let is_reliable = self.app.can_authorize(attributes.user);
        let decision = timeout_at(self.deadline, self.app.authorization.authorize(attributes)).await;
        let decision = decision.unwrap_or(Err(Undecided::Deadline))?;
        if decision.is_allowed() {
            return Ok(decision);
        }

        if !is_reliable || self.has_seen_unload() {
            return Err(self.app.not_loaded(self.priority()));
        }
        if self.app.authorization.has_unreadable_source(attributes.namespace) {
            return Err(Undecided::Unavailable(
                Cause::Unreadable("RBAC objects".to_owned()),
                "an RBAC object that may allow this cannot be decrypted".to_owned(),
            ));
        }
        Ok(decision)
    }
}

fn lacks_memory(message: &'static str) -> ApiError {
    ApiError::too_many_requests(Limit::Memory, message, 1)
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
        parts
            .extensions
            .remove()
            .ok_or_else(|| ApiError::internal("the request has not passed authentication"))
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

/// What a streaming body keeps of a [`ResourceRequest`] to go on reading.
pub struct OwnedRequest {
    base: Request,
    kind: Arc<Kind>,
    offer: Offer,
    accept: Accept,
}

impl From<&ResourceRequest<'_>> for OwnedRequest {
    fn from(request: &ResourceRequest<'_>) -> Self {
        let ResourceRequest { base, kind, offer, accept, .. } = *request;
        OwnedRequest { base: base.clone(), kind: kind.clone(), offer, accept }
    }
}

impl OwnedRequest {
    pub fn as_request(&self) -> ResourceRequest<'_> {
        ResourceRequest {
            offer: self.offer,
            accept: self.accept,
            ..ResourceRequest::new(&self.base, &self.kind)
        }
    }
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
    /// The first conversion that the current round of field management has missed.
    pub needed: Option<Conversion>,
    /// Set when a call has failed, after which no other is made.
    pub has_failed: bool,
}

/// The conversion of `object` to the version `to`.
pub struct Conversion {
    pub object: Value,
    pub to: Arc<Kind>,
}
