//! Gives the same chains and revocation lists to the verifier and to `openssl verify -crl_check_all`.

use std::fs;
use std::process::Command;

use kuorum_certificates::{Purpose, RevocationList, Roots};
use rand::prelude::*;
use rustls_pki_types::CertificateDer;

use super::chains::Certificates;
use super::draft::{Draft, PRINTABLE, common_name, sign_chain, time_from_now};
use super::{Report, Verdict, seeded_rng};
use crate::builder::{DAY, INTEGER, NOW, SEQUENCE, der, extension};
use crate::revocation::block;

const CASES: usize = 1000;
/// So few that the certificates of different issuers often share one.
const SERIALS: [&[u8]; 8] = [&[0], &[1], &[1, 0], &[0x10], &[0x7f], &[0, 0x80], &[0x81], &[0x7f; 20]];
const VARIATIONS: [&str; 10] = [
    "ordinary list",
    "list of version 1",
    "issuer in another encoding",
    "on hold",
    "revoked tomorrow",
    "removeFromCRL",
    "expired list",
    "future list",
    "list with a wrong signature",
    "missing list",
];

#[test]
#[ignore = "needs openssl"]
fn certificates_are_revoked_as_by_openssl() {
    let rng = &mut seeded_rng();
    let mut report = Report::default();
    for number in 0..CASES {
        let length = rng.random_range(2..=4);
        let drafts: Vec<_> = (0..length)
            .map(|level| Draft { serial: random_serial(rng), ..Draft::at_level(level) })
            .collect();
        let variation = *VARIATIONS.choose(rng).unwrap();
        let varied_level = rng.random_range(1..length);

        // The last list is that of a CA outside the chain.
        let list = |level| random_list(rng, level, if level == varied_level { variation } else { VARIATIONS[0] });
        let mut lists: Vec<_> = (1..=length).filter_map(list).collect();
        lists.shuffle(rng);
        let lists = lists.concat();

        // The upper intermediates are only in the CA file.
        let mut sent = sign_chain(&drafts);
        let trusted = sent.split_off(rng.random_range(1..length).into());
        let chain = Certificates { trusted, sent };
        report.record(
            &format!("case {number}"),
            &[variation],
            &verify(&chain, &lists),
            &verify_with_openssl(&chain, &lists),
        );
    }
    report.finish();
}

fn random_serial(rng: &mut StdRng) -> Vec<u8> {
    der(INTEGER, &[SERIALS.choose(rng).unwrap()])
}

/// Returns the list of the CA at `level`, in PEM.
fn random_list(rng: &mut StdRng, level: u8, variation: &str) -> Option<String> {
    let reason = |code| der(SEQUENCE, &[&extension(21, false, &[0x0a, 1, code])]);
    let mut issuer = Draft::at_level(level);
    let mut version = der(INTEGER, &[&[1]]);
    let mut validity = [-DAY, DAY];
    let mut revoked_at = -DAY;
    let mut entry_extensions = Vec::new();

    match variation {
        "ordinary list" => {}
        "list of version 1" => version.clear(),
        "issuer in another encoding" => issuer.subject = common_name(PRINTABLE, format!(" LEVEL  {level}").as_bytes()),
        "on hold" => entry_extensions = reason(6),
        "revoked tomorrow" => revoked_at = DAY,
        "removeFromCRL" => entry_extensions = reason(8),
        "expired list" => validity = [-DAY, -1],
        "future list" => validity = [1, DAY],
        "list with a wrong signature" => issuer.signer = Draft::at_level(10).signer,
        "missing list" => return None,
        other => unreachable!("{other}"),
    }

    let count = rng.random_range(0..4);
    let entry = |_| der(SEQUENCE, &[&random_serial(rng), &time_from_now(revoked_at), &entry_extensions]);
    let entries: Vec<u8> = (0..count).flat_map(entry).collect();
    let entries = if entries.is_empty() { entries } else { der(SEQUENCE, &[&entries]) };
    let validity = validity.map(time_from_now).concat();
    Some(block("X509 CRL", &issuer.sign(&[&version, &issuer.algorithm, &issuer.subject, &validity, &entries])))
}

fn verify(Certificates { trusted, sent }: &Certificates, lists: &str) -> Verdict {
    let path = Roots::from_der(trusted)
        .unwrap()
        .verify(&sent[0], &sent[1..], Purpose::Client, NOW)
        .unwrap();
    let lists = RevocationList::parse(lists.as_bytes()).unwrap();
    if path.is_revoked_by(&lists) {
        Err("revoked".to_owned())
    } else {
        Ok(())
    }
}

fn verify_with_openssl(chain: &Certificates, lists: &str) -> Verdict {
    let encode = |all: &[CertificateDer<'_>]| all.iter().map(|der| block("CERTIFICATE", der)).collect::<String>();
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("trusted"), encode(&chain.trusted)).unwrap();
    fs::write(dir.path().join("sent"), encode(&chain.sent)).unwrap();
    fs::write(dir.path().join("lists"), lists).unwrap();

    let line = format!("verify -crl_check_all -attime {NOW} -trusted trusted -untrusted sent -CRLfile lists sent");
    let output = Command::new("openssl")
        .current_dir(&dir)
        .args(line.split(' '))
        .output()
        .expect("openssl must be on the PATH");
    if output.status.success() {
        return Ok(());
    }

    // OpenSSL goes on after some errors, and these must not excuse a revocation that we have missed.
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(if errors.contains("certificate revoked") {
        "revoked".to_owned()
    } else {
        errors
    })
}
