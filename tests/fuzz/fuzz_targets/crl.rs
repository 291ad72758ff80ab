//! Fuzzes the parser of revocation lists. Whatever is joined to a list, the file enforces that list or is refused.
#![no_main]

use std::sync::LazyLock;

use kuorum_certificates::RevocationList;
use kuorum_fuzz::{KEYS, add_generated_seeds};
use libfuzzer_sys::fuzz_target;
use rcgen::{
    CertificateParams, CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, RevocationReason,
    RevokedCertParams, SerialNumber, date_time_ymd,
};

/// A certificate, and a list that revokes it.
struct Revoked {
    certificate: Vec<u8>,
    /// The list in PEM and in DER.
    encodings: [Vec<u8>; 2],
}

static REVOKED: LazyLock<Revoked> = LazyLock::new(|| revoked().expect("the test keys can sign"));

fuzz_target!(init: add_generated_seeds("crl", REVOKED.encodings.clone()), |input| run(input));

fn revoked() -> Result<Revoked, rcgen::Error> {
    let key = KeyPair::from_pem(KEYS[0])?;
    let serial_number = SerialNumber::from(0x1000_u64);
    let mut params = CertificateParams::default();
    params.serial_number = Some(serial_number.clone());
    let certificate = params.self_signed(&key)?.der().to_vec();

    let entry = RevokedCertParams {
        serial_number,
        revocation_time: date_time_ymd(2026, 1, 1),
        reason_code: Some(RevocationReason::KeyCompromise),
        invalidity_date: Some(date_time_ymd(2025, 1, 1)),
    };

    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2026, 1, 1),
        next_update: date_time_ymd(2056, 1, 1),
        crl_number: SerialNumber::from(2_u64),
        issuing_distribution_point: None,
        revoked_certs: vec![entry],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let list = list.signed_by(&Issuer::from_params(&params, &key))?;
    Ok(Revoked {
        certificate,
        encodings: [list.pem()?.into_bytes(), list.der().to_vec()],
    })
}

fn assert_enforced_or_refused(first: &[u8], second: &[u8]) {
    if let Ok(joined) = RevocationList::parse(&[first, second].concat()) {
        assert!(joined.revokes(&REVOKED.certificate), "a list was dropped");
    }
}

fn run(input: &[u8]) {
    for list in &REVOKED.encodings {
        assert_enforced_or_refused(list, input);
    }

    // Only a whole file goes in front, because the signature of a truncated list in DER can enclose any bytes.
    let Ok(parsed) = RevocationList::parse(input) else { return };
    for list in &REVOKED.encodings {
        assert_enforced_or_refused(input, list);
    }
    assert_eq!(RevocationList::parse(parsed.to_pem().as_bytes()), Ok(parsed));
}
