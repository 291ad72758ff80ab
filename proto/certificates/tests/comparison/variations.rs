//! The ways in which a generated certificate departs from an ordinary one.

use std::rc::Rc;
use std::sync::Arc;

use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{self as sig, Ed25519KeyPair, RsaKeyPair};

use super::draft::{Draft, ED25519, PRINTABLE, Signer, common_name, time_from_now, version};
use crate::builder::{self, Hash, INTEGER, Key, NULL, OID, SEQUENCE, TIME, UTF8, der, extension, rsa_algorithm};
use crate::policies::{self, ANY};

const UTC_TIME: u8 = 0x17;
const EMAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const DIRECTORY: u8 = 0xa4;
const URI: u8 = 0x86;
const IP: u8 = 0x87;

#[derive(Clone)]
pub struct Variation {
    pub name: String,
    pub apply: Rc<dyn Fn(&mut Draft)>,
}

fn vary(name: impl Into<String>, apply: impl Fn(&mut Draft) + 'static) -> Variation {
    Variation { name: name.into(), apply: Rc::new(apply) }
}

fn with_extension(name: impl Into<String>, extension: Vec<u8>) -> Variation {
    vary(name, move |draft| draft.set_extension(&extension))
}

pub fn groups() -> Vec<Vec<Variation>> {
    vec![
        versions(),
        serials(),
        validity(),
        subjects(),
        algorithms(),
        damage(),
        usages(),
        basic_constraints(),
        policies(),
        names(),
        name_constraints(),
        malformed_extensions(),
    ]
}

fn versions() -> Vec<Variation> {
    let variations = |number| {
        let bare = vary(format!("version {number}"), move |draft| {
            draft.version = version(number);
            draft.extensions.clear();
        });
        [bare, vary(format!("version {number} with extensions"), move |draft| draft.version = version(number))]
    };
    (1..=4).flat_map(variations).collect()
}

fn serials() -> Vec<Variation> {
    let serials: [(_, &[u8]); _] =
        [("zero", &[0]), ("negative", &[0x80]), ("padded", &[0, 1]), ("empty", &[]), ("long", &[1; 30])];
    serials
        .map(|(name, bytes)| vary(format!("{name} serial"), move |draft| draft.serial = der(INTEGER, &[bytes])))
        .into()
}

fn validity() -> Vec<Variation> {
    let mut all = Vec::new();
    for seconds in [-1, 0, 1] {
        all.push(vary(format!("begins in {seconds} s"), move |draft| draft.not_before = time_from_now(seconds)));
        all.push(vary(format!("ends in {seconds} s"), move |draft| draft.not_after = time_from_now(seconds)));
    }

    // The tests run at 2027-01-15 08:00 UTC.
    let short =
        ["491231235959Z", "500101000000Z", "3001010000Z", "300230000000Z", "270115083000+0100", "270115073000-0100"];
    let long = ["99991231235959Z", "20300101000000.5Z", "20300101000000", "203001010000Z", "20270115083000+0100"];
    for (tag, text) in short
        .map(|text| (UTC_TIME, text))
        .into_iter()
        .chain(long.map(|text| (TIME, text)))
    {
        all.push(vary(format!("ends at {text}"), move |draft| draft.not_after = der(tag, &[text.as_bytes()])));
    }
    all
}

fn subjects() -> Vec<Variation> {
    let subjects = [
        ("empty", der(SEQUENCE, &[])),
        ("shared", common_name(UTF8, b"level 1")),
        ("printable", common_name(PRINTABLE, b"a *&")),
        ("unprintable", common_name(PRINTABLE, b"a_b")),
        ("invalid UTF-8", common_name(UTF8, b"\xff")),
        ("Teletex", common_name(0x14, b"\xe4")),
        ("BMP", common_name(0x1e, b"\0a")),
        ("odd BMP", common_name(0x1e, b"\0a\0")),
        ("universal", common_name(0x1c, b"\0\0\0a")),
    ];

    subjects
        .map(|(name, subject)| vary(format!("{name} subject"), move |draft| draft.subject = subject.clone()))
        .into()
}

fn with_key(name: &str, signer: Signer, algorithm: Vec<u8>) -> Variation {
    vary(name, move |draft| {
        draft.public_key = signer.public_key();
        draft.signer = signer.clone();
        draft.algorithm = algorithm.clone();
    })
}

