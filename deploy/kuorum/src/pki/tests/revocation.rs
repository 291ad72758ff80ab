//! Tests the lists that `pki revoke` writes.

use kuorum_certificates::{RevocationList, pem};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, KeyUsagePurpose};

use super::super::revoke::{certificates_of, parse_serial, revoke};
use super::*;

fn revokes(list: &Path, certificate: &str) -> bool {
    RevocationList::parse(&fs::read(list).unwrap()).unwrap().revokes_any(&pem::certificates(certificate.as_bytes()))
}

#[test]
fn a_certificate_goes_into_the_list_of_its_ca_and_is_renewed() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    init(&layout, &spec(), false).unwrap();
    let (clients, store) = (layout.revocation_list(), layout.store_revocation_list());
    let mut revoked = Vec::new();
    for (pair, list) in
        [(layout.admin(), &clients), (layout.front_proxy_client(), &clients), (layout.operator(), &store)]
    {
        revoked.push((list, read(&pair.cert).unwrap()));
        let certificates = certificates_of(&layout, &pair.cert).unwrap();
        assert_eq!(revoke(&layout, &certificates, 30).unwrap(), [list.clone(), pair.key.clone(), pair.cert.clone()]);
        assert!(!revokes(list, &read(&pair.cert).unwrap()));
        assert!(revoke(&layout, &certificates, 30).unwrap().is_empty(), "it is revoked already");
    }
    init(&layout, &spec(), false).unwrap();
    assert!(revoked.iter().all(|(list, certificate)| revokes(list, certificate)));
}

#[test]
fn in_the_directory_of_kubeadm_only_the_list_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    init(&layout, &spec(), false).unwrap();
    fs::rename(layout.store_dir(), dir.path().join("etcd")).unwrap();
    let leaked = layout.kubelet_client().cert;
    let written = revoke(&layout, &certificates_of(&layout, &leaked).unwrap(), 30).unwrap();
    assert_eq!(written, [layout.revocation_list()]);
    assert!(revokes(&written[0], &read(&leaked).unwrap()));
}

#[test]
fn other_files_are_refused_and_a_damaged_list_is_kept() {
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let [layout, other] = [&dir, &other_dir].map(|dir| Layout::new(dir.path()));
    for layout in [&layout, &other] {
        init(layout, &spec(), false).unwrap();
    }
    for (file, expected) in
        [(layout.ca().cert, "pki replace"), (other.admin().cert, "no CA in"), (layout.admin().key, "neither")]
    {
        assert!(certificates_of(&layout, &file).unwrap_err().to_string().contains(expected), "{expected}");
    }
    let list = read(&layout.revocation_list()).unwrap();
    let damaged = format!("{list}{}", &list[..list.len() / 2]);
    fs::write(layout.revocation_list(), &damaged).unwrap();
    assert!(revoke(&layout, &certificates_of(&layout, &layout.admin().cert).unwrap(), 30).is_err());
    assert_eq!(read(&layout.revocation_list()).unwrap(), damaged);
}

#[test]
fn a_ca_that_may_not_sign_lists_revokes_by_serial_number() {
    let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
    (params.is_ca, params.key_usages) = (IsCa::Ca(BasicConstraints::Unconstrained), vec![KeyUsagePurpose::KeyCertSign]);
    let ca = CertificateAuthority::load(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap();
    let list = RevocationList([(parse_serial("serial=0:8F:0a").unwrap(), 1_000_000)].into());
    assert_eq!(list.0.keys().next().unwrap().as_bytes(), [0x8f, 0x0a]);
    assert_eq!(RevocationList::parse(ca.sign_revocations(&list).unwrap().as_bytes()), Ok(list));
    assert!(parse_serial("").is_err() && parse_serial("xyz").is_err());
}
