//! Who asks: authenticators turn a connection and its headers into a [`User`].
//!
//! The order is kube-apiserver's: front proxy, client certificate, bearer token, then anonymous. Credentials that are
//! presented and wrong are refused with 401, never served as anonymous.

pub mod authorizer;
pub mod certificate;
pub mod credentials;
pub mod figures;
pub mod impersonation;
pub mod permission;
pub mod setup;
mod verification;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use kuorum_auth::authn::service_account::Issuer;
use kuorum_auth::authn::service_account::keys::Keys;
use kuorum_auth::authn::tokens::TokenChain;
use kuorum_auth::authn::{Authenticated, Refusal};
use rustls_pki_types::CertificateDer;
use tokio::sync::Notify;

use crate::clock::unix_now;
use crate::status::ApiError;
use crate::tls::ClientCa;
use certificate::Subject;
use credentials::Credentials;
use figures::{Attempt, Authentications};
use verification::Verification;

pub use kuorum_request::user::{AUTHENTICATED, MASTERS, UNAUTHENTICATED, User};

/// The other end of a connection.
pub struct Peer {
    pub address: SocketAddr,
    credentials: PeerCredentials,
    /// Notified of each request that has proved who its user is.
    pub authenticated: Notify,
    /// Notified of each request that is anonymous or gets a 401.
    pub unauthenticated: Notify,
}

enum PeerCredentials {
    None,
    /// Calls from inside the process.
    Internal(Arc<Authenticated>),
    /// A client certificate chain, as a user's and as the front proxy's.
    Certificate {
        chain: Vec<CertificateDer<'static>>,
        user: Verification<CertificateUser>,
        proxy: Verification<()>,
    },
}

#[derive(Clone)]
struct CertificateUser {
    /// `None` for a certificate without a common name.
    user: Option<Arc<Authenticated>>,
    /// When the leaf expires, in seconds since 1970.
    expires: i64,
}

impl Peer {
    pub fn new(address: SocketAddr, chain: Vec<CertificateDer<'static>>) -> Self {
        let credentials = if chain.is_empty() {
            PeerCredentials::None
        } else {
            PeerCredentials::Certificate { chain, user: Verification::default(), proxy: Verification::default() }
        };
        Self::with(address, credentials)
    }

    /// The server calling itself.
    pub fn internal() -> Self {
        Peer::internal_as(User::loopback())
    }

    /// A client inside the process that acts as `user`.
    pub fn internal_as(user: User) -> Self {
        let user = Arc::new(Authenticated::new(user));
        Self::with(SocketAddr::from(([127, 0, 0, 1], 0)), PeerCredentials::Internal(user))
    }

    fn with(address: SocketAddr, credentials: PeerCredentials) -> Self {
        Peer { address, credentials, authenticated: Notify::new(), unauthenticated: Notify::new() }
    }
}

/// Names of the headers in which a front proxy says who somebody is, in lower case.
#[derive(Clone, Debug, Default)]
pub struct RequestHeaderNames {
    pub user: Vec<String>,
    pub uid: Vec<String>,
    pub group: Vec<String>,
    pub extra_prefix: Vec<String>,
}

impl RequestHeaderNames {
    pub fn lower(mut self) -> Self {
        for list in [&mut self.user, &mut self.uid, &mut self.group, &mut self.extra_prefix] {
            list.iter_mut().for_each(|name| name.make_ascii_lowercase());
        }
        self
    }

    /// Whether a header is one of them.
    pub fn has(&self, name: &str) -> bool {
        [&self.user, &self.uid, &self.group].into_iter().flatten().any(|n| n == name)
            || self.extra_prefix.iter().any(|prefix| name.starts_with(prefix.as_str()))
    }
}

/// The front proxy: whoever it is must show a certificate of its own CA.
pub struct FrontProxy {
    pub ca: Arc<ClientCa>,
    /// Common names that may speak for others; empty: any.
    pub allowed_names: Vec<String>,
    pub names: RequestHeaderNames,
}

impl FrontProxy {
    fn check_name(&self, subject: Subject) -> Result<(), String> {
        let name = &subject.common_name;
        if !self.allowed_names.is_empty() && !self.allowed_names.contains(name) {
            return Err(format!("x509: subject with cn={name} is not in the allowed list"));
        }
        Ok(())
    }
}

/// Who may come without credentials.
#[derive(Clone, Debug)]
pub struct Anonymous {
    user: Option<Arc<Authenticated>>,
    /// Only these paths, if there are any.
    paths: Vec<String>,
}

impl Anonymous {
    pub fn new(enabled: bool, paths: Vec<String>) -> Self {
        Anonymous { user: enabled.then(|| Arc::new(Authenticated::new(User::anonymous()))), paths }
    }

    fn user(&self, path: &str) -> Option<Arc<Authenticated>> {
        let open = self.paths.is_empty() || self.paths.iter().any(|p| p == path);
        self.user.clone().filter(|_| open)
    }
}