fn algorithms() -> Vec<Variation> {
    let rsa_key = Arc::new(RsaKeyPair::generate(KeySize::Rsa2048).unwrap());
    let rsa = |padding: &'static dyn sig::RsaEncoding| Signer::Rsa(rsa_key.clone(), padding);
    let ed25519 = Signer::Ed25519(Arc::new(Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap()));

    let mut all = vec![
        with_key("RSA with SHA-256", rsa(&sig::RSA_PKCS1_SHA256), rsa_algorithm(11)),
        with_key("RSA with SHA-384", rsa(&sig::RSA_PKCS1_SHA384), rsa_algorithm(12)),
        with_key("RSA with SHA-512", rsa(&sig::RSA_PKCS1_SHA512), rsa_algorithm(13)),
        with_key("RSA that claims SHA-1", rsa(&sig::RSA_PKCS1_SHA256), rsa_algorithm(5)),
        with_key("RSA that claims PSS", rsa(&sig::RSA_PKCS1_SHA256), pss_algorithm(32)),
        with_key("PSS", rsa(&sig::RSA_PSS_SHA256), pss_algorithm(32)),
        with_key("PSS that claims another salt", rsa(&sig::RSA_PSS_SHA256), pss_algorithm(20)),
        with_key("Ed25519", ed25519.clone(), der(SEQUENCE, &[ED25519])),
        with_key("Ed25519 with parameters", ed25519, der(SEQUENCE, &[ED25519, &NULL])),
        vary("ECDSA that claims RSA", |draft| draft.algorithm = rsa_algorithm(11)),
    ];

    for hash in [Hash::Sha256, Hash::Sha384, Hash::Sha512] {
        for (bits, key) in [(256, Key::p256(50, hash)), (384, Key::p384(50, hash)), (521, Key::p521(50, hash))] {
            all.push(with_key(&format!("P-{bits} with {hash:?}"), Signer::Ecdsa(key.clone()), key.algorithm()));
        }
    }
    all
}

fn pss_algorithm(salt_bytes: u8) -> Vec<u8> {
    let pkcs1 = |arc| der(OID, &[b"\x2a\x86\x48\x86\xf7\x0d\x01\x01", &[arc]]);
    let sha256 = der(SEQUENCE, &[&der(OID, &[b"\x60\x86\x48\x01\x65\x03\x04\x02\x01"]), &NULL]);
    let mask = der(SEQUENCE, &[&pkcs1(8), &sha256]);
    let salt = der(INTEGER, &[&[salt_bytes]]);
    der(SEQUENCE, &[&pkcs1(10), &der(SEQUENCE, &[&der(0xa0, &[&sha256]), &der(0xa1, &[&mask]), &der(0xa2, &[&salt])])])
}

fn damage() -> Vec<Variation> {
    vec![
        vary("wrong signature", |draft| draft.damage = |der| *der.last_mut().unwrap() ^= 1),
        vary("trailing byte", |draft| draft.damage = |der| der.push(0)),
        vary("truncated", |draft| draft.damage = |der| der.truncate(der.len() - 1)),
        vary("primitive outer tag", |draft| draft.damage = |der| der[0] = 0x10),
        vary("private outer tag", |draft| draft.damage = |der| der[0] = 0xf0),
        vary("padded outer length", |draft| {
            draft.damage = |der| {
                der[1] += 1;
                der.insert(2, 0);
            }
        }),
        vary("key off its curve", |draft| *draft.public_key.last_mut().unwrap() ^= 1),
        vary("duplicate extensions", |draft| draft.extensions.extend_from_within(..)),
    ]
}

fn usages() -> Vec<Variation> {
    let mut all = vec![with_extension("any extended usage", builder::any_usage())];
    for kinds in [&[1][..], &[2], &[1, 2], &[3], &[99]] {
        all.push(with_extension(format!("extended usage {kinds:?}"), builder::usage(kinds)));
    }

    for bits in [&[0, 0][..], &[7, 0x80], &[2, 0x04], &[1, 0x02], &[7, 0, 0x80], &[7, 0x84]] {
        all.push(with_extension(
            format!("key usage {bits:02x?}"),
            extension(15, true, &der(builder::BIT_STRING, &[bits])),
        ));
    }
    all
}

fn basic_constraints() -> Vec<Variation> {
    let contents: [(_, &[u8]); _] = [
        ("CA", b"\x01\x01\xff"),
        ("CA in BER", b"\x01\x01\x01"),
        ("no CA", b"\x01\x01\x00"),
        ("path length alone", b"\x02\x01\x01"),
        ("path length 0", b"\x01\x01\xff\x02\x01\x00"),
        ("path length 1", b"\x01\x01\xff\x02\x01\x01"),
        ("negative path length", b"\x01\x01\xff\x02\x01\xfe"),
    ];
    contents
        .map(|(name, content)| with_extension(name, extension(19, true, &der(SEQUENCE, &[content]))))
        .into()
}

pub fn policies() -> Vec<Variation> {
    let mut all = Vec::new();
    for asserted in [&[1][..], &[2], &[1, 2], &[ANY], &[ANY, 1], &[1, 1]] {
        all.push(with_extension(format!("policies {asserted:?}"), policies::policies(asserted)));
    }
    for (from, to) in [(1, 2), (2, 1), (ANY, 1)] {
        all.push(with_extension(format!("policy {from} maps to {to}"), policies::mapping(from, to)));
    }

    for skip in 0..3 {
        all.push(with_extension(format!("explicit policy after {skip}"), policies::explicit(skip)));
        all.push(with_extension(format!("no mapping after {skip}"), policies::explicit_without_mapping(skip)));
        all.push(with_extension(format!("no anyPolicy after {skip}"), policies::inhibit_any(skip)));
    }
    all
}

