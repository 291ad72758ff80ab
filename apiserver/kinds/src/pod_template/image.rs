//! Minimal parsing of image references, enough to default the pull policy.

/// The maximum length of a repository's path, without the registry.
const PATH_BYTES_MAX: usize = 255;

/// The default of `imagePullPolicy`: `Always` for the tag `latest` (also implied), else `IfNotPresent`.
pub fn default_pull_policy(image: &str) -> &'static str {
    match parse(image) {
        Some(Reference { tag: Some("latest"), .. } | Reference { tag: None, has_digest: false }) => "Always",
        _ => "IfNotPresent",
    }
}

/// The tag and digest parts of an image reference.
struct Reference<'a> {
    tag: Option<&'a str>,
    has_digest: bool,
}

/// Parses `registry:5000/path/name:tag@sha256:…`, in which only the name is required. Returns `None` if it is invalid.
fn parse(image: &str) -> Option<Reference<'_>> {
    let (image, digest) = match image.split_once('@') {
        Some((image, digest)) => (image, Some(digest)),
        None => (image, None),
    };
    // An image ID is not a reference.
    if digest.is_none() && image.len() == 64 && is_lower_hex(image) {
        return None;
    }

    let (domain, rest) = match image.split_once('/') {
        Some((first, rest)) if is_host(first) && is_domain(first) => (first, rest),
        _ => ("docker.io", image),
    };
    let (path, tag) = match rest.split_once(':') {
        Some((path, tag)) => (path, Some(tag)),
        None => (rest, None),
    };

    let is_official = matches!(domain, "docker.io" | "index.docker.io") && !path.contains('/');
    let implied_prefix = if is_official { "library/" } else { "" };
    let valid = implied_prefix.len() + path.len() <= PATH_BYTES_MAX
        && path.split('/').all(is_path_part)
        && tag.is_none_or(is_tag)
        && digest.is_none_or(is_digest);
    valid.then_some(Reference { tag, has_digest: digest.is_some() })
}

/// Returns whether the first component names a registry rather than a path on the default registry.
fn is_host(first: &str) -> bool {
    first == "localhost" || first.contains(['.', ':']) || first.bytes().any(|b| b.is_ascii_uppercase())
}

fn is_domain(domain: &str) -> bool {
    let (host_is_valid, port) = match domain.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, port)) => {
            (!address.is_empty() && address.bytes().all(|b| b.is_ascii_hexdigit() || b == b':'), port)
        }
        None => {
            let (host, port) = domain.split_at(domain.find(':').unwrap_or(domain.len()));
            (host.split('.').all(is_host_part), port)
        }
    };
    let digits = |port: &str| !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit());
    host_is_valid && (port.is_empty() || port.strip_prefix(':').is_some_and(digits))
}

fn is_host_part(part: &str) -> bool {
    let edge = |b: Option<&u8>| b.is_some_and(u8::is_ascii_alphanumeric);
    edge(part.as_bytes().first())
        && edge(part.as_bytes().last())
        && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

/// Matches lowercase letters and digits, separated by a dot, one or two underscores, or any number of dashes.
fn is_path_part(part: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let between = |gap: &str| matches!(gap, "." | "_" | "__") || gap.bytes().all(|b| b == b'-');
    part.starts_with(plain) && part.ends_with(plain) && part.split(plain).all(between)
}

fn is_tag(tag: &str) -> bool {
    let word = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    (1..=128).contains(&tag.len()) && word(tag.as_bytes()[0]) && tag.bytes().all(|b| word(b) || b == b'.' || b == b'-')
}

fn is_digest(digest: &str) -> bool {
    let digits = match digest.split_once(':') {
        Some(("sha256", hash)) if hash.len() == 64 => hash,
        Some(("sha384", hash)) if hash.len() == 96 => hash,
        Some(("sha512", hash)) if hash.len() == 128 => hash,
        _ => return false,
    };
    is_lower_hex(digits)
}

fn is_lower_hex(text: &str) -> bool {
    text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_decides_the_pull_policy() {
        let hash = "0123456789abcdef".repeat(4);
        let digest = format!("@sha256:{hash}");
        for (image, policy) in [
            ("i", "Always"),
            ("reg:5000/i", "Always"),
            ("Reg/i", "Always"),
            ("[::1]:5000/i", "Always"),
            ("localhost/a__b/c-d.e", "Always"),
            ("repo/i:latest", "Always"),
            (&format!("repo/i:latest{digest}"), "Always"),
            ("repo/i:v1", "IfNotPresent"),
            (&format!("repo/i{digest}"), "IfNotPresent"),
            (&format!("repo/i:v1{digest}"), "IfNotPresent"),
            // None of these can be parsed.
            ("repo/i:latest@sha256:aa", "IfNotPresent"),
            ("repo/I:latest", "IfNotPresent"),
            ("repo/i___j:latest", "IfNotPresent"),
            ("reg:x/i:latest", "IfNotPresent"),
            ("i:", "IfNotPresent"),
            (&hash, "IfNotPresent"),
            ("Not A Name", "IfNotPresent"),
            ("", "IfNotPresent"),
        ] {
            assert_eq!(default_pull_policy(image), policy, "{image}");
        }
    }
}
