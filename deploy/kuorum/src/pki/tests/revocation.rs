//! Tests what `pki revoke` selects, the lists that it writes, and that servers find them.

use kuorum_certificates::{RevocationList, Serial};
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use rustls_pki_types::CertificateRevocationListDer;
use rustls_pki_types::pem::PemObject;
use tempfile::TempDir;

use super::*;
use crate::kubeconfig;
use crate::pki::ca::ListScope;
use crate::pki::issued::Record;
use crate::pki::layout::CertKeyPaths;
use crate::pki::revoke::Report;

struct Directory {
    layout: Layout,
    _dir: TempDir,
}

impl Directory {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        init(&layout, &spec(), ExistingFiles::Keep).unwrap();
        Self { layout, _dir: dir }
    }

    fn revoke(&self, selector: Selector) -> Result<Report> {
        revoke::revoke(&self.layout, &[selector], Audience::FrontEnds, 30)
    }

    fn revokes(&self, certificate: &Record) -> bool {
        revokes(&self.layout.revocation_list(), certificate)
    }

    /// Returns the error of a command, which must leave the list as it is.
    fn refusal(&self, selector: Selector) -> String {
        let before = read(&self.layout.revocation_list()).unwrap();
        let error = format!("{:#}", self.revoke(selector).unwrap_err());
        assert_eq!(read(&self.layout.revocation_list()).unwrap(), before);
        error
    }

    fn file(&self, content: &str) -> Selector {
        let path = self.layout.dir().join("leaked");
        fs::write(&path, content).unwrap();
        Selector::File(path)
    }
}

fn revokes(list: &Path, certificate: &Record) -> bool {
    RevocationList::parse(&fs::read(list).unwrap())
        .unwrap()
        .revokes(&certificate.der)
}

fn certificate(pair: &CertKeyPaths) -> Record {
    Record::parse(&read(&pair.cert).unwrap()).unwrap()
}

fn serial(text: &str) -> Selector {
    Selector::parse_serial(text).unwrap()
}

/// Issues a certificate as another tool would, without a record.
fn issue_with_serial(ca: &CertKeyPaths, serial: u64) -> Record {
    let key = KeyPair::from_pem(&read(&ca.key).unwrap()).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read(&ca.cert).unwrap(), key).unwrap();
    let mut params = CertificateParams::default();
    params.serial_number = Some(serial.into());
    Record::parse(&params.signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap().pem()).unwrap()
}

fn signed_list(ca: &CertKeyPaths, revoked: &[&Record], scope: ListScope) -> String {
    let entries = revoked.iter().map(|record| (record.serial.clone(), 1_000_000)).collect();
    RevocationList {
        lists: vec![load_ca(ca).unwrap().sign_revocations(&entries, scope).unwrap()],
    }
    .to_pem()
}

/// Reads a file as the servers of release 0.4 do.
fn serials_for_release_0_4(list: &Path) -> Vec<Serial> {
    let mut serials = Vec::new();
    for der in CertificateRevocationListDer::pem_slice_iter(&fs::read(list).unwrap()) {
        let der = der.unwrap();
        let (_, list) = x509_parser::parse_x509_crl(&der).unwrap();
        serials.extend(list.iter_revoked_certificates().map(|entry| Serial::new(entry.raw_serial())));
    }
    serials
}

#[test]
fn a_certificate_goes_into_the_list_of_its_ca_and_is_renewed() {
    let pki = Directory::new();
    let layout = &pki.layout;
    for (pair, list) in [
        (layout.admin(), layout.revocation_list()),
        (layout.front_proxy_client(), layout.revocation_list()),
        (layout.operator(), layout.store_revocation_list()),
    ] {
        let leaked = certificate(&pair);
        let report = pki.revoke(serial(&leaked.serial.to_string())).unwrap();
        assert_eq!(report.revoked, [leaked.to_string()]);
        assert_eq!(report.written, [pair.key.clone(), pair.cert.clone(), list.clone()]);
        assert!(pki.revoke(pki.file(&leaked.pem())).unwrap().written.is_empty(), "it is revoked already");

        init(layout, &spec(), ExistingFiles::Keep).unwrap();
        assert!(revokes(&list, &leaked) && !revokes(&list, &certificate(&pair)));
        assert!(serials_for_release_0_4(&list).contains(&leaked.serial));
    }
}

