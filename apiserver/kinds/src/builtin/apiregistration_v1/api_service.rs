//! Defaulting, validation, strategy hooks and table printer for APIService.

use kuorum_schema::api::apiregistration_v1::{
    APIService, APIServiceCondition, APIServiceSpec, APIServiceStatus, ServiceReference,
};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::{json, object};

use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{invalid_each, one_of, required};

pub const HOOKS: Hooks<APIService> = Hooks {
    default: Some(default),
    prepare_create: Some(prepare_create),
    prepare_update: Some(|new, old, context| {
        if context.subresource == "status" {
            for key in
                [ObjectMeta::LABELS, ObjectMeta::ANNOTATIONS, ObjectMeta::FINALIZERS, ObjectMeta::OWNER_REFERENCES]
            {
                new.metadata_mut().or_insert().set_member(key, old.metadata()[key].clone());
            }
        }
    }),
    validate_create: Some(|service, _| validate(service)),
    validate_update: Some(|new, _, context| {
        if context.subresource.is_empty() {
            validate(new)
        } else {
            validate_status(new)
        }
    }),
    table: Some(TABLE),
    // The rule for the name depends on the spec, so `validate_first` applies it.
    validate_name: |_, _| Vec::new(),
    validate_first: Some(|new, _, context| {
        if context.subresource.is_empty() {
            validate_name(new)
        } else {
            Errors::new()
        }
    }),
    update_passes: &[Pass::MetadataUpdate, Pass::MetadataCreate],
    allow_any_finalizer: true,
    ..Hooks::NONE
};

const TABLE: TablePrinter<APIService> = TablePrinter {
    repeats_columns: true,
    ..TablePrinter::new(
        &[
            NAME,
            table::column("Service", "string", "The reference to the service that hosts this API endpoint."),
            table::column("Available", "string", "Whether this service is available."),
            AGE,
        ],
        |service, now| {
            let backend = service.spec().service();
            let backend = if backend.is_object() {
                format!("{}/{}", backend.namespace(), backend.name())
            } else {
                "Local".to_owned()
            };
            vec![table::name(service), backend.into(), format_availability(service).into(), table::age(service, now)]
        },
    )
};

