//! Validation, warnings and table printer for Ingress.

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{LoadBalancerStatus, Service, TypedLocalObjectReference};
use kuorum_schema::api::networking_v1::{
    HTTPIngressPath, Ingress, IngressBackend, IngressRule, IngressServiceBackend, IngressSpec, IngressTLS,
    ServiceBackendPort,
};
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::names;

use crate::builtin::core_v1::service::table::format_load_balancer;
use crate::builtin::core_v1::service::validate::{load_balancer_warnings, validate_ingress_status};
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::invalid_each;

pub const HOOKS: Hooks<Ingress> = Hooks {
    validate_create: Some(|ingress, context| validate_create(ingress, context.features)),
    validate_update: Some(validate_update),
    update_passes: &[Pass::MetadataUpdate, Pass::MetadataCreate],
    warnings: Some(warnings),
    status_warnings: Some(|ingress| load_balancer_warnings(Service::of(ingress))),
    table: Some(TABLE),
    ..Hooks::NONE
};

/// Maximum number of hosts in a table cell.
const TABLE_HOSTS_MAX: usize = 3;

const TABLE: TablePrinter<Ingress> = TablePrinter::new(
    &[
        NAME,
        table::column(
            "Class",
            "string",
            "The name of the IngressClass resource that should be used for additional configuration",
        ),
        table::column("Hosts", "string", "Hosts that incoming requests are matched against before the ingress rule"),
        table::column("Address", "string", "Address is a list containing ingress points for the load-balancer"),
        table::column("Ports", "string", "Ports of TLS configurations that open"),
        AGE,
    ],
    |ingress, now| {
        vec![
            table::name(ingress),
            table::or_none(ingress.spec().ingress_class_name().unwrap_or_default()),
            format_hosts(ingress.spec().rules()).into(),
            format_load_balancer(LoadBalancerStatus::of(ingress.status().load_balancer())).into(),
            if !ingress.spec().tls().is_empty() {
                "80, 443".into()
            } else {
                "80".into()
            },
            table::age(ingress, now),
        ]
    },
);

/// Formats the first hosts. A later rule without a host still counts toward "more". Upstream: `formatHosts`.
fn format_hosts(rules: Items<&IngressRule>) -> String {
    let named = rules
        .iter()
        .map(|rule| rule.host())
        .enumerate()
        .filter(|(_, host)| !host.is_empty());
    let named: Vec<(usize, &str)> = named.take(TABLE_HOSTS_MAX).collect();
    let rendered = table::join(named.iter().map(|(_, host)| *host));

    match named.last() {
        None => "*".to_owned(),
        Some((last, _)) if named.len() == TABLE_HOSTS_MAX && last + 1 < rules.len() => {
            format!("{rendered} + {} more...", rules.len() - TABLE_HOSTS_MAX)
        }
        Some(_) => rendered,
    }
}

/// The annotation that preceded `spec.ingressClassName`.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

/// Returns the Ingress's class. The legacy annotation takes precedence over the field.
pub fn class(ingress: &Ingress) -> &str {
    ingress
        .metadata()
        .annotations()
        .get(CLASS_ANNOTATION)
        .or(ingress.spec().ingress_class_name())
        .unwrap_or_default()
}

fn warnings(ingress: &Ingress, old: Option<&Ingress>) -> Vec<String> {
    let annotated = ingress.metadata().annotations().contains_key(CLASS_ANNOTATION);
    if old.is_none() && annotated && ingress.spec().ingress_class_name().is_none() {
        vec![format!("annotation {CLASS_ANNOTATION:?} is deprecated, please use 'spec.ingressClassName' instead")]
    } else {
        Vec::new()
    }
}

/// Upstream: `ValidateIngressCreate`.
fn validate_create(ingress: &Ingress, features: Features) -> Errors {
    let mut errors = Errors::new();
    validate(ingress, Ingress::of(&Value::Null), features, &mut errors);
    let annotated = ingress.metadata().annotations().get(CLASS_ANNOTATION);
    if let (Some(annotated), Some(named)) = (annotated, ingress.spec().ingress_class_name())
        && annotated != named
    {
        let detail = "must match `ingressClassName` when both are specified";
        errors.push(FieldError::invalid("annotations.kubernetes.io/ingress.class", &annotated.into(), detail));
    }
    errors
}

/// Upstream: `ValidateIngressUpdate`, `ValidateIngressStatusUpdate`.
fn validate_update(new: &Ingress, old: &Ingress, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        validate_ingress_status(new, old, context.features, &mut errors);
        return errors;
    }
    validate(new, old, context.features, &mut errors);
    errors
}

/// Returns the messages for an invalid name.
type NameFormat = fn(&str) -> Vec<String>;