#[test]
fn a_certificate_from_before_a_renewal_is_reported_and_found_by_its_fingerprint() {
    let pki = Directory::new();
    let leaked = certificate(&pki.layout.admin());
    // Release 0.4 kept no record.
    fs::remove_file(pki.layout.dir().join("issued.pem")).unwrap();
    rotate(&pki.layout, &[], Renewal::All, 30).unwrap();

    let report = pki.revoke(Selector::File(pki.layout.admin().cert)).unwrap();
    assert!(report.warnings.concat().contains(&format!("still valid: {leaked}")), "{report:?}");

    pki.revoke(serial(&leaked.fingerprint().to_string())).unwrap();
    assert!(pki.revokes(&leaked));
}

#[test]
fn a_user_loses_all_certificates_but_a_namesake_in_the_store_keeps_its_own() {
    let pki = Directory::new();
    let issue = |user: &str| Record::parse(&kubeconfig::issue(&pki.layout, user, "", 1).unwrap().cert_pem).unwrap();
    let certificates = ["operator", "operator", "jane"].map(issue);
    let namesake = certificate(&pki.layout.operator());
    let user = Selector::User("operator".into());

    assert_eq!(pki.revoke(user.clone()).unwrap().written, [pki.layout.revocation_list()]);
    assert_eq!(certificates.map(|certificate| pki.revokes(&certificate)), [true, true, false]);

    revoke::revoke(&pki.layout, &[user], Audience::Members, 30).unwrap();
    assert!(revokes(&pki.layout.store_revocation_list(), &namesake));
}

#[test]
fn a_serial_number_that_could_be_decimal_is_refused() {
    let pki = Directory::new();
    let error = pki.refusal(serial("4096"));
    assert!(error.contains("--serial 0x4096") && error.contains("--serial 0x1000"), "{error}");

    let known = issue_with_serial(&pki.layout.ca(), 0x1000);
    issued::record(pki.layout.dir(), &[&known.pem()]).unwrap();
    assert!(pki.refusal(serial("4096")).contains("--serial 0x1000 (the user"));
    pki.revoke(serial("1000")).unwrap();
    assert!(pki.revokes(&known));

    for text in ["0x1000", "serial=1000", "10:00", "01000"] {
        assert_eq!(serial(text), Selector::Serial(known.serial.clone()), "{text}");
    }
    for text in ["", "xyz", "+1", "1_0"] {
        assert_eq!(Selector::parse_serial(text).unwrap_err(), "expected hexadecimal digits");
    }
}

#[test]
fn only_an_unknown_serial_number_is_revoked_for_any_issuer() {
    let pki = Directory::new();
    let user = issue_with_serial(&pki.layout.ca(), 0xab);
    let proxy = issue_with_serial(&pki.layout.front_proxy_ca(), 0xab);

    pki.revoke(pki.file(&user.pem())).unwrap();
    assert!(pki.revokes(&user) && !pki.revokes(&proxy));

    assert!(
        pki.revoke(serial("AB"))
            .unwrap()
            .warnings
            .concat()
            .contains("no known certificate")
    );
    assert!(pki.revokes(&proxy));
}

#[test]
fn earlier_entries_and_foreign_lists_outlast_a_new_ca_and_a_rewrite() {
    let pki = Directory::new();
    let layout = &pki.layout;
    let admin = certificate(&layout.admin());
    let proxy = certificate(&layout.front_proxy_client());
    let old = signed_list(&layout.ca(), &[&admin, &proxy], ListScope::AnyIssuer);
    let foreign = signed_list(&layout.store_ca(), &[&certificate(&layout.backup())], ListScope::OwnCertificates);
    fs::write(layout.revocation_list(), old + &foreign).unwrap();
    let of_old_ca = certificate(&layout.kubelet_client());

    write_signer(&layout.ca(), &renamed_ca(layout), &mut Vec::new()).unwrap();
    pki.revoke(pki.file(&of_old_ca.pem())).unwrap();

    for revoked in [admin, proxy, of_old_ca] {
        assert!(pki.revokes(&revoked), "{revoked}");
        assert!(serials_for_release_0_4(&layout.revocation_list()).contains(&revoked.serial), "{revoked}");
    }
    assert!(read(&layout.revocation_list()).unwrap().contains(&foreign));
}

