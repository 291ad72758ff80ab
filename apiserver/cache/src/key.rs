//! Prefixes and ranges of store keys.

use bytes::Bytes;

/// Returns the `/registry/<group>/<plural>/` prefix of a key.
pub(crate) fn resource_prefix(key: &[u8]) -> Option<&str> {
    let mut slashes = key
        .iter()
        .enumerate()
        .filter(|(_, byte)| **byte == b'/')
        .map(|(offset, _)| offset);
    let end = slashes.nth(3)?;
    std::str::from_utf8(&key[..=end]).ok()
}

/// Returns the first key after all keys with `prefix`.
pub(crate) fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            break;
        }
    }
    Bytes::from(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_prefix_ends_after_group_and_plural() {
        assert_eq!(resource_prefix(b"/registry/core/pods/default/web-0"), Some("/registry/core/pods/"));
        assert_eq!(resource_prefix(b"/registry/core/namespaces/default"), Some("/registry/core/namespaces/"));
        assert_eq!(resource_prefix(b"/registry/core"), None);
    }

    #[test]
    fn prefix_end_sorts_after_all_keys_with_the_prefix() {
        assert_eq!(prefix_end(b"/a/"), "/a0");
        assert_eq!(prefix_end(b"a\xff\xff"), "b");
        assert_eq!(prefix_end(b"\xff"), "");
    }
}
