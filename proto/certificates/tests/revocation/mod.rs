//! Tests which certificates a file of revocation lists revokes, and which files are refused.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_certificates::RevocationList;
use kuorum_certificates::RevocationListError::{Damaged, MixedEncodings, NoList};

use crate::builder::{Hash, Key, OID, SEQUENCE, der, extension, rsa_algorithm, template};

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const UTF8: u8 = 0x0c;
const PRINTABLE: u8 = 0x13;
const TELETEX: u8 = 0x14;
const UTC_TIME: u8 = 0x17;
const BMP: u8 = 0x1e;
const SET: u8 = 0x31;

const THIS_UPDATE: &str = "200101000000Z";
const AFTER_30_DAYS: &str = "200131000000Z";
const AFTER_3650_DAYS: &str = "291229000000Z";

/// A list with one entry.
struct List {
    common_name: Vec<u8>,
    serial: u8,
    next_update: &'static str,
    number: u8,
    entry_extensions: Vec<u8>,
}

/// Returns a list with the serial number that all certificates of the builder have.
fn list_of(issuer: &str) -> List {
    let common_name = der(UTF8, &[issuer.as_bytes()]);
    List {
        common_name,
        serial: 1,
        next_update: AFTER_30_DAYS,
        number: 2,
        entry_extensions: Vec::new(),
    }
}

impl List {
    fn der(&self) -> Vec<u8> {
        let attribute = der(SEQUENCE, &[&der(OID, &[&[0x55, 0x04, 0x03]]), &self.common_name]);
        let this_update = der(UTC_TIME, &[THIS_UPDATE.as_bytes()]);
        let entry = der(SEQUENCE, &[&der(INTEGER, &[&[self.serial]]), &this_update, &self.entry_extensions]);
        let key_identifier = extension(35, false, &der(SEQUENCE, &[&der(0x80, &[&[7; 20]])]));
        let number = extension(20, false, &der(INTEGER, &[&[self.number]]));

        let signed = der(
            SEQUENCE,
            &[
                &der(INTEGER, &[&[1]]),
                &rsa_algorithm(11),
                &der(SEQUENCE, &[&der(SET, &[&attribute])]),
                &this_update,
                &der(UTC_TIME, &[self.next_update.as_bytes()]),
                &der(SEQUENCE, &[&entry]),
                &der(0xa0, &[&der(SEQUENCE, &[&key_identifier, &number])]),
            ],
        );
        der(SEQUENCE, &[&signed, &rsa_algorithm(11), &der(BIT_STRING, &[&[0, 1]])])
    }

    fn pem(&self) -> String {
        block("X509 CRL", &self.der())
    }
}

pub fn block(label: &str, content: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(content))
}

fn revokes_user_of(issuer: &'static str, file: &[u8]) -> bool {
    let key = Key::p256(1, Hash::Sha256);
    RevocationList::parse(file)
        .unwrap()
        .revokes(&template("user", issuer, &key).sign(&key))
}

#[test]
fn issuer_and_serial_number_must_both_match() {
    assert!(revokes_user_of("a", &list_of("a").der()));
    assert!(!revokes_user_of("b", &list_of("a").der()));
    assert!(!revokes_user_of("a", &List { serial: 2, ..list_of("a") }.der()));
}

#[test]
fn issuers_are_compared_in_canonical_form() {
    for (issuer, common_name) in [
        ("my ca", der(PRINTABLE, &[b" My   CA "])),
        ("c\u{e4}", der(TELETEX, &[b"C\xe4"])),
        ("c\u{e4}", der(BMP, &[b"\0C\0\xe4"])),
    ] {
        assert!(revokes_user_of(issuer, &List { common_name, ..list_of("") }.der()), "{issuer}");
    }
    assert!(!revokes_user_of("my ca", &list_of("myca").der()));
}

#[test]
fn lists_of_release_0_4_and_indirect_lists_apply_to_any_issuer() {
    let old = List { next_update: AFTER_3650_DAYS, ..list_of("a") };
    assert!(revokes_user_of("b", &old.der()));
    assert!(!revokes_user_of("b", &List { number: 3, ..old }.der()));

    let entry_extensions = der(SEQUENCE, &[&extension(29, true, &der(SEQUENCE, &[]))]);
    assert!(revokes_user_of("b", &List { entry_extensions, ..list_of("a") }.der()));
}

#[test]
fn a_malformed_certificate_counts_as_revoked() {
    assert!(RevocationList::parse(&list_of("a").der()).unwrap().revokes(b"malformed"));
}

#[test]
fn all_lists_of_a_joined_file_are_enforced() {
    let first = list_of("a").pem();
    let second = list_of("b").pem();
    let joined_der = [list_of("a").der(), list_of("b").der()].concat();
    let texts = [
        format!("{}{second}", first.trim_end()),
        format!("\u{feff}{first}\u{feff}{second}"),
        format!("{first}{second}").replace('\n', "\r\n"),
        format!("0 comment\n{first}# {}\n  {second}", "ab".repeat(32)),
        format!("{first}{}{second}", block("CERTIFICATE", b"other")),
        block("X509 CRL", &joined_der),
    ];

    for file in texts.into_iter().map(String::into_bytes).chain([joined_der]) {
        assert!(revokes_user_of("a", &file) && revokes_user_of("b", &file), "{}", file.escape_ascii());
    }
}

#[test]
fn a_file_with_an_unreadable_list_is_refused() {
    let text = list_of("a").pem().into_bytes();
    let binary = list_of("b").der();
    let utf16: Vec<u8> = text.iter().flat_map(|byte| [*byte, 0]).collect();
    let join = |first: &[u8], second: &[u8]| [first, second].concat();

    for (file, expected) in [
        (Vec::new(), NoList),
        (block("CERTIFICATE", b"other").into_bytes(), NoList),
        (join(&text, &binary), MixedEncodings),
        (join(&text, &utf16), MixedEncodings),
        (join(&text, STANDARD.encode(&binary).as_bytes()), MixedEncodings),
        (join(&text, block("PKCS7", &binary).as_bytes()), Damaged),
        (join(&text, &text[1..]), Damaged),
        (join(&text, &text[..50]), Damaged),
        (join(&text[..50], &text), Damaged),
        (join(&binary, &text), Damaged),
        (join(&binary, &binary[..50]), Damaged),
    ] {
        assert_eq!(RevocationList::parse(&file), Err(expected), "{}", file.escape_ascii());
    }
}
