//! Tests what happens to the hosts of certificates that exist already.

use super::*;

#[test]
fn a_certificate_with_text_that_is_no_host_is_renewed_and_gets_the_host() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    init(&layout, &spec(), ExistingFiles::Keep).unwrap();
    assert_eq!(add_missing(&layout, &spec()).unwrap().len(), 0);

    let names = ["192.0.2.7", " api.example.com", "https://api.example.com", "[fd00::1]", ""].map(str::to_owned);
    let leaf = Leaf { hosts: names.to_vec(), ..serving_leaf(&spec()) };
    issue_leaf(&layout.apiserver(), &leaf, &layout.ca(), 1, &mut Vec::new()).unwrap();

    assert_eq!(rotate(&layout, &[], Renewal::ExpiringWithin(7), 365).unwrap().len(), 2);
    assert_eq!(hosts(&layout.apiserver().cert), names);

    add_missing(&layout, &spec()).unwrap();
    assert_eq!(hosts(&layout.apiserver().cert), [&names[..], &["api.example.com".to_owned()]].concat());
}

#[test]
fn a_member_gets_a_further_host_but_a_certificate_of_another_ca_stays() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    init(&layout, &spec(), ExistingFiles::Keep).unwrap();

    let member = layout.member("store-1");
    let moved = PkiSpec {
        members: vec!["store-1=192.0.2.9".parse().unwrap()],
        ..spec()
    };
    assert_eq!(add_missing(&layout, &moved).unwrap(), [member.key, member.cert.clone()]);
    assert!(hosts(&member.cert).ends_with(&["192.0.2.1".to_owned(), "192.0.2.9".to_owned()]));

    let foreign = Leaf {
        hosts: vec!["*.example.com".to_owned()],
        ..serving_leaf(&spec())
    };
    issue_leaf(&layout.apiserver(), &foreign, &layout.store_ca(), 1, &mut Vec::new()).unwrap();
    let error = add_missing(&layout, &spec()).unwrap_err().to_string();
    assert!(error.contains("apiserver.crt lacks 192.0.2.7, and is not"), "{error}");
    assert_eq!(hosts(&layout.apiserver().cert), foreign.hosts);
}
