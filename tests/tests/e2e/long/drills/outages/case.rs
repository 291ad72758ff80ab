//! The cases: every dependency, with each of its faults, scopes and rates.

use std::fmt;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::dependencies::{self, Dependency, Extent};

/// How a dependency is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Refuses,
    Hangs,
    Errors,
    /// It responds with success, but not with what was asked for.
    Nonsense,
    /// Another kind of server has taken its address.
    WrongProtocol,
    /// Its certificate is from another CA, or it is another key.
    WrongCredential,
    ExpiredCredential,
    /// It responds with 401.
    RejectsCaller,
}

/// For which of the servers that use it a dependency is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The second front-end, or the store's leader.
    One,
    All,
}

/// How often the affected client sends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rate {
    High,
    Low,
}

/// Its name has the form `kubelet/hangs/one/low`.
#[derive(Clone, Copy)]
pub struct Case {
    pub dependency: &'static Dependency,
    pub fault: Fault,
    pub scope: Scope,
    pub rate: Rate,
}

impl Case {
    /// Returns all cases. Their order decides which share a cluster, and which make up a sample.
    pub fn shuffled(seed: u64) -> Vec<Case> {
        let mut cases = Vec::new();
        for dependency in dependencies::ALL {
            for &fault in dependency.faults {
                for &scope in dependency.scopes {
                    cases.extend([Rate::High, Rate::Low].map(|rate| Case { dependency, fault, scope, rate }));
                }
            }
        }
        cases.shuffle(&mut StdRng::seed_from_u64(seed));
        cases
    }

    /// A pattern has some parts of a name, such as `kubelet` or `hangs/low`. `outages` matches every case.
    pub fn matches(&self, pattern: &str) -> bool {
        let name = format!("outages/{self}");
        pattern.split('/').all(|wanted| name.split('/').any(|part| part == wanted))
    }

    /// Whether its client fails at once, and it needs no cluster of its own.
    pub fn is_quick(&self) -> bool {
        let shares_cluster = matches!(self.dependency.extent, Extent::Requests(_));
        shares_cluster && self.dependency.grace.is_zero() && self.rate == Rate::High
    }

    /// The affected client's name must not give the dependency away.
    pub fn user(&self) -> String {
        let position = dependencies::ALL.iter().position(|other| other.name == self.dependency.name);
        format!("user-{:02}", position.unwrap_or_default())
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = match self.fault {
            Fault::Refuses => "refuses",
            Fault::Hangs => "hangs",
            Fault::Errors => "errors",
            Fault::Nonsense => "nonsense",
            Fault::WrongProtocol => "wrong-protocol",
            Fault::WrongCredential => "wrong-credential",
            Fault::ExpiredCredential => "expired-credential",
            Fault::RejectsCaller => "rejects-caller",
        };
        let name = format!("{}/{fault}/{:?}/{:?}", self.dependency.name, self.scope, self.rate);
        f.write_str(&name.to_lowercase())
    }
}
