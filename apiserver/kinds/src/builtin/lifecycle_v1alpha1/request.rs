//! The rules of an EvictionRequest that no tag states.

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::value::name::{CONDITIONS, STATUS};

use crate::conditions;
use crate::field::Errors;
use crate::hooks::Context;
use crate::path::Path;

/// Upstream: `ValidateEvictionRequestStatus`.
pub fn validate_update(new: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let path = Path::new("status.conditions");
        conditions::validate(Items::of(&new[STATUS][CONDITIONS]), &path, context.features, &mut errors);
    }
    errors
}