fn format_availability(service: &APIService) -> String {
    let condition = service.status().conditions().iter().find(|c| c.r#type() == "Available");
    match condition {
        None => "Unknown".to_owned(),
        Some(c) if c.status() == "True" || c.reason().is_empty() => c.status().to_owned(),
        Some(c) => format!("{} ({})", c.status(), c.reason()),
    }
}

fn default(service: &mut APIService) {
    if let Some(backend) = service.spec_mut().existing().and_then(|spec| spec.service_mut().existing()) {
        backend.port_mut().set_default(443);
    }
}

/// Resets the status. A local APIService is available immediately. Upstream: `PrepareForCreate`.
fn prepare_create(service: &mut APIService, context: &Context) {
    let mut status = json!({});
    if !service.spec().service().is_object() {
        status = object!(APIServiceStatus {
            CONDITIONS: [APIServiceCondition {
                TYPE: "Available",
                STATUS: "True",
                LAST_TRANSITION_TIME: context.now,
                REASON: "Local",
                MESSAGE: "Local APIServices are always available",
            }],
        });
    }
    service.status_mut().set(status);
}

/// Upper bounds for `groupPriorityMinimum` and `versionPriority`.
const GROUP_PRIORITY_MAX: i64 = 20_000;
const VERSION_PRIORITY_MAX: i64 = 1_000;

/// Requires the name, and oddly also its prefix, to consist of the version and the group.
fn validate_name(service: &APIService) -> Errors {
    let meta = service.metadata();
    let mut errors = Errors::new();
    let expected = format!("{}.{}", service.spec().version(), service.spec().group());
    for (field, name) in [("metadata.generateName", meta.generate_name()), ("metadata.name", meta.name())] {
        let mut messages = kuorum_schema::names::validate_path_segment_name(name);
        if messages.is_empty() && !name.is_empty() && name != expected {
            messages.push(format!("must be `spec.version+\".\"+spec.group`: {}", quote(&expected)));
        }
        invalid_each(Path::new(field), name, messages, &mut errors);
    }
    errors
}

/// Upstream: `ValidateAPIService`.
fn validate(service: &APIService) -> Errors {
    let mut errors = Errors::new();
    let spec = service.spec();
    let path = Path::SPEC;
    let group = spec.group();
    let version = spec.version();

    if group.is_empty() {
        if version != "v1" {
            let detail = "only v1 may have an empty group and it better be legacy kube";
            errors.push(FieldError::required(path.child(APIServiceSpec::GROUP), detail));
        }
    } else {
        invalid_each(
            path.child(APIServiceSpec::GROUP),
            group,
            kuorum_schema::names::validate_dns1123_subdomain(group),
            &mut errors,
        );
    }

    invalid_each(
        path.child(APIServiceSpec::VERSION),
        version,
        kuorum_schema::names::validate_dns1035_label(version),
        &mut errors,
    );

    for (key, priority, max) in [
        ("groupPriorityMinimum", spec.group_priority_minimum(), GROUP_PRIORITY_MAX),
        ("versionPriority", spec.version_priority(), VERSION_PRIORITY_MAX),
    ] {
        if !(1..=max).contains(&priority) {
            let detail = format!("must be positive and less than {max}");
            errors.push(FieldError::invalid(path.child(key), &priority.into(), &detail));
        }
    }

    validate_backend(spec, &path, &mut errors);
    errors
}

/// Upstream: `ValidateAPIServiceStatus`.
fn validate_status(service: &APIService) -> Errors {
    let mut errors = Errors::new();
    let list = Path::new("status.conditions");
    for (i, condition) in service.status().conditions().iter().enumerate() {
        one_of(condition, APIServiceCondition::STATUS, &["True", "False", "Unknown"], &list.index(i), &mut errors);
    }
    errors
}

fn validate_backend(spec: &APIServiceSpec, path: &Path, errors: &mut Errors) {
    let service = spec.service();
    let insecure = spec.insecure_skip_tls_verify();
    let insecure_path = path.child(APIServiceSpec::INSECURE_SKIP_TLS_VERIFY);

    if !service.is_object() {
        if !spec.ca_bundle().is_empty() {
            let bytes = crate::builtin::core_v1::data::decoded_len(spec.ca_bundle());
            let rendered = format!("{bytes} bytes").into();
            let detail = "local APIServices may not have a caBundle";
            errors.push(FieldError::invalid(path.child(APIServiceSpec::CA_BUNDLE), &rendered, detail));
        }

        if insecure {
            let detail = "local APIServices may not have insecureSkipTLSVerify";
            errors.push(FieldError::invalid(insecure_path, &true.into(), detail));
        }
        return;
    }

    let path = path.child(APIServiceSpec::SERVICE);
    required(service, ServiceReference::NAMESPACE, &path, errors);
    required(service, ServiceReference::NAME, &path, errors);

    let port = service.port().unwrap_or(0);
    let messages = kuorum_schema::names::validate_port_number(port);
    if !messages.is_empty() {
        let detail = format!("port is not valid: {}", messages.join(", "));
        errors.push(FieldError::invalid(path.child(ServiceReference::PORT), &port.into(), &detail));
    }
    if insecure && !spec.ca_bundle().is_empty() {
        errors.push(FieldError::invalid(insecure_path, &true.into(), "may not be true if caBundle is present"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_api_services_are_rejected() {
        let remote = json!({"namespace": "n", "name": "s", "port": 443});
        for (name, change, messages) in [
            ("v1.a.io", json!({}), &[] as &[&str]),
            (
                "v2.a.io",
                json!({}),
                &["metadata.name: Invalid value: \"v2.a.io\": must be `spec.version+\".\"+spec.group`"],
            ),
            ("v2/a.io", json!({}), &["may not contain"]),
            ("v1.a.io", json!({"versionPriority": 0}), &["spec.versionPriority: Invalid value: 0: must be positive"]),
            ("v1.a.io", json!({"service": remote, "caBundle": "eA=="}), &[]),
            ("v1.a.io", json!({"caBundle": "eA=="}), &["spec.caBundle: Invalid value: \"1 bytes\": local APIServices"]),
            (
                "v1.a.io",
                json!({"service": {"port": 0}}),
                &["namespace: Req", "name: Req", "port: Invalid value: 0: port"],
            ),
        ] {
            let mut service = json!({"metadata": {"name": name}, "spec": {
                "group": "a.io", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1}});
            service["spec"]
                .as_object_mut()
                .unwrap()
                .extend(change.as_object().unwrap().clone());

            let errors = [validate_name, validate]
                .into_iter()
                .flat_map(|check| check(APIService::of(&service)));
            let actual: Vec<String> = errors.map(|error| error.full_message()).collect();
            assert_eq!(actual.len(), messages.len(), "{name} {change}: {actual:?}");
            assert!(
                actual.iter().zip(messages).all(|(actual, expected)| actual.contains(expected)),
                "{change}: {actual:?}"
            );
        }
    }

    #[test]
    fn conditions_are_true_false_or_unknown() {
        let with = |state: &str| json!({"status": {"conditions": [{"type": "Available", "status": state}]}});
        assert!(validate_status(APIService::of(&with("Unknown"))).is_empty());
        assert_eq!(
            validate_status(APIService::of(&with("Yes")))
                .first()
                .map(FieldError::full_message)
                .unwrap_or_default(),
            "status.conditions[0].status: Unsupported value: \"Yes\": supported values: \"True\", \"False\", \"Unknown\""
        );
    }
}
