//! Tests the files that `pki init` and `pki rotate` write.

mod clocks;
mod hosts;
mod replacement;
mod revocation;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kuorum_platform::files::{MODE_PUBLIC, MODE_SECRET};

use super::directory::read;
use super::hosts::{add_missing, ensure_serving_names};
use super::renew::rotate;
use super::*;

fn spec() -> PkiSpec {
    PkiSpec {
        sans: vec!["api.example.com".parse().unwrap(), "192.0.2.7".parse().unwrap()],
        members: vec!["store-1=store-1,192.0.2.1".parse().unwrap(), "store-2".parse().unwrap()],
        service_addresses: vec!["10.96.0.0/12".parse().unwrap()],
        days: 30,
    }
}

fn hosts(path: &Path) -> Vec<String> {
    inspect::inspect(&read(path).unwrap()).unwrap().leaf.hosts
}

#[test]
fn init_creates_everything_once() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path().join("pki"));
    let first = init(&layout, &spec(), ExistingFiles::Keep).unwrap();
    assert_eq!(
        first.len(),
        28,
        "three CAs, nine leaves, two files each, the service-account pair, and two revocation lists"
    );
    assert!(init(&layout, &spec(), ExistingFiles::Keep).unwrap().is_empty(), "a second run keeps everything");

    let serving = hosts(&layout.apiserver().cert);
    for name in ["kubernetes.default.svc", "localhost", "::1", "10.96.0.1", "api.example.com", "192.0.2.7"] {
        assert!(serving.contains(&name.to_owned()), "{name} in {serving:?}");
    }

    let member = inspect::inspect(&read(&layout.member("store-1").cert).unwrap()).unwrap();
    assert_eq!(member.leaf.common_name, "store-1");
    assert_eq!(member.leaf.organization.as_deref(), Some(ROLE_PEER));
    assert_eq!(member.leaf.usage, Usage::Both);
    assert_eq!(member.issuer, "kuorum-store-ca");

    for path in first {
        let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
        let secret = path.extension().is_some_and(|extension| extension == "key");
        assert_eq!(mode, if secret { MODE_SECRET } else { MODE_PUBLIC }, "{}", path.display());
    }
}

#[test]
fn rotate_keeps_names_and_cas_and_changes_keys() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    init(&layout, &spec(), ExistingFiles::Keep).unwrap();
    let ca = read(&layout.ca().cert).unwrap();
    let key = read(&layout.apiserver().key).unwrap();
    let before = hosts(&layout.apiserver().cert);

    assert!(rotate(&layout, &[], Renewal::ExpiringWithin(7), 365).unwrap().is_empty(), "nothing expires within a week");
    assert_eq!(
        rotate(&layout, &[], Renewal::ExpiringWithin(31), 365).unwrap().len(),
        18,
        "nine leaves, two files each"
    );
    let front_proxy = inspect::inspect(&read(&layout.front_proxy_client().cert).unwrap()).unwrap();
    assert_eq!(front_proxy.issuer, "front-proxy-ca");
    assert_eq!(read(&layout.ca().cert).unwrap(), ca);
    assert_ne!(read(&layout.apiserver().key).unwrap(), key);
    assert_eq!(hosts(&layout.apiserver().cert), before);
}

#[test]
fn a_new_name_reissues_the_serving_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    init(&layout, &spec(), ExistingFiles::Keep).unwrap();
    assert!(!ensure_serving_names(&layout, &spec()).unwrap());

    let more = PkiSpec { sans: vec!["other.example.com".parse().unwrap()], ..spec() };
    assert!(ensure_serving_names(&layout, &more).unwrap());
    let serving = hosts(&layout.apiserver().cert);
    assert!(serving.contains(&"other.example.com".to_owned()) && serving.contains(&"192.0.2.7".to_owned()));
}

#[test]
fn an_incomplete_pair_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    init(&layout, &spec(), ExistingFiles::Keep).unwrap();
    fs::remove_file(layout.ca().key).unwrap();
    let error = init(&layout, &spec(), ExistingFiles::Keep).unwrap_err().to_string();
    assert!(error.contains("ca.key") && error.contains("both"), "{error}");
}

