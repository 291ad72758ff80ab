//! What front-ends and members depend on, how each of those can fail, and what the verdict must call it.

mod backends;
mod credentials;
mod files;
mod issuer;
mod key;
mod plugins;
mod store;
mod webhooks;

use std::time::Duration;

use anyhow::Result;

pub use self::webhooks::install_bystander;
use super::case::{Case, Fault, Scope};
use super::client::Workload;
use super::faults::Breakable;
use super::setup::Setup;

pub const ALL: &[Dependency] = &[
    webhooks::TOKEN,
    webhooks::AUTHORIZATION,
    webhooks::MUTATING,
    webhooks::VALIDATING,
    webhooks::CONVERSION,
    webhooks::IMAGE_POLICY,
    webhooks::AUDIT,
    issuer::OIDC_ISSUER,
    plugins::KMS,
    plugins::SIGNER,
    backends::EXTENSION_SERVER,
    backends::KUBELET,
    backends::EGRESS_PROXY,
    files::AUDIT_LOG,
    files::DESCRIPTORS,
    credentials::SERVICE_ACCOUNT_KEY,
    credentials::ENCRYPTION_KEY,
    credentials::CLIENT_CA,
    credentials::SERVING_CERTIFICATE,
    credentials::CLIENT_CERTIFICATE,
    credentials::PERMISSION,
    store::STORE,
    store::MEMBER,
    store::PEERS,
    store::DISK,
    store::BACKUP,
];

/// Those of a server that a front-end calls over HTTPS, and whose responses it reads.
const HTTPS_FAULTS: &[Fault] = &[
    Fault::Refuses,
    Fault::Hangs,
    Fault::Errors,
    Fault::Nonsense,
    Fault::WrongCredential,
    Fault::ExpiredCredential,
    Fault::RejectsCaller,
];
/// A front-end that does not read the responses can notice nonsense only in the protocol.
const UNREAD_HTTPS_FAULTS: &[Fault] = &[
    Fault::Refuses,
    Fault::Hangs,
    Fault::Errors,
    Fault::WrongProtocol,
    Fault::WrongCredential,
    Fault::ExpiredCredential,
    Fault::RejectsCaller,
];
/// Those of a server that is called without TLS or credentials.
const PLAINTEXT_FAULTS: &[Fault] = &[Fault::Refuses, Fault::Hangs, Fault::Errors, Fault::WrongProtocol];

/// Starts a dependency in good order.
type Install = for<'a> fn(&mut Setup<'a>, &Case) -> Result<Installed<'a>>;

pub struct Dependency {
    pub name: &'static str,
    /// The summary of a problem names the dependency if it contains one of these.
    pub named_as: &'static [&'static str],
    /// A summary with one of these follows from the outage, and blames nothing else.
    pub consequences: &'static [&'static str],
    pub faults: &'static [Fault],
    pub scopes: &'static [Scope],
    pub extent: Extent,
    pub harm: Harm,
    /// How long the servers get along without it by design, or tolerate its failure.
    pub grace: Duration,
    pub install: Install,
}

/// What an outage affects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// Only the requests that need the dependency. Two dependencies disturb each other if they use the same stage.
    Requests(&'static [Stage]),
    /// Any request to a front-end, and so also its status page.
    FrontEnd,
    /// A member of a store of three.
    Member,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    ClientsFail,
    /// Clients may notice nothing, as when one member of three is lost. The outage must be named all the same.
    Hidden,
}

/// A part of a request's way that several dependencies have in common.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// A token that one authenticator rejects goes to the next.
    Tokens,
    Authorization,
    Audit,
    KubeletCalls,
    ServiceCalls,
}

pub struct Installed<'a> {
    pub breakable: Box<dyn Breakable + 'a>,
    pub workload: Workload,
}

impl<'a> Installed<'a> {
    fn new(breakable: impl Breakable + 'a, workload: Workload) -> Self {
        Installed { breakable: Box::new(breakable), workload }
    }
}

impl Dependency {
    /// Describes the usual dependency: one of a front-end, which only some requests need.
    const fn new(
        name: &'static str,
        named_as: &'static [&'static str],
        faults: &'static [Fault],
        install: Install,
    ) -> Self {
        Dependency {
            name,
            named_as,
            consequences: &[],
            faults,
            scopes: &[Scope::One, Scope::All],
            extent: Extent::Requests(&[]),
            harm: Harm::ClientsFail,
            grace: Duration::ZERO,
            install,
        }
    }

    /// Whether both can be broken in one cluster, without either changing what the other's client sees.
    pub fn is_independent_of(&self, other: &Dependency) -> bool {
        match (self.extent, other.extent) {
            (Extent::Requests(own), Extent::Requests(others)) => {
                self.name != other.name && own.iter().all(|stage| !others.contains(stage))
            }
            _ => false,
        }
    }
}
