//! Validation of a webhook's `clientConfig` (a URL or a Service). CRD conversion webhooks use it too.

use std::collections::HashSet;

use kuorum_schema::api::Items;
use kuorum_schema::api::admissionregistration_v1::{ServiceReference, WebhookClientConfig};
use kuorum_schema::names;
use kuorum_schema::url::Url;

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::invalid_each;

const FORMAT_HINT: &str = "; desired format: https://host[/path]";

/// Validates the client configuration at `path`.
pub fn validate(client: &WebhookClientConfig, path: &Path, errors: &mut Errors) {
    match (client.url(), client.service().present()) {
        (Some(url), None) => validate_url(url, path.child(WebhookClientConfig::URL), errors),
        (None, Some(service)) => validate_service(service, &path.child(WebhookClientConfig::SERVICE), errors),
        _ => errors.push(FieldError::required(path, "exactly one of url or service is required")),
    }
}

/// Upstream: `ValidateWebhookURL`.
fn validate_url(url: &str, path: Path, errors: &mut Errors) {
    let url = match Url::parse_relative(url) {
        Ok(url) => url,
        Err(cause) => {
            return errors.push(FieldError::required(path, &format!("url must be a valid URL: {cause}{FORMAT_HINT}")));
        }
    };
    let mut add_error = |value: &str, detail: &str| errors.push(FieldError::invalid(path, &value.into(), detail));
    if url.scheme != "https" {
        add_error(&url.scheme, &format!("'https' is the only allowed URL scheme{FORMAT_HINT}"));
    }

    if url.host.is_empty() {
        add_error("", &format!("host must be specified{FORMAT_HINT}"));
    }
    if let Some(user) = &url.user {
        add_error(user, "user information is not permitted in the URL");
    }

    if !url.fragment.is_empty() {
        add_error(&url.fragment, "fragments are not permitted in the URL");
    }
    if let Some(query) = url.query.filter(|query| !query.is_empty()) {
        add_error(&query, "query parameters are not permitted in the URL");
    }
}

/// Upstream: `ValidateWebhookService`.
fn validate_service(service: &ServiceReference, path: &Path, errors: &mut Errors) {
    // kube-apiserver swaps these two field paths.
    for (value, reported_field) in [(service.namespace(), "name"), (service.name(), "namespace")] {
        if value.is_empty() {
            errors.push(FieldError::required(path.child(reported_field), ""));
        }
    }

    let port = service.port().unwrap_or(443);
    let messages = names::validate_port_number(port);
    if !messages.is_empty() {
        let detail = format!("port is not valid: {}", messages.join(", "));
        errors.push(FieldError::invalid(path.child(ServiceReference::PORT), &port.into(), &detail));
    }
    validate_url_path(service.path().unwrap_or_default(), path.child(ServiceReference::PATH), errors);
}

fn validate_url_path(url: &str, path: Path, errors: &mut Errors) {
    if matches!(url, "" | "/") {
        return;
    }

    let mut add_error = |detail: &str| errors.push(FieldError::invalid(path, &url.into(), detail));
    if url == "//" {
        return add_error("segment[0] may not be empty");
    }
    if !url.starts_with('/') {
        add_error("must start with a '/'");
    }

    // kube-apiserver drops the first byte even if it is not a slash.
    let rest = String::from_utf8_lossy(&url.as_bytes()[1..]);
    let segments = rest.strip_suffix('/').unwrap_or(&rest);
    for (i, segment) in segments.split('/').enumerate() {
        if segment.is_empty() {
            add_error(&format!("segment[{i}] may not be empty"));
            continue;
        }
        for failure in names::validate_dns1123_subdomain(segment) {
            add_error(&format!("segment[{i}]: {failure}"));
        }
    }
}

const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];

/// Upstream: `validateAdmissionReviewVersions`.
pub fn validate_review_versions(versions: Items<&str>, path: &Path, errors: &mut Errors) {
    if versions.is_empty() {
        let detail = format!("must specify one of {}", REVIEW_VERSIONS.join(", "));
        errors.push(FieldError::required(path, &detail));
        return;
    }

    let mut seen = HashSet::new();
    for (i, version) in versions.iter().enumerate() {
        if !seen.insert(version) {
            errors.push(FieldError::invalid(path.index(i), &version.into(), "duplicate version"));
        } else {
            invalid_each(path.index(i), version, names::validate_dns1035_label(version), errors);
        }
    }

    if !versions.iter().any(|version| REVIEW_VERSIONS.contains(&version)) {
        let detail = format!("must include at least one of {}", REVIEW_VERSIONS.join(", "));
        errors.push(FieldError::invalid(path, versions.raw(), &detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn invalid_client_configs_report_the_field() {
        for (client, fields) in [
            (json!({"url": "https://h/x"}), vec![]),
            (json!({"url": "https://h:1"}), vec![]),
            (json!({"url": "h"}), vec!["c.url", "c.url"]),
            (json!({"url": "https://"}), vec!["c.url"]),
            (json!({"url": "https://u@h/?q#f"}), vec!["c.url", "c.url", "c.url"]),
            (json!({"url": "https://h\u{7f}"}), vec!["c.url"]),
            (json!({}), vec!["c"]),
            (json!({"service": {"name": "s", "namespace": "n", "path": "/a/b/"}}), vec![]),
            (
                json!({"service": {"name": "s", "namespace": "n", "path": "é"}}),
                vec!["c.service.path", "c.service.path"],
            ),
            (json!({"service": {"name": "s", "namespace": "n", "path": "//"}}), vec!["c.service.path"]),
            (json!({"service": {"name": "s"}}), vec!["c.service.name"]),
            (json!({"service": {"namespace": "n"}}), vec!["c.service.namespace"]),
            (json!({"url": "https://a b/"}), vec!["c.url"]),
        ] {
            let mut errors = Errors::new();
            validate(WebhookClientConfig::of(&client), &Path::new("c"), &mut errors);
            assert_eq!(errors.iter().map(|e| e.field.as_str()).collect::<Vec<_>>(), fields, "{client}");
        }
    }
}
