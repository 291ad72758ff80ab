//! Tests of name and address validation.

use super::*;

/// Asserts that `check` accepts every value in `good` and rejects every value in `bad`.
fn assert_validates(check: fn(&str) -> Vec<String>, good: &[&str], bad: &[&str]) {
    for value in good {
        assert_eq!(check(value), Vec::<String>::new(), "{value:?}");
    }
    for value in bad {
        assert!(!check(value).is_empty(), "{value:?} should be rejected");
    }
}

#[test]
fn dns_labels() {
    let long = "a".repeat(64);
    assert_validates(
        validate_dns1123_label,
        &["a", "0", "a-b", "a--b", "0-a", &"a".repeat(63)],
        &["", "-", "-a", "a-", "A", "a.b", "a_b", "a b", "é", "a\n", &long],
    );
    assert_eq!(validate_dns1123_label("a.b"), ["must not contain dots"]);
    assert_eq!(validate_dns1123_label(&long), ["must be no more than 63 characters"]);
    assert_eq!(
        validate_dns1123_label("A"),
        [
            "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end \
          with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is \
          '[a-z0-9]([-a-z0-9]*[a-z0-9])?')"
        ]
    );
    assert_validates(validate_dns1035_label, &["a", "a0", "a-0"], &["", "0a", "-", "A", "a.b"]);
}

