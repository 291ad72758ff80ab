//! Certificate policies and the constraints that CAs put on them (RFC 5280, section 6.1).

use std::collections::HashSet;

use x509_parser::asn1_rs::{FromDer, Oid, Sequence};
use x509_parser::extensions::{PolicyConstraints, PolicyMappings};

/// The encoded object identifier of anyPolicy.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0x00];

/// The policy extensions of one certificate. Policies are encoded object identifiers.
#[derive(Debug, Default)]
pub struct Policies {
    asserted: Vec<Vec<u8>>,
    /// Pairs of an issuer policy and the equivalent subject policy.
    mappings: Vec<(Vec<u8>, Vec<u8>)>,
    require_explicit_policy: Option<u32>,
    inhibit_policy_mapping: Option<u32>,
    pub inhibit_any_policy: Option<u32>,
}

/// A certificate of a chain, as far as policies depend on it.
pub struct Link<'c> {
    pub policies: &'c Policies,
    pub is_self_issued: bool,
}

impl Policies {
    /// Parses a certificatePolicies extension, skipping the qualifiers. Returns `None` if it is malformed.
    pub fn read_asserted(&mut self, extension: &[u8]) -> Option<()> {
        let (_, list) = Sequence::from_der(extension).ok()?;
        let mut rest: &[u8] = &list.content;
        while !rest.is_empty() {
            let (next, information) = Sequence::from_der(rest).ok()?;
            let (_, policy) = Oid::from_der(&information.content).ok()?;
            self.asserted.push(policy.as_bytes().to_vec());
            rest = next;
        }
        Some(())
    }

    pub fn set_mappings(&mut self, extension: &PolicyMappings<'_>) {
        let pairs = extension
            .mappings
            .iter()
            .map(|pair| (&pair.issuer_domain_policy, &pair.subject_domain_policy));
        self.mappings = pairs
            .map(|(from, to)| (from.as_bytes().to_vec(), to.as_bytes().to_vec()))
            .collect();
    }

    pub fn set_constraints(&mut self, extension: &PolicyConstraints) {
        self.require_explicit_policy = extension.require_explicit_policy;
        self.inhibit_policy_mapping = extension.inhibit_policy_mapping;
    }

    /// Returns the `expected` policies that remain valid at this certificate.
    fn narrow<'a>(&'a self, expected: &HashSet<&'a [u8]>, allow_any: bool) -> HashSet<&'a [u8]> {
        let mut valid = HashSet::new();
        let (any, named): (Vec<&[u8]>, Vec<&[u8]>) = self
            .asserted
            .iter()
            .map(Vec::as_slice)
            .partition(|policy| *policy == ANY_POLICY);
        valid.extend(named.into_iter().filter(|policy| covers(expected, policy)));
        if allow_any && !any.is_empty() {
            valid.extend(expected);
        }
        valid
    }

    /// Returns the policies that this CA expects in the next certificate. An inhibited mapping removes its policy.
    fn map<'a>(&'a self, valid: &HashSet<&'a [u8]>, allow_mapping: bool) -> HashSet<&'a [u8]> {
        let mut expected = valid.clone();
        for (from, _) in &self.mappings {
            expected.remove(from.as_slice());
        }
        let applied = self.mappings.iter().filter(|(from, _)| allow_mapping && covers(valid, from));
        expected.extend(applied.map(|(_, to)| to.as_slice()));
        expected
    }
}

fn covers(policies: &HashSet<&[u8]>, policy: &[u8]) -> bool {
    policies.contains(policy) || policies.contains(ANY_POLICY)
}

/// Whether a chain, from the leaf to the root, meets its policy constraints. Mirrors `policiesValid` of Go's
/// crypto/x509.
///
/// Kubernetes accepts any policy, so only the deepest level of the RFC's policy tree matters, and a set replaces the
/// tree. As in the RFC, the root's own extensions are not applied.
pub fn are_valid(chain: &[Link<'_>]) -> bool {
    let [leaf, intermediates @ .., _root] = chain else { return true };
    let mut expected = HashSet::from([ANY_POLICY]);

    // Each counter is the number of certificates that may follow before its constraint applies.
    let mut explicit_policy = u32::MAX;
    let mut policy_mapping = u32::MAX;
    let mut any_policy = u32::MAX;

    for &Link { policies, is_self_issued } in intermediates.iter().rev() {
        if policies
            .mappings
            .iter()
            .any(|(from, to)| from == ANY_POLICY || to == ANY_POLICY)
        {
            return false;
        }

        let valid = policies.narrow(&expected, any_policy > 0 || is_self_issued);
        expected = policies.map(&valid, policy_mapping > 0);
        let count_down = |left: u32, limit: Option<u32>| {
            left.saturating_sub(u32::from(!is_self_issued)).min(limit.unwrap_or(u32::MAX))
        };
        explicit_policy = count_down(explicit_policy, policies.require_explicit_policy);
        policy_mapping = count_down(policy_mapping, policies.inhibit_policy_mapping);
        any_policy = count_down(any_policy, policies.inhibit_any_policy);
    }

    let needs_policy = explicit_policy <= 1 || leaf.policies.require_explicit_policy == Some(0);
    !needs_policy || !leaf.policies.narrow(&expected, any_policy > 0).is_empty()
}
