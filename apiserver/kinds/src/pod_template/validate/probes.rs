//! Validation of probes and of the handlers that they share with lifecycle hooks.

use kuorum_schema::Value;
use kuorum_schema::names;

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::{invalid_each, non_negative, one_of, required, validate_port_or_name};
use crate::value::{get, int, items};

/// Validates a container's liveness, readiness and startup probes.
pub fn validate(container: &Value, field: &Path, errors: &mut Errors) {
    for name in ["livenessProbe", "readinessProbe", "startupProbe"] {
        let probe = get(container, name);
        if probe.is_object() {
            validate_probe(probe, name, &field.child(name), errors);
        }
    }
}

/// Upstream: `validateProbe`.
fn validate_probe(probe: &Value, name: &str, field: &Path, errors: &mut Errors) {
    validate_handler(probe, &["exec", "httpGet", "tcpSocket", "grpc"], field, errors);
    for key in ["initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"] {
        non_negative(probe, key, field, errors);
    }
    let grace = get(probe, "terminationGracePeriodSeconds");
    if int(probe, "terminationGracePeriodSeconds").is_some_and(|n| n <= 0) {
        let detail = "must be greater than 0";
        errors.push(FieldError::invalid(field.child("terminationGracePeriodSeconds"), grace, detail));
    }
    if name == "readinessProbe" {
        if !grace.is_null() {
            let detail = "must not be set for readinessProbes";
            errors.push(FieldError::invalid(field.child("terminationGracePeriodSeconds"), grace, detail));
        }
    } else if int(probe, "successThreshold").unwrap_or(1) != 1 {
        let rendered = get(probe, "successThreshold");
        errors.push(FieldError::invalid(field.child("successThreshold"), rendered, "must be 1"));
    }
}

/// Requires exactly one of the handlers in `kinds`. Only the first is validated, and its name is returned. Upstream:
/// `validateHandler`.
pub fn validate_handler<'a>(handler: &Value, kinds: &[&'a str], field: &Path, errors: &mut Errors) -> Option<&'a str> {
    let mut first = None;
    for kind in kinds {
        let action = get(handler, kind);
        if !action.is_object() {
            continue;
        }
        let field = field.child(kind);
        if first.is_some() {
            errors.push(FieldError::forbidden(field, "may not specify more than 1 handler type"));
            continue;
        }
        first = Some(*kind);
        match *kind {
            "exec" if items(action, "command").is_empty() => {
                errors.push(FieldError::required(field.child("command"), ""));
            }
            "httpGet" => validate_http_get(action, &field, errors),
            "tcpSocket" => validate_port_or_name(get(action, "port"), field.child("port"), errors),
            "grpc" => crate::validators::validate_port(get(action, "port"), field.child("port"), errors),
            _ => {}
        }
    }
    if first.is_none() {
        errors.push(FieldError::required(field, "must specify a handler type"));
    }
    first
}

/// Upstream: `validateHTTPGetAction`.
fn validate_http_get(action: &Value, field: &Path, errors: &mut Errors) {
    required(action, "path", field, errors);
    validate_port_or_name(get(action, "port"), field.child("port"), errors);
    one_of(action, "scheme", &["HTTP", "HTTPS"], field, errors);
    for header in items(action, "httpHeaders") {
        let name = crate::value::text(header, "name");
        invalid_each(field.child("httpHeaders"), name, names::validate_http_header_name(name), errors);
    }
}
