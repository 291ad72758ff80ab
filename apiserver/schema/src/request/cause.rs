//! Why a request has failed, for the operator. A client sees only the `Status`, which follows kube-apiserver.

use std::borrow::Cow;
use std::fmt;

/// What has failed or refused a request. Failures are added up by it, so it holds no text that a client can choose.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Cause {
    Dependency(Dependency),
    Store,
    /// Stored objects of this resource cannot be decrypted or decoded.
    Unreadable(String),
    /// The front-end lacks data that it is loading, or that does not fit.
    Loading,
    Limit(Limit),
    /// The request's time is up. The step that has taken most of it is to blame.
    Timeout,
    /// A client asks for a resource version that the store has not reached.
    FutureVersion,
    /// This admission plugin could not do its work.
    Plugin(&'static str),

    /// No key of this front-end verifies a service account token.
    ServiceAccountKey,
    /// The client CA has issued a certificate to this user, and it has expired.
    ExpiredCertificate(String),
    /// The client CA does not verify a certificate.
    ClientCa,
    Credentials,
    /// A client has ended its TLS handshake, because it does not trust this front-end.
    ServingCertificate,
    /// An authorizer, an admission plugin, a webhook or a policy has decided against the request.
    Denied(Cow<'static, str>),
    /// A list or watch of whole objects has got 404. An informer then never starts.
    UnknownApi,

    /// The refusal is part of a healthy cluster's life, however long it lasts. The text says which one it is.
    Ordinary(&'static str),
    /// Nothing is known but the message.
    Unforeseen,
}

impl Cause {
    /// The cause of a 403 that has no more specific one.
    pub const AUTHORIZATION: Cause = Cause::Denied(Cow::Borrowed("authorization"));
    /// Anybody who can reach the port can cause these.
    pub const ANONYMOUS: Cause = Cause::Ordinary("anonymous requests are denied");
}

/// Something that a front-end calls, other than the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Dependency {
    AdmissionWebhook(String),
    /// It has the name of its CustomResourceDefinition.
    ConversionWebhook(String),
    AuthorizationWebhook(String),
    TokenWebhook,
    ImagePolicyWebhook,
    AuditWebhook,
    AuditLog,
    OidcIssuer(String),
    TokenSigner,
    KmsPlugin,
    ApiService(String),
    /// It has the name of its node.
    Kubelet(String),
    /// It has not opened a tunnel.
    EgressProxy,
    /// An open tunnel that is silent cannot be told from the server behind it.
    Tunneled(Box<Dependency>),
    TraceCollector,
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Dependency::AdmissionWebhook(name) => write!(f, "admission webhook {name:?}"),
            Dependency::ConversionWebhook(name) => write!(f, "conversion webhook {name:?}"),
            Dependency::AuthorizationWebhook(name) => write!(f, "authorization webhook {name:?}"),
            Dependency::TokenWebhook => f.write_str("token webhook"),
            Dependency::ImagePolicyWebhook => f.write_str("image policy webhook"),
            Dependency::AuditWebhook => f.write_str("audit webhook"),
            Dependency::AuditLog => f.write_str("audit log"),
            Dependency::OidcIssuer(url) => write!(f, "OIDC issuer {url:?}"),
            Dependency::TokenSigner => f.write_str("external token signer"),
            Dependency::KmsPlugin => f.write_str("KMS plugin"),
            Dependency::ApiService(name) => write!(f, "APIService {name:?}"),
            Dependency::Kubelet(node) => write!(f, "kubelet of {node:?}"),
            Dependency::EgressProxy => f.write_str("tunnel through the egress proxy"),
            Dependency::Tunneled(server) => write!(f, "{server} or its egress tunnel"),
            Dependency::TraceCollector => f.write_str("trace collector"),
        }
    }
}

/// What has run out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Limit {
    /// Those of a priority level, or of the max-in-flight limits.
    Seats,
    Cpu,
    /// The pool for requests.
    Memory,
    /// A user's turns at sending them.
    LargeResponses,
    /// The room for more objects, in the memory or in the store.
    Growth,
    /// The store's queue of writes, or a confined prefix's rate.
    StoreLoad,
    /// The attempts to write something that many others write too.
    Contention,
    /// The calls that may wait for a backend, or the file descriptors for them.
    Calls,
    ObjectSize,
    ClusterIps,
    NodePorts,
}

impl Limit {
    /// The name in logs, metrics and headers.
    pub fn name(self) -> &'static str {
        match self {
            Limit::Seats => "seats",
            Limit::Cpu => "cpu",
            Limit::Memory => "memory",
            Limit::LargeResponses => "large-responses",
            Limit::Growth => "growth",
            Limit::StoreLoad => "store-load",
            Limit::Contention => "contention",
            Limit::Calls => "calls",
            Limit::ObjectSize => "object-size",
            Limit::ClusterIps => "cluster-ips",
            Limit::NodePorts => "node-ports",
        }
    }
}

impl From<Dependency> for Cause {
    fn from(dependency: Dependency) -> Self {
        Cause::Dependency(dependency)
    }
}

impl From<Limit> for Cause {
    fn from(limit: Limit) -> Self {
        Cause::Limit(limit)
    }
}
