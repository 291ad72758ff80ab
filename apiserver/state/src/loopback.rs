//! The loopback client. Bootstrap and the built-in controllers go through the same handler chain as external clients.
//! Unlike those, they also reach built-in kinds that are turned off, so the server keeps its own objects under any
//! `--runtime-config`.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use http::{Extensions, Method, Request};
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::{ClientConnection, MASTERS, User};
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::status::Advice;
use kuorum_auth::authn::service_account::{group_names, user_name};
use kuorum_cache::{Object, Resource};
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::Status;

use crate::app::App;
use crate::workers::{WorkerClaim, Workers};

/// A non-2xx response to a loopback request.
#[derive(Debug, thiserror::Error)]
#[error("{method} {path}: {code} {message}")]
pub struct LoopbackError {
    pub method: Method,
    pub path: String,
    pub code: u16,
    pub message: String,
    pub advice: Option<Advice>,
    /// With a 410 for a page of a list, the token that reads this page at the latest revision.
    pub continue_token: Option<Box<str>>,
}

/// Marks a request that bypasses admission. It is a request extension, which no network client can set.
#[derive(Clone, Copy)]
pub struct SkipAdmission;

/// Marks a request of this client. It is a request extension, which no network client can set.
#[derive(Clone)]
pub struct Loopback {
    /// Are added to every transaction of the request. If one does not hold, the response is 409.
    pub preconditions: Vec<Precondition>,
}

/// A key of the store, and the revision that it must have.
#[derive(Clone)]
pub struct Precondition {
    pub key: String,
    pub revision: u64,
}

impl Precondition {
    pub fn unchanged(resource: &Resource, object: &Object) -> Self {
        Precondition {
            key: resource.key(object.namespace(), object.name()),
            revision: object.revision(),
        }
    }
}

/// A precondition that holds only while this front-end is the leader. It stays unset without leader election.
#[derive(Clone, Default)]
pub struct Term(Arc<ArcSwapOption<Precondition>>);

impl Term {
    pub fn begin(&self, precondition: Precondition) {
        self.0.store(Some(Arc::new(precondition)));
    }

    fn precondition(&self) -> Option<Precondition> {
        self.0.load().as_deref().cloned()
    }
}

/// The user of a built-in controller: its service account in `kube-system`, as under kube-controller-manager's
/// `--use-service-account-credentials`. The user is also in system:masters, so that the controller works with every
/// authorizer configuration.
pub fn controller_user(service_account: &str) -> User {
    const NAMESPACE: &str = "kube-system";
    let mut groups = group_names(NAMESPACE);
    groups.push(MASTERS.to_owned());
    User::new(&user_name(NAMESPACE, service_account), &groups).authenticated()
}

/// An in-process client with the permissions of system:masters.
#[derive(Clone)]
pub struct Client {
    app: Arc<App>,
    connection: Arc<ClientConnection>,
    extensions: Extensions,
    term: Term,
    preconditions: Vec<Precondition>,
    workers: Workers,
}

impl Client {
    /// Acts as `system:apiserver`.
    pub fn new(app: Arc<App>) -> Self {
        Client::acting_as(app, User::loopback())
    }

    pub fn acting_as(app: Arc<App>, user: User) -> Self {
        Client {
            app,
            connection: Arc::new(ClientConnection::internal_as(user)),
            extensions: Extensions::new(),
            term: Term::default(),
            preconditions: Vec::new(),
            workers: Workers::new(1),
        }
    }

    /// Lets `count` requests of this client and its clones call webhooks at a time, instead of one.
    pub fn with_workers(self, count: usize) -> Self {
        Client { workers: Workers::new(count), ..self }
    }

    /// Runs a write to an extension API server on one of the workers, because that server may call webhooks too.
    pub async fn on_worker<T>(&self, write: impl Future<Output = T>) -> T {
        let claim = self.workers.claim();
        // A client's workers are never stopped.
        let _ = claim.take().await;
        write.await
    }

    /// Lets a write take effect only in the term in which it was sent.
    pub fn in_term(self, term: Term) -> Self {
        Client { term, ..self }
    }

