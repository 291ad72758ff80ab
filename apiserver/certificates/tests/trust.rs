//! Which certificates are trusted, and which are not, each as Go's crypto/x509 has it.

mod maker;
mod policies;
mod requests;

use std::slice::from_ref;
use std::sync::Arc;

use kuorum_certificates::tls::TrustedServers;
use kuorum_certificates::{Purpose, Roots};
use rustls::client::danger::ServerCertVerifier;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use maker::{
    DAY, Draft, Hash, Key, NOW, SEQUENCE, any_usage, authority, der, draft, extension, names, only_domain,
    rsa_algorithm, usage,
};

fn root_key() -> Key {
    Key::p256(1, Hash::Sha256)
}

fn key() -> Key {
    Key::p256(2, Hash::Sha256)
}

fn root() -> Draft {
    draft("root", "root", &root_key()).with(&[authority(None)])
}

fn leaf() -> Draft {
    draft("leaf", "root", &key())
}

/// Whether a chain is trusted for clients, or why not.
fn verify(roots: &[CertificateDer<'static>], chain: &[CertificateDer<'static>]) -> Result<(), String> {
    let roots = Roots::from_der(roots).map_err(|error| error.to_string())?;
    roots.verify(&chain[0], &chain[1..], Purpose::Client, NOW).map(drop).map_err(|refusal| refusal.to_string())
}

#[test]
fn ordinary_certificates_are_trusted() {
    let root_key = root_key();
    let ca = root().sign(&root_key);
    let v1 = |draft: Draft| Draft { version: 0, extensions: Vec::new(), ..draft };
    for (what, draft) in [
        ("plain", leaf()),
        ("for clients", leaf().with(&[usage(&[2])])),
        ("for servers and clients", leaf().with(&[usage(&[1, 2])])),
        ("for anything", leaf().with(&[any_usage()])),
        ("version 1", v1(leaf())),
        ("an authority", leaf().with(&[authority(None)])),
        ("an authority that may not sign others", leaf().with(&[authority(Some(0))])),
        ("a key on P-384", Draft { key: Key::p384(2, Hash::Sha384), ..leaf() }),
        ("a key on P-521", Draft { key: Key::p521(2, Hash::Sha512), ..leaf() }),
        ("an extension that nobody knows and need not", leaf().with(&[extension(99, false, &[5, 0])])),
    ] {
        assert_eq!(verify(from_ref(&ca), &[draft.sign(&root_key)]), Ok(()), "{what}");
    }
    for (what, draft) in [
        ("signs itself", draft("leaf", "leaf", &key())),
        ("signs itself, version 1", v1(draft("leaf", "leaf", &key()))),
        ("signs itself, for clients", draft("leaf", "leaf", &key()).with(&[usage(&[2])])),
    ] {
        let own = draft.sign(&key());
        assert_eq!(verify(&[ca.clone(), own.clone()], from_ref(&own)), Ok(()), "{what}");
        assert!(verify(from_ref(&ca), &[own]).is_err(), "{what}, not in the bundle");
    }
}

#[test]
fn authorities_sign_with_any_curve_and_any_sha_2() {
    for hash in [Hash::Sha256, Hash::Sha384, Hash::Sha512] {
        for key in [Key::p256(3, hash), Key::p384(3, hash), Key::p521(3, hash)] {
            let ca = draft("root", "root", &key).with(&[authority(None)]).sign(&key);
            let mut signed = leaf().sign(&key).to_vec();
            assert_eq!(verify(from_ref(&ca), &[signed.clone().into()]), Ok(()), "{hash:?}");
            *signed.last_mut().unwrap() ^= 1;
            let refused = verify(&[ca], &[signed.into()]).unwrap_err();
            assert!(refused.contains("signature does not match"), "{hash:?}: {refused}");
        }
    }
}

#[test]
fn ways_to_a_root_are_found() {
    let (root_key, middle_key, other_key) = (root_key(), Key::p256(4, Hash::Sha256), Key::p256(5, Hash::Sha256));
    let ca = root().sign(&root_key);
    let middle = draft("middle", "root", &middle_key).with(&[authority(Some(0))]).sign(&root_key);
    let below = draft("leaf", "middle", &key()).sign(&middle_key);
    assert_eq!(verify(from_ref(&ca), &[below.clone(), middle.clone()]), Ok(()));
    assert!(verify(from_ref(&ca), from_ref(&below)).unwrap_err().contains("unknown authority"));
    assert_eq!(verify(from_ref(&middle), from_ref(&below)), Ok(()), "what is in the bundle is a root");
    // Renewed: one name, two keys, in any order.
    let renewed = draft("root", "root", &other_key).with(&[authority(None)]).sign(&other_key);
    assert_eq!(verify(&[renewed.clone(), ca.clone()], &[leaf().sign(&root_key)]), Ok(()));
    assert_eq!(verify(&[ca.clone(), renewed.clone()], &[leaf().sign(&root_key)]), Ok(()));
    // Cross-signed, among what does not help.
    let crossed = draft("root", "old", &root_key).with(&[authority(None)]).sign(&other_key);
    let old = draft("old", "old", &other_key).with(&[authority(None)]).sign(&other_key);
    let nonsense = CertificateDer::from(vec![0x30, 0x03, 1, 2, 3]);
    let chain = [leaf().sign(&root_key), nonsense, below, renewed, crossed];
    assert_eq!(verify(&[old], &chain), Ok(()));
    // Before version 3 nobody could say that they are an authority.
    let first = Draft { version: 0, extensions: Vec::new(), ..root() }.sign(&root_key);
    assert_eq!(verify(&[first], &[leaf().sign(&root_key)]), Ok(()));
}

