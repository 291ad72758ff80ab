//! Validation of the calls to a driver that the kubelet may skip, which slices and allocation results list.

use kuorum_schema::api::Items;
use kuorum_schema::value::name::SKIP_NODE_OPERATIONS;

use crate::field::{Errors, FieldError};
use crate::path::Path;

/// Only a device that was prepared can be unprepared. Upstream: `validateSkipNodeOperations`.
pub fn validate_skipped(skipped: Items<&str>, parent: &Path, errors: &mut Errors) {
    if skipped.contains("NodePrepareResources") && !skipped.contains("NodeUnprepareResources") && !skipped.contains("*")
    {
        let detail = "NodePrepareResources cannot be skipped unless NodeUnprepareResources is also skipped";
        errors.push(FieldError::invalid(parent.child(SKIP_NODE_OPERATIONS), skipped.raw(), detail));
    }
}