    /// Lets writes take effect only while `precondition` holds.
    pub fn requiring(mut self, precondition: Precondition) -> Self {
        self.preconditions.push(precondition);
        self
    }

    /// For work that kube-apiserver does directly on its storage, where no plugin, policy or webhook can block it.
    pub fn without_admission(mut self) -> Self {
        self.extensions.insert(SkipAdmission);
        self
    }

    pub async fn get(&self, path: &str) -> Result<Value, LoopbackError> {
        self.send(Method::GET, path, None).await
    }

    pub async fn post(&self, path: &str, body: &Value) -> Result<Value, LoopbackError> {
        self.send(Method::POST, path, Some(body)).await
    }

    pub async fn put(&self, path: &str, body: &Value) -> Result<Value, LoopbackError> {
        self.send(Method::PUT, path, Some(body)).await
    }

    /// Server-side apply. `path` must include the `fieldManager` parameter, and `force` to override conflicts.
    pub async fn apply(&self, path: &str, configuration: &Value) -> Result<Value, LoopbackError> {
        self.send_with_content_type(Method::PATCH, path, "application/apply-patch+yaml", Some(configuration))
            .await
    }

    /// JSON merge patch.
    pub async fn patch(&self, path: &str, patch: &Value) -> Result<Value, LoopbackError> {
        self.send_with_content_type(Method::PATCH, path, "application/merge-patch+json", Some(patch))
            .await
    }

    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, LoopbackError> {
        self.send_with_content_type(method, path, "application/json", body).await
    }

    async fn send_with_content_type(
        &self,
        method: Method,
        path: &str,
        content_type: &'static str,
        body: Option<&Value>,
    ) -> Result<Value, LoopbackError> {
        let claim = self.workers.claim();
        let send = || self.send_once(method.clone(), path, content_type, body, claim.clone());
        match send().await {
            // The rest of the wait for a worker is outside of a request, where no deadline runs.
            Err(error) if claim.has_given_up() => claim.take().await.map_err(|_| error)?,
            response => return response,
        }
        send().await
    }

    async fn send_once(
        &self,
        method: Method,
        path: &str,
        content_type: &'static str,
        body: Option<&Value>,
        claim: Arc<WorkerClaim>,
    ) -> Result<Value, LoopbackError> {
        let error = |code: u16, message: String| LoopbackError {
            method: method.clone(),
            path: path.to_owned(),
            code,
            message,
            advice: None,
            continue_token: None,
        };
        let payload = body.map_or_else(Bytes::new, |b| Bytes::from(b.to_string()));
        let preconditions = self.preconditions.iter().cloned().chain(self.term.precondition()).collect();
        let mut request = Request::builder()
            .method(method.clone())
            .uri(path)
            .header(http::header::CONTENT_TYPE, content_type)
            .header(http::header::USER_AGENT, format!("kube-apiserver/{}", self.app.features().release().tag()))
            .extension(Loopback { preconditions })
            .extension(claim)
            .body(Payload::from(payload))
            .map_err(|e| error(400, e.to_string()))?;
        request.extensions_mut().extend(self.extensions.clone());

        let response = self.app.handle(self.connection.clone(), request).await;
        let status = response.status();
        let advice = response.extensions().get::<Advice>().copied();
        let collected = response.into_body().collect().await;
        let collected = collected.map_err(|cause| error(500, format!("the response is incomplete: {cause}")))?;

        let parsed = kuorum_schema::codec::parse(&collected.to_bytes());
        if status.is_success() {
            return match parsed {
                Ok(value) => Ok(value),
                // An extension API server may confirm a deletion without a body.
                Err(_) if method == Method::DELETE => Ok(Value::Null),
                Err(_) => Err(error(500, "the response is not JSON".to_owned())),
            };
        }

        // Some errors, such as a 429, are plain text.
        let Ok(body) = parsed else {
            return Err(LoopbackError { advice, ..error(status.as_u16(), status.to_string()) });
        };
        let failure = Status::of(&body);
        let token = failure.metadata().r#continue();
        let continue_token = (!token.is_empty()).then(|| token.into());
        Err(LoopbackError {
            advice,
            continue_token,
            ..error(status.as_u16(), failure.message().to_owned())
        })
    }
}
