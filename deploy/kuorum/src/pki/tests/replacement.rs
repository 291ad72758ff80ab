//! Tests the phases of `pki replace`, and that no command loses a key.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use tempfile::TempDir;

use super::spec;
use crate::documents::parse_kubeconfig;
use crate::kubeconfig::{self, ClientCredentials};
use crate::pki::bundle::{Bundle, PublicKey};
use crate::pki::ca::{CertificateAuthority, IssuedCertificate, client_leaf};
use crate::pki::directory::{load_ca, read, read_bundle, write_signer};
use crate::pki::embedded::{Kubeconfig, users};
use crate::pki::layout::{CertKeyPaths, Layout};
use crate::pki::renew::{Renewal, leaves, rotate};
use crate::pki::replace::{Phase, replace};
use crate::pki::signer::Signer;
use crate::pki::{ExistingFiles, init};

fn new_directory() -> (TempDir, Layout) {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    init(&layout, &spec(), ExistingFiles::Keep).unwrap();
    (dir, layout)
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, String> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| {
            if path.is_dir() {
                contents(&path)
            } else {
                [(path.clone(), read(&path).unwrap())].into()
            }
        })
        .collect()
}

fn is_kept(layout: &Layout, key_pem: &str) -> bool {
    contents(layout.dir()).values().any(|text| text.contains(key_pem))
}

fn signing_key(pair: &CertKeyPaths) -> PublicKey {
    PublicKey::of_private(&read(&pair.key).unwrap()).unwrap()
}

fn trusted(path: &Path) -> Vec<PublicKey> {
    read_bundle(path).unwrap().keys().cloned().collect()
}

fn write_kubeconfig(
    layout: &Layout,
    name: &str,
    IssuedCertificate { cert_pem, key_pem }: IssuedCertificate,
) -> PathBuf {
    let path = layout.dir().join(name);
    let ca = read(&layout.ca().cert).unwrap();
    let client = ClientCredentials { name: name.to_owned(), cert_pem, key_pem };
    kubeconfig::write(&path, &kubeconfig::build(name, "https://a:1", &ca, &client), &ca).unwrap();
    path
}

fn issue(layout: &Layout, name: &str, days: u32) -> IssuedCertificate {
    load_ca(&layout.ca()).unwrap().issue(&client_leaf(name, "dev"), days).unwrap()
}

fn embedded_certificate(path: &Path) -> String {
    users(&parse_kubeconfig(&fs::read(path).unwrap()).unwrap())
        .remove(0)
        .credentials
        .cert_pem
}

/// Asserts that a command fails with `text` in its error, and changes no file.
fn assert_refused<T: std::fmt::Debug>(layout: &Layout, text: &str, command: impl FnOnce() -> anyhow::Result<T>) {
    let before = contents(layout.dir());
    let error = format!("{:#}", command().unwrap_err());
    assert!(error.contains(text), "{error}");
    assert!(contents(layout.dir()) == before, "{error}, and files have changed");
}

#[test]
fn each_phase_reaches_its_state_once_and_none_can_be_skipped() {
    let (_dir, layout) = new_directory();
    for &signer in Signer::value_variants() {
        let pair = signer.paths(&layout);
        let run = |phase| replace(&layout, signer, phase, &[], 30);
        let run_twice = |phase| {
            assert!(!run(phase).unwrap().is_empty(), "{signer} {phase:?}");
            let after = contents(layout.dir());
            assert!(run(phase).unwrap().is_empty() && contents(layout.dir()) == after, "{signer} {phase:?} again");
        };

        let signed_by =
            |key: &PublicKey| leaves(&layout).unwrap().iter().filter(|leaf| key.has_signed(&leaf.pem)).count();
        let old = signing_key(&pair);
        let old_pem = read(&pair.key).unwrap();
        let count = signed_by(&old);
        assert_eq!(count > 0, signer.is_ca());
        assert_refused(&layout, "begin with --phase trust", || run(Phase::Sign));
        assert_refused(&layout, "begin with --phase trust", || run(Phase::Retire));

        run_twice(Phase::Trust);
        let new = signing_key(&pair.next());
        assert_eq!((signing_key(&pair), trusted(&pair.cert)), (old.clone(), vec![old.clone(), new.clone()]));
        assert_eq!(trusted(&pair.key), Vec::from_iter((!signer.is_ca()).then(|| new.clone())));
        assert_refused(&layout, "still signs", || run(Phase::Retire));
        rotate(&layout, &[], Renewal::All, 30).unwrap();
        assert_eq!(signed_by(&old), count, "a renewal does not advance the replacement");

        run_twice(Phase::Sign);
        assert!(run(Phase::Trust).unwrap().is_empty(), "an earlier phase undoes nothing");
        assert_eq!((signing_key(&pair), trusted(&pair.cert)), (new.clone(), vec![new.clone(), old.clone()]));
        assert_eq!(trusted(&pair.key), Vec::from_iter((!signer.is_ca()).then(|| old.clone())));
        assert_eq!((signed_by(&old), signed_by(&new)), (0, count));

        run_twice(Phase::Retire);
        assert_eq!((trusted(&pair.cert), trusted(&pair.key)), (vec![new], vec![]));
        assert!(is_kept(&layout, &old_pem) && !pair.next().key.exists());
    }
}

