//! Request authentication: derives a [`User`] from the connection and the request headers.
//!
//! Authenticators run in kube-apiserver's order: front proxy, client certificate, bearer token, then anonymous. Invalid
//! credentials are rejected with 401 and never fall back to anonymous.

pub mod auth_metrics;
pub mod authorizer;
pub mod certificate;
pub mod client_cas;
mod client_expiry;
mod configuration;
pub mod credentials;
mod rejections;
mod revocation;
pub mod setup;
mod verification;

use std::cell::LazyCell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use kuorum_apiserver_http::connection_priority::HighestPriority;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_http::watch_drain::WatchDrain;
use kuorum_auth::authn::service_account::Issuer;
use kuorum_auth::authn::service_account::keys::Keys;
use kuorum_auth::authn::tokens::TokenChain;
use kuorum_auth::authn::webhook_tokens::without_token;
use kuorum_auth::authn::{Authenticated, AuthnError};
use kuorum_diagnostics::LastReceiver;
use kuorum_platform::clock::unix_now;
use kuorum_schema::request::Cause;
use rustls_pki_types::CertificateDer;
use tokio::sync::{Notify, SetOnce};

use crate::tls::ClientCa;
use auth_metrics::{Attempt, AuthenticationMetrics};
use certificate::Subject;
use configuration::AuthenticationFile;
use credentials::Credentials;
use rejections::RejectionLog;
use revocation::Revocations;
use verification::CachedVerification;

pub use kuorum_schema::request::user::{AUTHENTICATED, MASTERS, UNAUTHENTICATED, User};

/// What the requests of one client connection share. An in-process client has one too.
pub struct ClientConnection {
    pub address: SocketAddr,
    credentials: ConnectionCredentials,
    /// The user of the first request that was not anonymous.
    pub user: SetOnce<Arc<User>>,
    /// Notified on each request that is anonymous or gets a 401.
    pub unauthenticated: Notify,
    /// `None` for an in-process client, whose watches last until the end of the drain.
    pub watches: Option<WatchDrain>,
    pub last_receiver: LastReceiver,
    pub highest_priority: HighestPriority,
    /// Notified when a heartbeat has its response while the CPU is short.
    pub heartbeat_answered: Notify,
}

enum ConnectionCredentials {
    None,
    /// An in-process client.
    Internal(Arc<Authenticated>),
    Certificate(Box<ClientCertificate>),
}

/// A client certificate chain, with its cached verification as a user and as the front proxy.
struct ClientCertificate {
    chain: Vec<CertificateDer<'static>>,
    user: CachedVerification<CertificateUser>,
    proxy: CachedVerification<()>,
}

impl ClientCertificate {
    /// Names the certificate in the reason for its rejection.
    fn describe(&self, reason: &str) -> String {
        let subject = self.chain.first().and_then(|leaf| Subject::parse(leaf).ok());
        format!("certificate of {:?}: {reason}", subject.map(|subject| subject.common_name).unwrap_or_default())
    }
}

#[derive(Clone)]
struct CertificateUser {
    /// `None` for a certificate without a common name.
    user: Option<Arc<Authenticated>>,
    /// The leaf certificate's expiry, as a Unix time.
    expires: i64,
}

impl ClientConnection {
    pub fn new(address: SocketAddr, chain: Vec<CertificateDer<'static>>) -> Self {
        let credentials = if chain.is_empty() {
            ConnectionCredentials::None
        } else {
            let certificate = ClientCertificate { chain, user: Default::default(), proxy: Default::default() };
            ConnectionCredentials::Certificate(Box::new(certificate))
        };
        Self::with_credentials(address, credentials)
    }

    /// Returns the connection of the server's loopback client.
    pub fn internal() -> Self {
        ClientConnection::internal_as(User::loopback())
    }

    /// Returns the connection of an in-process client that acts as `user`.
    pub fn internal_as(user: User) -> Self {
        let user = Arc::new(Authenticated::new(user));
        Self::with_credentials(SocketAddr::from(([127, 0, 0, 1], 0)), ConnectionCredentials::Internal(user))
    }