#[test]
fn whoever_is_wrong_is_refused() {
    let root_key = root_key();
    let ca = root().sign(&root_key);
    let sha1 = |last| Some(rsa_algorithm(last));
    for (why, draft) in [
        ("is after", Draft { begins: -3, ends: -1, ..leaf() }),
        ("is before", Draft { begins: 1, ends: 2, ..leaf() }),
        ("incompatible key usage", leaf().with(&[usage(&[1])])),
        ("incompatible key usage", leaf().with(&[usage(&[3])])),
        ("unhandled critical extension", leaf().with(&[extension(99, true, &[5, 0])])),
        ("unhandled critical extension", leaf().with(&[extension(14, true, &[4, 1, 7])])),
        ("invalid policy constraints", leaf().with(&[extension(36, false, &[5, 0])])),
        ("invalid certificate policies", leaf().with(&[extension(32, false, &[0x30, 2, 5, 0])])),
        ("duplicate extensions", leaf().with(&[usage(&[2]), usage(&[2])])),
        ("invalid basic constraints", leaf().with(&[extension(19, true, &[1, 2, 3])])),
        ("not of version 3", Draft { version: 0, ..leaf().with(&[usage(&[2])]) }),
        ("insecure algorithm SHA1-RSA", Draft { inner_algorithm: sha1(5), outer_algorithm: sha1(5), ..leaf() }),
        ("insecure algorithm MD5-RSA", Draft { inner_algorithm: sha1(4), outer_algorithm: sha1(4), ..leaf() }),
        ("identifiers don't match", Draft { outer_algorithm: sha1(11), ..leaf() }),
        ("algorithm unimplemented", Draft { inner_algorithm: sha1(11), outer_algorithm: sha1(11), ..leaf() }),
    ] {
        let refused = verify(from_ref(&ca), &[draft.sign(&root_key)]).unwrap_err();
        assert!(refused.contains(why), "{why}: {refused}");
    }
    let forged = verify(from_ref(&ca), &[leaf().sign(&key())]).unwrap_err();
    assert!(forged.contains("signature does not match"), "another key under the authority's name: {forged}");
    let stranger = verify(from_ref(&ca), &[draft("leaf", "else", &key()).sign(&root_key)]).unwrap_err();
    assert_eq!(stranger, "x509: certificate signed by unknown authority");
    let longer = [leaf().sign(&root_key).to_vec(), vec![0]].concat();
    assert!(verify(&[ca], &[longer.into()]).unwrap_err().contains("trailing data"));
    // In the bundle, a certificate must be good all the same.
    for draft in [Draft { ends: 0, ..draft("a", "a", &key()) }, draft("a", "a", &key()).with(&[usage(&[1])])] {
        let own = Draft { begins: -3, ..draft }.sign(&key());
        assert!(Roots::from_der(from_ref(&own)).unwrap().verify(&own, &[], Purpose::Client, NOW + 1).is_err());
    }
}

#[test]
fn who_may_not_sign_is_no_authority() {
    let (root_key, middle_key) = (root_key(), Key::p256(4, Hash::Sha256));
    let below = draft("leaf", "root", &key()).sign(&root_key);
    let signs_only_revocations = extension(15, true, &[0x03, 0x02, 0x01, 0x02]);
    for (why, draft) in [
        ("cannot sign this kind", draft("root", "root", &root_key)),
        ("cannot sign this kind", draft("root", "root", &root_key).with(&[extension(19, true, &[0x30, 0])])),
        ("cannot sign this kind", root().with(&[signs_only_revocations])),
        ("is after", Draft { begins: -3, ends: -1, ..root() }),
        ("incompatible key usage", root().with(&[usage(&[1])])),
        ("not authorized to sign for this name", root().with(&[only_domain("a.org")])),
    ] {
        let named = Draft { extensions: vec![names(&[(2, b"b.org")])], ..leaf() }.sign(&root_key);
        let chain = if why.contains("this name") { named } else { below.clone() };
        let refused = verify(&[draft.sign(&root_key)], &[chain]).unwrap_err();
        assert!(refused.contains(why), "{why}: {refused}");
    }
    let ca = root().sign(&root_key);
    let below = draft("leaf", "middle", &key()).sign(&middle_key);
    let middle = || draft("middle", "root", &middle_key);
    for (why, draft) in [
        ("cannot sign this kind", middle()),
        ("cannot sign this kind", Draft { version: 0, ..middle() }),
        ("is after", Draft { begins: -3, ends: -1, ..middle().with(&[authority(None)]) }),
        ("incompatible key usage", middle().with(&[authority(None), usage(&[1])])),
    ] {
        let refused = verify(from_ref(&ca), &[below.clone(), draft.sign(&root_key)]).unwrap_err();
        assert!(refused.contains(why), "{why}: {refused}");
    }
    // A root for leaves only.
    let strict = root().with(&[]).sign(&root_key);
    let short = draft("root", "root", &root_key).with(&[authority(Some(0))]).sign(&root_key);
    let middle = middle().with(&[authority(None)]).sign(&root_key);
    assert_eq!(verify(&[strict], &[below.clone(), middle.clone()]), Ok(()));
    assert!(verify(&[short], &[below, middle]).unwrap_err().contains("too many intermediates"));
}