/// Returns the files of the cluster CA in the middle of its replacement by one of another name.
fn renamed_ca(layout: &Layout) -> ca::IssuedCertificate {
    let mut new = CertificateAuthority::create("renamed", 30).unwrap();
    new.cert_pem.push_str(&read(&layout.ca().cert).unwrap());
    new
}

#[test]
fn in_the_directory_of_kubeadm_only_the_list_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let pki = Directory { layout: Layout::new(dir.path()), _dir: dir };
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "etcd-ca");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    fs::write(pki.layout.ca().cert, params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(pki.layout.ca().key, key.serialize_pem()).unwrap();
    let leaked = issue_with_serial(&pki.layout.ca(), 7);
    fs::write(pki.layout.kubelet_client().cert, leaked.pem()).unwrap();

    let report = pki.revoke(Selector::File(pki.layout.kubelet_client().cert)).unwrap();
    assert_eq!(report.written, [pki.layout.revocation_list()]);
    assert!(report.steps.concat().contains("to all front-ends"), "{report:?}");
    assert!(report.warnings.concat().contains("is not renewed"), "{report:?}");
    assert!(pki.revokes(&leaked));
}

#[test]
fn unclear_requests_are_refused_and_a_damaged_list_is_kept() {
    let pki = Directory::new();
    let other = Directory::new();
    let users = ["jane", "joe"].map(|user| {
        let credentials = kubeconfig::issue(&pki.layout, user, "", 1).unwrap();
        kubeconfig::build(user, "https://a:1", "ca", &credentials)["users"][0].clone()
    });
    let mut merged = kuorum_schema::json!({ "users": [] });
    merged["users"].as_array_mut().unwrap().extend(users);

    for (selector, expected) in [
        (Selector::File(pki.layout.ca().cert), "pki replace"),
        (Selector::File(other.layout.admin().cert), "no CA in"),
        (Selector::File(pki.layout.admin().key), "neither"),
        (pki.file(&kuorum_schema::yaml::write(&merged)), "several users"),
        (Selector::User("nobody".into()), "knows no certificate of"),
        (serial(&"ab".repeat(32)), "knows no certificate with the fingerprint"),
        (serial(&"ab".repeat(32)), "--user revokes"),
    ] {
        assert!(pki.refusal(selector).contains(expected), "{expected}");
    }

    let list = read(&pki.layout.revocation_list()).unwrap();
    fs::write(pki.layout.revocation_list(), format!("{list}{}", &list[..list.len() / 2])).unwrap();
    assert!(pki.refusal(Selector::User("jane".into())).contains("damaged"));
}

#[test]
fn a_member_reads_the_list_beside_its_ca_if_there_is_one() {
    #[derive(clap::Parser)]
    struct Member {
        #[command(flatten)]
        config: kuorum_storage::Config,
    }

    let pki = Directory::new();
    let lists = || {
        let mut config = <Member as clap::Parser>::parse_from(["storage", "--name=store-1", "--data-dir=data"]).config;
        defaults::member(&pki.layout, &mut config).unwrap();
        let files = config.tls_files();
        files.iter().filter(|file| **file == pki.layout.store_revocation_list()).count()
    };
    assert_eq!(lists(), 2, "for clients and for peers, although both also have a plaintext URL");

    fs::remove_file(pki.layout.store_revocation_list()).unwrap();
    assert_eq!(lists(), 0);
}

