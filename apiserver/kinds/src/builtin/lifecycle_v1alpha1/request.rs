//! The rules of an EvictionRequest that no tag states.

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::value::name::{CONDITIONS, REQUESTER, SPEC, STATUS};

use crate::conditions;
use crate::field::{Errors, FieldError};
use crate::hooks::Context;
use crate::path::Path;
use crate::validators::reserved_domain_problem;

/// Upstream: `ValidateCustom_EvictionRequestSpec_Requester`.
pub fn validate_requester(request: &Value) -> Errors {
    let requester = &request[SPEC][REQUESTER];
    let problem = requester.as_str().and_then(reserved_domain_problem);
    problem
        .map(|detail| FieldError::invalid("spec.requester", requester, detail).into())
        .unwrap_or_default()
}

/// Upstream: `ValidateEvictionRequestStatus`.
pub fn validate_update(new: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let path = Path::new("status.conditions");
        conditions::validate(Items::of(&new[STATUS][CONDITIONS]), &path, context.features, &mut errors);
    }
    errors
}