#[test]
fn kubeconfigs_follow_two_replacements_and_other_cas_stay_trusted() {
    let (_dir, layout) = new_directory();
    let other = CertificateAuthority::create("corporate", 1).unwrap();
    let other_key = PublicKey::of_private(&other.key_pem).unwrap();
    fs::write(layout.ca().cert, other.cert_pem + &read(&layout.ca().cert).unwrap()).unwrap();

    let paths = [write_kubeconfig(&layout, "jane", issue(&layout, "jane", 30))];
    let trusts = |cas: &Bundle| {
        let seen = std::cell::Cell::new(false);
        let mut kubeconfig = Kubeconfig::open(&paths[0], &read_bundle(&layout.ca().cert).unwrap()).unwrap();
        kubeconfig.change_bundles(cas, |bundle| {
            seen.set(true);
            bundle.clone()
        });
        seen.get()
    };

    for _ in 0..2 {
        let run = |phase, kubeconfigs: &[PathBuf]| replace(&layout, Signer::ClusterCa, phase, kubeconfigs, 30);
        let old = read_bundle(&layout.ca().cert).unwrap().only(&signing_key(&layout.ca()));
        run(Phase::Trust, &paths).unwrap();
        let new = read_bundle(&layout.ca().next().cert).unwrap();
        assert!(trusts(&old) && trusts(&new) && old.has_signed(&embedded_certificate(&paths[0])));

        run(Phase::Sign, &[]).unwrap();
        assert_refused(&layout, "jane still has a certificate from the old", || run(Phase::Retire, &paths));
        assert_eq!(run(Phase::Sign, &paths).unwrap().len(), 1);
        run(Phase::Retire, &paths).unwrap();
        assert!(!trusts(&old) && trusts(&new) && new.has_signed(&embedded_certificate(&paths[0])));
        assert_eq!(trusted(&layout.ca().cert), [signing_key(&layout.ca()), other_key.clone()]);
    }
}

#[test]
fn a_new_ca_gives_no_user_access_for_longer() {
    let (_dir, layout) = new_directory();
    let paths =
        [("guest", 2), ("expired", 0)].map(|(name, days)| write_kubeconfig(&layout, name, issue(&layout, name, days)));
    let expired = embedded_certificate(&paths[1]);

    for phase in [Phase::Trust, Phase::Sign, Phase::Retire] {
        replace(&layout, Signer::ClusterCa, phase, &paths, 30).unwrap();
    }
    let guest = embedded_certificate(&paths[0]);
    assert!(signing_key(&layout.ca()).has_signed(&guest));
    assert_eq!(crate::pki::inspect::inspect(&guest).unwrap().time_left().whole_days(), 1);
    assert_eq!(embedded_certificate(&paths[1]), expired);
}

#[test]
fn a_supplied_ca_must_be_usable() {
    let (_dir, layout) = new_directory();
    let next = layout.ca().next();
    let run = |phase| replace(&layout, Signer::ClusterCa, phase, &[], 30);
    fs::create_dir(layout.dir().join("next")).unwrap();

    let own = CertificateAuthority::create("own", 1).unwrap();
    let mismatched = IssuedCertificate { key_pem: issue(&layout, "a", 1).key_pem, ..own.clone() };
    for (pair, error) in [(issue(&layout, "leaf", 1), "cannot issue a valid"), (mismatched, "does not match")] {
        write_signer(&next, &pair, &mut Vec::new()).unwrap();
        assert_refused(&layout, error, || run(Phase::Trust));
    }

    write_signer(&next, &own, &mut Vec::new()).unwrap();
    assert_refused(&layout, "not trusted yet", || run(Phase::Sign));

    [Phase::Trust, Phase::Sign, Phase::Retire]
        .into_iter()
        .for_each(|phase| drop(run(phase).unwrap()));
    assert_eq!(read(&layout.ca().cert).unwrap(), own.cert_pem);
}

#[test]
fn rotate_skips_cas_and_signs_with_the_certificate_of_the_key() {
    let (dir, layout) = new_directory();
    let old_cert = read(&layout.ca().cert).unwrap();
    let old_key = read(&layout.ca().key).unwrap();
    fs::write(dir.path().join("ca-old.crt"), &old_cert).unwrap();
    fs::write(dir.path().join("ca-old.key"), &old_key).unwrap();
    let new = Signer::ClusterCa.create().unwrap();
    fs::write(layout.ca().key, &new.key_pem).unwrap();
    assert_refused(&layout, "no CA certificate matches the key", || rotate(&layout, &[], Renewal::All, 30));

    fs::write(layout.ca().cert, old_cert + &new.cert_pem).unwrap();
    rotate(&layout, &[], Renewal::All, 30).unwrap();
    assert!(Bundle::parse(&new.cert_pem).has_signed(&read(&layout.apiserver().cert).unwrap()));
    assert_eq!(read(&dir.path().join("ca-old.key")).unwrap(), old_key);
}

