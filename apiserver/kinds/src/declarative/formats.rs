//! The string formats of declarative validation. Unlike the older rules for names, they count bytes.

use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names;

use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::validators::invalid_each;

const POOL_NAME_BYTES_MAX: usize = 253;
const DOMAIN_BYTES_MAX: usize = 63;
const IDENTIFIER_BYTES_MAX: usize = 32;

pub type Format = fn(&str, Path, &mut Errors);

/// Returns the format of a `+k8s:format` tag.
pub fn named(name: &str, features: Features) -> Option<Format> {
    Some(match name {
        "k8s-extended-resource-name" => extended_resource_name,
        "k8s-label-key" => |text, path, errors| invalid_each(path, text, names::validate_label_key(text), errors),
        "k8s-long-name" => |text, path, errors| invalid_each(path, text, long_name(text, ""), errors),
        "k8s-long-name-caseless" => caseless_long_name,
        "k8s-path-segment-name" => {
            |text, path, errors| invalid_each(path, text, names::validate_path_segment_name(text), errors)
        }
        "k8s-prefixed-label-key" => prefixed_label_key,
        "k8s-resource-fully-qualified-name" if features.has(Change::SINGLE_SLASH_IN_DEVICE_NAMES) => {
            fully_qualified_name
        }
        "k8s-resource-fully-qualified-name" => |text, path, errors| {
            if text.matches('/').count() < 2 {
                fully_qualified_name(text, path, errors);
            }
        },
        "k8s-resource-pool-name" => pool_name,
        "k8s-short-name" => {
            |text, path, errors| invalid_each(path, text, in_bytes(names::validate_dns1123_label(text), ""), errors)
        }
        "k8s-uuid" => uuid,
        _ => return None,
    })
}

fn in_bytes(messages: Vec<String>, prefix: &str) -> Vec<String> {
    let reword = |message: String| match message.strip_suffix(" characters") {
        Some(limit) => format!("{prefix}{limit} bytes"),
        None => format!("{prefix}{message}"),
    };
    messages.into_iter().map(reword).collect()
}

fn long_name(text: &str, prefix: &str) -> Vec<String> {
    in_bytes(names::validate_dns1123_subdomain(text), prefix)
}

fn caseless_long_name(text: &str, path: Path, errors: &mut Errors) {
    let reword = |message: String| {
        message
            .replace("a lowercase RFC", "an RFC")
            .replace("lower case ", "")
            .replace("'example.com'", "'Example.com'")
    };
    invalid_each(path, text, long_name(&text.to_ascii_lowercase(), "").into_iter().map(reword).collect(), errors);
}

fn extended_resource_name(text: &str, path: Path, errors: &mut Errors) {
    let mut messages = Vec::new();
    if !text.contains('/') {
        messages.push("a name must be a domain-prefixed path, such as 'example.com/my-prop'".to_owned());
    } else if text.contains("kubernetes.io/") {
        messages.push(r#"must not have "kubernetes.io/" domain"#.to_owned());
    }
    if text.starts_with("requests.") {
        messages.push(r#"must not have "requests." prefix"#.to_owned());
    }

    // A quota for the resource has this name.
    messages.extend(names::validate_label_key(&format!("requests.{text}")));
    invalid_each(path, text, messages, errors);
}

fn prefixed_label_key(text: &str, path: Path, errors: &mut Errors) {
    let mut messages = names::validate_label_key(text);
    if messages.is_empty() && !text.contains('/') {
        messages.push("must include a prefix (e.g. 'example.com/key')".to_owned());
    }
    invalid_each(path, text, messages, errors);
}

fn uuid(text: &str, path: Path, errors: &mut Errors) {
    let is_lowercase_hex = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'));
    if !is_lowercase_hex || !text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) {
        errors.push(FieldError::invalid(path, &text.into(), "must be a lowercase UUID in 8-4-4-4-12 format"));
    }
}

fn pool_name(text: &str, path: Path, errors: &mut Errors) {
    if text.len() > POOL_NAME_BYTES_MAX {
        errors.push(FieldError::too_long(path, POOL_NAME_BYTES_MAX));
    }

    for (index, segment) in text.split('/').enumerate() {
        let prefix = format!("segment {index}: ");
        match segment {
            _ if errors.is_full() => return,
            "" => errors.push(FieldError::invalid(path, &text.into(), &format!("{prefix}must not be empty"))),
            _ => invalid_each(path, segment, long_name(segment, &prefix), errors),
        }
    }
}

fn fully_qualified_name(text: &str, path: Path, errors: &mut Errors) {
    let Some((domain, name)) = text.split_once('/') else {
        identifier(text, path, errors);
        let detail = "a fully qualified name must be a domain and a name separated by a slash";
        return errors.push(FieldError::invalid(path, &text.into(), detail));
    };
    if name.contains('/') {
        return errors.push(FieldError::invalid(path, &text.into(), "must not contain more than one slash"));
    }

    if domain.len() > DOMAIN_BYTES_MAX {
        errors.push(FieldError::too_long(path, DOMAIN_BYTES_MAX));
    }
    match domain {
        "" => errors.push(FieldError::invalid(path, &"".into(), "prefix must not be empty")),
        _ => invalid_each(path, domain, long_name(domain, "prefix: "), errors),
    }

    match name {
        "" => errors.push(FieldError::invalid(path, &"".into(), "name must not be empty")),
        _ => identifier(name, path, errors),
    }
}

fn identifier(text: &str, path: Path, errors: &mut Errors) {
    if text.len() > IDENTIFIER_BYTES_MAX {
        errors.push(FieldError::too_long(path, IDENTIFIER_BYTES_MAX));
    }
    invalid_each(path, text, names::validate_c_identifier(text), errors);
}
