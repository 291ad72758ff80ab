//! Validation of environment variables and their sources.

use kuorum_schema::Value;
use kuorum_schema::names;

use crate::field::{Errors, FieldError, name_is_dns_subdomain};
use crate::path::Path;
use crate::pod_template::defaults::CONTAINER_LISTS;
use crate::pod_template::resources::quantity;
use crate::validators::invalid_each;
use crate::value::{get, index_by, is_set, items, text};

/// The pod fields that a variable's `fieldRef` may select.
const ENV_FIELDS: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];

/// Upstream: `ValidateEnv`, `ValidateEnvFrom`.
pub fn validate(container: &Value, field: &Path, errors: &mut Errors) {
    let field_path = field.child("env");
    for (i, variable) in items(container, "env").iter().enumerate() {
        let field_path = field_path.index(i);
        let name = text(variable, "name");
        if name.is_empty() {
            errors.push(FieldError::required(field_path.child("name"), ""));
        } else {
            invalid_each(field_path.child("name"), name, names::validate_relaxed_env_var_name(name), errors);
        }
        if get(variable, "valueFrom").is_object() {
            validate_value_from(variable, &field_path.child("valueFrom"), errors);
        }
    }
    let field_path = field.child("envFrom");
    for (i, source) in items(container, "envFrom").iter().enumerate() {
        validate_env_from(source, &field_path, i, errors);
    }
}

/// Upstream: `validateEnvVarValueFrom`.
fn validate_value_from(variable: &Value, field: &Path, errors: &mut Errors) {
    let source = get(variable, "valueFrom");
    let mut count = 0;
    for kind in ["fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef"] {
        let reference = get(source, kind);
        if !reference.is_object() {
            continue;
        }
        count += 1;
        let field = field.child(kind);
        match kind {
            "fieldRef" => validate_field_ref(reference, &ENV_FIELDS, &field, errors),
            "resourceFieldRef" => validate_resource_field_ref(reference, false, &field, errors),
            "configMapKeyRef" | "secretKeyRef" => {
                let name = text(reference, "name");
                invalid_each(field.child("name"), name, names::validate_dns1123_subdomain(name), errors);
                let key = text(reference, "key");
                if key.is_empty() {
                    errors.push(FieldError::required(field.child("key"), ""));
                } else {
                    invalid_each(field.child("key"), key, names::validate_config_map_key(key), errors);
                }
            }
            _ => validate_file_key_ref(reference, &field, errors),
        }
    }
    let detail = match count {
        0 => "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`",
        _ if is_set(variable, "value") => "may not be specified when `value` is not empty",
        1 => return,
        _ => "may not have more than one field specified at a time",
    };
    errors.push(FieldError::invalid(field, &"".into(), detail));
}

/// Validates a reference to a variable in a file on a pod volume. Upstream: `validateFileKeySelector`.
fn validate_file_key_ref(reference: &Value, field: &Path, errors: &mut Errors) {
    for (key, rule) in [
        ("key", names::validate_relaxed_env_var_name as fn(&str) -> Vec<String>),
        ("volumeName", names::validate_dns1123_label),
        ("path", no_backsteps),
    ] {
        let value = text(reference, key);
        if value.is_empty() {
            errors.push(FieldError::required(field.child(key), ""));
        } else {
            invalid_each(field.child(key), value, rule(value), errors);
        }
    }
}

fn no_backsteps(path: &str) -> Vec<String> {
    if path.split('/').any(|part| part == "..") { vec!["must not contain '..'".to_owned()] } else { Vec::new() }
}

/// Requires each `fileKeyRef` to name an emptyDir volume. Upstream: `validateFileKeyRefVolumes`.
pub fn validate_file_key_volumes(spec: &Value, path: &Path, errors: &mut Errors) {
    let volumes = index_by(items(spec, "volumes").iter().rev(), "name");
    for list in CONTAINER_LISTS {
        let containers = path.child(list);
        for (i, container) in items(spec, list).iter().enumerate() {
            let container_path = containers.index(i);
            let variables = container_path.child("env");
            for (j, variable) in items(container, "env").iter().enumerate() {
                let reference = get(variable, "valueFrom.fileKeyRef");
                if !reference.is_object() {
                    continue;
                }
                let name = text(reference, "volumeName");
                let variable_path = variables.index(j);
                let field_path = variable_path.child("valueFrom.fileKeyRef.volumeName");
                match volumes.get(name) {
                    None => errors.push(FieldError::not_found(field_path, &name.into())),
                    Some(volume) if !get(volume, "emptyDir").is_object() => {
                        let detail = "referenced volume must be of type emptyDir";
                        errors.push(FieldError::invalid(field_path, &name.into(), detail));
                    }
                    Some(_) => {}
                }
            }
        }
    }
}

