//! Tests policy constraints against the behavior of Go's `crypto/x509`.

use crate::builder::{Hash, Key, OID, SEQUENCE, ca_constraints, der, extension, template};
use crate::{root, root_key, verify};

/// Represents anyPolicy. Any other number N is the policy 1.2.N.
pub const ANY: u8 = 0;

fn oid(policy: u8) -> Vec<u8> {
    if policy == ANY {
        der(OID, &[&[0x55, 0x1d, 0x20, 0x00]])
    } else {
        der(OID, &[&[0x2a, policy]])
    }
}

pub fn policies(all: &[u8]) -> Vec<u8> {
    let all: Vec<u8> = all.iter().flat_map(|policy| der(SEQUENCE, &[&oid(*policy)])).collect();
    extension(32, true, &der(SEQUENCE, &[&all]))
}

pub fn mapping(from: u8, to: u8) -> Vec<u8> {
    extension(33, true, &der(SEQUENCE, &[&der(SEQUENCE, &[&oid(from), &oid(to)])]))
}

/// Encodes requireExplicitPolicy in a non-critical extension.
pub fn explicit(skip: u8) -> Vec<u8> {
    extension(36, false, &der(SEQUENCE, &[&[0x80, 1, skip]]))
}

/// Encodes requireExplicitPolicy of 0 and inhibitPolicyMapping in a critical extension.
pub fn explicit_without_mapping(skip: u8) -> Vec<u8> {
    extension(36, true, &der(SEQUENCE, &[&[0x80, 1, 0], &[0x81, 1, skip]]))
}

pub fn inhibit_any(skip: u8) -> Vec<u8> {
    extension(54, true, &[0x02, 1, skip])
}

/// Verifies a chain whose certificates have these extensions, from the first intermediate down to the leaf.
fn is_valid(levels: &[&[Vec<u8>]]) -> bool {
    const NAMES: [&str; 4] = ["root", "first", "second", "third"];
    let mut chain = Vec::new();
    let mut signer = root_key();

    for (depth, extensions) in levels.iter().enumerate() {
        let key = Key::p256(10 + depth as u8, Hash::Sha256);
        chain.insert(
            0,
            template(NAMES[depth + 1], NAMES[depth], &key)
                .with(&[ca_constraints(None)])
                .with(extensions)
                .sign(&signer),
        );
        signer = key;
    }

    let result = verify(&[root().sign(&root_key())], &chain);
    result
        .inspect_err(|error| assert!(error.contains("policies are invalid"), "{error}"))
        .is_ok()
}

#[test]
fn critical_constraints_are_understood() {
    assert!(is_valid(&[&[inhibit_any(0)], &[]]));
    assert!(is_valid(&[&[mapping(1, 2)], &[]]));
    assert!(is_valid(&[&[policies(&[1]), explicit_without_mapping(0)], &[policies(&[1])]]));
}

#[test]
fn an_explicit_policy_is_required_after_the_skipped_certificates() {
    assert!(!is_valid(&[&[explicit(0)], &[]]));
    assert!(!is_valid(&[&[explicit(1)], &[]]));
    assert!(is_valid(&[&[explicit(2)], &[]]));
    assert!(!is_valid(&[&[explicit(2)], &[], &[]]));
    assert!(!is_valid(&[&[explicit(0)], &[explicit(9)], &[]]), "a CA cannot relax the constraint of its issuer");
    assert!(!is_valid(&[&[explicit(0)]]), "the leaf's own constraint counts");
}

#[test]
fn a_required_policy_runs_through_the_whole_chain() {
    assert!(is_valid(&[&[policies(&[1, 2]), explicit(0)], &[policies(&[2, 3])]]));
    assert!(!is_valid(&[&[policies(&[1]), explicit(0)], &[policies(&[2])]]));
    assert!(!is_valid(&[&[explicit(0)], &[policies(&[1])]]));
    assert!(is_valid(&[&[policies(&[1])], &[policies(&[2])]]), "no policy is required");
}

#[test]
fn any_policy_applies_until_inhibited() {
    assert!(is_valid(&[&[policies(&[ANY]), explicit(0), inhibit_any(0)], &[policies(&[1])]]));
    assert!(is_valid(&[&[policies(&[1]), explicit(0), inhibit_any(1)], &[policies(&[ANY])]]));
    assert!(!is_valid(&[&[policies(&[1]), explicit(0), inhibit_any(0)], &[policies(&[ANY])]]));
    assert!(!is_valid(&[&[policies(&[1]), explicit(0), inhibit_any(0)], &[policies(&[ANY])], &[policies(&[1])]]));
}

#[test]
fn policies_are_mapped_until_inhibited() {
    let mapper = [policies(&[1]), mapping(1, 2)];
    assert!(is_valid(&[&[policies(&[1]), explicit_without_mapping(1)], &mapper, &[policies(&[2])]]));
    assert!(!is_valid(&[&[policies(&[1]), explicit_without_mapping(1)], &mapper, &[policies(&[1])]]));
    assert!(!is_valid(&[&[policies(&[1]), explicit_without_mapping(0)], &mapper, &[policies(&[1, 2])]]));
    assert!(!is_valid(&[&[policies(&[1]), mapping(1, ANY)], &[policies(&[2])]]));
}
