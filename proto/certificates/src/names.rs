//! Subject alternative names and the name constraints that CAs impose on them (RFC 5280, section 4.2.1.10).

use std::net::IpAddr;

use x509_parser::asn1_rs::{Any, FromDer, Sequence, Tag};
use x509_parser::extensions::GeneralName;

/// What precedes an IPv4 address that is written as an IPv6 address.
const IPV4_MAPPED_PREFIX: [u8; 12] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff];

/// A general name, in a certificate or in a name constraint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Name {
    Dns(String),
    Email(String),
    Uri(String),
    /// An IP address. In a constraint it is followed by its mask.
    Address(Vec<u8>),
    /// A name type that constraints are not applied to.
    Other,
}

impl Name {
    pub fn from_general_name(name: &GeneralName<'_>) -> Result<Self, String> {
        Ok(match name {
            GeneralName::DNSName(text) if text.is_ascii() => Name::Dns((*text).to_owned()),
            GeneralName::RFC822Name(text) if text.is_ascii() => Name::Email((*text).to_owned()),
            GeneralName::URI(text) if text.is_ascii() => Name::Uri((*text).to_owned()),
            GeneralName::IPAddress(bytes) => Name::Address(bytes.to_vec()),
            GeneralName::DirectoryName(_)
            | GeneralName::OtherName(..)
            | GeneralName::X400Address(_)
            | GeneralName::EDIPartyName(_)
            | GeneralName::RegisteredID(_) => Name::Other,
            _ => return Err("SAN is malformed".to_owned()),
        })
    }

    /// Whether the verifier supports this name type.
    pub fn is_supported(&self) -> bool {
        *self != Name::Other
    }
}

/// The name constraints of a CA.
#[derive(Clone, Debug, Default)]
pub struct Constraints {
    permitted: Vec<Name>,
    excluded: Vec<Name>,
}

impl Constraints {
    /// Returns `None` if the extension is malformed. x509-parser's own parser drops a list that it cannot read, and
    /// what follows it, which would leave the CA unconstrained.
    pub fn parse(extension: &[u8]) -> Option<Self> {
        let Ok(([], lists)) = Sequence::from_der(extension) else {
            return None;
        };

        let mut constraints = Constraints::default();
        let mut rest: &[u8] = &lists.content;
        while !rest.is_empty() {
            let (next, list) = Any::from_der(rest).ok()?;
            match list.tag() {
                Tag(0) => constraints.permitted.extend(parse_subtrees(list.data)?),
                Tag(1) => constraints.excluded.extend(parse_subtrees(list.data)?),
                _ => return None,
            }
            rest = next;
        }
        Some(constraints)
    }

    /// Returns the number of comparisons needed to check one name.
    pub fn comparisons(&self) -> usize {
        self.permitted.len() + self.excluded.len()
    }

    /// Whether every constraint has a supported name type. As in Go, other types make a critical extension unhandled,
    /// and are ignored in a non-critical one.
    pub fn are_supported(&self) -> bool {
        self.permitted.iter().chain(&self.excluded).all(Name::is_supported)
    }

    /// Returns the reason why the CA may not sign for `name`, if there is one.
    pub fn violation(&self, name: &Name) -> Option<String> {
        if !name.is_supported() {
            return None;
        }
        if let Some(base) = self
            .excluded
            .iter()
            .find(|base| is_within(name, base, Subtrees::Excluded).unwrap_or(true))
        {
            return Some(format!("{name:?} is excluded by constraint {base:?}"));
        }

        let mut bases = self.permitted.iter().filter(|base| is_same_type(name, base)).peekable();
        let unconstrained = bases.peek().is_none();
        let permitted = unconstrained || bases.any(|base| is_within(name, base, Subtrees::Permitted).unwrap_or(false));
        (!permitted).then(|| format!("{name:?} is not permitted by any constraint"))
    }
}

/// Returns the base of each subtree. As in Go, its minimum and maximum are ignored.
fn parse_subtrees(mut rest: &[u8]) -> Option<Vec<Name>> {
    let mut bases = Vec::new();
    while !rest.is_empty() {
        let (next, subtree) = Sequence::from_der(rest).ok()?;
        let (_, base) = GeneralName::from_der(&subtree.content).ok()?;
        match Name::from_general_name(&base).ok()? {
            Name::Address(bytes) if !matches!(bytes.len(), 8 | 32) => return None,
            base => bases.push(base),
        }
        rest = next;
    }
    Some(bases)
}

