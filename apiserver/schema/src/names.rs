//! Validators for DNS labels and subdomains, label keys and values, ports, environment variables and paths. Mirrors
//! apimachinery's `util/validation`.
//!
//! Each validator returns upstream's error messages, or an empty vector (no allocation) for a valid value. The grammars
//! are small, so they are matched on bytes without regular expressions.

pub mod ip;

pub use ip::{
    cidr_warnings, ip_warning, validate_cidr, validate_cidr_canonical, validate_cidr_strict,
    validate_interface_address, validate_ip, validate_ip_canonical, validate_ip_strict, validate_ipv4, validate_ipv6,
};

/// Maximum length of a DNS label, the name part of a label key, or a label value.
pub const LABEL_BYTES_MAX: usize = 63;
/// Maximum length of a DNS subdomain, and hence of most object names and of a label key's prefix.
pub const SUBDOMAIN_BYTES_MAX: usize = 253;
/// Maximum length of an IANA service name (a named port).
pub const PORT_NAME_BYTES_MAX: usize = 15;

const QUALIFIED_NAME_FMT: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";
const QUALIFIED_NAME_MSG: &str =
    "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character";
const DNS1123_LABEL_FMT: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const DNS1123_SUBDOMAIN_FMT: &str = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*";

/// Validates an RFC 1123 label: lower case, digits and inner dashes, at most 63 bytes. Upstream: `IsDNS1123Label`.
pub fn validate_dns1123_label(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > LABEL_BYTES_MAX {
        errors.push(max_characters_error(LABEL_BYTES_MAX));
    }

    if !is_dns1123_label(value) {
        if is_dns1123_subdomain(value) {
            // The value is a valid subdomain, so only the dots can be at fault.
            errors.push("must not contain dots".to_owned());
        } else {
            errors.push(regex_error(
                "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start \
                 and end with an alphanumeric character",
                DNS1123_LABEL_FMT,
                &["my-name", "123-abc"],
            ));
        }
    }
    errors
}

/// Validates an RFC 1123 subdomain, as used for most object names: labels joined by dots, at most 253 bytes. Upstream:
/// `IsDNS1123Subdomain`.
pub fn validate_dns1123_subdomain(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > SUBDOMAIN_BYTES_MAX {
        errors.push(max_characters_error(SUBDOMAIN_BYTES_MAX));
    }
    if !is_dns1123_subdomain(value) {
        errors.push(subdomain_regex_error());
    }
    errors
}

/// Validates a subdomain whose labels may begin with or contain underscores. Upstream:
/// `IsDNS1123SubdomainWithUnderscore`.
pub fn validate_dns1123_subdomain_with_underscore(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > SUBDOMAIN_BYTES_MAX {
        errors.push(max_characters_error(SUBDOMAIN_BYTES_MAX));
    }

    let label = |part: &str| {
        let part = part.trim_prefix('_');
        matches_ends_and_inner(part.as_bytes(), is_lower_alnum, |b| is_lower_alnum(b) || b == b'-' || b == b'_')
    };
    if !value.split('.').all(label) {
        errors.push(regex_error(
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and \
             must start and end with an alphanumeric character",
            r"_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*",
            &["example.com"],
        ));
    }
    errors
}

/// Like [`validate_dns1123_label`], but the label must begin with a letter. Upstream: `IsDNS1035Label`.
pub fn validate_dns1035_label(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > LABEL_BYTES_MAX {
        errors.push(max_characters_error(LABEL_BYTES_MAX));
    }

    if !(is_dns1123_label(value) && value.as_bytes()[0].is_ascii_lowercase()) {
        errors.push(regex_error(
            "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic \
             character, and end with an alphanumeric character",
            "[a-z]([-a-z0-9]*[a-z0-9])?",
            &["my-name", "abc-123"],
        ));
    }
    errors
}

/// Validates `*.` followed by an RFC 1123 subdomain. Upstream: `IsWildcardDNS1123Subdomain`.
pub fn validate_wildcard_dns1123_subdomain(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > SUBDOMAIN_BYTES_MAX {
        errors.push(max_characters_error(SUBDOMAIN_BYTES_MAX));
    }

    if !value.strip_prefix("*.").is_some_and(is_dns1123_subdomain) {
        errors.push(regex_error(
            "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist \
             of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character",
            &format!(r"\*\.{DNS1123_SUBDOMAIN_FMT}"),
            &["*.example.com"],
        ));
    }
    errors
}

