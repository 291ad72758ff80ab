//! RuntimeClass in v1alpha1, which has a `spec`.

use kuorum_schema::Value;

use super::{flatten, rename};

pub fn runtime_class(class: &mut Value) {
    flatten(class, "spec");
    rename(class, "runtimeHandler", "handler");
}