/// A backend's name may start with a digit if the gate is on, or if one in `old` does. Upstream:
/// `allowRelaxedServiceNameValidation`.
fn service_name_format(old: &Ingress, features: Features) -> NameFormat {
    let paths = old.spec().rules().iter().flat_map(|rule| rule.http().paths());
    let mut backends = paths.map(HTTPIngressPath::backend).chain([old.spec().default_backend()]);
    let is_relaxed = features.enabled(Gate::RelaxedServiceNameValidation)
        || backends.any(|backend| backend.service().name().starts_with(|c: char| c.is_ascii_digit()));
    if is_relaxed {
        names::validate_dns1123_label
    } else {
        names::validate_dns1035_label
    }
}

/// Secret names and the paths of wildcard hosts were once unchecked, and stay so if `old` has invalid ones. Upstream:
/// `ValidateIngressSpec`.
fn validate(ingress: &Ingress, old: &Ingress, features: Features, errors: &mut Errors) {
    let service_name = service_name_format(old, features);
    let skips_wildcard_rules = old.spec().rules().iter().any(is_invalid_wildcard_rule);
    let spec = ingress.spec();
    let path = Path::SPEC;
    let default = spec.default_backend();
    if spec.rules().is_empty() && !default.is_object() {
        let detail = "either `defaultBackend` or `rules` must be specified";
        errors.push(FieldError::invalid(path, ingress.as_sent(Ingress::SPEC).as_sent(IngressSpec::RULES), detail));
    }

    if default.is_object() {
        validate_backend(default, service_name, &path.child(IngressSpec::DEFAULT_BACKEND), errors);
    }

    let rules = path.child(IngressSpec::RULES);
    for (i, rule) in spec.rules().iter().enumerate() {
        let path = rules.index(i);
        let host = rule.host();
        if !host.is_empty() {
            if names::validate_ip(host).is_empty() {
                let detail = "must be a DNS name, not an IP address";
                errors.push(FieldError::invalid(path.child(IngressRule::HOST), &host.into(), detail));
            }
            validate_host(host, path.child(IngressRule::HOST), errors);
        }

        if !(skips_wildcard_rules && host.contains('*')) {
            validate_http_paths(rule, service_name, &path, errors);
        }
    }

    validate_tls(spec.tls(), old.spec().tls(), &path.child(IngressSpec::TLS), errors);
    if let Some(class) = spec.ingress_class_name() {
        let messages = names::validate_dns1123_subdomain(class);
        invalid_each(path.child(IngressSpec::INGRESS_CLASS_NAME), class, messages, errors);
    }
}

/// Upstream: `allowInvalidWildcardHostRule`.
fn is_invalid_wildcard_rule(rule: &IngressRule) -> bool {
    let mut errors = Errors::new();
    if rule.host().contains('*') {
        validate_http_paths(rule, names::validate_dns1035_label, &Path::SPEC, &mut errors);
    }
    !errors.is_empty()
}

/// Upstream: `validateIngressRuleValue`.
fn validate_http_paths(rule: &IngressRule, service_name: NameFormat, path: &Path, errors: &mut Errors) {
    let paths = rule.http().paths();
    let list = path.child("http.paths");
    if rule.http().is_object() && paths.is_empty() {
        errors.push(FieldError::required(list, ""));
    }
    for (i, http_path) in paths.iter().enumerate() {
        validate_http_path(http_path, service_name, &list.index(i), errors);
    }
}

/// Upstream: `validateIngressTLS`.
fn validate_tls(entries: Items<&IngressTLS>, old: Items<&IngressTLS>, list: &Path, errors: &mut Errors) {
    let messages = |tls: &IngressTLS| match tls.secret_name() {
        "" => Vec::new(),
        name => names::validate_dns1123_subdomain(name),
    };
    let checks_secrets = old.iter().all(|tls| messages(tls).is_empty());

    for (i, tls) in entries.iter().enumerate() {
        let path = list.index(i);
        for (j, host) in tls.hosts().iter().enumerate() {
            validate_host(host, path.child(IngressTLS::HOSTS).index(j), errors);
        }
        if checks_secrets {
            invalid_each(path.child(IngressTLS::SECRET_NAME), tls.secret_name(), messages(tls), errors);
        }
    }
}

fn validate_host(host: &str, path: Path, errors: &mut Errors) {
    let messages = if host.contains('*') {
        names::validate_wildcard_dns1123_subdomain(host)
    } else {
        names::validate_dns1123_subdomain(host)
    };
    invalid_each(path, host, messages, errors);
}

