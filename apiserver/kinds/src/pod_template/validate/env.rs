//! Validation of environment variables and their sources.

use std::cell::LazyCell;
use std::collections::HashMap;

use kuorum_schema::api::core_v1::{
    Container, EnvFromSource, EnvVar, EnvVarSource, FileKeySelector, ObjectFieldSelector, PodSpec,
    ResourceFieldSelector, SecretEnvSource, SecretKeySelector,
};
use kuorum_schema::names;

use super::{Options, validate_optional_name, validate_required_name};
use crate::field::{Errors, FieldError, prefix_is_dns_subdomain};
use crate::path::Path;
use crate::pod_template::all_containers;
use crate::pod_template::resources::parse_quantity;
use crate::validators::invalid_each;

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
pub fn validate(container: &Container, options: &Options, field: &Path, errors: &mut Errors) {
    let field_path = field.child(Container::ENV);
    for (i, variable) in container.env().iter().enumerate() {
        let field_path = field_path.index(i);
        validate_required_name(
            field_path.child(EnvVar::NAME),
            variable.name(),
            names::validate_relaxed_env_var_name,
            errors,
        );
        if variable.value_from().is_object() {
            validate_value_from(variable, options, &field_path.child(EnvVar::VALUE_FROM), errors);
        }
    }

    let field_path = field.child(Container::ENV_FROM);
    for (i, source) in container.env_from().iter().enumerate() {
        validate_env_from(source, &field_path, i, errors);
    }
}

/// Upstream: `validateEnvVarValueFrom`.
fn validate_value_from(variable: &EnvVar, options: &Options, field: &Path, errors: &mut Errors) {
    let source = variable.value_from();
    let mut count = 0;
    for kind in [
        EnvVarSource::FIELD_REF,
        EnvVarSource::RESOURCE_FIELD_REF,
        EnvVarSource::CONFIG_MAP_KEY_REF,
        EnvVarSource::SECRET_KEY_REF,
        EnvVarSource::FILE_KEY_REF,
    ] {
        if !source[kind].is_object() {
            continue;
        }

        count += 1;
        let field = field.child(kind);
        match kind {
            EnvVarSource::FIELD_REF => validate_field_ref(source.field_ref(), &ENV_FIELDS, &field, errors),
            EnvVarSource::RESOURCE_FIELD_REF => {
                validate_resource_field_ref(source.resource_field_ref(), ExposedIn::Environment, &field, errors)
            }
            EnvVarSource::FILE_KEY_REF => validate_file_key_ref(source.file_key_ref(), &field, errors),
            _ => {
                let reference = SecretKeySelector::of(&source[kind]);
                let name = reference.name();
                invalid_each(
                    field.child(SecretKeySelector::NAME),
                    name,
                    names::validate_dns1123_subdomain(name),
                    errors,
                );

                validate_required_name(
                    field.child(SecretKeySelector::KEY),
                    reference.key(),
                    names::validate_config_map_key,
                    errors,
                );
            }
        }
    }

    let detail = match count {
        0 if !options.allows_env_files() => {
            "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`"
        }
        0 => "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`",
        _ if !variable.value().is_empty() => "may not be specified when `value` is not empty",
        1 => return,
        _ => "may not have more than one field specified at a time",
    };
    errors.push(FieldError::invalid(field, &"".into(), detail));
}

/// Validates a reference to a variable in a file on a pod volume. Upstream: `validateFileKeySelector`.
fn validate_file_key_ref(reference: &FileKeySelector, field: &Path, errors: &mut Errors) {
    validate_required_name(
        field.child(FileKeySelector::KEY),
        reference.key(),
        names::validate_relaxed_env_var_name,
        errors,
    );
    validate_required_name(
        field.child(FileKeySelector::VOLUME_NAME),
        reference.volume_name(),
        names::validate_dns1123_label,
        errors,
    );
    validate_required_name(field.child(FileKeySelector::PATH), reference.path(), no_backsteps, errors);
}

fn no_backsteps(path: &str) -> Vec<String> {
    if path.split('/').any(|part| part == "..") {
        vec!["must not contain '..'".to_owned()]
    } else {
        Vec::new()
    }
}