    fn with_credentials(address: SocketAddr, credentials: ConnectionCredentials) -> Self {
        ClientConnection {
            address,
            credentials,
            user: SetOnce::new(),
            unauthenticated: Notify::new(),
            watches: None,
            last_receiver: LastReceiver::default(),
            highest_priority: HighestPriority::default(),
            heartbeat_answered: Notify::new(),
        }
    }
}

/// The lowercase names of the headers in which a front proxy passes the user's identity.
#[derive(Clone, Debug, Default)]
pub struct RequestHeaderNames {
    pub user: Vec<String>,
    pub uid: Vec<String>,
    pub group: Vec<String>,
    pub extra_prefix: Vec<String>,
}

impl RequestHeaderNames {
    pub fn lowercased(mut self) -> Self {
        for list in [&mut self.user, &mut self.uid, &mut self.group, &mut self.extra_prefix] {
            list.iter_mut().for_each(|name| name.make_ascii_lowercase());
        }
        self
    }

    /// Whether `name` is one of these headers.
    pub fn contains(&self, name: &str) -> bool {
        [&self.user, &self.uid, &self.group].into_iter().flatten().any(|n| n == name)
            || self.extra_prefix.iter().any(|prefix| name.starts_with(prefix.as_str()))
    }
}

/// The front proxy configuration. A proxy must present a certificate from the request header CA.
pub struct FrontProxy {
    pub ca: Arc<ClientCa>,
    /// The common names allowed to act as a proxy. An empty list allows any.
    pub allowed_names: Vec<String>,
    pub names: RequestHeaderNames,
}

impl FrontProxy {
    fn verify(&self, certificate: &ClientCertificate) -> Result<(), String> {
        certificate
            .proxy
            .verify(&certificate.chain, &self.ca, unix_now(), |subject| self.check_name(subject))
    }

    fn check_name(&self, subject: Subject) -> Result<(), String> {
        let name = &subject.common_name;
        if !self.allowed_names.is_empty() && !self.allowed_names.contains(name) {
            return Err(format!("x509: subject with cn={name} is not in the allowed list"));
        }
        Ok(())
    }
}

/// The anonymous authentication configuration.
#[derive(Clone, Debug)]
pub struct Anonymous {
    user: Option<Arc<Authenticated>>,
    /// If not empty, anonymous access is limited to these paths.
    paths: Vec<String>,
}

impl Anonymous {
    pub fn new(enabled: bool, paths: Vec<String>) -> Self {
        Anonymous {
            user: enabled.then(|| Arc::new(Authenticated::new(User::anonymous()))),
            paths,
        }
    }

    fn user(&self, path: &str) -> Option<Arc<Authenticated>> {
        let allowed = self.paths.is_empty() || self.paths.iter().any(|p| p == path);
        if allowed { self.user.clone() } else { None }
    }
}

/// All authenticators of a front-end.
pub struct Authenticator {
    pub client_ca: Option<Arc<ClientCa>>,
    /// Whether the UID in a client certificate is read, or ignored.
    pub reads_certificate_uids: bool,
    pub front_proxy: Option<FrontProxy>,
    pub revocations: Option<Revocations>,
    pub tokens: TokenChain,
    pub anonymous: Anonymous,
    /// The source of the OIDC issuers, if they are reloaded.
    file: Option<AuthenticationFile>,
    /// Signs service account tokens. `None` without a signing key.
    pub issuer: Option<Issuer>,
    /// The keys that verify service account tokens, as published by OIDC discovery.
    pub service_account_keys: Arc<Keys>,
    pub metrics: AuthenticationMetrics,
    rejections: RejectionLog,
}

impl Authenticator {
    /// Returns the names of the headers that a front proxy sets.
    #[inline]
    pub fn header_names(&self) -> Option<&RequestHeaderNames> {
        self.front_proxy.as_ref().map(|p| &p.names)
    }

