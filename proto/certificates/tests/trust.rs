//! Tests chain verification against the behavior of Go's `crypto/x509`.

mod builder;
mod comparison;
mod policies;
mod requests;
mod revocation;

use std::slice::from_ref;
use std::sync::Arc;

use kuorum_certificates::tls::TrustedServers;
use kuorum_certificates::{Purpose, Roots};
use rustls::client::danger::ServerCertVerifier;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use builder::{
    DAY, Hash, Key, NOW, SEQUENCE, Template, any_usage, ca_constraints, der, extension, names, only_domain,
    rsa_algorithm, template, usage,
};

fn root_key() -> Key {
    Key::p256(1, Hash::Sha256)
}

fn key() -> Key {
    Key::p256(2, Hash::Sha256)
}

fn root() -> Template {
    template("root", "root", &root_key()).with(&[ca_constraints(None)])
}

fn leaf() -> Template {
    template("leaf", "root", &key())
}

/// Verifies a chain for client authentication.
fn verify(roots: &[CertificateDer<'static>], chain: &[CertificateDer<'static>]) -> Result<(), String> {
    let roots = Roots::from_der(roots).map_err(|error| error.to_string())?;
    roots
        .verify(&chain[0], &chain[1..], Purpose::Client, NOW)
        .map(drop)
        .map_err(|error| error.to_string())
}

#[test]
fn ordinary_certificates_are_trusted() {
    let root_key = root_key();
    let ca = root().sign(&root_key);
    let v1 = |case: Template| Template { version: 0, extensions: Vec::new(), ..case };

    for (description, case) in [
        ("plain", leaf()),
        ("for clients", leaf().with(&[usage(&[2])])),
        ("for servers and clients", leaf().with(&[usage(&[1, 2])])),
        ("for anything", leaf().with(&[any_usage()])),
        ("version 1", v1(leaf())),
        ("a CA", leaf().with(&[ca_constraints(None)])),
        ("a CA with path length 0", leaf().with(&[ca_constraints(Some(0))])),
        ("a key on P-384", Template { key: Key::p384(2, Hash::Sha384), ..leaf() }),
        ("a key on P-521", Template { key: Key::p521(2, Hash::Sha512), ..leaf() }),
        ("an unknown non-critical extension", leaf().with(&[extension(99, false, &[5, 0])])),
    ] {
        assert_eq!(verify(from_ref(&ca), &[case.sign(&root_key)]), Ok(()), "{description}");
    }

    for (description, case) in [
        ("self-signed", template("leaf", "leaf", &key())),
        ("self-signed, version 1", v1(template("leaf", "leaf", &key()))),
        ("self-signed, for clients", template("leaf", "leaf", &key()).with(&[usage(&[2])])),
    ] {
        let self_signed = case.sign(&key());
        assert_eq!(verify(&[ca.clone(), self_signed.clone()], from_ref(&self_signed)), Ok(()), "{description}");
        let error = verify(from_ref(&ca), &[self_signed]).unwrap_err();
        assert!(error.contains("unknown authority"), "{description}, not in the bundle: {error}");
    }
}

#[test]
fn cas_can_sign_with_any_curve_and_sha_2_hash() {
    for hash in [Hash::Sha256, Hash::Sha384, Hash::Sha512] {
        for key in [Key::p256(3, hash), Key::p384(3, hash), Key::p521(3, hash)] {
            let ca = template("root", "root", &key).with(&[ca_constraints(None)]).sign(&key);
            let mut signed = leaf().sign(&key).to_vec();
            assert_eq!(verify(from_ref(&ca), &[signed.clone().into()]), Ok(()), "{hash:?}");
            *signed.last_mut().unwrap() ^= 1;
            let error = verify(&[ca], &[signed.into()]).unwrap_err();
            assert!(error.contains("signature does not match"), "{hash:?}: {error}");
        }
    }
}