fn is_same_type(a: &Name, b: &Name) -> bool {
    std::mem::discriminant(a) == std::mem::discriminant(b)
}

/// The list that a constraint is in. An ambiguous name is read so that it is rejected.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subtrees {
    Permitted,
    Excluded,
}

/// Whether a name is within a constraint's subtree. Returns `None` if either is malformed, which rejects the name.
fn is_within(name: &Name, base: &Name, subtrees: Subtrees) -> Option<bool> {
    match (name, base) {
        (Name::Dns(name), Name::Dns(base)) => match name.strip_prefix("*.") {
            // A wildcard can match an excluded name: `*.a` covers `b.a`.
            Some(parent) if subtrees == Subtrees::Excluded => {
                let matches_wildcard = base.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(parent));
                Some(matches_wildcard || is_in_domain(parent, base)?)
            }
            Some(parent) => is_in_domain(parent, base.trim_prefix('.')),
            None => is_in_domain(name, base),
        },
        (Name::Email(name), Name::Email(base)) => {
            let (local, domain) = split_mailbox(name)?;
            if !base.contains('@') {
                return is_in_domain(domain, base);
            }
            let (mailbox, host) = split_mailbox(base)?;
            Some(local == mailbox && domain.eq_ignore_ascii_case(host))
        }
        (Name::Uri(name), Name::Uri(base)) => is_in_domain(host(name)?, base),
        (Name::Address(name), Name::Address(base)) => Some(match name.strip_prefix(&IPV4_MAPPED_PREFIX) {
            // Such a name is valid for the IPv4 host, so it must not escape that host's exclusion. Go never permits it.
            Some(ipv4) => subtrees == Subtrees::Excluded && (is_in_network(ipv4, base) || is_in_network(name, base)),
            None => is_in_network(name, base),
        }),
        _ => Some(false),
    }
}

fn is_in_network(address: &[u8], base: &[u8]) -> bool {
    let (network, mask) = base.split_at(base.len() / 2);
    let masked = address.iter().zip(mask).map(|(byte, mask)| byte & mask);
    let network = network.iter().zip(mask).map(|(byte, mask)| byte & mask);
    address.len() == mask.len() && masked.eq(network)
}

/// Returns the local part and the domain, unless quoting or a second `@` could disguise them.
fn split_mailbox(address: &str) -> Option<(&str, &str)> {
    let (local, domain) = address.split_once('@')?;
    let is_plain = !local.is_empty() && !local.contains(['"', '\\']) && !domain.contains('@');
    is_plain.then_some((local, domain))
}

/// Returns the host of a URI, or `None` if it is absent, escaped or an IP address.
fn host(uri: &str) -> Option<&str> {
    let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    let host = host.rsplit_once(':').map_or(host, |(host, _)| host);
    (!host.is_empty() && !host.contains(['[', '%']) && host.parse::<IpAddr>().is_err()).then_some(host)
}

