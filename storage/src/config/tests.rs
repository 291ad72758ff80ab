//! Tests of a member's flags.

use super::*;

/// Parses and validates a command line.
fn parse(line: &str) -> Result<Config, String> {
    let arguments = std::iter::once("kuorum").chain(line.split_whitespace());
    let config = <Command as clap::Parser>::try_parse_from(arguments)
        .map_err(|error| error.to_string())?
        .config;
    config.validate().map_err(|error| error.to_string())?;
    Ok(config)
}

const CLIENT_TLS: &str = "--cert-file=c --key-file=k --trusted-ca-file=ca";

#[test]
fn a_bare_retention_is_hours_or_revisions() {
    let seconds = |seconds| Retention::Period(Duration::from_secs(seconds));
    for (value, mode, expected) in [
        ("1h0m0s", "periodic", seconds(3600)),
        ("1.5h", "periodic", seconds(5400)),
        ("8", "periodic", seconds(8 * 3600)),
        ("0", "periodic", seconds(0)),
        ("1000", "revision", Retention::Revisions(1000)),
        ("1h", "revision", seconds(3600)),
    ] {
        let config = parse(&format!("--auto-compaction-retention={value} --auto-compaction-mode={mode}")).unwrap();
        assert_eq!(config.retention(), expected, "{value} {mode}");
    }

    for value in ["", "m", "5x", "-5m", "18446744073709551615h"] {
        let error = parse(&format!("--auto-compaction-retention={value}")).unwrap_err();
        assert!(error.contains("--auto-compaction-retention"), "{error}");
    }
}

#[test]
fn zero_selects_the_default_as_in_etcd() {
    let config = parse("--quota-backend-bytes=0 --snapshot-count=0").unwrap();
    assert_eq!((config.quota_backend_bytes, config.snapshot_count), (DEFAULT_QUOTA_BYTES, DEFAULT_SNAPSHOT_COUNT));
    assert!(parse("--quota-backend-bytes=-1").unwrap().quota_backend_bytes > 1 << 60);
}

#[test]
fn plaintext_is_allowed_only_on_loopback() {
    let mixed = format!("{CLIENT_TLS} --listen-client-urls=https://0.0.0.0:1,http://localhost:2");
    assert!(parse(&mixed).unwrap_err().contains("roles cannot be enforced"));

    let mixed = format!("--require-certificate-roles=false {mixed}");
    let listeners = parse(&format!("{mixed} --listen-metrics-urls=https://[::]:3"))
        .unwrap()
        .listeners()
        .unwrap();
    let hosts: Vec<_> = listeners
        .iter()
        .map(|(_, address)| (address.secure, address.host.as_str()))
        .collect();
    assert_eq!(hosts, [(false, "127.0.0.1"), (true, "0.0.0.0"), (false, "127.0.0.1"), (true, "::")]);

    for (line, reason) in [
        ("--listen-client-urls=http://0.0.0.0:1", "on the network"),
        (format!("{mixed},http://192.0.2.1:3").as_str(), "on the network"),
        ("--listen-client-http-urls=http://192.0.2.1:1", "on the network"),
        ("--listen-metrics-urls=http://0.0.0.0:1", "on the network"),
        ("--listen-client-urls=https://0.0.0.0:1", "needs certificate"),
        ("--listen-client-urls=unix://socket:1", "must begin with"),
        (CLIENT_TLS, "certificates are given"),
        ("--cert-file=c", "together"),
    ] {
        assert!(parse(line).unwrap_err().contains(reason), "{line}");
    }
}

#[test]
fn a_restriction_that_cannot_be_enforced_is_an_error() {
    let mixed = format!("{CLIENT_TLS} --listen-client-urls=https://0.0.0.0:1,http://localhost:2");
    for (line, reason) in [
        ("--peer-cert-allowed-cn=a", "cannot be enforced"),
        ("--client-crl-file=crl", "cannot be enforced"),
        (format!("{mixed} --client-cert-allowed-hostname=a").as_str(), "cannot be enforced"),
        ("--peer-cert-allowed-hostname=*.a", "neither a host name"),
        ("--tls-min-version=TLS1.1", "possible values"),
        ("--tls-min-version=TLS1.3 --tls-max-version=TLS1.2", "greater than"),
        ("--cipher-suites=TLS_NONE", "TLS_NONE"),
        ("--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA", "weak"),
        ("--cipher-suites=TLS_AES_128_GCM_SHA256 --tls-max-version=TLS1.2", "no suite is left"),
    ] {
        assert!(parse(line).unwrap_err().contains(reason), "{line}");
    }
}

#[test]
fn election_timeouts_have_etcds_limits() {
    let check = |heartbeat_interval, election_timeout| {
        let config = Config { heartbeat_interval, election_timeout, ..Config::defaults() };
        config.validate().map_err(|e| e.to_string())
    };
    for (heartbeat, election) in [(100, 1000), (1, 5), (200, 1000), (10_000, 50_000)] {
        check(heartbeat, election).unwrap();
    }
    for (heartbeat, election, expected) in [
        (0, 1000, "greater than 0"),
        (100, 499, "at least 5 times"),
        (100, 50_001, "at most 50000"),
        (u64::MAX, 1000, "at least 5 times"),
    ] {
        let error = check(heartbeat, election).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn initial_cluster_must_name_this_member() {
    let mut config = Config::defaults();
    config.name = "a".into();
    config.initial_cluster = "a=http://127.0.0.1:1,b=http://127.0.0.1:2,a=http://127.0.0.1:3".into();
    assert_eq!(config.initial_members().unwrap()["a"].len(), 2);

    config.name = "c".into();
    let error = config.initial_members().unwrap_err().to_string();
    assert!(error.contains("is not among"), "{error}");

    config.initial_cluster = "c".into();
    let error = config.initial_members().unwrap_err().to_string();
    assert!(error.contains("is not of the form name=url"), "{error}");
}

#[test]
fn only_a_member_with_data_may_have_a_name_that_others_cannot_list() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config {
        name: "a,b".into(),
        data_dir: dir.path().into(),
        ..Config::defaults()
    };
    assert!(
        config
            .validate()
            .unwrap_err()
            .to_string()
            .starts_with("--name: the name \"a,b\"")
    );

    drop(DataDir::open(dir.path()).unwrap());
    config.validate().unwrap();
}

#[test]
fn prefix_quotas_are_unambiguous() {
    let rules = parse("--prefix-quota-bytes=blue/=1,/*=2,/blue/*=0").unwrap().prefix_quota_bytes;
    let rules: Vec<_> = rules
        .iter()
        .map(|rule| (rule.prefix.as_str(), rule.is_wildcard, rule.bytes))
        .collect();
    assert_eq!(rules, [("/blue/", false, 1), ("/", true, 2), ("/blue/", true, 0)]);

    for value in ["1000", "/a", "/a=", "/a=1GiB", "/a=-1", "=1", "/=1", "/a*=1", "/*/a=1", "/a=1,a/=2"] {
        let error = parse(&format!("--prefix-quota-bytes={value}")).unwrap_err();
        assert!(error.contains("--prefix-quota-bytes"), "{error}");
    }
}
