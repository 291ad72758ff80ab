//! The requesting user, as authenticators describe it.

use std::collections::BTreeMap;

/// An authenticated identity. Upstream: `user.Info`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub uid: String,
    pub groups: Vec<String>,
    /// Additional attributes for authorizers and audit, such as `authentication.kubernetes.io/pod-name`.
    pub extra: BTreeMap<String, Vec<String>>,
}

/// The superuser group, which bypasses authorization.
pub const MASTERS: &str = "system:masters";
/// The group of all authenticated users.
pub const AUTHENTICATED: &str = "system:authenticated";
/// The group of anonymous requests.
pub const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The user of requests without credentials.
pub const ANONYMOUS: &str = "system:anonymous";

impl User {
    /// The placeholder for a request that failed authentication. It has no name and no groups.
    pub fn unknown() -> &'static User {
        static UNKNOWN: User = User {
            name: String::new(),
            uid: String::new(),
            groups: Vec::new(),
            extra: BTreeMap::new(),
        };
        &UNKNOWN
    }

    pub fn new(name: &str, groups: &[String]) -> Self {
        User {
            name: name.to_owned(),
            groups: groups.to_vec(),
            ..User::default()
        }
    }

    pub fn anonymous() -> Self {
        User {
            name: ANONYMOUS.to_owned(),
            groups: vec![UNAUTHENTICATED.to_owned()],
            ..User::default()
        }
    }

    /// The server's own identity, used by controllers and during bootstrap.
    pub fn loopback() -> Self {
        User {
            name: "system:apiserver".to_owned(),
            groups: vec![MASTERS.to_owned(), AUTHENTICATED.to_owned()],
            ..User::default()
        }
    }

    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|g| g == group)
    }

    /// Whether the user is anonymous. Upstream: `isAnonymousUser`.
    pub fn is_anonymous(&self) -> bool {
        self.name == ANONYMOUS || self.is_in(UNAUTHENTICATED)
    }

    /// Adds the group `system:authenticated`, unless the user is anonymous, as one asserted by a front proxy or webhook
    /// can be. Upstream: `AuthenticatedGroupAdder`.
    pub fn authenticated(mut self) -> Self {
        if !self.is_anonymous() && !self.is_in(AUTHENTICATED) {
            self.groups.push(AUTHENTICATED.to_owned());
        }
        self
    }
}