/// Upstream: `validateHTTPIngressPath`.
fn validate_http_path(http_path: &HTTPIngressPath, service_name: NameFormat, path: &Path, errors: &mut Errors) {
    let value = http_path.path();
    let field_path = path.child(HTTPIngressPath::PATH);
    if http_path.path_type().is_none() {
        errors.push(FieldError::required(path.child(HTTPIngressPath::PATH_TYPE), "pathType must be specified"));
        return;
    }

    match http_path.path_type().unwrap_or_default() {
        "Exact" | "Prefix" => {
            if !value.starts_with('/') {
                errors.push(FieldError::invalid(field_path, &value.into(), "must be an absolute path"));
            }

            if !value.is_empty() {
                for part in ["//", "/./", "/../", "%2f", "%2F"] {
                    if value.contains(part) {
                        errors.push(FieldError::invalid(
                            field_path,
                            &value.into(),
                            &format!("must not contain '{part}'"),
                        ));
                    }
                }

                for end in ["/..", "/."] {
                    if value.ends_with(end) {
                        errors.push(FieldError::invalid(
                            field_path,
                            &value.into(),
                            &format!("cannot end with '{end}'"),
                        ));
                    }
                }
            }
        }
        "ImplementationSpecific" => {
            if !value.is_empty() && !value.starts_with('/') {
                errors.push(FieldError::invalid(field_path, &value.into(), "must be an absolute path"));
            }
        }
        other => {
            let supported = ["Exact", "ImplementationSpecific", "Prefix"];
            errors.push(FieldError::not_supported(path.child(HTTPIngressPath::PATH_TYPE), &other.into(), &supported));
        }
    }
    validate_backend(http_path.backend(), service_name, &path.child(HTTPIngressPath::BACKEND), errors);
}

/// Upstream: `validateIngressBackend`.
fn validate_backend(backend: &IngressBackend, service_name: NameFormat, path: &Path, errors: &mut Errors) {
    let resource = backend.resource();
    let service = backend.service();
    match (resource.is_object(), service.is_object()) {
        (true, true) => {
            let detail = "cannot set both resource and service backends";
            errors.push(FieldError::invalid(path, &"".into(), detail));
        }
        (false, false) => {
            errors.push(FieldError::invalid(path, &"".into(), "resource or service backend is required"));
        }
        (true, false) => validate_typed_reference(resource, &path.child(IngressBackend::RESOURCE), errors),
        (false, true) => validate_service_backend(service, service_name, path, errors),
    }
}

/// Upstream: `validateIngressTypedLocalObjectReference`.
pub fn validate_typed_reference(reference: &TypedLocalObjectReference, path: &Path, errors: &mut Errors) {
    if let Some(group) = reference.api_group() {
        invalid_each(
            path.child(TypedLocalObjectReference::API_GROUP),
            group,
            names::validate_dns1123_subdomain(group),
            errors,
        );
    }

    for (key, value) in [("kind", reference.kind()), ("name", reference.name())] {
        if value.is_empty() {
            errors.push(FieldError::required(path.child(key), ""));
        } else {
            invalid_each(path.child(key), value, names::validate_path_segment_name(value), errors);
        }
    }
}

fn validate_service_backend(
    service: &IngressServiceBackend,
    service_name: NameFormat,
    path: &Path,
    errors: &mut Errors,
) {
    let field_path = path.child("service");
    let name = service.name();
    if name.is_empty() {
        errors.push(FieldError::required(field_path.child(IngressServiceBackend::NAME), ""));
    } else {
        invalid_each(field_path.child(ServiceBackendPort::NAME), name, service_name(name), errors);
    }

    let port_name = service.port().name();
    let number = service.port().number();
    match (port_name.is_empty(), number) {
        (false, 0) => {
            let messages = names::validate_port_name(port_name);
            invalid_each(field_path.child("port.name"), port_name, messages, errors);
        }
        (false, _) => errors.push(FieldError::invalid(path, &"".into(), "cannot set both port name & port number")),
        (true, 0) => errors.push(FieldError::required(path, "port name or number is required")),
        (true, _) => crate::validators::validate_port(&number.into(), field_path.child("port.number"), errors),
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn table_lists_at_most_three_hosts() {
        let table: [(&[&str], &str); 5] = [
            (&[], "*"),
            (&["", ""], "*"),
            (&["a", "", "b", "c"], "a,b,c"),
            (&["a", "b", "c", ""], "a,b,c + 1 more..."),
            (&["a", "", "b", "c", "d"], "a,b,c + 2 more..."),
        ];
        for (rules, expected) in table {
            let rules: Vec<Value> = rules.iter().map(|host| json!({"host": host})).collect();
            assert_eq!(format_hosts(Items::of(&rules.into())), expected);
        }
    }

    #[test]
    fn missing_rules_are_reported_as_sent() {
        for (spec, rendered) in [(json!({}), "null"), (json!({"rules": []}), "[]")] {
            let errors = validate_create(Ingress::of(&json!({"spec": spec})), Features::default());
            let detail = "either `defaultBackend` or `rules` must be specified";
            assert_eq!(errors[0].message, format!("Invalid value: {rendered}: {detail}"));
        }
    }

    #[test]
    fn class_annotation_warns_on_create() {
        let ingress = |class: Value| json!({"metadata": {"annotations": {CLASS_ANNOTATION: "a"}}, "spec": {"ingressClassName": class}});
        let text =
            "annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead";
        assert_eq!(warnings(Ingress::of(&ingress(Value::Null)), None), [text]);
        assert_eq!(warnings(Ingress::of(&ingress("a".into())), None), [""; 0]);
        assert_eq!(warnings(Ingress::of(&ingress(Value::Null)), Some(Ingress::of(&ingress(Value::Null)))), [""; 0]);
    }
}
