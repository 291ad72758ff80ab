//! The requesting user, as authenticators describe it.

use std::collections::BTreeMap;

/// A user, with what its credentials say of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub uid: String,
    pub groups: Vec<String>,
    /// Further facts by key, for authorizers and audit: `authentication.kubernetes.io/pod-name`, for one.
    pub extra: BTreeMap<String, Vec<String>>,
}

/// The group that may do everything.
pub const MASTERS: &str = "system:masters";
/// Everybody with credentials.
pub const AUTHENTICATED: &str = "system:authenticated";
/// Everybody without.
pub const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The user of requests without credentials.
pub const ANONYMOUS: &str = "system:anonymous";

impl User {
    /// The sender of a request that authentication has refused: no name, no groups.
    pub fn unknown() -> &'static User {
        static UNKNOWN: User =
            User { name: String::new(), uid: String::new(), groups: Vec::new(), extra: BTreeMap::new() };
        &UNKNOWN
    }

    pub fn new(name: &str, groups: &[String]) -> Self {
        User { name: name.to_owned(), groups: groups.to_vec(), ..User::default() }
    }

    pub fn anonymous() -> Self {
        User { name: ANONYMOUS.to_owned(), groups: vec![UNAUTHENTICATED.to_owned()], ..User::default() }
    }

    /// The server itself, for controllers and bootstrap.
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

    /// Mirrors upstream's `isAnonymousUser`.
    pub fn is_anonymous(&self) -> bool {
        self.name == ANONYMOUS || self.is_in(UNAUTHENTICATED)
    }

    /// Adds system:authenticated, as upstream's `AuthenticatedGroupAdder` does. An anonymous user whom a front proxy or
    /// a webhook passes on stays anonymous.
    pub fn authenticated(mut self) -> Self {
        if !self.is_anonymous() && !self.is_in(AUTHENTICATED) {
            self.groups.push(AUTHENTICATED.to_owned());
        }
        self
    }
}