/// Requires each `fileKeyRef` to name an emptyDir volume. Upstream: `validateFileKeyRefVolumes`.
pub fn validate_file_key_volumes(spec: &PodSpec, path: &Path, errors: &mut Errors) {
    let volumes = LazyCell::new(|| {
        spec.volumes()
            .iter()
            .map(|volume| (volume.name(), volume))
            .collect::<HashMap<_, _>>()
    });

    for (list, i, container) in all_containers(spec) {
        for (j, variable) in container.env().iter().enumerate() {
            let Some(reference) = variable.value_from().file_key_ref().present() else {
                continue;
            };

            let name = reference.volume_name();
            let field_path = format!("{path}.{list}[{i}].env[{j}].valueFrom.fileKeyRef.volumeName");
            match volumes.get(name) {
                None => errors.push(FieldError::not_found(field_path, &name.into())),
                Some(volume) if !volume.empty_dir().is_object() => {
                    let detail = "referenced volume must be of type emptyDir";
                    errors.push(FieldError::invalid(field_path, &name.into(), detail));
                }
                Some(_) => {}
            }
        }
    }
}

/// Upstream: `validateObjectFieldSelector`.
pub fn validate_field_ref(reference: &ObjectFieldSelector, allowed: &[&str], field: &Path, errors: &mut Errors) {
    let path = reference.field_path();
    if reference.api_version().is_empty() {
        errors.push(FieldError::required(field.child(ObjectFieldSelector::API_VERSION), ""));
        return;
    }
    if path.is_empty() {
        errors.push(FieldError::required(field.child(ObjectFieldSelector::FIELD_PATH), ""));
        return;
    }

    let field_path = field.child(ObjectFieldSelector::FIELD_PATH);
    let convert = |detail: String| {
        FieldError::invalid(field_path, &path.into(), &format!("error converting fieldPath: {detail}"))
    };
    if reference.api_version() != "v1" {
        errors.push(convert(format!("unsupported pod version: {}", reference.api_version())));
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
                let key = key.to_lowercase();
                invalid_each(*field, &key, names::validate_qualified_name(&key), errors);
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
        errors.push(FieldError::not_supported_plain(field_path, &path.into(), allowed));
    }
}

const UNITS: &str = "1, 1k, 1M, 1G, 1T, 1P, 1E, 1Ki, 1Mi, 1Gi, 1Ti, 1Pi, 1Ei";

/// Where a container receives a referenced value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ExposedIn {
    Environment,
    Volume,
}

/// Validates a reference to a request or limit. In a volume it must name the container. Upstream:
/// `validateContainerResourceFieldSelector`.
pub fn validate_resource_field_ref(
    reference: &ResourceFieldSelector,
    exposed_in: ExposedIn,
    field: &Path,
    errors: &mut Errors,
) {
    let resource = reference.resource();
    let supported = [
        "limits.cpu",
        "limits.ephemeral-storage",
        "limits.memory",
        "requests.cpu",
        "requests.ephemeral-storage",
        "requests.memory",
    ];

    let name = resource.split_once('.').map_or("", |(_, name)| name);
    let huge = ["limits.hugepages-", "requests.hugepages-"]
        .iter()
        .any(|prefix| resource.starts_with(prefix));

    if exposed_in == ExposedIn::Volume && reference.container_name().is_empty() {
        errors.push(FieldError::required(field.child(ResourceFieldSelector::CONTAINER_NAME), ""));
    } else if resource.is_empty() {
        errors.push(FieldError::required(field.child(ResourceFieldSelector::RESOURCE), ""));
    } else if !supported.contains(&resource) && !huge {
        errors.push(FieldError::not_supported_plain(
            field.child(ResourceFieldSelector::RESOURCE),
            &resource.into(),
            &supported,
        ));
    }

    if !supported.contains(&resource) && !huge {
        return;
    }
    let Some(divisor) = parse_quantity(reference.divisor()) else {
        return;
    };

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
        errors.push(FieldError::invalid(field.child(ResourceFieldSelector::DIVISOR), &resource.into(), &detail));
    }
}

fn validate_env_from(source: &EnvFromSource, list: &Path, index: usize, errors: &mut Errors) {
    let field = list.index(index);
    validate_optional_name(
        field.child(EnvFromSource::PREFIX),
        source.prefix(),
        names::validate_relaxed_env_var_name,
        errors,
    );

    let mut count = 0;
    for kind in [EnvFromSource::CONFIG_MAP_REF, EnvFromSource::SECRET_REF] {
        let Some(reference) = SecretEnvSource::of(&source[kind]).present() else {
            continue;
        };

        count += 1;
        let field = field.child(kind);
        validate_required_name(field.child(SecretEnvSource::NAME), reference.name(), prefix_is_dns_subdomain, errors);
    }

    let detail = match count {
        0 => "must specify one of: `configMapRef` or `secretRef`",
        1 => return,
        _ => "may not have more than one field specified at a time",
    };
    errors.push(FieldError::invalid(list, &"".into(), detail));
}
