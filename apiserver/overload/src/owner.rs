//! Who is asking. Every queue and every cap counts by this, and by nothing that a client can choose freely.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use kuorum_schema::request::User;

/// The authenticated user, or else the client's address.
#[derive(Clone)]
pub enum Owner {
    User(Arc<User>),
    Address(IpAddr),
}

/// What makes two owners the same. A user's groups and extras do not count.
#[derive(PartialEq, Eq, Hash)]
enum Key<'a> {
    Name(&'a str),
    Address(IpAddr),
}

impl Owner {
    #[inline]
    pub fn of(user: &Arc<User>, address: IpAddr) -> Self {
        if user.is_anonymous() {
            Owner::Address(address)
        } else {
            Owner::User(user.clone())
        }
    }

    fn key(&self) -> Key<'_> {
        match self {
            Owner::User(user) => Key::Name(&user.name),
            Owner::Address(address) => Key::Address(*address),
        }
    }
}

impl PartialEq for Owner {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Owner {}

impl Hash for Owner {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Owner::User(user) => f.write_str(&user.name),
            Owner::Address(address) => write!(f, "anonymous at {}", address.to_canonical()),
        }
    }
}
