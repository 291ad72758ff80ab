//! The functions of the `authorizer` variable. Upstream: `library.Authz`.

use std::rc::Rc;

use kuorum_schema::names;

use super::FunctionCall;
use crate::authorizer::AuthorizationCheck;
use crate::error::Error;
use crate::value::{EvalResult, Value};

/// Dispatches all authorizer functions except `check`, which needs the activation.
pub(super) fn call<'a>(call: &FunctionCall<'_, 'a>) -> Option<EvalResult<'a>> {
    Some(Ok(match (call.target?, call.function) {
        (Value::Authorizer(check), _) => {
            return Some(with_attribute((**check).clone(), call).map(|check| Value::Authorizer(Rc::new(check))));
        }
        (Value::Decision(decision), "allowed") => Value::Bool(decision.allowed),
        (Value::Decision(decision), "reason") => Value::text(decision.reason.as_str()),
        (Value::Decision(decision), "errored") => Value::Bool(decision.error.is_some()),
        (Value::Decision(decision), "error") => Value::text(decision.error.as_deref().unwrap_or_default()),
        _ => return None,
    }))
}

fn with_attribute(mut check: AuthorizationCheck, call: &FunctionCall<'_, '_>) -> Result<AuthorizationCheck, Error> {
    let text = |at: usize| {
        call.arguments
            .get(at)
            .ok_or_else(Error::no_overload)?
            .as_text()
            .map(str::to_owned)
    };

    let first = text(0)?;
    let slot = match call.function {
        "serviceAccount" if !names::validate_dns1123_subdomain(&text(1)?).is_empty() => {
            return Err(Error::new("Invalid service account name"));
        }
        "serviceAccount" if !names::validate_dns1123_label(&first).is_empty() => {
            return Err(Error::new("Invalid service account namespace"));
        }
        "serviceAccount" => return Ok(AuthorizationCheck { service_account: Some((first, text(1)?)), ..check }),
        name @ ("path" | "resource") if first.trim().is_empty() => {
            return Err(Error::new(format!("{name} must not be empty")));
        }
        "path" => &mut check.path,
        "group" => &mut check.group,
        "resource" => &mut check.resource,
        "subresource" => &mut check.subresource,
        "namespace" => &mut check.namespace,
        "name" => &mut check.name,
        "fieldSelector" => &mut check.field_selector,
        "labelSelector" => &mut check.label_selector,
        _ => return Err(Error::no_overload()),
    };
    *slot = Some(first);
    Ok(check)
}