/// Encodes general names, each with its description. `texts` are separated by commas.
fn general_names(texts: [(u8, &str); 3], addresses: &[&[u8]]) -> Vec<(String, Vec<u8>)> {
    let mut all = vec![("directory".to_owned(), der(DIRECTORY, &[&common_name(UTF8, b"other")]))];
    for (tag, texts) in texts {
        let kind = match tag {
            DNS => "DNS",
            EMAIL => "email",
            _ => "URI",
        };
        all.extend(
            texts
                .split(',')
                .map(|text| (format!("{kind}:{text}"), der(tag, &[text.as_bytes()]))),
        );
    }

    all.extend(
        addresses
            .iter()
            .map(|address| (format!("IP:{}", hex(address)), der(IP, &[address]))),
    );
    all
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub fn names() -> Vec<Variation> {
    let texts = [
        (
            DNS,
            "a.org,X.A.org,y.x.a.org,xa.org,b.org,*.a.org,*.org,*,x*.a.org,x.a.org.,x..a.org,x y.a.org,\u{e4}.org,10.0.0.1,",
        ),
        (EMAIL, "u@a.org,u@x.a.org,u@b.org,\"u\"@a.org,u@b.org@a.org,u"),
        (URI, "s://a.org/p,s://u@x.a.org:1,s://b.org/a.org,s://10.0.0.1,s://%61.org,urn:a"),
    ];

    let addresses: [&[u8]; _] =
        [&[10, 0, 0, 1], &[11, 0, 0, 1], b"\0\0\0\0\0\0\0\0\0\0\xff\xff\x0a\0\0\x01", &[1; 16], &[10, 0, 0]];
    let names = general_names(texts, &addresses).into_iter();
    names
        .map(|(text, name)| with_extension(format!("name {text}"), extension(17, false, &der(SEQUENCE, &[&name]))))
        .collect()
}

pub fn name_constraints() -> Vec<Variation> {
    let texts = [
        (DNS, "a.org,.a.org,x.A.org,a.org.,a..org,"),
        (EMAIL, "a.org,.a.org,u@a.org,@a.org"),
        (URI, "a.org,.a.org,10.0.0.1"),
    ];
    let networks: [&[u8]; _] = [&[10, 0, 0, 0, 255, 0, 0, 0], &[10, 0, 0, 0, 255, 0, 255, 0], &[0; 32], &[10, 0, 0, 0]];

    let mut all = Vec::new();
    for (text, base) in general_names(texts, &networks) {
        for (verb, tag) in [("permits", 0xa0), ("excludes", 0xa1)] {
            let value = der(SEQUENCE, &[&der(tag, &[&der(SEQUENCE, &[&base])])]);
            all.push(with_extension(format!("{verb} {text}"), extension(30, false, &value)));
        }
    }
    all
}

fn malformed_extensions() -> Vec<Variation> {
    let mut all = vec![
        with_extension("critical unknown extension", extension(99, true, &NULL)),
        with_extension("critical subject key ID", extension(14, true, b"\x04\x01a")),
        with_extension("critical directory name", extension(17, true, b"\x30\x04\xa4\x02\x30\0")),
        with_extension("critical directory constraint", extension(30, true, b"\x30\x08\xa0\x06\x30\x04\xa4\x02\x30\0")),
        with_extension("unreadable first subtree", extension(30, true, b"\x30\x0b\xa0\x09\x05\0\x30\x05\x82\x03net")),
        with_extension(
            "unreadable second subtree",
            extension(30, true, b"\x30\x12\xa1\x10\x30\x05\x82\x03net\x05\0\x30\x05\x82\x03org"),
        ),
        with_extension("subtree with a minimum", extension(30, true, b"\x30\x0c\xa0\x0a\x30\x08\x82\x03net\x80\x01\0")),
        with_extension(
            "subtrees after an empty list",
            extension(30, true, b"\x30\x0b\xa0\0\xa1\x07\x30\x05\x82\x03org"),
        ),
        with_extension(
            "swapped subtrees",
            extension(30, true, b"\x30\x12\xa1\x07\x30\x05\x82\x03com\xa0\x07\x30\x05\x82\x03net"),
        ),
    ];

    let types = [
        (14, "subject key ID"),
        (15, "key usage"),
        (17, "names"),
        (19, "basic constraints"),
        (30, "name constraints"),
        (31, "distribution points"),
        (32, "policies"),
        (33, "policy mappings"),
        (35, "authority key ID"),
        (36, "policy constraints"),
        (37, "extended usage"),
        (54, "inhibitAnyPolicy"),
        (99, "unknown extension"),
    ];

    for (number, name) in types {
        for value in [&b""[..], &NULL, b"\x30\0", b"\x30\x02\x05\0", b"\x30\x01\x30"] {
            all.push(with_extension(format!("malformed {name}"), extension(number, false, value)));
        }
    }
    all
}