    /// Authenticates a request. Fails with 401, or with a retryable error if an authenticator could not be asked.
    pub async fn authenticate(
        &self,
        connection: &ClientConnection,
        credentials: &Credentials,
        path: &str,
    ) -> Result<Arc<Authenticated>, ApiError> {
        let started = Instant::now();
        let identity = self.identify(connection, credentials, path).await;
        let attempt = match &identity {
            Ok(Some(identity)) => {
                self.metrics.record_user(&identity.user);
                Attempt::Success
            }
            Ok(None) => Attempt::Failure,
            Err(_) => Attempt::Error,
        };
        self.metrics.record_attempt(attempt, started.elapsed());

        match &identity {
            Ok(Some(identity)) if !identity.user.is_anonymous() => {
                if !connection.user.initialized() {
                    let _ = connection.user.set(identity.user.clone());
                }
            }
            // A credential that cannot be checked right now may still be valid.
            Err(error) if error.undecided().is_some() => {}
            _ => connection.unauthenticated.notify_one(),
        }
        identity?.ok_or_else(|| ApiError::unauthorized(Cause::ANONYMOUS, "the request has no credentials"))
    }

    /// Returns `None` without a certificate, or without a revocation list.
    pub fn is_revoked(&self, connection: &ClientConnection) -> Option<bool> {
        let ConnectionCredentials::Certificate(certificate) = &connection.credentials else {
            return None;
        };
        let revocations = self.revocations.as_ref()?;

        // Only a verification finds the paths. Its failure is reported when the request is authenticated.
        drop(self.verify_user(certificate));
        drop(self.front_proxy.as_ref().map(|proxy| proxy.verify(certificate)));
        Some(certificate.user.is_revoked(revocations) || certificate.proxy.is_revoked(revocations))
    }

    /// Resolves once the client's certificate is revoked.
    pub async fn revoked(&self, connection: &ClientConnection) {
        match &self.revocations {
            Some(revocations) => revocations.until(|| self.is_revoked(connection) == Some(true)).await,
            None => std::future::pending().await,
        }
    }

    /// Runs the authenticators. Returns `None` if the request has no credentials and anonymous access is not allowed.
    async fn identify(
        &self,
        connection: &ClientConnection,
        credentials: &Credentials,
        path: &str,
    ) -> Result<Option<Arc<Authenticated>>, ApiError> {
        let rejected_certificate = match &connection.credentials {
            ConnectionCredentials::Internal(user) => return Ok(Some(user.clone())),
            ConnectionCredentials::None => None,
            ConnectionCredentials::Certificate(certificate) => {
                match self.identify_by_certificate(certificate, credentials) {
                    Ok(Some(user)) => return Ok(Some(user)),
                    Ok(None) => None,
                    Err(reason) => Some((certificate, reason)),
                }
            }
        };

        let mut rejections = Vec::new();
        let mut cause = Cause::Credentials;
        let websocket = match &credentials.websocket {
            Some(Ok(token)) => Some(token.as_str()),
            Some(Err(reason)) => {
                rejections.push(reason.to_string());
                None
            }
            None => None,
        };

        let bearer = credentials.bearer_token();
        for token in [bearer.as_deref(), websocket] {
            let Some(token) = token else { continue };
            match self.tokens.authenticate(token, connection.address.ip()).await {
                Ok(user) => return Ok(Some(user)),
                Err(AuthnError::Invalid(of_token, reason)) => {
                    cause = of_token;
                    rejections.push(without_token(&reason, token));
                }
                Err(AuthnError::Undecided(undecided)) => return Err(undecided.into()),
            }
        }

        // Naming the certificate parses it, which a request with a valid token must not pay for.
        if let Some((certificate, reason)) = rejected_certificate {
            rejections.insert(0, certificate.describe(&reason));
            cause = match certificate.user.expired_user() {
                Some(user) => Cause::ExpiredCertificate(user),
                None if cause == Cause::Credentials && certificate.user.is_unverified() => Cause::ClientCa,
                None => cause,
            };
        }
        if rejections.is_empty() {
            return Ok(self.anonymous.user(path));
        }

        let explanation = rejections.join("; ");
        self.rejections.log(connection.address, &explanation);
        Err(ApiError::unauthorized(cause, explanation))
    }