/// All authenticators of a front-end.
pub struct Authenticator {
    pub client_ca: Option<Arc<ClientCa>>,
    pub front_proxy: Option<FrontProxy>,
    pub tokens: TokenChain,
    /// Replaced when the configuration file changes.
    pub anonymous: ArcSwap<Anonymous>,
    /// Signs service-account tokens; without a key no tokens are made.
    pub issuer: Option<Issuer>,
    /// What verifies service-account tokens, as the discovery document shows it.
    pub service_account_keys: Arc<Keys>,
    pub figures: Authentications,
}

impl Authenticator {
    /// The names of headers that a front proxy sets.
    pub fn header_names(&self) -> Option<&RequestHeaderNames> {
        self.front_proxy.as_ref().map(|p| &p.names)
    }

    /// The user of a request, or 401. 503 where nobody can tell just now.
    pub async fn user(
        &self,
        peer: &Peer,
        credentials: &Credentials,
        path: &str,
    ) -> Result<Arc<Authenticated>, ApiError> {
        let started = Instant::now();
        let found = self.identify(peer, credentials, path).await;
        let how = match &found {
            Ok(Some(found)) => {
                self.figures.user(&found.user);
                Attempt::Success
            }
            Ok(None) => Attempt::Failure,
            Err(_) => Attempt::Error,
        };
        self.figures.attempt(how, started.elapsed());
        match &found {
            Ok(Some(found)) if !found.user.is_anonymous() => peer.authenticated.notify_one(),
            // A credential that cannot be checked just now may be a good one.
            Err(error) if error.code().is_server_error() => {}
            _ => peer.unauthenticated.notify_one(),
        }
        found?.ok_or_else(ApiError::unauthorized)
    }

    /// `None`: the request shows nothing, and may not be anonymous.
    async fn identify(
        &self,
        peer: &Peer,
        credentials: &Credentials,
        path: &str,
    ) -> Result<Option<Arc<Authenticated>>, ApiError> {
        let mut wrong = false;
        let mut refused = |why: &str| {
            tracing::debug!(address = %peer.address, why, "credentials refused");
            wrong = true;
        };
        match &peer.credentials {
            PeerCredentials::Internal(user) => return Ok(Some(user.clone())),
            PeerCredentials::None => {}
            PeerCredentials::Certificate { chain, user, proxy } => {
                match self.proxied_user(chain, proxy, credentials) {
                    Ok(Some(user)) => return Ok(Some(user)),
                    Ok(None) => {}
                    Err(why) => refused(&why),
                }
                match self.certificate_user(chain, user) {
                    Ok(Some(user)) => return Ok(Some(user)),
                    Ok(None) => {}
                    Err(why) => refused(&why),
                }
            }
        }
        let websocket = match &credentials.websocket {
            Some(Ok(token)) => Some(token.as_str()),
            Some(Err(why)) => {
                refused(why);
                None
            }
            None => None,
        };
        let bearer = credentials.bearer_token();
        for token in [bearer.as_deref(), websocket] {
            let Some(token) = token else { continue };
            match self.tokens.authenticate(token).await {
                Ok(user) => return Ok(Some(user)),
                Err(Refusal::Wrong(why)) => refused(&why),
                Err(Refusal::Unavailable(why)) => return Err(ApiError::unavailable(why, 1)),
            }
        }
        if wrong {
            return Err(ApiError::unauthorized());
        }
        Ok(self.anonymous.load().user(path))
    }

    /// The user for whom a front proxy speaks.
    fn proxied_user(
        &self,
        chain: &[CertificateDer<'static>],
        verification: &Verification<()>,
        credentials: &Credentials,
    ) -> Result<Option<Arc<Authenticated>>, String> {
        let Some(proxy) = &self.front_proxy else { return Ok(None) };
        verification.outcome(chain, &proxy.ca, unix_now(), |subject| proxy.check_name(subject))?;
        let headers = credentials.proxy_headers();
        let all = |names: &[String]| -> Vec<String> {
            names.iter().flat_map(|n| headers.get_all(n)).map(credentials::text).filter(|v| !v.is_empty()).collect()
        };
        let first = |names: &[String]| all(names).into_iter().next().unwrap_or_default();
        let name = first(&proxy.names.user);
        if name.is_empty() {
            return Ok(None);
        }
        let prefixes = proxy.names.extra_prefix.iter();
        let extra = prefixes.flat_map(|prefix| credentials::extra(headers, prefix)).collect();
        let user = User { name, uid: first(&proxy.names.uid), groups: all(&proxy.names.group), extra };
        Ok(Some(Arc::new(Authenticated::new(user.authenticated()))))
    }

    fn certificate_user(
        &self,
        chain: &[CertificateDer<'static>],
        verification: &Verification<CertificateUser>,
    ) -> Result<Option<Arc<Authenticated>>, String> {
        let Some(ca) = self.client_ca.as_ref().filter(|ca| ca.is_set()) else { return Ok(None) };
        let now = unix_now();
        let found = verification.outcome(chain, ca, now, |subject| {
            let expires = subject.expires;
            let user = subject.user()?.map(|user| Arc::new(Authenticated::new(user.authenticated())));
            Ok(CertificateUser { user, expires })
        })?;
        self.figures.certificate(found.expires - now);
        Ok(found.user)
    }
}

#[cfg(test)]
mod tests;