/// Validates a domain of at least three labels. Upstream: `IsFullyQualifiedName`.
pub fn validate_fully_qualified_name(value: &str) -> Vec<String> {
    if value.is_empty() {
        return vec![String::new()];
    }

    let errors = validate_dns1123_subdomain(value);
    if !errors.is_empty() {
        return vec![errors.join(",")];
    }
    if value.split('.').count() < 3 {
        return vec!["should be a domain with at least three segments separated by dots".to_owned()];
    }
    Vec::new()
}

/// Validates a domain of at least two RFC 1123 labels, with an optional trailing dot. Returns the offending part and
/// the error. The caller must report an empty value as required. Upstream: `IsFullyQualifiedDomainName`.
pub fn validate_fully_qualified_domain_name(value: &str) -> Option<(&str, String)> {
    let name = value.trim_suffix('.');
    let errors = validate_dns1123_subdomain(name);
    if !errors.is_empty() {
        return Some((name, errors.join(",")));
    }
    if !name.contains('.') {
        return Some((name, "should be a domain with at least two segments separated by dots".to_owned()));
    }

    name.split('.')
        .map(|label| (label, validate_dns1123_label(label).join(",")))
        .find(|(_, errors)| !errors.is_empty())
}

/// Validates `domain/path`, as in the name of a finalizer or a CSI driver's attribute. Each error is paired with the
/// offending part. Upstream: `IsDomainPrefixedPath`.
pub fn validate_domain_prefixed_path(value: &str) -> Vec<(&str, String)> {
    let Some((host, path)) = value
        .split_once('/')
        .filter(|(host, path)| !host.is_empty() && !path.is_empty())
    else {
        return vec![(value, r#"must be a domain-prefixed path (such as "acme.io/foo")"#.to_owned())];
    };

    let mut errors: Vec<(&str, String)> = validate_dns1123_subdomain(host)
        .into_iter()
        .map(|error| (host, error))
        .collect();
    if !path
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&b))
    {
        errors.push((path, regex_error("Invalid path", r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+", &[])));
    }
    errors
}

/// Validates a label or annotation key: an optional subdomain and `/`, then a name of at most 63 bytes. Upstream:
/// `IsLabelKey`.
pub fn validate_label_key(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    let mut parts = value.split('/');
    let name = match (parts.next(), parts.next(), parts.next()) {
        (Some(name), None, None) => name,
        (Some(prefix), Some(name), None) => {
            if prefix.is_empty() {
                errors.push("prefix part must be non-empty".to_owned());
            } else {
                if prefix.len() > SUBDOMAIN_BYTES_MAX {
                    errors.push(format!("prefix part {}", max_bytes_error(SUBDOMAIN_BYTES_MAX)));
                }
                if !is_dns1123_subdomain(prefix) {
                    errors.push(format!("prefix part {}", subdomain_regex_error()));
                }
            }
            name
        }
        _ => {
            errors.push(
                regex_error(
                    &format!("a valid label key {QUALIFIED_NAME_MSG}"),
                    QUALIFIED_NAME_FMT,
                    &["MyName", "my.name", "123-abc"],
                ) + " with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')",
            );
            return errors;
        }
    };

    if name.is_empty() {
        errors.push("name part must be non-empty".to_owned());
    } else if name.len() > LABEL_BYTES_MAX {
        errors.push(format!("name part {}", max_bytes_error(LABEL_BYTES_MAX)));
    }

    if !is_qualified_name(name) {
        let message = format!("name part {QUALIFIED_NAME_MSG}");
        errors.push(regex_error(&message, QUALIFIED_NAME_FMT, &["MyName", "my.name", "123-abc"]));
    }
    errors
}

/// Validates a qualified name (resource, taint key, annotation key). Identical to [`validate_label_key`] since 1.34.
/// Upstream: `IsQualifiedName`.
pub fn validate_qualified_name(value: &str) -> Vec<String> {
    validate_label_key(value)
}

/// Validates a label value: empty, or a name of at most 63 bytes. Upstream: `IsValidLabelValue`.
pub fn validate_label_value(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > LABEL_BYTES_MAX {
        errors.push(max_bytes_error(LABEL_BYTES_MAX));
    }

    if !value.is_empty() && !is_qualified_name(value) {
        errors.push(regex_error(
            "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must \
             start and end with an alphanumeric character",
            &format!("({QUALIFIED_NAME_FMT})?"),
            &["MyValue", "my_value", "12345"],
        ));
    }
    errors
}

/// Validates a URL path segment: not `.` or `..`, and without `/` or `%`. Upstream: `IsPathSegmentName`.
pub fn validate_path_segment_name(value: &str) -> Vec<String> {
    if value == "." || value == ".." {
        return vec![format!("may not be '{value}'")];
    }
    validate_path_segment_prefix(value)
}

/// Like [`validate_path_segment_name`], but for a prefix such as `generateName`.
pub fn validate_path_segment_prefix(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    for forbidden in ['/', '%'] {
        if value.contains(forbidden) {
            errors.push(format!("may not contain '{forbidden}'"));
        }
    }
    errors
}

/// Validates a C identifier. Upstream: `IsCIdentifier`.
pub fn validate_c_identifier(value: &str) -> Vec<String> {
    let bytes = value.as_bytes();
    let valid = bytes.first().is_some_and(|&b| b.is_ascii_alphabetic() || b == b'_')
        && bytes.iter().all(|&b| b.is_ascii_alphanumeric() || b == b'_');
    if valid {
        return Vec::new();
    }

    vec![regex_error(
        "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric \
         characters or '_'",
        "[A-Za-z_][A-Za-z0-9_]*",
        &["my_name", "MY_NAME", "MyName"],
    )]
}

/// Validates an environment variable name under the legacy rule (letters, digits, `_`, `-`, `.`). Upstream:
/// `IsEnvVarName`.
pub fn validate_env_var_name(value: &str) -> Vec<String> {
    let bytes = value.as_bytes();
    let part = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_');
    let mut errors = Vec::new();
    if !(bytes.first().is_some_and(|&b| part(b) && !b.is_ascii_digit()) && bytes.iter().all(|&b| part(b))) {
        errors.push(regex_error(
            "a valid environment variable name must consist of alphabetic characters, digits, '_', '-', or '.', and \
             must not start with a digit",
            "[-._a-zA-Z][-._a-zA-Z0-9]*",
            &["my.env-name", "MY_ENV.NAME", "MyEnvName1"],
        ));
    }

    errors.extend(chdir_prefix_error(value));
    errors
}

/// Validates an environment variable name as Pods allow it since 1.34: printable ASCII without `=`. Upstream:
/// `IsRelaxedEnvVarName`.
pub fn validate_relaxed_env_var_name(value: &str) -> Vec<String> {
    if value.is_empty() {
        return vec!["environment variable name must be non-empty".to_owned()];
    }
    if value.bytes().all(|b| (b' '..=b'~').contains(&b) && b != b'=') {
        return Vec::new();
    }
    vec!["a valid environment variable name must consist only of printable ASCII characters other than '='".to_owned()]
}

/// Validates a ConfigMap or Secret key, which becomes a file name. Upstream: `IsConfigMapKey`.
pub fn validate_config_map_key(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > SUBDOMAIN_BYTES_MAX {
        errors.push(max_characters_error(SUBDOMAIN_BYTES_MAX));
    }

    if value.is_empty()
        || !value
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_'))
    {
        errors.push(regex_error(
            "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
            "[-._a-zA-Z0-9]+",
            &["key.name", "KEY_NAME", "key-name"],
        ));
    }

    errors.extend(chdir_prefix_error(value));
    errors
}

/// Validates an HTTP header name. Upstream: `IsHTTPHeaderName`.
pub fn validate_http_header_name(value: &str) -> Vec<String> {
    if !value.is_empty() && value.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        return Vec::new();
    }

    vec![regex_error(
        "a valid HTTP header must consist of alphanumeric characters or '-'",
        "[-A-Za-z0-9]+",
        &["X-Header-Name"],
    )]
}

/// Validates a percentage such as `25%`. Upstream: `IsValidPercent`.
pub fn validate_percent(value: &str) -> Vec<String> {
    let valid = value
        .strip_suffix('%')
        .is_some_and(|digits| !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()));
    if valid {
        return Vec::new();
    }

    vec![regex_error(
        "a valid percent string must be a numeric string followed by an ending '%'",
        "[0-9]+%",
        &["1%", "93%"],
    )]
}

/// Validates a named port, which is an IANA service name (RFC 6335). Upstream: `IsValidPortName`.
pub fn validate_port_name(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if value.len() > PORT_NAME_BYTES_MAX {
        errors.push(max_characters_error(PORT_NAME_BYTES_MAX));
    }
    if value.is_empty() || !value.bytes().all(|b| is_lower_alnum(b) || b == b'-') {
        errors.push("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)".to_owned());
    }

    if !value.bytes().any(|b| b.is_ascii_lowercase()) {
        errors.push("must contain at least one letter (a-z)".to_owned());
    }
    if value.contains("--") {
        errors.push("must not contain consecutive hyphens".to_owned());
    }
    if value.starts_with('-') || value.ends_with('-') {
        errors.push("must not begin or end with a hyphen".to_owned());
    }
    errors
}

/// Validates a port number, 1 to 65535. Upstream: `IsValidPortNum`.
pub fn validate_port_number(port: i64) -> Vec<String> {
    validate_in_range(port, 1, 65535)
}

/// Validates that `value` is between `low` and `high`, inclusive. Upstream: `IsInRange`.
pub fn validate_in_range(value: i64, low: i64, high: i64) -> Vec<String> {
    if (low..=high).contains(&value) {
        return Vec::new();
    }
    vec![format!("must be between {low} and {high}, inclusive")]
}

/// Validates a Unix user or group ID. Upstream: `IsValidUserID`, `IsValidGroupID`.
pub fn validate_unix_id(id: i64) -> Vec<String> {
    validate_in_range(id, 0, i64::from(i32::MAX))
}

/// Returns whether `value` is an RFC 1123 label, ignoring the length limit.
pub fn is_dns1123_label(value: &str) -> bool {
    matches_ends_and_inner(value.as_bytes(), is_lower_alnum, |b| is_lower_alnum(b) || b == b'-')
}

/// Returns whether `value` is an RFC 1123 subdomain, ignoring the length limit.
pub fn is_dns1123_subdomain(value: &str) -> bool {
    value.split('.').all(is_dns1123_label)
}

/// Letters and digits at both ends, also `-`, `_` and `.` between them; never empty.
fn is_qualified_name(value: &str) -> bool {
    matches_ends_and_inner(
        value.as_bytes(),
        |b| b.is_ascii_alphanumeric(),
        |b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'),
    )
}

fn is_lower_alnum(b: u8) -> bool {
    b.is_ascii_lowercase() || b.is_ascii_digit()
}

/// Returns whether `bytes` is non-empty, its first and last bytes satisfy `end`, and the others satisfy `inner`.
fn matches_ends_and_inner(bytes: &[u8], end: impl Fn(u8) -> bool, inner: impl Fn(u8) -> bool) -> bool {
    match bytes {
        [] => false,
        [only] => end(*only),
        [first, middle @ .., last] => end(*first) && end(*last) && middle.iter().all(|&b| inner(b)),
    }
}

/// Rejects names that could escape their directory when used as a file name. Upstream: `hasChDirPrefix`.
fn chdir_prefix_error(value: &str) -> Option<String> {
    match value {
        "." => Some("must not be '.'".to_owned()),
        ".." => Some("must not be '..'".to_owned()),
        _ if value.starts_with("..") => Some("must not start with '..'".to_owned()),
        _ => None,
    }
}

fn subdomain_regex_error() -> String {
    regex_error(
        "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start \
         and end with an alphanumeric character",
        DNS1123_SUBDOMAIN_FMT,
        &["example.com"],
    )
}

/// Upstream always counts bytes, but its older validators say "characters".
fn max_characters_error(max: usize) -> String {
    format!("must be no more than {max} characters")
}

fn max_bytes_error(max: usize) -> String {
    format!("must be no more than {max} bytes")
}

/// Formats the error for a value that does not match a pattern. Upstream: `RegexError`.
fn regex_error(message: &str, format: &str, examples: &[&str]) -> String {
    if examples.is_empty() {
        return format!("{message} (regex used for validation is '{format}')");
    }
    let examples: Vec<String> = examples.iter().map(|example| format!("'{example}', ")).collect();
    format!("{message} (e.g. {}regex used for validation is '{format}')", examples.join(" or "))
}

#[cfg(test)]
mod tests;
