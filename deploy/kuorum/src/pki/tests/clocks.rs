//! Tests the handling of certificates that a wrong clock has dated.

use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair};
use time::{Duration, OffsetDateTime};

use super::*;

/// Describes a certificate that is valid for a year, from `offset` after now.
fn dated(common_name: &str, offset: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = ca::now() + offset;
    params.not_after = params.not_before + Duration::days(365);
    params
}

fn key_in(path: &Path) -> KeyPair {
    KeyPair::from_pem(&read(path).unwrap()).unwrap()
}

#[test]
fn a_certificate_that_is_not_yet_valid_is_due() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    init(&layout, &spec(), ExistingFiles::Keep).unwrap();
    let admin = layout.admin();
    let issuer = Issuer::from_ca_cert_pem(&read(&layout.ca().cert).unwrap(), key_in(&layout.ca().key)).unwrap();
    let early = dated("admin", Duration::DAY).signed_by(&key_in(&admin.key), &issuer).unwrap();
    fs::write(&admin.cert, early.pem()).unwrap();

    assert_eq!(rotate(&layout, &[], Renewal::ExpiringWithin(7), 30).unwrap(), [admin.key, admin.cert]);
    assert!(rotate(&layout, &[], Renewal::ExpiringWithin(7), 30).unwrap().is_empty());
}

#[test]
fn an_invalid_ca_is_renewed_with_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    init(&layout, &spec(), ExistingFiles::Keep).unwrap();
    assert!(renew::renew_invalid_cas(&layout).unwrap().is_empty());

    for offset in [Duration::DAY, Duration::days(-400)] {
        let mut params = dated("kubernetes", offset);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        fs::write(layout.ca().cert, params.self_signed(&key_in(&layout.ca().key)).unwrap().pem()).unwrap();

        assert_eq!(renew::renew_invalid_cas(&layout).unwrap(), [layout.ca().cert]);
        rotate(&layout, &[], Renewal::All, 30).unwrap();
    }
}

#[test]
fn nothing_is_issued_in_1970() {
    let error = ca::ensure_plausible(OffsetDateTime::UNIX_EPOCH).unwrap_err().to_string();
    assert!(error.contains("the clock shows 1970-01-01"), "{error}");
}

#[test]
fn the_record_outlasts_a_clock_that_is_ahead_but_stays_bounded() {
    let dir = tempfile::tempdir().unwrap();
    let key = KeyPair::generate().unwrap();
    let counts = [0, 1, 2, 3, 4, 5, 6].map(|renewal: i64| {
        let certificate = dated("jane", Duration::days(400 * renewal)).self_signed(&key).unwrap();
        issued::record(dir.path(), &[&certificate.pem()]).unwrap();
        issued::recorded_in(dir.path()).unwrap().len()
    });
    assert_eq!(counts, [1, 2, 3, 4, 5, 5, 5]);
}
