//! Defaulting, validation, warnings and table printer for Secret.

use base64::{Engine, engine::general_purpose::STANDARD};
use kuorum_certificates::pem;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::Secret;
use kuorum_schema::codec;

use super::{data, key_pair};
use crate::descriptor::SelectableField;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<Secret> = Hooks {
    default: Some(default),
    validate_create: Some(validate),
    validate_update: Some(validate_update),
    warnings: Some(warnings),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataUpdate, Pass::ObjectUpdate, Pass::MetadataCreate, Pass::ObjectCreate],
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[SelectableField {
    name: "type",
    value: |secret| Secret::of(secret).r#type().to_owned(),
}];

const TABLE: TablePrinter<Secret> = TablePrinter::new(
    &[
        NAME,
        table::field("Type", "string", "io.k8s.api.core.v1.Secret", "type"),
        table::field("Data", "string", "io.k8s.api.core.v1.Secret", "data"),
        AGE,
    ],
    |secret, now| {
        let count = secret.data().len();
        vec![table::name(secret), secret.r#type().into(), count.into(), table::age(secret, now)]
    },
);

/// Defaults the type and merges `stringData` into `data`. Upstream: `SetDefaults_Secret`.
fn default(secret: &mut Secret) {
    secret.type_mut().set_default("Opaque");
    if let Some(Value::Object(strings)) = secret.string_data_mut().remove() {
        for (key, value) in strings {
            secret.data_mut().insert(key, STANDARD.encode(value.as_str().unwrap_or("")));
        }
    }
}

/// Warns if a TLS Secret does not hold a valid key pair.
fn warnings(secret: &Secret, _: Option<&Secret>) -> Vec<String> {
    if secret.r#type() != "kubernetes.io/tls" {
        return Vec::new();
    }
    let file = |key: &str| pem::decoded(secret.data().get(key).unwrap_or(""));
    key_pair::check(&file("tls.crt"), &file("tls.key")).err().into_iter().collect()
}

/// Upstream: `ValidateSecret`.
fn validate(secret: &Secret, _: &Context) -> Errors {
    let mut errors = Errors::new();
    let mut bytes = 0;
    for (key, value) in secret.data().iter() {
        data::validate_key(key, "data", &mut errors);
        bytes += data::decoded_len(value);
    }
    if bytes > data::BYTES_MAX {
        errors.push(FieldError::too_long(Path::root(Secret::DATA), data::BYTES_MAX));
    }

    validate_type(secret, &mut errors);
    errors
}

fn validate_type(secret: &Secret, errors: &mut Errors) {
    let has = |key: &str| secret.data().contains_key(key);
    let require = |key: &str, errors: &mut Errors| {
        if !has(key) {
            errors.push(FieldError::required(format!("data[{key}]"), ""));
        }
    };

    let json_in = |key: &str, errors: &mut Errors| {
        let Some(encoded) = secret.data().get(key) else {
            errors.push(FieldError::required(format!("data[{key}]"), ""));
            return;
        };

        let decoded = STANDARD.decode(encoded).unwrap_or_default();
        if let Err(cause) = codec::check_object(&decoded, "map[string]interface {}") {
            errors.push(FieldError::invalid(format!("data[{key}]"), &"<secret contents redacted>".into(), &cause));
        }
    };

    match secret.r#type() {
        "kubernetes.io/service-account-token" => {
            let name = "kubernetes.io/service-account.name";
            if secret.metadata().annotations().get(name).unwrap_or("").is_empty() {
                errors.push(FieldError::required(format!("metadata.annotations[{name}]"), ""));
            }
        }
        "kubernetes.io/dockercfg" => json_in(".dockercfg", errors),
        "kubernetes.io/dockerconfigjson" => json_in(".dockerconfigjson", errors),
        "kubernetes.io/basic-auth" if !has("username") && !has("password") => {
            errors.push(FieldError::required("data[username]", ""));
            errors.push(FieldError::required("data[password]", ""));
        }
        "kubernetes.io/ssh-auth" => {
            let empty = secret.data().get("ssh-privatekey").unwrap_or("").is_empty();
            if empty {
                errors.push(FieldError::required("data[ssh-privatekey]", ""));
            }
        }
        "kubernetes.io/tls" => {
            require("tls.crt", errors);
            require("tls.key", errors);
        }
        _ => {}
    }
}

/// Upstream: `ValidateSecretUpdate`.
fn validate_update(new: &Secret, old: &Secret, _: &Context) -> Errors {
    let mut errors = Errors::new();
    if new.r#type() != old.r#type() {
        errors.push(FieldError::invalid_named(Path::root(Secret::TYPE), &new[Secret::TYPE], "field is immutable"));
    }

    if old.immutable() == Some(true) {
        if new.immutable() != Some(true) {
            errors.push(FieldError::forbidden(
                Path::root(Secret::IMMUTABLE),
                "field is immutable when `immutable` is set",
            ));
        }

        // Upstream tells an empty map from the nil one that it has stored.
        if new.as_sent(Secret::DATA) != old.data().raw() {
            errors.push(FieldError::forbidden(Path::root(Secret::DATA), "field is immutable when `immutable` is set"));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn invalid_tls_key_pair_produces_a_warning() {
        let secret = |kind: &str| json!({"type": kind, "data": {"tls.crt": "eA==", "tls.key": "eA=="}});
        let msg = "tls: failed to find any PEM data in certificate input";
        assert_eq!(warnings(Secret::of(&secret("kubernetes.io/tls")), None), [msg]);
        assert!(warnings(Secret::of(&secret("Opaque")), None).is_empty());
    }
}