/// Whether `name` is `base` or a subdomain of it. If `base` starts with a dot, only subdomains match.
fn is_in_domain(name: &str, base: &str) -> Option<bool> {
    let name = name.trim_suffix('.');
    if name.split('.').any(str::is_empty) {
        return None;
    }
    if base.is_empty() {
        return Some(true);
    }

    let (base, strict) = base.strip_prefix('.').map_or((base, false), |base| (base, true));
    if base.split('.').any(str::is_empty) {
        return None;
    }
    let Some(offset) = name.len().checked_sub(base.len()) else {
        return Some(false);
    };
    if !name.get(offset..).is_some_and(|end| end.eq_ignore_ascii_case(base)) {
        return Some(false);
    }

    Some(if offset == 0 {
        !strict
    } else {
        name.as_bytes()[offset - 1] == b'.'
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dns(text: &str) -> Name {
        Name::Dns(text.to_owned())
    }

    #[test]
    fn no_list_of_subtrees_is_dropped() {
        let null_before_subtree = b"\x30\x0b\xa0\x09\x05\x00\x30\x05\x82\x03net";
        assert!(Constraints::parse(null_before_subtree).is_none());

        let after_empty_list = b"\x30\x0b\xa0\x00\xa1\x07\x30\x05\x82\x03net";
        assert_eq!(Constraints::parse(after_empty_list).unwrap().excluded, [dns("net")]);

        let swapped = b"\x30\x12\xa1\x07\x30\x05\x82\x03com\xa0\x07\x30\x05\x82\x03net";
        assert_eq!(Constraints::parse(swapped).unwrap().permitted, [dns("net")]);
    }

    #[test]
    fn constraints_apply_to_names_of_their_type() {
        let email = |text: &str| Name::Email(text.to_owned());
        let uri = |text: &str| Name::Uri(text.to_owned());
        let address = |bytes: &[u8]| Name::Address(bytes.to_vec());
        let mapped = [&IPV4_MAPPED_PREFIX[..], &[10, 1, 2, 3]].concat();

        // Columns: constraint, name, allowed if the constraint permits, allowed if it excludes.
        for (base, name, permitted, excluded) in [
            (dns("a.org"), dns("a.org"), true, false),
            (dns("a.org"), dns("x.A.org"), true, false),
            (dns("a.org"), dns("ba.org"), false, true),
            (dns("a.org"), dns("org"), false, true),
            (dns(".a.org"), dns("a.org"), false, true),
            (dns(".a.org"), dns("b.a.org"), true, false),
            (dns(""), dns("b.c"), true, false),
            (dns("a.org"), dns("a..a.org"), false, false),
            (dns("a.org"), dns("*.a.org"), true, false),
            // The wildcard can match `b`.
            (dns("b.a.org"), dns("*.a.org"), false, false),
            (dns("c.b.a.org"), dns("*.a.org"), false, true),
            (dns("a.org"), email("x@b.org"), true, true),
            (email("a.org"), email("x@a.org"), true, false),
            (email("x@a.org"), email("x@A.org"), true, false),
            (email("x@a.org"), email("y@a.org"), false, true),
            (email("a.org"), email("x"), false, false),
            (uri("a.org"), uri("spiffe://u@x.a.org:1/p"), true, false),
            (uri("a.org"), uri("https://b.org/a.org"), false, true),
            (uri("a.org"), uri("https://10.0.0.1/"), false, false),
            (uri("a.org"), uri("urn:a"), false, false),
            (address(&[10, 0, 0, 0, 255, 0, 0, 0]), address(&[10, 1, 2, 3]), true, false),
            (address(&[10, 0, 0, 0, 255, 0, 0, 0]), address(&[11, 1, 2, 3]), false, true),
            (address(&[10, 0, 0, 0, 255, 0, 0, 0]), address(&[10; 16]), false, true),
            // Another spelling does not escape an exclusion.
            (dns("a.org."), dns("a.org"), false, false),
            (email("@a.org"), email("x@a.org"), false, false),
            (email("x@a.org"), email("\"x\"@a.org"), false, false),
            (email("a.org"), email("x@b.org@a.org"), false, false),
            (uri("a.org"), uri("https://%61.org"), false, false),
            (address(&[10, 0, 0, 0, 255, 0, 0, 0]), address(&mapped), false, false),
            (address(&[0; 32]), address(&mapped), false, false),
            (Name::Other, Name::Other, true, true),
            (Name::Other, dns("a"), true, true),
        ] {
            let permitting = Constraints { permitted: vec![base.clone()], excluded: Vec::new() };
            assert_eq!(permitting.violation(&name).is_none(), permitted, "{base:?} permitted, {name:?}");
            let excluding = Constraints { permitted: Vec::new(), excluded: vec![base.clone()] };
            assert_eq!(excluding.violation(&name).is_none(), excluded, "{base:?} excluded, {name:?}");
        }

        let both = Constraints {
            permitted: vec![dns("a.org"), dns("b.org")],
            excluded: vec![dns("x.a.org")],
        };
        for (name, allowed) in [("a.org", true), ("y.b.org", true), ("x.a.org", false), ("c.org", false)] {
            assert_eq!(both.violation(&dns(name)).is_none(), allowed, "{name}");
        }
    }
}