#[test]
fn constraints_on_directory_names_are_ignored_unless_critical() {
    let (root_key, middle_key) = (root_key(), Key::p256(4, Hash::Sha256));
    let subtrees = [der(SEQUENCE, &[&der(0xa4, &[&der(SEQUENCE, &[])])]), der(SEQUENCE, &[&der(0x82, &[b"a.org"])])];
    let constraints = der(SEQUENCE, &[&der(0xa0, &[&subtrees.concat()])]);
    let check = |critical: bool, name: &[u8]| {
        let middle =
            draft("middle", "root", &middle_key).with(&[authority(None), extension(30, critical, &constraints)]);
        let below = draft("leaf", "middle", &key()).with(&[names(&[(2, name)])]);
        verify(&[root().sign(&root_key)], &[below.sign(&middle_key), middle.sign(&root_key)])
    };
    assert_eq!(check(false, b"a.org"), Ok(()));
    assert!(check(false, b"b.org").unwrap_err().contains("not authorized to sign for this name"));
    assert!(check(true, b"a.org").unwrap_err().contains("unhandled critical extension"));
}

#[test]
fn a_chain_expires_with_its_first_certificate() {
    let (root_key, middle_key) = (root_key(), Key::p256(4, Hash::Sha256));
    for [root_ends, middle_ends, leaf_ends] in [[2, 5, 9], [9, 2, 5], [5, 9, 2]] {
        let roots = Roots::from_der(&[Draft { ends: root_ends, ..root() }.sign(&root_key)]).unwrap();
        let middle = Draft { ends: middle_ends, ..draft("middle", "root", &middle_key).with(&[authority(None)]) };
        let leaf = Draft { ends: leaf_ends, ..draft("leaf", "middle", &key()) }.sign(&middle_key);
        assert_eq!(roots.verify(&leaf, &[middle.sign(&root_key)], Purpose::Client, NOW), Ok(NOW + 2 * DAY));
    }
}

/// A stranger may send what costs much: authorities of one name that all sign each other.
#[test]
fn a_maze_has_an_end() {
    let keys: Vec<Key> = (10..16).map(|seed| Key::p256(seed, Hash::Sha256)).collect();
    let authority_of = |key: &Key, by: &Key| draft("maze", "maze", key).with(&[authority(None)]).sign(by);
    let pairs = keys.iter().flat_map(|key| keys.iter().map(move |by| (key, by)));
    let maze: Vec<_> = pairs.map(|(key, by)| authority_of(key, by)).collect();
    let chain = [vec![draft("leaf", "maze", &key()).sign(&keys[0])], maze].concat();
    let refused = verify(&[root().sign(&root_key())], &chain).unwrap_err();
    assert!(refused.contains("signature check attempts limit"), "{refused}");
}

#[test]
fn servers_have_the_name_that_is_called() {
    let root_key = root_key();
    let ca = root().sign(&root_key);
    let itself = |extensions: &[Vec<u8>]| draft("own", "own", &key()).with(extensions).sign(&key());
    let own_names = names(&[(2, b"own.example"), (7, &[127, 0, 0, 1])]);
    let own = itself(&[own_names.clone(), authority(None)]);
    let trusted = TrustedServers(Arc::new(Roots::from_der(&[ca, own.clone()]).unwrap()));
    let check = |server: &CertificateDer<'static>, name: &str| {
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(NOW as u64));
        let name = ServerName::try_from(name.to_owned()).unwrap();
        trusted.verify_server_cert(server, &[], &name, &[], now).map(drop).map_err(|error| error.to_string())
    };
    let signed = |extensions: &[Vec<u8>]| leaf().with(extensions).sign(&root_key);
    let wild = signed(&[names(&[(2, b"*.a.org")]), usage(&[1])]);
    for (what, server, name, is_trusted) in [
        ("signs itself, and is in the bundle", &own, "own.example", true),
        ("by its address", &own, "127.0.0.1", true),
        ("by another name", &own, "else.example", false),
        ("signs itself, and is a stranger", &itself(from_ref(&own_names)), "own.example", false),
        ("below a star", &wild, "x.a.org", true),
        ("two below a star", &wild, "x.y.a.org", false),
        ("a common name is none", &signed(&[]), "leaf", false),
        ("for clients", &signed(&[names(&[(2, b"a.org")]), usage(&[2])]), "a.org", false),
    ] {
        assert_eq!(check(server, name).is_ok(), is_trusted, "{what}: {:?}", check(server, name));
    }
}