#[test]
fn chains_to_a_root_are_built() {
    let root_key = root_key();
    let intermediate_key = Key::p256(4, Hash::Sha256);
    let other_key = Key::p256(5, Hash::Sha256);
    let ca = root().sign(&root_key);
    let intermediate = template("middle", "root", &intermediate_key)
        .with(&[ca_constraints(Some(0))])
        .sign(&root_key);

    let leaf_certificate = template("leaf", "middle", &key()).sign(&intermediate_key);
    assert_eq!(verify(from_ref(&ca), &[leaf_certificate.clone(), intermediate.clone()]), Ok(()));
    assert!(
        verify(from_ref(&ca), from_ref(&leaf_certificate))
            .unwrap_err()
            .contains("unknown authority")
    );
    assert_eq!(
        verify(from_ref(&intermediate), from_ref(&leaf_certificate)),
        Ok(()),
        "any certificate in the bundle is a root"
    );

    // A renewed CA: one name with two keys, in either order.
    let renewed = template("root", "root", &other_key)
        .with(&[ca_constraints(None)])
        .sign(&other_key);
    assert_eq!(verify(&[renewed.clone(), ca.clone()], &[leaf().sign(&root_key)]), Ok(()));
    assert_eq!(verify(&[ca.clone(), renewed.clone()], &[leaf().sign(&root_key)]), Ok(()));

    // A cross-signed CA among irrelevant certificates.
    let crossed = template("root", "old", &root_key)
        .with(&[ca_constraints(None)])
        .sign(&other_key);
    let old = template("old", "old", &other_key)
        .with(&[ca_constraints(None)])
        .sign(&other_key);
    let garbage = CertificateDer::from(vec![0x30, 0x03, 1, 2, 3]);
    let chain = [leaf().sign(&root_key), garbage, leaf_certificate, renewed, crossed];
    assert_eq!(verify(&[old], &chain), Ok(()));

    // A version 1 root has no basic constraints.
    let first = Template { version: 0, extensions: Vec::new(), ..root() }.sign(&root_key);
    assert_eq!(verify(&[first], &[leaf().sign(&root_key)]), Ok(()));
}

