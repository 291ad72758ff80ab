//! Namespace, name, uid and owners of an object that is written.

use kuorum_kinds::row::Scope;
use kuorum_kinds::{metadata, value as json};
use serde_json::Value;

use super::Objects;
use crate::call::Call;
use crate::status::ApiError;

/// How often a generated name is tried.
const GENERATE_NAME_ATTEMPTS: usize = 8;

/// The namespace of the object is the request's: filled in, or 400 where it differs.
pub fn match_namespace(call: &Call<'_>, object: &mut Value) -> Result<(), ApiError> {
    let Some(meta) = json::child(object, "metadata") else { return Ok(()) };
    if call.kind.row.scope == Scope::Cluster {
        json::remove(meta, "namespace");
        return Ok(());
    }
    match json::text(meta, "namespace") {
        "" => json::set(meta, "namespace", call.info.namespace),
        same if same == call.info.namespace => {}
        _ => {
            return Err(ApiError::bad_request(
                "the namespace of the provided object does not match the namespace sent on the request",
            ));
        }
    }
    Ok(())
}

/// The object's name is the one on the URL.
pub fn check_name(call: &Call<'_>, object: &Value) -> Result<(), ApiError> {
    let (name, wanted) = (json::text(object, "metadata.name"), call.info.name());
    if name.is_empty() {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({wanted} based on URL) was undeterminable: name must be provided"
        )));
    }
    if name != wanted {
        return Err(ApiError::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({wanted})"
        )));
    }
    Ok(())
}

/// A name for an object that has none but a `generateName`: one that is free as far as the cache knows, if there is any
/// soon.
pub fn unused_name(objects: &Objects<'_>, object: &Value) -> Option<String> {
    let prefix = json::text(object, "metadata.generateName");
    if prefix.is_empty() || !json::text(object, "metadata.name").is_empty() {
        return None;
    }
    let taken = |name: &String| objects.resource.get(objects.namespace(), name).is_some();
    let mut names = (0..GENERATE_NAME_ATTEMPTS).map(|_| generate_name(prefix));
    Some(names.find(|name| !taken(name)).unwrap_or_else(|| generate_name(prefix)))
}

/// The prefix, cut so that 63 characters suffice, and five characters that make no words.
pub fn generate_name(prefix: &str) -> String {
    const SUFFIX: usize = 5;
    const NAME_MAX: usize = 63;
    const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let cut = prefix.char_indices().map(|(at, c)| at + c.len_utf8()).take_while(|end| *end <= NAME_MAX - SUFFIX).last();
    let mut name = prefix[..cut.unwrap_or(0)].to_owned();
    for _ in 0..SUFFIX {
        name.push(ALPHABET[rand::random_range(0..ALPHABET.len())] as char);
    }
    name
}

/// Random, version 4. The thread's generator: no system call per object.
pub fn new_uid() -> String {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string()
}

/// What a client is told whose object names an owner twice, or once more after admission plugins had it. The uids follow.
pub const REPEATED_OWNERS: &str = "contains duplicate entries";

pub const REPEATED_OWNERS_ADMITTED: &str = "contains duplicate entries after mutating admission happens";

/// An object names each owner once: what is repeated is taken off, with a warning.
pub fn keep_owners_once(call: &Call<'_>, object: &mut Value, what: &str) {
    if let Some(uids) = metadata::take_repeated_owners(object) {
        call.warnings.add(format!(
            ".metadata.ownerReferences {what}; API server dedups owner references in 1.20+, and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {uids}"
        ));
    }
}

pub fn uid_of(object: &Value) -> Option<&str> {
    Some(json::text(object, "metadata.uid")).filter(|uid| !uid.is_empty())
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