#[test]
fn a_certificate_stays_with_its_ca() {
    let (dir, layout) = new_directory();
    let proxy = CertKeyPaths {
        cert: dir.path().join("proxy.crt"),
        key: dir.path().join("proxy.key"),
    };
    let issued = load_ca(&layout.front_proxy_ca())
        .unwrap()
        .issue(&client_leaf("proxy", ""), 1)
        .unwrap();
    write_signer(&proxy, &issued, &mut Vec::new()).unwrap();

    let other = CertificateAuthority::create("corporate", 1).unwrap();
    let foreign = CertificateAuthority::load(&other.cert_pem, &other.key_pem)
        .unwrap()
        .issue(&client_leaf("a", ""), 1);
    let foreign = foreign.unwrap();
    fs::write(layout.apiserver().cert, &foreign.cert_pem).unwrap();
    fs::write(layout.apiserver().key, &foreign.key_pem).unwrap();

    assert_eq!(rotate(&layout, &[], Renewal::ExpiringWithin(2), 30).unwrap(), [proxy.key.clone(), proxy.cert.clone()]);
    assert!(signing_key(&layout.front_proxy_ca()).has_signed(&read(&proxy.cert).unwrap()));
    assert_refused(&layout, "replace it with --overwrite", || rotate(&layout, &[], Renewal::All, 30));
    rotate(&layout, &[], Renewal::AlsoForeign, 30).unwrap();
    assert!(signing_key(&layout.ca()).has_signed(&read(&layout.apiserver().cert).unwrap()));
    assert!(is_kept(&layout, &foreign.key_pem));
}

#[test]
fn overwriting_keeps_every_key() {
    let (_dir, layout) = new_directory();
    let mut keys = Vec::new();
    for _ in 0..2 {
        keys.extend(contents(layout.dir()).into_values().filter(|text| text.contains("PRIVATE KEY")));
        init(&layout, &spec(), ExistingFiles::Overwrite).unwrap();
    }
    assert!(keys.iter().all(|key| is_kept(&layout, key)));

    let public = read(&layout.service_account_public_key()).unwrap();
    fs::remove_file(layout.service_account_key()).unwrap();
    init(&layout, &spec(), ExistingFiles::Overwrite).unwrap();
    assert!(is_kept(&layout, &public));
}

#[test]
fn rotate_renews_only_the_due_certificates_of_their_owners_in_kubeconfigs() {
    let (_dir, layout) = new_directory();
    let paths =
        [("due", 1), ("fresh", 20)].map(|(name, days)| write_kubeconfig(&layout, name, issue(&layout, name, days)));
    let renew = |paths: &[PathBuf]| rotate(&layout, paths, Renewal::ExpiringWithin(2), 30);
    assert_eq!(renew(&paths).unwrap(), [paths[0].canonicalize().unwrap()]);
    let renewed = crate::pki::inspect::inspect(&embedded_certificate(&paths[0])).unwrap();
    assert_eq!((renewed.time_left().whole_days(), renewed.leaf), (29, client_leaf("due", "dev")));

    let borrowed = IssuedCertificate {
        key_pem: issue(&layout, "a", 1).key_pem,
        ..issue(&layout, "admin", 1)
    };
    let borrowed = write_kubeconfig(&layout, "borrowed", borrowed);
    assert_refused(&layout, "its key does not match", || renew(&[borrowed]));
    assert_refused(&layout, "embeds neither", || {
        let other = tempfile::NamedTempFile::new()?;
        fs::write(other.path(), "clusters: []")?;
        renew(&[other.path().to_owned()])
    });
}

#[test]
fn new_and_renewed_kubeconfigs_have_keys_that_java_clients_can_read() {
    let (_dir, layout) = new_directory();
    let paths = [write_kubeconfig(&layout, "jane", issue(&layout, "jane", 1))];
    let embedded = || {
        users(&parse_kubeconfig(&fs::read(&paths[0]).unwrap()).unwrap())
            .remove(0)
            .credentials
    };

    let new = embedded();
    rotate(&layout, &paths, Renewal::ExpiringWithin(2), 30).unwrap();
    let renewed = embedded();

    assert_ne!(new.cert_pem, renewed.cert_pem);
    for credentials in [new, renewed] {
        assert_eq!(credentials.key_pem.lines().next(), Some("-----BEGIN EC PRIVATE KEY-----"));
        assert!(credentials.key_matches());
    }
}
