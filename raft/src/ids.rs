//! Deterministic 64-bit ids from names, the same on every machine and in every version.

use std::hash::Hasher;

use fnv::FnvHasher;

use crate::ports::NodeId;

/// Derives the cluster id from `--initial-cluster-token`. Never 0.
pub fn cluster_id(token: &str) -> u64 {
    hash(&[token.as_bytes()])
}

/// Derives a member id, identically on every machine. Initial members pass a `salt` of 0. A member added later needs an
/// id that was never used, and passes a unique `salt` (a random number or the time). Never 0.
pub fn member_id(cluster_id: u64, name: &str, salt: u64) -> NodeId {
    hash(&[&cluster_id.to_be_bytes(), name.as_bytes(), &salt.to_be_bytes()])
}

/// FNV-1a over the length-prefixed parts, with a finalizer so that similar names give distant ids. Never returns 0,
/// which means "no member" on the wire.
fn hash(parts: &[&[u8]]) -> u64 {
    let mut hasher = FnvHasher::default();
    for part in parts {
        hasher.write(&(part.len() as u64).to_be_bytes());
        hasher.write(part);
    }

    let mut h = hasher.finish();
    h = (h ^ (h >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    h = (h ^ (h >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    (h ^ (h >> 33)).max(1)
}

#[cfg(test)]
mod tests {
    use super::hash;

    #[test]
    fn is_stable_and_separates_parts() {
        assert_eq!(hash(&[b"a", b"b"]), hash(&[b"a", b"b"]));
        assert_ne!(hash(&[b"ab"]), hash(&[b"a", b"b"]));
        assert_ne!(hash(&[b"a", b""]), hash(&[b"", b"a"]));
        assert_ne!(hash(&[]), 0);
    }
}