#[test]
fn dns_subdomains() {
    assert_validates(
        validate_dns1123_subdomain,
        &["a", "a.b.c", "0.1", "a-b.c-d"],
        &["", ".", "a.", ".a", "a..b", "a.-b", "A.b", "a_b", &format!("a{}", ".a".repeat(127))],
    );
    assert_eq!(
        validate_dns1123_subdomain("Bad_Name"),
        [
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start \
          and end with an alphanumeric character (e.g. 'example.com', regex used for validation is \
          '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
        ]
    );
    assert_validates(validate_dns1123_subdomain_with_underscore, &["_a.b", "a_b.c"], &["__a", "a_", "_", ""]);
    assert_validates(validate_wildcard_dns1123_subdomain, &["*.a", "*.a.b"], &["*", "*.", "a.b", "*.*.a", "**.a"]);
    assert_validates(validate_fully_qualified_name, &["a.b.c"], &["", "a.b", "a.b.C"]);

    for name in ["a.b", "a.b."] {
        assert_eq!(validate_fully_qualified_domain_name(name), None);
    }

    let label = "x".repeat(64);
    let long = format!("{label}.b");
    for (name, offending) in [("a.", "a"), ("a.b..", "a.b."), ("a.B", "a.B"), (&long, &label)] {
        assert_eq!(validate_fully_qualified_domain_name(name).map(|(part, _)| part), Some(offending), "{name}");
    }
}

#[test]
fn label_keys_and_values() {
    let k64 = "k".repeat(64);
    assert_validates(
        validate_label_key,
        &["simple", "now-with-dashes", "1.2.3", "a_b.c", "example.com/x", "X/Y".to_lowercase().as_str(), "UPPER"],
        &["", "/", "a/", "/b", "a/b/c", "-a", "a-", "Ex.com/a", "a b", &k64, &format!("{}/x", "a".repeat(254))],
    );
    assert_eq!(validate_label_key("/x"), ["prefix part must be non-empty"]);
    assert_eq!(validate_label_key(&k64), ["name part must be no more than 63 bytes"]);
    assert_eq!(validate_label_key("").len(), 2, "an empty name fails both the length check and the pattern");
    assert_validates(
        validate_label_value,
        &["", "a", "a.b", "A_b-c", &"v".repeat(63)],
        &["-", "a-", "web&x", "été", &"v".repeat(64)],
    );
    assert_eq!(validate_label_value(&"v".repeat(64)), ["must be no more than 63 bytes"]);
}

#[test]
fn file_and_path_names() {
    assert_validates(validate_path_segment_name, &["a", "a:b", "..."], &[".", "..", "a/b", "a%b"]);
    assert_eq!(validate_path_segment_name("a/%"), ["may not contain '/'", "may not contain '%'"]);
    assert_validates(validate_path_segment_prefix, &[".", ".."], &["/"]);
    assert_validates(validate_config_map_key, &["a", "A.b_c-d", ".a"], &["", ".", "..", "..a", "a/b", "é"]);
    assert_eq!(validate_config_map_key("..a"), ["must not start with '..'"]);
    assert_validates(validate_c_identifier, &["a", "_", "a1"], &["", "1a", "a-b"]);
    assert_validates(validate_env_var_name, &["a", "A.b-c", "_1"], &["", "1", "a=b", "..", "a b"]);
    assert_validates(validate_relaxed_env_var_name, &["1", "a b", "a/b"], &["", "a=b", "a\tb", "é"]);
    assert_validates(validate_http_header_name, &["X-A"], &["", "a b"]);

    for (path, offending) in
        [("acme.io/foo", None), ("a/b/c", None), ("", Some("")), ("a/", Some("a/")), ("A/b", Some("A"))]
    {
        assert_eq!(validate_domain_prefixed_path(path).first().map(|(part, _)| *part), offending, "{path}");
    }
    assert_eq!(validate_domain_prefixed_path("a/b c/d")[0].0, "b c/d");
}

#[test]
fn ports_and_numbers() {
    assert_validates(
        validate_port_name,
        &["a", "http-2", "0a"],
        &["", "0", "-a", "a-", "a--b", "A", "abcdefghijklmnop"],
    );
    assert_validates(validate_percent, &["0%", "100%"], &["", "%", "1", "1.5%", "-1%"]);
    assert_eq!(validate_port_number(0), ["must be between 1 and 65535, inclusive"]);
    assert!(validate_port_number(65535).is_empty());
    assert_eq!(validate_unix_id(-1), ["must be between 0 and 2147483647, inclusive"]);
}

#[test]
fn addresses() {
    assert_validates(
        validate_ip,
        &["1.2.3.4", "01.2.3.4", "::1", "::ffff:1.2.3.4", "00001::", "::ffff:01.2.3.4"],
        &["", "1.2.3", "1.2.3.256", "1.2.3.4.5", "::g", "fe80::1%eth0", "1.2.3.4/8", ":::", "-1.2.3.4"],
    );
    assert_eq!(validate_ip_strict("01.2.3.4"), ["must not have leading 0s"]);
    assert_eq!(validate_ip_strict("::ffff:1.2.3.4"), ["must not be an IPv4-mapped IPv6 address"]);
    assert_validates(validate_ipv4, &["1.2.3.4"], &["::1", "x"]);
    assert_validates(validate_ipv6, &["::1"], &["1.2.3.4", "x"]);
    assert_validates(
        validate_cidr,
        &["10.1.2.3/8", "10.0.0.0/08", "::/0", "1.2.3.4/32"],
        &["", "/", "1.2.3.4", "1.2.3.4/33", "::/129"],
    );
    assert_eq!(validate_cidr_strict("10.1.2.3/8"), ["must not have bits set beyond the prefix length"]);
    assert_eq!(validate_cidr_strict("10.0.0.0/08"), ["must not have leading 0s in IP or prefix length"]);
    assert!(validate_cidr_strict("0.0.0.0/0").is_empty() && validate_cidr_strict("::/0").is_empty());
    assert_eq!(validate_cidr_canonical("FD00::/64"), [r#"must be in canonical form ("fd00::/64")"#]);
    assert_eq!(validate_cidr_canonical("10.0.0.0/08").len(), 1);
    assert_eq!(validate_interface_address("10.0.0.01/8"), [r#"must be in canonical form ("10.0.0.1/8")"#]);
    assert!(validate_interface_address("10.0.0.1/8").is_empty());
    assert!(validate_interface_address("10.0.0.1")[0].starts_with("must be a valid address in CIDR form"));
    assert_eq!(validate_cidr_strict("10.0.0.01/8"), ["must not have leading 0s in IP or prefix length"]);
    assert_eq!(validate_ip_strict("::ffff:10.0.0.01"), ["must not have leading 0s"]);
    assert!(cidr_warnings("::ffff:10.0.0.0/104")[0].ends_with(r#"use "10.0.0.0/8""#));
    assert_eq!(["::ffff:10.0.0.0/104", "::/0", "::"].map(ip::is_ipv6_cidr), [Some(false), Some(true), None]);
}

#[test]
fn non_standard_addresses_produce_warnings() {
    for (value, warning) in [
        ("10.012.2.2", r#"non-standard IP address "10.012.2.2" is invalid: use "10.12.2.2""#),
        ("::ffff:1.2.3.4", r#"non-standard IP address "::ffff:1.2.3.4" is invalid: use "1.2.3.4""#),
        ("2001:db8:0::1", r#"IPv6 address "2001:db8:0::1" should be in RFC 5952 canonical format ("2001:db8::1")"#),
    ] {
        assert_eq!(ip_warning(value).as_deref(), Some(warning));
    }

    for (value, warning) in [
        ("10.012.2.0/24", r#"non-standard CIDR value "10.012.2.0/24" is invalid: use "10.12.2.0/24""#),
        (
            "10.0.0.5/8",
            r#"CIDR value "10.0.0.5/8" is ambiguous in this context (should be "10.0.0.0/8" or "10.0.0.5/32"?)"#,
        ),
        (
            "2001:db8:1:0::/64",
            r#"IPv6 CIDR value "2001:db8:1:0::/64" should be in RFC 5952 canonical format ("2001:db8:1::/64")"#,
        ),
    ] {
        assert_eq!(cidr_warnings(value), [warning]);
    }

    assert!(
        ip_warning("fd00::1").is_none() && ip_warning("10.0.0.1").is_none() && cidr_warnings("fd00::/64").is_empty()
    );
}