    /// Tries a certificate as the front proxy's, and then as a user's.
    fn identify_by_certificate(
        &self,
        certificate: &ClientCertificate,
        credentials: &Credentials,
    ) -> Result<Option<Arc<Authenticated>>, String> {
        // A kubelet's certificate fails the verification as a front proxy, and a failure is cached only briefly. So that
        // verification runs only if its result is needed.
        let as_proxy = LazyCell::new(|| self.proxied_user(certificate, credentials));
        if !credentials.proxy_headers().is_empty()
            && let Ok(Some(user)) = &*as_proxy
        {
            return Ok(Some(user.clone()));
        }

        let as_user = self.certificate_user(certificate);
        if let Ok(Some(user)) = as_user {
            return Ok(Some(user));
        }

        match (as_user, &*as_proxy) {
            (Err(as_user), Err(as_proxy)) if as_user != *as_proxy => {
                Err(format!("{as_user} (as a front proxy: {as_proxy})"))
            }
            (Ok(None), Err(as_proxy)) => Err(as_proxy.clone()),
            (as_user, _) => as_user,
        }
    }

    /// Returns the user that a front proxy asserts in its headers.
    fn proxied_user(
        &self,
        certificate: &ClientCertificate,
        credentials: &Credentials,
    ) -> Result<Option<Arc<Authenticated>>, String> {
        let Some(proxy) = &self.front_proxy else { return Ok(None) };
        proxy.verify(certificate)?;
        self.check_revocation(&certificate.proxy)?;

        let headers = credentials.proxy_headers();
        let all = |names: &[String]| -> Vec<String> {
            names
                .iter()
                .flat_map(|n| headers.get_all(n))
                .map(credentials::lossy_string)
                .filter(|v| !v.is_empty())
                .collect()
        };

        let first = |names: &[String]| all(names).into_iter().next().unwrap_or_default();
        let name = first(&proxy.names.user);
        if name.is_empty() {
            return Ok(None);
        }

        let prefixes = proxy.names.extra_prefix.iter();
        let extra = prefixes.flat_map(|prefix| credentials::extra(headers, prefix)).collect();
        let user = User {
            name,
            uid: first(&proxy.names.uid),
            groups: all(&proxy.names.group),
            extra,
        };
        Ok(Some(Arc::new(Authenticated::new(user.authenticated()))))
    }

    fn certificate_user(&self, certificate: &ClientCertificate) -> Result<Option<Arc<Authenticated>>, String> {
        let Some(verified) = self.verify_user(certificate).transpose()? else {
            return Ok(None);
        };
        self.check_revocation(&certificate.user)?;

        self.metrics.record_certificate(verified.expires - unix_now());
        Ok(verified.user)
    }

    /// Returns `None` without a client CA.
    fn verify_user(&self, certificate: &ClientCertificate) -> Option<Result<CertificateUser, String>> {
        let ca = self.client_ca.as_ref().filter(|ca| ca.is_set())?;
        Some(certificate.user.verify(&certificate.chain, ca, unix_now(), |subject| {
            let expires = subject.expires;
            let subject = if self.reads_certificate_uids {
                subject
            } else {
                subject.without_uid()
            };
            let user = subject.user()?.map(|user| Arc::new(Authenticated::new(user.authenticated())));
            Ok(CertificateUser { user, expires })
        }))
    }

    fn check_revocation<T: Clone>(&self, verification: &CachedVerification<T>) -> Result<(), String> {
        match &self.revocations {
            Some(revocations) if verification.is_revoked(revocations) => Err("it or its CA is revoked".to_owned()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
