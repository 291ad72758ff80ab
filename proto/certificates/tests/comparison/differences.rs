//! The known differences from Go and OpenSSL, each with its reason.
//!
//! One more is built into `verify.go`: we skip a malformed certificate that the chain does not need.

struct Difference {
    reason: &'static str,
    /// The name of a variation, and a part of the error of the side that rejects it.
    cases: &'static [(&'static str, &'static str)],
}

/// What only we accept. Certificates in use may have these flaws, which give nobody more than the CA has signed.
const ACCEPTED: &[Difference] = &[
    Difference {
        reason: "a serial number only identifies, and older CAs have issued such ones",
        cases: &[
            ("negative serial", "negative serial"),
            ("padded serial", "malformed serial"),
            ("empty serial", "malformed serial"),
        ],
    },
    Difference {
        reason: "the encoding is irregular, but has only one meaning",
        cases: &[
            ("CA in BER", "invalid basic constraints"),
            ("Ed25519 with parameters", "algorithm unimplemented"),
            ("ends at 20300101000000.5Z", "malformed GeneralizedTime"),
            ("ends at 203001010000Z", "malformed GeneralizedTime"),
            ("policies [1, 1]", "invalid certificate policies"),
            ("swapped subtrees", "invalid NameConstraints"),
            ("malformed name constraints", "empty name constraints"),
            ("padded outer length", "malformed certificate"),
            ("primitive outer tag", "malformed certificate"),
            ("private outer tag", "malformed certificate"),
        ],
    },
    Difference {
        reason: "without extensions, an unknown version grants no more than version 1",
        cases: &[("version 4", "invalid version"), ("version 4 with extensions", "invalid version")],
    },
    Difference {
        reason: "chains compare subjects as bytes; the servers decode the attributes that they use",
        cases: &[
            ("unprintable subject", "invalid RDNSequence"),
            ("invalid UTF-8 subject", "invalid RDNSequence"),
            ("odd BMP subject", "invalid RDNSequence"),
            ("universal subject", "invalid RDNSequence"),
        ],
    },
    Difference {
        reason: "the extension is a hint that the verifier does not use",
        cases: &[
            ("malformed subject key ID", "invalid subject key identifier"),
            ("malformed authority key ID", "invalid authority key identifier"),
            ("malformed distribution points", "invalid CRL distribution point"),
        ],
    },
    Difference {
        reason: "no handshake succeeds with such a key",
        cases: &[("key off its curve", "not on curve")],
    },
    Difference {
        reason: "an irregular name matters only to the hosts and constraints of its own type",
        cases: &[
            ("name DNS:x y.a.org", "cannot parse dnsName"),
            ("name DNS:x..a.org", "cannot parse dnsName"),
            ("name DNS:x.a.org.", "cannot parse dnsName"),
            ("name email:u", "cannot parse rfc822Name"),
            ("name URI:s://10.0.0.1", "cannot be matched"),
            ("name URI:urn:a", "cannot be matched"),
            ("name URI:s://%61.org", "cannot parse URI"),
            ("name IP:0a0000", "cannot parse IP address"),
        ],
    },
    Difference {
        reason: "an irregular constraint restricts only names of its own type",
        cases: &[
            ("permits DNS:a.org.", "failed to parse"),
            ("excludes DNS:a.org.", "failed to parse"),
            ("permits DNS:a..org", "failed to parse"),
            ("excludes DNS:a..org", "failed to parse"),
            ("permits email:@a.org", "failed to parse"),
            ("excludes email:@a.org", "failed to parse"),
            ("permits URI:10.0.0.1", "failed to parse"),
            ("excludes URI:10.0.0.1", "failed to parse"),
            ("permits IP:0a000000ff00ff00", "invalid mask"),
            ("excludes IP:0a000000ff00ff00", "invalid mask"),
        ],
    },
    Difference {
        reason: "as in etcd, the file of lists is trusted as it is, and only its entries lock anybody out",
        cases: &[
            ("expired list", "CRL has expired"),
            ("future list", "CRL is not yet valid"),
            ("list with a wrong signature", "CRL signature failure"),
            ("missing list", "unable to get certificate CRL"),
        ],
    },
];

/// What only we reject.
const REJECTED: &[Difference] = &[
    Difference {
        reason: "Go ignores what may have been meant as a restriction",
        cases: &[
            ("version 1 with extensions", "not of version 3"),
            ("version 2 with extensions", "not of version 3"),
            ("malformed basic constraints", "invalid basic constraints"),
            ("malformed extended usage", "incompatible key usage"),
            ("malformed names", "invalid subject alternative name"),
            ("malformed names", "unknown authority"),
            ("malformed policy constraints", "invalid policy constraints"),
            ("malformed policy constraints", "unknown authority"),
        ],
    },
    Difference {
        reason: "RFC 5280 forbids it",
        cases: &[
            ("policy 0 maps to 1", "policies are invalid"),
            ("ends at 20270115083000+0100", "InvalidDate"),
            ("name DNS:x.a.org.", "WrongName"),
        ],
    },
    Difference {
        reason: "the name's spelling could evade a constraint",
        cases: &[
            ("name DNS:", "not authorized to sign"),
            ("name email:\"u\"@a.org", "not authorized to sign"),
            ("name email:u@b.org@a.org", "not authorized to sign"),
            ("name IP:00000000000000000000ffff0a000001", "not authorized to sign"),
        ],
    },
    Difference {
        reason: "as in etcd, every entry revokes, whatever its reason",
        cases: &[("removeFromCRL", "revoked")],
    },
];

pub fn why_accepted(variations: &[&str], their_error: &str) -> Option<&'static str> {
    find(ACCEPTED, variations, their_error)
}

pub fn why_rejected(variations: &[&str], our_error: &str) -> Option<&'static str> {
    find(REJECTED, variations, our_error)
}

pub fn is_listed(variation: &str) -> bool {
    ACCEPTED
        .iter()
        .chain(REJECTED)
        .flat_map(|difference| difference.cases)
        .any(|(name, _)| *name == variation)
}

fn find(differences: &[Difference], variations: &[&str], error: &str) -> Option<&'static str> {
    let applies = |(name, part): &(&str, &str)| variations.contains(name) && error.contains(part);
    differences
        .iter()
        .find(|difference| difference.cases.iter().any(applies))
        .map(|difference| difference.reason)
}