/// Upstream: `validateObjectFieldSelector`.
pub fn validate_field_ref(reference: &Value, allowed: &[&str], field: &Path, errors: &mut Errors) {
    let path = text(reference, "fieldPath");
    if !is_set(reference, "apiVersion") {
        errors.push(FieldError::required(field.child("apiVersion"), ""));
        return;
    }
    if path.is_empty() {
        errors.push(FieldError::required(field.child("fieldPath"), ""));
        return;
    }
    let field_path = field.child("fieldPath");
    let convert = |detail: String| {
        FieldError::invalid(field_path, &path.into(), &format!("error converting fieldPath: {detail}"))
    };
    if text(reference, "apiVersion") != "v1" {
        errors.push(convert(format!("unsupported pod version: {}", text(reference, "apiVersion"))));
        return;
    }
    // `spec.host` is a legacy alias, and errors report the converted name.
    let path = if path == "spec.host" { "spec.nodeName" } else { path };
    if let Some((map, key)) = path.strip_suffix("']").and_then(|p| p.split_once("['"))
        && !map.is_empty()
    {
        match map {
            "metadata.labels" => invalid_each(*field, key, names::validate_qualified_name(key), errors),
            "metadata.annotations" => {
                invalid_each(*field, key, names::validate_qualified_name(&key.to_lowercase()), errors);
            }
            _ => errors.push(convert(format!("field label does not support subscript: {path}"))),
        }
        return;
    }
    let convertible = allowed.contains(&path)
        || ENV_FIELDS.contains(&path)
        || matches!(
            path,
            "metadata.annotations" | "metadata.labels" | "spec.restartPolicy" | "spec.schedulerName" | "status.phase"
        );
    if !convertible {
        errors.push(convert(format!("field label not supported: {path}")));
    } else if !allowed.contains(&path) {
        errors.push(FieldError::not_supported(field_path, &path.into(), allowed));
    }
}

const UNITS: &str = "1, 1k, 1M, 1G, 1T, 1P, 1E, 1Ki, 1Mi, 1Gi, 1Ti, 1Pi, 1Ei";

/// Validates a reference to a request or limit. In a volume it must name the container. Upstream:
/// `validateContainerResourceFieldSelector`.
pub fn validate_resource_field_ref(reference: &Value, volume: bool, field: &Path, errors: &mut Errors) {
    let resource = text(reference, "resource");
    let supported = [
        "limits.cpu",
        "limits.ephemeral-storage",
        "limits.memory",
        "requests.cpu",
        "requests.ephemeral-storage",
        "requests.memory",
    ];
    let name = resource.split_once('.').map_or("", |(_, name)| name);
    let huge = ["limits.hugepages-", "requests.hugepages-"].iter().any(|prefix| resource.starts_with(prefix));
    if volume && !is_set(reference, "containerName") {
        errors.push(FieldError::required(field.child("containerName"), ""));
    } else if resource.is_empty() {
        errors.push(FieldError::required(field.child("resource"), ""));
    } else if !supported.contains(&resource) && !huge {
        errors.push(FieldError::not_supported(field.child("resource"), &resource.into(), &supported));
    }
    if !supported.contains(&resource) && !huge {
        return;
    }
    let Some(divisor) = quantity(get(reference, "divisor")) else { return };
    let rendered = divisor.to_string();
    let valid = match name {
        "cpu" => matches!(rendered.as_str(), "0" | "1" | "1m"),
        _ => rendered == "0" || UNITS.split(", ").any(|unit| unit == rendered),
    };
    if !valid {
        let detail = match name {
            "cpu" => "only divisor's values 1m and 1 are supported with the cpu resource".to_owned(),
            "memory" => format!("only divisor's values {UNITS} are supported with the memory resource"),
            "ephemeral-storage" => {
                format!("only divisor's values {UNITS} are supported with the local ephemeral storage resource")
            }
            _ => format!("only divisor's values {UNITS} are supported with the hugepages resource"),
        };
        errors.push(FieldError::invalid(field.child("divisor"), &resource.into(), &detail));
    }
}

fn validate_env_from(source: &Value, list: &Path, index: usize, errors: &mut Errors) {
    let field = list.index(index);
    let prefix = text(source, "prefix");
    if !prefix.is_empty() {
        invalid_each(field.child("prefix"), prefix, names::validate_relaxed_env_var_name(prefix), errors);
    }
    let mut count = 0;
    for kind in ["configMapRef", "secretRef"] {
        let reference = get(source, kind);
        if !reference.is_object() {
            continue;
        }
        count += 1;
        let field = field.child(kind);
        let name = text(reference, "name");
        if name.is_empty() {
            errors.push(FieldError::required(field.child("name"), ""));
        } else {
            invalid_each(field.child("name"), name, name_is_dns_subdomain(name, true), errors);
        }
    }
    let detail = match count {
        0 => "must specify one of: `configMapRef` or `secretRef`",
        1 => return,
        _ => "may not have more than one field specified at a time",
    };
    errors.push(FieldError::invalid(list, &"".into(), detail));
}
