//! Validation of probes and of the handlers that they share with lifecycle hooks.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, ExecAction, GRPCAction, HTTPGetAction, Probe, TCPSocketAction};
use kuorum_schema::names;
use kuorum_schema::value::Name;

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::{
    invalid_each, non_negative, one_of, optional_one_of, required, validate_port, validate_port_or_name,
};

/// Validates a container's liveness, readiness and startup probes.
pub fn validate(container: &Container, field: &Path, errors: &mut Errors) {
    for name in [Container::LIVENESS_PROBE, Container::READINESS_PROBE, Container::STARTUP_PROBE] {
        if let Some(probe) = Probe::of(&container[name]).present() {
            validate_probe(probe, name, &field.child(name), errors);
        }
    }
}

/// Upstream: `validateProbe`.
fn validate_probe(probe: &Probe, name: Name, field: &Path, errors: &mut Errors) {
    validate_handler(probe, Probe::GRPC, field, errors);
    for key in [
        Probe::INITIAL_DELAY_SECONDS,
        Probe::TIMEOUT_SECONDS,
        Probe::PERIOD_SECONDS,
        Probe::SUCCESS_THRESHOLD,
        Probe::FAILURE_THRESHOLD,
    ] {
        non_negative(probe, key, field, errors);
    }

    let grace = probe.termination_grace_period_seconds();
    if grace.is_some_and(|n| n <= 0) {
        let detail = "must be greater than 0";
        errors.push(FieldError::invalid(field.child(Probe::TERMINATION_GRACE_PERIOD_SECONDS), &grace.into(), detail));
    }

    if name == Container::READINESS_PROBE {
        if grace.is_some() {
            let detail = "must not be set for readinessProbes";
            errors.push(FieldError::invalid(
                field.child(Probe::TERMINATION_GRACE_PERIOD_SECONDS),
                &grace.into(),
                detail,
            ));
        }
    } else if probe.success_threshold() != 1 {
        let rendered = &probe.success_threshold().into();
        errors.push(FieldError::invalid(field.child(Probe::SUCCESS_THRESHOLD), rendered, "must be 1"));
    }
}

/// Requires exactly one handler. `other` is the one that only probes or only lifecycle hooks have. Only the first is
/// validated, and its name is returned. Upstream: `validateHandler`.
pub fn validate_handler(handler: &Value, other: Name, field: &Path, errors: &mut Errors) -> Option<Name> {
    let mut first = None;
    for kind in [Probe::EXEC, Probe::HTTP_GET, Probe::TCP_SOCKET, other] {
        let action = &handler[kind];
        if !action.is_object() {
            continue;
        }

        let field = field.child(kind);
        if first.is_some() {
            errors.push(FieldError::forbidden(field, "may not specify more than 1 handler type"));
            continue;
        }

        first = Some(kind);
        match kind {
            Probe::EXEC if ExecAction::of(action).command().is_empty() => {
                errors.push(FieldError::required(field.child(ExecAction::COMMAND), ""));
            }
            Probe::HTTP_GET => validate_http_get(HTTPGetAction::of(action), &field, errors),
            Probe::TCP_SOCKET => {
                validate_port_or_name(TCPSocketAction::of(action).port(), field.child(TCPSocketAction::PORT), errors)
            }
            Probe::GRPC => validate_grpc(GRPCAction::of(action), &field, errors),
            _ => {}
        }
    }

    if first.is_none() {
        errors.push(FieldError::required(field, "must specify a handler type"));
    }
    first
}

/// Upstream: `validateHTTPGetAction`.
fn validate_http_get(action: &HTTPGetAction, field: &Path, errors: &mut Errors) {
    required(action, HTTPGetAction::PATH, field, errors);
    validate_port_or_name(action.port(), field.child(HTTPGetAction::PORT), errors);
    one_of(action, HTTPGetAction::SCHEME, &["HTTP", "HTTPS"], field, errors);
    for header in action.http_headers() {
        let name = header.name();
        invalid_each(field.child(HTTPGetAction::HTTP_HEADERS), name, names::validate_http_header_name(name), errors);
    }

    match action.protocol() {
        None => {}
        Some("HTTP2") => validate_h2c(action, field, errors),
        Some(_) => one_of(action, HTTPGetAction::PROTOCOL, &["HTTP1", "HTTP2"], field, errors),
    }
}

/// The kubelet speaks HTTP/2 only in cleartext, and only to the pod.
fn validate_h2c(action: &HTTPGetAction, field: &Path, errors: &mut Errors) {
    if action.scheme() != "HTTP" {
        let detail = "is only supported with HTTP (H2C)";
        errors.push(FieldError::invalid_named(field.child(HTTPGetAction::PROTOCOL), &"HTTP2".into(), detail));
    } else if !action.host().is_empty() {
        let detail = "must be empty when `protocol` is \"HTTP2\"";
        errors.push(FieldError::invalid(field.child(HTTPGetAction::HOST), &action.host().into(), detail));
    }
}

/// Upstream: `validateGRPCAction`.
fn validate_grpc(action: &GRPCAction, field: &Path, errors: &mut Errors) {
    validate_port(&action.port().into(), field.child(GRPCAction::PORT), errors);
    optional_one_of(action, GRPCAction::MODE, &["Plaintext", "TLS"], field, errors);
}
