//! Validation of driver, pool, attribute and capacity names, and of share IDs.

use kuorum_schema::api::Entries;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names;
use kuorum_schema::patch::gofmt::quote;

use crate::field::{Errors, FieldError};
use crate::path::Path;

const DRIVER_BYTES_MAX: usize = 63;
const IDENTIFIER_BYTES_MAX: usize = 32;
const POOL_BYTES_MAX: usize = 253;

/// Validates a name with an optional domain, which defaults to the driver's. Upstream: `validateQualifiedName`.
pub fn validate_qualified_name(name: &str, features: Features, path: &Path, errors: &mut Errors) {
    if name.is_empty() && !features.has(Change::SHORT_CIRCUIT_VALIDATION) {
        return errors.push(FieldError::required(path, "name required"));
    }
    let Some((domain, rest)) = name.split_once('/') else {
        validate_c_identifier(name, path, errors);
        return;
    };
    if rest.contains('/') {
        let is_checked = features.has(Change::SINGLE_SLASH_IN_DEVICE_NAMES);
        return errors.extend(
            is_checked.then(|| FieldError::invalid(path, &name.into(), "must not contain more than one slash")),
        );
    }

    if domain.is_empty() {
        errors.push(FieldError::invalid(path, &"".into(), "the domain must not be empty"));
    } else {
        validate_driver_name(domain, path, errors);
    }

    if rest.is_empty() {
        errors.push(FieldError::invalid(path, &"".into(), "the name must not be empty"));
    } else {
        validate_c_identifier(rest, path, errors);
    }
}

/// Validates a name such as `dra.example.com/model`. Upstream: `validateFullyQualifiedName`.
pub fn validate_fully_qualified_name(name: &str, features: Features, path: &Path, errors: &mut Errors) {
    validate_qualified_name(name, features, path, errors);
    if !name.contains('/') && (!name.is_empty() || features.has(Change::SHORT_CIRCUIT_VALIDATION)) {
        let detail = "a fully qualified name must be a domain and a name separated by a slash";
        errors.push(FieldError::invalid(path, &name.into(), detail));
    }
}

/// Validates the names in a request for capacities, or in what an allocation has consumed. Upstream:
/// `validateCapacityNames`.
pub fn validate_capacity_names(amounts: Entries<&str>, features: Features, path: &Path, errors: &mut Errors) {
    for name in amounts.keys().filter(|_| features.has(Change::SINGLE_SLASH_IN_DEVICE_NAMES)) {
        validate_qualified_name(name, features, path, errors);
    }
}

/// Upstream: `validateCIdentifier`.
fn validate_c_identifier(name: &str, path: &Path, errors: &mut Errors) {
    if name.len() > IDENTIFIER_BYTES_MAX {
        errors.push(FieldError::too_long(path, IDENTIFIER_BYTES_MAX));
    }
    for msg in names::validate_c_identifier(name) {
        errors.push(FieldError::invalid(path, &name.into(), &msg));
    }
}

pub fn validate_driver_name(name: &str, path: &Path, errors: &mut Errors) {
    if name.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }

    if name.len() > DRIVER_BYTES_MAX {
        errors.push(FieldError::too_long(path, DRIVER_BYTES_MAX));
    }
    for msg in names::validate_dns1123_subdomain(&name.to_lowercase()) {
        errors.push(FieldError::invalid(path, &name.into(), &msg));
    }
}

/// A pool name consists of slash-separated DNS subdomains. Upstream: `validatePoolName`.
pub fn validate_pool_name(name: &str, path: &Path, errors: &mut Errors) {
    if name.is_empty() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    if name.len() > POOL_BYTES_MAX {
        errors.push(FieldError::too_long(path, POOL_BYTES_MAX));
    }

    for part in name.split('/') {
        for msg in names::validate_dns1123_subdomain(part) {
            errors.push(FieldError::invalid(path, &part.into(), &msg));
        }
    }
}

/// Requires a UUID in its usual spelling. Upstream: `validateUID`.
pub fn validate_uid(uid: &str, path: Path, errors: &mut Errors) {
    const NOT_NORMALIZED: &str = "uid must be in RFC 4122 normalized form, `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx` with \
                                  lowercase hexadecimal characters";
    if let Err(cause) = check_uuid(uid.as_bytes()) {
        errors.push(FieldError::invalid(path, &uid.into(), &format!("error validating uid: {cause}")));
    } else if uid.len() != 36 || uid.contains(char::is_uppercase) {
        errors.push(FieldError::invalid(path, &uid.into(), NOT_NORMALIZED));
    }
}

/// Accepts a UUID with or without dashes, in braces, or as a URN. Upstream: `uuid.Validate`.
fn check_uuid(text: &[u8]) -> Result<(), String> {
    let digits = match (text.len(), text) {
        (32 | 36, _) => text,
        (38, [b'{', inner @ .., b'}']) => inner,
        (38, _) => return Err("invalid bracketed UUID format".to_owned()),
        (45, _) if text[..9].eq_ignore_ascii_case(b"urn:uuid:") => &text[9..],
        (45, _) => return Err(format!("invalid urn prefix: {}", quote(&String::from_utf8_lossy(&text[..9])))),
        (length, _) => return Err(format!("invalid UUID length: {length}")),
    };
    let is_valid = digits.iter().enumerate().all(|(i, byte)| match (digits.len(), i) {
        (36, 8 | 13 | 18 | 23) => *byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    });
    if is_valid { Ok(()) } else { Err("invalid UUID format".to_owned()) }
}