#[test]
fn the_fingerprint_of_a_retired_cas_certificate_gets_only_a_warning() {
    let pki = Directory::new();
    let leaked = certificate(&pki.layout.admin());
    for phase in [Phase::Trust, Phase::Sign, Phase::Retire] {
        crate::pki::replace::replace(&pki.layout, Signer::ClusterCa, phase, &[], 30).unwrap();
    }

    let report = pki.revoke(Selector::Fingerprint(leaked.fingerprint())).unwrap();

    assert!(report.revoked.is_empty() && report.written.is_empty(), "{report:?}");
    assert!(report.warnings.concat().contains("its CA is retired"), "{report:?}");
}

/// Writes a kubeconfig with a new certificate for `user`.
fn kubeconfig_of(pki: &Directory, user: &str) -> PathBuf {
    let path = pki.layout.dir().join(format!("{user}.kubeconfig"));
    let line =
        format!("kuorum kubeconfig --pki-dir={} --user={user} --output={}", pki.layout.dir().display(), path.display());
    let parsed = crate::cli::parse(line.split(' ').map(Into::into).collect(), &Default::default());
    let Ok(crate::cli::Invocation { command: crate::cli::Command::Kubeconfig(args), .. }) = parsed else {
        panic!("rejected: {line}");
    };
    kubeconfig::run(&args).unwrap();
    path
}

fn embedded_certificate(kubeconfig: &Path) -> String {
    let config = crate::documents::parse_kubeconfig(&fs::read(kubeconfig).unwrap()).unwrap();
    embedded::users(&config).remove(0).credentials.cert_pem
}

#[test]
fn no_renewal_gives_a_revoked_kubeconfig_its_access_back() {
    let phases = [Phase::Trust, Phase::Sign, Phase::Retire];
    for revoked_before in [Phase::Trust, Phase::Sign] {
        let pki = Directory::new();
        let files = ["jane", "john"].map(|user| kubeconfig_of(&pki, user));
        let [jane, john] = [0, 1].map(|index| embedded_certificate(&files[index]));

        for phase in phases {
            if phase == revoked_before {
                pki.revoke(Selector::User("jane".to_owned())).unwrap();
            }
            replace::replace(&pki.layout, Signer::ClusterCa, phase, &files, 30).unwrap();
            if phase != Phase::Trust || revoked_before == Phase::Trust {
                rotate(&pki.layout, &files, Renewal::All, 30).unwrap();
            }
            assert_eq!(embedded_certificate(&files[0]), jane, "{phase:?}");
        }
        assert_ne!(embedded_certificate(&files[1]), john);
    }
}

#[test]
fn a_revoked_file_is_renewed_only_by_revoke() {
    let pki = Directory::new();
    let admin = pki.layout.admin();
    let revoked = certificate(&admin);
    // The list comes from another copy of the directory.
    fs::write(pki.layout.revocation_list(), signed_list(&pki.layout.ca(), &[&revoked], ListScope::OwnCertificates))
        .unwrap();

    rotate(&pki.layout, &[], Renewal::All, 30).unwrap();
    assert_eq!(certificate(&admin).der, revoked.der);

    pki.revoke(Selector::File(admin.cert.clone())).unwrap();
    assert!(!pki.revokes(&certificate(&admin)));
}

#[test]
fn nothing_is_renewed_while_a_list_is_unreadable() {
    let pki = Directory::new();
    let jane = kubeconfig_of(&pki, "jane");
    fs::write(pki.layout.revocation_list(), "-----BEGIN X509 CRL-----\nAA==\n-----END X509 CRL-----\n").unwrap();

    let error = rotate(&pki.layout, &[jane], Renewal::All, 30).unwrap_err();
    assert!(error.to_string().ends_with("ca.crl"), "{error:#}");
}

#[test]
fn renewed_files_are_written_and_advised_before_the_list() {
    let pki = Directory::new();
    let front_end = pki.layout.front_end();
    let list = pki.layout.store_revocation_list();

    let report = pki.revoke(Selector::File(front_end.cert.clone())).unwrap();

    assert_eq!(report.written, [front_end.key.clone(), front_end.cert.clone(), list.clone()]);
    let copy = format!("1. Copy {} and {} to all front-ends.", front_end.key.display(), front_end.cert.display());
    assert_eq!(report.steps[1], copy);
    assert!(report.steps[3].starts_with(&format!("3. Copy {} to all members", list.display())), "{report:?}");
}