#[test]
fn invalid_certificates_are_rejected() {
    let root_key = root_key();
    let ca = root().sign(&root_key);
    let sha1 = |last| Some(rsa_algorithm(last));

    for (expected, case) in [
        ("is after", Template { not_before: -3, not_after: -1, ..leaf() }),
        ("is before", Template { not_before: 1, not_after: 2, ..leaf() }),
        ("incompatible key usage", leaf().with(&[usage(&[1])])),
        ("incompatible key usage", leaf().with(&[usage(&[3])])),
        ("unhandled critical extension", leaf().with(&[extension(99, true, &[5, 0])])),
        ("unhandled critical extension", leaf().with(&[extension(14, true, &[4, 1, 7])])),
        ("invalid policy constraints", leaf().with(&[extension(36, false, &[5, 0])])),
        ("invalid certificate policies", leaf().with(&[extension(32, false, &[0x30, 2, 5, 0])])),
        ("duplicate extensions", leaf().with(&[usage(&[2]), usage(&[2])])),
        ("invalid basic constraints", leaf().with(&[extension(19, true, &[1, 2, 3])])),
        ("not of version 3", Template { version: 0, ..leaf().with(&[usage(&[2])]) }),
        ("insecure algorithm SHA1-RSA", Template { inner_algorithm: sha1(5), outer_algorithm: sha1(5), ..leaf() }),
        ("insecure algorithm MD5-RSA", Template { inner_algorithm: sha1(4), outer_algorithm: sha1(4), ..leaf() }),
        ("identifiers don't match", Template { outer_algorithm: sha1(11), ..leaf() }),
        (
            "algorithm unimplemented",
            Template {
                inner_algorithm: sha1(11),
                outer_algorithm: sha1(11),
                ..leaf()
            },
        ),
    ] {
        let error = verify(from_ref(&ca), &[case.sign(&root_key)]).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }

    let forged = verify(from_ref(&ca), &[leaf().sign(&key())]).unwrap_err();
    assert!(forged.contains("signature does not match"), "another key under the CA's name: {forged}");

    let unknown_issuer = verify(from_ref(&ca), &[template("leaf", "else", &key()).sign(&root_key)]).unwrap_err();
    assert_eq!(unknown_issuer, "x509: certificate signed by unknown authority");
    let longer = [leaf().sign(&root_key).to_vec(), vec![0]].concat();
    assert!(verify(&[ca], &[longer.into()]).unwrap_err().contains("trailing data"));

    // A certificate in the bundle must still be valid.
    for (case, expected) in [
        (Template { not_after: 0, ..template("a", "a", &key()) }, "has expired"),
        (template("a", "a", &key()).with(&[usage(&[1])]), "incompatible key usage"),
    ] {
        let self_signed = Template { not_before: -3, ..case }.sign(&key());
        let roots = Roots::from_der(from_ref(&self_signed)).unwrap();
        let error = roots.verify(&self_signed, &[], Purpose::Client, NOW + 1).map(drop).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn invalid_issuers_are_rejected() {
    let root_key = root_key();
    let intermediate_key = Key::p256(4, Hash::Sha256);
    let leaf_certificate = template("leaf", "root", &key()).sign(&root_key);
    let signs_only_revocations = extension(15, true, &[0x03, 0x02, 0x01, 0x02]);

    for (expected, case) in [
        ("cannot sign this kind", template("root", "root", &root_key)),
        ("cannot sign this kind", template("root", "root", &root_key).with(&[extension(19, true, &[0x30, 0])])),
        ("cannot sign this kind", root().with(&[signs_only_revocations])),
        ("is after", Template { not_before: -3, not_after: -1, ..root() }),
        ("incompatible key usage", root().with(&[usage(&[1])])),
        ("not authorized to sign for this name", root().with(&[only_domain("a.org")])),
    ] {
        let named = Template { extensions: vec![names(&[(2, b"b.org")])], ..leaf() }.sign(&root_key);
        let chain = if expected.contains("this name") {
            named
        } else {
            leaf_certificate.clone()
        };
        let error = verify(&[case.sign(&root_key)], &[chain]).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }

    let ca = root().sign(&root_key);
    let leaf_certificate = template("leaf", "middle", &key()).sign(&intermediate_key);
    let intermediate = || template("middle", "root", &intermediate_key);

    for (expected, case) in [
        ("cannot sign this kind", intermediate()),
        ("cannot sign this kind", Template { version: 0, ..intermediate() }),
        (
            "is after",
            Template {
                not_before: -3,
                not_after: -1,
                ..intermediate().with(&[ca_constraints(None)])
            },
        ),
        ("incompatible key usage", intermediate().with(&[ca_constraints(None), usage(&[1])])),
    ] {
        let error = verify(from_ref(&ca), &[leaf_certificate.clone(), case.sign(&root_key)]).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }

    // A root with a path length of 0 can sign only leaves.
    let unlimited = root().with(&[]).sign(&root_key);
    let short = template("root", "root", &root_key)
        .with(&[ca_constraints(Some(0))])
        .sign(&root_key);

    let intermediate = intermediate().with(&[ca_constraints(None)]).sign(&root_key);
    assert_eq!(verify(&[unlimited], &[leaf_certificate.clone(), intermediate.clone()]), Ok(()));
    assert!(
        verify(&[short], &[leaf_certificate, intermediate])
            .unwrap_err()
            .contains("too many intermediates")
    );
}

#[test]
fn constraints_on_directory_names_are_ignored_unless_critical() {
    let root_key = root_key();
    let intermediate_key = Key::p256(4, Hash::Sha256);
    let subtrees = [der(SEQUENCE, &[&der(0xa4, &[&der(SEQUENCE, &[])])]), der(SEQUENCE, &[&der(0x82, &[b"a.org"])])];
    let constraints = der(SEQUENCE, &[&der(0xa0, &[&subtrees.concat()])]);
    let check = |critical: bool, name: &[u8]| {
        let intermediate = template("middle", "root", &intermediate_key)
            .with(&[ca_constraints(None), extension(30, critical, &constraints)]);
        let leaf_certificate = template("leaf", "middle", &key()).with(&[names(&[(2, name)])]);
        verify(&[root().sign(&root_key)], &[leaf_certificate.sign(&intermediate_key), intermediate.sign(&root_key)])
    };
    assert_eq!(check(false, b"a.org"), Ok(()));
    assert!(
        check(false, b"b.org")
            .unwrap_err()
            .contains("not authorized to sign for this name")
    );
    assert!(check(true, b"a.org").unwrap_err().contains("unhandled critical extension"));
}

#[test]
fn a_chain_expires_with_its_earliest_expiring_certificate() {
    let root_key = root_key();
    let intermediate_key = Key::p256(4, Hash::Sha256);
    for [root_expiry, intermediate_expiry, leaf_expiry] in [[2, 5, 9], [9, 2, 5], [5, 9, 2]] {
        let roots = Roots::from_der(&[Template { not_after: root_expiry, ..root() }.sign(&root_key)]).unwrap();
        let intermediate = Template {
            not_after: intermediate_expiry,
            ..template("middle", "root", &intermediate_key).with(&[ca_constraints(None)])
        };
        let leaf = Template { not_after: leaf_expiry, ..template("leaf", "middle", &key()) }.sign(&intermediate_key);
        let path = roots
            .verify(&leaf, &[intermediate.sign(&root_key)], Purpose::Client, NOW)
            .unwrap();
        assert_eq!(path.expires, NOW + 2 * DAY);
    }
}

/// An untrusted peer can send CAs with one name that all sign each other, which makes path building expensive.
#[test]
fn path_building_is_bounded() {
    let keys: Vec<Key> = (10..16).map(|seed| Key::p256(seed, Hash::Sha256)).collect();
    let ca_of = |key: &Key, by: &Key| template("maze", "maze", key).with(&[ca_constraints(None)]).sign(by);
    let pairs = keys.iter().flat_map(|key| keys.iter().map(move |by| (key, by)));
    let maze: Vec<_> = pairs.map(|(key, by)| ca_of(key, by)).collect();
    let chain = [vec![template("leaf", "maze", &key()).sign(&keys[0])], maze].concat();
    let error = verify(&[root().sign(&root_key())], &chain).unwrap_err();
    assert!(error.contains("signature check attempts limit"), "{error}");
}

#[test]
fn server_names_are_verified() {
    let root_key = root_key();
    let ca = root().sign(&root_key);
    let self_sign = |extensions: &[Vec<u8>]| template("own", "own", &key()).with(extensions).sign(&key());
    let sans = names(&[(2, b"own.example"), (7, &[127, 0, 0, 1])]);
    let self_signed = self_sign(&[sans.clone(), ca_constraints(None)]);
    let trusted = TrustedServers(Arc::new(Roots::from_der(&[ca, self_signed.clone()]).unwrap()));
    let check = |server: &CertificateDer<'static>, name: &str| {
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(NOW as u64));
        let name = ServerName::try_from(name.to_owned()).unwrap();
        trusted
            .verify_server_cert(server, &[], &name, &[], now)
            .map(drop)
            .map_err(|error| error.to_string())
    };

    let signed = |extensions: &[Vec<u8>]| leaf().with(extensions).sign(&root_key);
    let wildcard = signed(&[names(&[(2, b"*.a.org")]), usage(&[1])]);
    for (description, server, name, is_trusted) in [
        ("self-signed, in the bundle", &self_signed, "own.example", true),
        ("by its address", &self_signed, "127.0.0.1", true),
        ("by another name", &self_signed, "else.example", false),
        ("self-signed, not in the bundle", &self_sign(from_ref(&sans)), "own.example", false),
        ("wildcard", &wildcard, "x.a.org", true),
        ("two labels for a wildcard", &wildcard, "x.y.a.org", false),
        ("the common name is not matched", &signed(&[]), "leaf", false),
        ("for clients", &signed(&[names(&[(2, b"a.org")]), usage(&[2])]), "a.org", false),
    ] {
        assert_eq!(check(server, name).is_ok(), is_trusted, "{description}: {:?}", check(server, name));
    }
}
