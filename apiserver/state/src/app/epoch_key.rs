//! The key in the store whose revision is the [admission epoch](crate::objects::epoch).

use bytes::Bytes;
use kuorum_cache::{ResourceSpec, Txn};

pub const PREFIX: &str = "/registry/kuorum/admission/";
pub const NAME: &str = "epoch";
pub const KEY: &str = "/registry/kuorum/admission/epoch";

pub fn resource_spec() -> ResourceSpec {
    ResourceSpec {
        prefix: PREFIX.to_owned(),
        namespaced: false,
        fields: Vec::new(),
    }
}

/// Returns a transaction that starts a new epoch.
pub fn bump() -> Txn {
    Txn::new().put(KEY, stored_value())
}

/// Returns the key's value, which never changes.
pub fn stored_value() -> Bytes {
    kuorum_cache::value::named(NAME)
}
