//! Checks and fills in the namespace, name, UID and owner references of an object being written.

use kuorum_apiserver_http::status::ApiError;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::metadata;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;

use super::ObjectStorage;
use crate::context::ResourceRequest;

/// Maximum number of attempts to generate an unused name.
const GENERATE_NAME_ATTEMPTS: usize = 8;

/// Defaults the object's namespace to the request's, and fails with 400 on a mismatch. Upstream:
/// `EnsureObjectNamespaceMatchesRequestNamespace`.
pub fn ensure_namespace_matches(request: &ResourceRequest<'_>, object: &mut Value) -> Result<(), ApiError> {
    let meta = object_meta_mut(object);
    if request.kind.descriptor.scope == Scope::Cluster {
        meta.namespace_mut().remove();
        return Ok(());
    }

    match meta.namespace() {
        "" => meta.namespace_mut().set(request.info.namespace),
        same if same == request.info.namespace => {}
        _ => {
            return Err(ApiError::bad_request(
                "the namespace of the provided object does not match the namespace sent on the request",
            ));
        }
    }
    Ok(())
}

/// Checks that the object's name matches the URL. Upstream: `checkName`.
pub fn check_name(request: &ResourceRequest<'_>, object: &Value) -> Result<(), ApiError> {
    let name = object_meta(object).name();
    let url_name = request.info.name();
    if name.is_empty() {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({url_name} based on URL) was undeterminable: name must be provided"
        )));
    }
    if name != url_name {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({url_name})"
        )));
    }
    Ok(())
}

/// Generates a name for an object with `generateName` and no name, trying a few times for one that is not in the cache.
pub fn generate_unused_name(objects: &ObjectStorage<'_>, object: &Value) -> Option<String> {
    let prefix = object_meta(object).generate_name();
    if prefix.is_empty() || !object_meta(object).name().is_empty() {
        return None;
    }
    let view = objects.resource.view();
    let exists = |name: &String| view.as_ref().is_ok_and(|view| view.peek(objects.namespace(), name).is_some());
    let mut names = (0..GENERATE_NAME_ATTEMPTS).map(|_| generate_name(prefix));
    Some(names.find(|name| !exists(name)).unwrap_or_else(|| generate_name(prefix)))
}

/// Appends five random characters, without vowels, to the prefix. The prefix is truncated so that the name fits 63
/// bytes.
pub fn generate_name(prefix: &str) -> String {
    const SUFFIX: usize = 5;
    const NAME_MAX: usize = 63;
    const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

    let cut = prefix
        .char_indices()
        .map(|(offset, c)| offset + c.len_utf8())
        .take_while(|end| *end <= NAME_MAX - SUFFIX)
        .last();
    let mut name = prefix[..cut.unwrap_or(0)].to_owned();
    for _ in 0..SUFFIX {
        name.push(ALPHABET[rand::random_range(0..ALPHABET.len())] as char);
    }
    name
}

/// Returns a version 4 UUID. The thread-local generator avoids a system call per object.
pub fn new_uid() -> String {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string()
}

/// Warning texts for duplicate owner references, before and after mutating admission.
pub const DUPLICATE_OWNERS: &str = "contains duplicate entries";

pub const DUPLICATE_OWNERS_AFTER_ADMISSION: &str = "contains duplicate entries after mutating admission happens";

/// Removes duplicate owner references, with a warning. Upstream: `dedupOwnerReferencesAndAddWarning`.
pub fn dedup_owner_references(request: &ResourceRequest<'_>, object: &mut Value, reason: &str) {
    if let Some(uids) = metadata::dedup_owner_references(object) {
        request.warnings.add(format!(
            ".metadata.ownerReferences {reason}; API server dedups owner references in 1.20+, and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {uids}"
        ));
    }
}

pub fn uid_of(object: &Value) -> Option<&str> {
    Some(object_meta(object).uid()).filter(|uid| !uid.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_names_fit_a_label() {
        assert_eq!(generate_name("gen-").len(), 9);
        let long = generate_name(&"x".repeat(100));
        assert_eq!(long.len(), 63);
        assert!(long.starts_with(&"x".repeat(58)));
        assert!(!long[58..].contains(['a', 'e', 'i', 'o', 'u', '0', '1', '3']));
    }
}