#[test]
fn a_lost_signer_is_replaced_only_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    for signer in [Signer::ClusterCa, Signer::StoreCa, Signer::FrontProxyCa, Signer::ServiceAccountKey] {
        init(&layout, &spec(), ExistingFiles::Overwrite).unwrap();
        let lost = signer.paths(&layout);
        fs::remove_file(&lost.key).unwrap();
        if signer.is_ca() {
            fs::remove_file(&lost.cert).unwrap();
        }

        let error = init(&layout, &spec(), ExistingFiles::Keep).unwrap_err().to_string();
        assert!(error.contains("is missing") && error.contains("--overwrite"), "{error}");
        assert!(!lost.key.exists());
    }
}

#[test]
fn member_names_cannot_leave_the_directory() {
    for (bad, expected) in [
        ("../x=h", "must consist of"),
        ("=h", "must consist of"),
        (".x", "must consist of"),
        ("a/b", "must consist of"),
        ("ca=h", "is reserved"),
        ("operator", "is reserved"),
    ] {
        let error = bad.parse::<MemberHosts>().map(drop).unwrap_err().to_string();
        assert!(error.contains(expected), "{bad}: {error}");
    }
}

#[test]
fn the_first_address_of_a_service_cidr_is_computed() {
    for (range, first) in [("10.0.0.0/24", "10.0.0.1"), ("10.96.3.0/12", "10.96.0.1"), ("fd00::/108", "fd00::1")] {
        assert_eq!(range.parse::<ServiceAddress>().unwrap().0.to_string(), first);
    }
    for (bad, expected) in [
        ("10.0.0.0", "is not a CIDR"),
        ("10.0.0.0/31", "too small"),
        ("10.0.0.0/99", "too small"),
        ("x/8", "is not a CIDR"),
        ("fd00::/127", "too small"),
    ] {
        let error = bad.parse::<ServiceAddress>().unwrap_err();
        assert!(error.contains(expected), "{bad}: {error}");
    }
}

#[test]
fn the_scraper_gets_no_role_and_never_the_certificate_of_a_member() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    create_private_dir(&layout.store_dir()).unwrap();
    ensure_ca(&layout, Signer::ClusterCa, false, &mut Vec::new()).unwrap();
    let store_ca = ensure_ca(&layout, Signer::StoreCa, false, &mut Vec::new()).unwrap();

    assert_eq!(scraper::issue(&layout, 1).unwrap().len(), 4);
    assert!(scraper::issue(&layout, 1).unwrap().is_empty());
    for leaf in renew::leaves(&layout).unwrap() {
        assert_eq!(leaf.info.leaf.organization.as_deref(), Some("system:monitoring"));
        assert_eq!(leaf.ca.cert.parent(), leaf.pair.cert.parent());
    }

    let member = store_ca.issue(&client_leaf("metrics", ROLE_PEER), 1).unwrap();
    write_leaf(&layout.member("metrics"), &member, &store_ca, &mut Vec::new()).unwrap();
    let error = scraper::issue(&layout, 1).unwrap_err().to_string();
    assert!(error.contains("store/metrics.crt exists, and is not a scraper's"), "{error}");
}

#[test]
fn confined_certificate_keeps_its_prefix() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    create_private_dir(&layout.store_dir()).unwrap();
    ensure_ca(&layout, Signer::StoreCa, false, &mut Vec::new()).unwrap();

    let issue = |prefix: &str| {
        let etcd_prefix = Some(prefix.parse().unwrap());
        issue_confined(&FrontEndArgs {
            name: "a".into(),
            etcd_prefix,
            dir: dir.path().into(),
            days: 1,
            overwrite: false,
        })
    };
    assert_eq!(issue("tenants/a/").unwrap().len(), 2);
    assert!(issue("/tenants/a").unwrap().is_empty());
    assert!(issue("/b").unwrap_err().to_string().contains("is not confined to /b"));
    let error = issue("").map(drop).unwrap_err().to_string();
    assert!(error.contains("confines nothing"), "{error}");

    assert_eq!(rotate(&layout, &[], Renewal::All, 1).unwrap().len(), 2);
    let renewed = inspect::inspect(&read(&layout.confined_front_end("a").cert).unwrap()).unwrap();
    assert_eq!(renewed.leaf.organization.as_deref(), Some("kuorum:front-end:/tenants/a"));
}
