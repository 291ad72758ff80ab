//! One-byte tags for encryption keys. Each cached object keeps the tag of its key, so that stale values can be
//! detected.

use parking_lot::RwLock;

/// Identifies the key that encrypted a value. [`KeyTag::PLAIN`] means that it is not encrypted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyTag(pub u8);

impl KeyTag {
    pub const PLAIN: KeyTag = KeyTag(0);
    /// The tag shared by all further keys once the numbers are exhausted.
    pub const OTHER: KeyTag = KeyTag(u8::MAX);
}

/// Assigns the key tags of this process.
#[derive(Default)]
pub struct KeyTags(RwLock<Vec<String>>);

impl KeyTags {
    /// Returns the tag for `identity` (provider prefix, and key fingerprint or KMS key ID), assigning one if needed.
    pub fn tag_for(&self, identity: &str) -> KeyTag {
        let find = |identities: &[String]| identities.iter().position(|k| k == identity).map(tag_at);
        if let Some(tag) = find(&self.0.read()) {
            return tag;
        }

        let mut identities = self.0.write();
        find(&identities).unwrap_or_else(|| {
            if identities.len() + 1 >= usize::from(KeyTag::OTHER.0) {
                return KeyTag::OTHER;
            }
            identities.push(identity.to_owned());
            tag_at(identities.len() - 1)
        })
    }
}

fn tag_at(index: usize) -> KeyTag {
    u8::try_from(index + 1).map_or(KeyTag::OTHER, KeyTag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_identities_get_equal_tags() {
        let tags = KeyTags::default();
        let first = tags.tag_for("a");
        assert_ne!(first, KeyTag::PLAIN);
        assert_eq!(tags.tag_for("a"), first);
        assert_ne!(tags.tag_for("b"), first);

        for i in 0..300 {
            tags.tag_for(&i.to_string());
        }
        assert_eq!(tags.tag_for("one too many"), KeyTag::OTHER);
        assert_eq!(tags.tag_for("a"), first);
    }
}
