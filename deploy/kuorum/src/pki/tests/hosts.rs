//! Tests what happens to the hosts of certificates that exist already.

use super::*;

#[test]
fn a_certificate_with_text_that_is_no_host_is_renewed_and_reported() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::new(dir.path());
    init(&layout, &spec(), ExistingFiles::Keep).unwrap();
    assert_eq!(missing_hosts(&layout, &spec()).unwrap(), [""; 0]);

    let names = ["192.0.2.7", " api.example.com", "https://api.example.com", "[fd00::1]", ""].map(str::to_owned);
    let leaf = Leaf { hosts: names.to_vec(), ..serving_leaf(&spec()) };
    issue_leaf(&layout.apiserver(), &leaf, &layout.ca(), 1, &mut Vec::new()).unwrap();

    assert_eq!(rotate(&layout, &[], Some(7), 365).unwrap().len(), 2);
    assert_eq!(hosts(&layout.apiserver().cert), names);

    let warnings = missing_hosts(&layout, &spec()).unwrap().concat();
    assert!(warnings.contains("apiserver.crt is kept, and lacks api.example.com: delete it"), "{warnings}");
}
