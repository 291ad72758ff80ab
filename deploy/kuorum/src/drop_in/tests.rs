//! Tests that the settings of installers are understood, from the command line to a validated configuration.

use std::ffi::OsString;

use kuorum_storage::config::{Config as StorageConfig, Retention};

use crate::cli::{self, Command, ParseError};
use crate::settings::Environment;

/// Parses words of the form `VARIABLE=value … program flag …`.
fn parse(line: &str) -> Result<(Command, String), String> {
    let mut words = line.split_whitespace().peekable();
    let variables = std::iter::from_fn(|| words.next_if(|word| word.contains('='))?.split_once('='));
    let env: Environment = variables.map(|(name, value)| (name.to_owned(), value.into())).collect();
    match cli::parse(words.map(OsString::from).collect(), &env) {
        Ok(invocation) => Ok((invocation.command, invocation.warnings.join("\n"))),
        Err(ParseError::Usage(error)) => Err(error.to_string()),
        Err(ParseError::Settings(error)) => Err(format!("{error:#}")),
    }
}

/// Returns a member's validated configuration and the warnings.
fn member(line: &str) -> (StorageConfig, String) {
    let (Command::Storage(args), warnings) = parse(line).unwrap_or_else(|error| panic!("{line}: {error}")) else {
        panic!("not a member: {line}");
    };
    args.config.validate().unwrap_or_else(|error| panic!("{line}: {error}"));
    (args.config, warnings)
}

fn front_end(line: &str) -> (kuorum_apiserver_options::Config, String) {
    let (Command::Apiserver(args), warnings) = parse(line).unwrap_or_else(|error| panic!("{line}: {error}")) else {
        panic!("not a front-end: {line}");
    };
    args.config.validate().unwrap_or_else(|error| panic!("{line}: {error}"));
    (args.config, warnings)
}

/// Runs `test` with the path of a file that has this content.
fn with_file<T>(content: &str, test: impl FnOnce(&str) -> T) -> T {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    test(file.path().to_str().unwrap())
}

fn hours(hours: u64) -> Retention {
    Retention::Period(std::time::Duration::from_secs(hours * 3600))
}

const MEMBER: &str = "--name=a --listen-client-urls=https://127.0.0.1:2379,https://192.0.2.1:2379
    --listen-peer-urls=https://192.0.2.1:2380 --cert-file=c --key-file=k --trusted-ca-file=ca
    --peer-cert-file=c --peer-key-file=k --peer-trusted-ca-file=ca";

#[test]
fn the_etcd_settings_of_installers_are_accepted() {
    for (installer, variables, flags) in [
        (
            "kubeadm and Cluster API",
            "",
            "--client-cert-auth=true --peer-client-cert-auth=true --feature-gates=InitialCorruptCheck=true
             --listen-metrics-urls=http://0.0.0.0:2381 --snapshot-count=10000 --watch-progress-notify-interval=5s",
        ),
        (
            "kubespray",
            "ETCD_PROXY=off ETCD_METRICS=basic ETCD_ELECTION_TIMEOUT=5000 ETCD_HEARTBEAT_INTERVAL=250
             ETCD_AUTO_COMPACTION_RETENTION=8 ETCD_PEER_CLIENT_CERT_AUTH=True ETCD_ENABLE_V2=true
             ETCD_MAX_REQUEST_BYTES=1572864 ETCD_MAX_WALS=5 ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=True
             ETCD_LISTEN_METRICS_URLS=http://192.0.2.1:2381,http://127.0.0.1:2381 ETCDCTL_ENDPOINTS=https://a:1",
            "",
        ),
        ("kOps", "ETCD_LOGGER=zap ETCD_LOG_OUTPUTS=stdout ETCD_ENABLE_V2=false ETCD_STRICT_RECONFIG_CHECK=true", ""),
        (
            "k0s",
            "",
            "--tls-min-version=TLS1.2 --enable-pprof=false --auth-token=jwt,priv-key=k,sign-method=RS512,ttl=10m
             --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
        ),
        (
            "Talos",
            "",
            "--auto-tls=false --peer-auto-tls=false --listen-client-urls=https://[::]:2379
             --experimental-compact-hash-check-enabled=true --experimental-watch-progress-notify-interval=5s",
        ),
        ("KubeOne", "", "--experimental-initial-corrupt-check=true --experimental-corrupt-check-time=240m"),
        (
            "Kamaji",
            "",
            "--auto-compaction-mode=periodic --auto-compaction-retention=5m --quota-backend-bytes=8589934592",
        ),
        (
            "the hard way",
            "",
            "--client-cert-auth --peer-client-cert-auth --initial-cluster-state new --initial-cluster-token etcd-0
             --listen-client-urls https://192.0.2.1:2379,http://127.0.0.1:2379",
        ),
    ] {
        let (config, warnings) = member(&format!("{variables} etcd {MEMBER} {flags}"));
        assert_eq!(config.name, "a", "{installer}");
        assert!(!warnings.contains("unrecognized"), "{installer}: {warnings}");
    }
}

#[test]
fn the_kube_apiserver_flags_of_installers_are_accepted() {
    for (installer, flags, warning) in [
        (
            "kubespray",
            "--anonymous-auth=True --profiling=False --enable-aggregator-routing=False --service-account-lookup=True
             --apiserver-count=3 --event-ttl=1h0m0s --request-timeout=120s --audit-log-maxage=30 --kubelet-https=True
             --tls-cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
             --tls-min-version=VersionTLS12",
            "--apiserver-count has no effect",
        ),
        (
            "kOps",
            "--cloud-provider=external --cloud-config=/c --storage-backend=etcd3 --v=2 --logtostderr=false
             --etcd-servers-overrides=/events#https://127.0.0.1:4002",
            "also holds /events",
        ),
        (
            "Gardener",
            "--etcd-servers-overrides=/events#https://a:1;https://b:1,coordination.k8s.io/leases#https://c:1
             --livez-grace-period=1m --shutdown-delay-duration=15s --watch-cache-sizes=secrets#0 --goaway-chance=0.001",
            "also holds /events, coordination.k8s.io/leases",
        ),
        (
            "k0s, k3s and Talos",
            "--anonymous-auth=false --profiling=false --feature-gates= -v1 --vmodule=a=2",
            "--vmodule has no",
        ),
        ("Kamaji", "--etcd-compaction-interval=0 --enable-bootstrap-token-auth=true", "compaction-interval"),
        ("the hard way", "--runtime-config=api/all=true --event-ttl=1h --apiserver-count=3", "--apiserver-count"),
    ] {
        let (_, warnings) = front_end(&format!("kube-apiserver {flags}"));
        assert!(warnings.contains(warning), "{installer}: {warnings}");
    }
}

/// Returns why a front-end does not start with these flags, if it does not.
fn refusal(flags: &str) -> Option<String> {
    match parse(&format!("kube-apiserver {flags}")) {
        Ok((Command::Apiserver(args), _)) => args.config.validate().err().map(|error| error.to_string()),
        Ok(_) => panic!("not a front-end: {flags}"),
        Err(error) => Some(error),
    }
}

#[test]
fn flags_that_kube_apiserver_refuses_are_refused_with_the_reason() {
    for (flags, reason) in [
        ("--oidc-username-claim=sub", "are required with --oidc-username-claim"),
        ("--oidc-groups-claim=g --authentication-config=f", "cannot be used with --oidc-groups-claim"),
        ("--oidc-issuer-url=https://a --oidc-client-id=a --authentication-config=f", "cannot be used with --oidc-"),
        ("--oidc-issuer-url=https://a --oidc-client-id=a --oidc-username-claim=", "claim: must not be empty"),
        ("--oidc-issuer-url=https://a --oidc-client-id=a --service-account-issuer=https://a", "is also a"),
        ("--authorization-webhook-version=v1beta1 --authorization-config=f", "with --authorization-webhook-version"),
        ("--authorization-mode=Node,,RBAC", "has an empty item"),
        ("--service-account-issuer=", "issuer: must not be empty"),
        ("--service-account-key-file=", "file: must not be empty"),
        ("--service-account-issuer=a --service-account-issuer=a", "already specified"),
        ("--service-account-issuer=://a", "is not a URL"),
        ("--service-account-jwks-uri=https://%zz", "is not a URL"),
        ("--service-account-signing-endpoint=@a/b", "abstract socket"),
        ("--requestheader-uid-headers=X-Uid", "lacks X-Remote-Uid"),
        ("--requestheader-allowed-names=a,,b", "has an empty item"),
        ("--cors-allowed-origins=^a$,", "has an empty item"),
        ("--runtime-config=batsh/v1=false", "is unknown"),
        ("--runtime-config=api/ga=false,api/v1=true", "api/ga=false conflicts"),
        ("--runtime-config=flowcontrol.apiserver.k8s.io/v1=false", "conflicts"),
        ("--emulation-forward-compatible=yes", "invalid value 'yes'"),
        ("--advertise-address=192.0.2.1 --service-cluster-ip-range=fd00::/112", "IP family"),
        ("--tls-cipher-suites=TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "HTTP/2"),
        ("--watch-cache-sizes=pods", "resource[.group]#size"),
    ] {
        let refusal = refusal(flags).unwrap_or_default();
        assert!(refusal.contains(reason), "{flags}: {refusal}");
    }

    for flags in [
        "--oidc-issuer-url=https://a --oidc-client-id=a --oidc-username-claim=email --authorization-webhook-version=v1",
        "--runtime-config=api/all=true,batch/v1beta1=false,batch/v1/jobs=false --requestheader-allowed-names=",
        "--runtime-config=flowcontrol.apiserver.k8s.io/v1=false --enable-priority-and-fairness=false",
        "--advertise-address=::1 --endpoint-reconciler-type=none --apiserver-count=3",
        "--feature-gates=AllAlpha=false,Teleport=true --service-account-issuer=kubernetes",
    ] {
        assert_eq!(refusal(flags), None, "{flags}");
    }
}

#[test]
fn the_emulated_version_takes_upstreams_spellings() {
    for (line, expected) in [
        ("kube-apiserver", None),
        ("kube-apiserver --emulated-version=", None),
        ("kube-apiserver --emulated-version 1.36", Some(36)),
        ("kube-apiserver --emulated-version=1.36 --emulated-version=kube=1.36", Some(36)),
        ("kube-apiserver --emulated-version=kube=1.36,1.36", Some(36)),
        ("KUORUM_EMULATED_VERSION=1.36 kube-apiserver", Some(36)),
        ("KUORUM_EMULATED_VERSION=1.36 kube-apiserver --emulated-version=1.37", Some(37)),
    ] {
        assert_eq!(front_end(line).0.emulated_version.map(|release| release.minor()), expected, "{line}");
    }
}

#[test]
fn every_boolean_takes_gos_spellings() {
    let command = cli::command();
    for server in ["apiserver", "storage"] {
        let is_boolean = |arg: &&clap::Arg| arg.get_value_parser().type_id() == std::any::TypeId::of::<bool>();
        let flags: Vec<_> = command
            .find_subcommand(server)
            .unwrap()
            .get_arguments()
            .filter(is_boolean)
            .collect();
        assert!(flags.len() >= 3);

        let all = |value| {
            let flags: String = flags
                .iter()
                .map(|arg| format!(" --{}={value}", arg.get_long().unwrap()))
                .collect();
            parse(&format!("kuorum {server}{flags}")).map(|(command, _)| format!("{command:?}"))
        };
        assert_eq!(all("T").unwrap(), all("true").unwrap());
        assert_eq!(all("False").unwrap(), all("false").unwrap());
        assert!(all("yes").unwrap_err().contains("invalid value 'yes'"));
        assert!(all("").unwrap_err().contains("a value is required"));
    }
    assert!(!front_end("KUORUM_ANONYMOUS_AUTH=FALSE kuorum apiserver").0.anonymous_auth);
}

#[test]
fn names_and_values_take_gos_spellings() {
    let (config, _) = front_end(
        "kube-apiserver --secure_port 0x1F -event-ttl=1.5h --default-not-ready-toleration-seconds -1
         --client-ca-file=a --client-ca-file= --advertise-address= --requestheader-allowed-names=
         --api-audiences=a, --api-audiences=b --request-timeout=1s --request-timeout=2s --audit-log-path -",
    );
    assert_eq!((config.secure_port, config.default_not_ready_toleration_seconds), (31, -1));
    assert_eq!((config.event_ttl.as_secs(), config.request_timeout.as_secs()), (5400, 2));
    assert_eq!((config.client_ca_file, config.advertise_address), (None, None));
    assert!(config.authentication.requestheader_allowed_names.is_empty());
    assert_eq!(config.api_audiences, ["a", "b"]);
    assert_eq!(config.audit.audit_log_path, Some("-".into()));
    assert!(front_end("kube-apiserver --admission-control=").0.admission_control.is_some());
}

#[test]
fn a_repeated_list_replaces_the_earlier_one_only_in_etcd() {
    let flags = "--listen-client-urls=http://127.0.0.1:1 --listen-client-urls=http://127.0.0.1:2";
    assert_eq!(member(&format!("etcd {flags}")).0.listen_client_urls, ["http://127.0.0.1:2"]);
    assert_eq!(member(&format!("kuorum storage {flags}")).0.listen_client_urls.len(), 2);
}

#[test]
fn the_last_service_range_counts_unless_kuorum_gets_one_of_each_family() {
    for (program, second, expected) in [
        ("kube-apiserver", "10.1.0.0/16", "10.1.0.0/16"),
        ("kube-apiserver", "fd00::/112", "fd00::/112"),
        ("kube-apiserver", "10.1.0.0/16,fd00::/112", "10.1.0.0/16,fd00::/112"),
        ("kuorum apiserver", "10.1.0.0/16", "10.1.0.0/16"),
        ("kuorum apiserver", "fd00::/112", "10.2.0.0/24,fd00::/112"),
        ("kuorum apiserver", "10.1.0.0/16,fd00::/112", "10.1.0.0/16,fd00::/112"),
        ("kuorum apiserver", "", "10.2.0.0/24"),
    ] {
        let line = format!("{program} --service-cluster-ip-range=10.2.0.0/24 --service-cluster-ip-range={second}");
        assert_eq!(front_end(&line).0.service_cluster_ip_range.join(","), expected, "{line}");
    }
}

#[test]
fn an_overridden_value_has_no_effect() {
    let (config, _) = front_end(
        "kube-apiserver --enable-garbage-collector=false --enable-garbage-collector=true
         --endpoint-reconciler-type=unknown --endpoint-reconciler-type=none
         --oidc-issuer-url=https://issuer.example --oidc-client-id=a
         --oidc-required-claim=team=a --oidc-required-claim=site=b --oidc-required-claim=team=c",
    );
    let claims: Vec<_> = config.authentication.required_claims().collect();
    assert_eq!(claims, [("site", "b"), ("team", "c")]);
}

#[test]
fn variables_of_etcd_have_the_lowest_precedence() {
    let (config, warnings) = member(
        "ETCD_NAME=a ETCD_DATA_DIR=a KUORUM_DATA_DIR=b ETCD_SNAPSHOT_COUNT=1_000 ETCD_CERT_FILE= ETCD_UNSAFE_NO_FSYNC=T
         ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME=1h0m0s ETCD_ROOT_PASSWORD=secret ETCD_VERSION=3
         ETCD_SERVICE_HOST=192.0.2.1 ETCD_PORT_2379_TCP=tcp://192.0.2.1:2379 ETCDCTL_API=3 etcd --name=c",
    );
    assert_eq!((config.name.as_str(), config.data_dir.to_str()), ("c", Some("b")));
    assert_eq!((config.snapshot_count, config.corrupt_check_time.as_secs()), (1000, 3600));
    assert!(config.unsafe_no_fsync);
    assert_eq!(warnings, "unrecognized environment variables: ETCD_ROOT_PASSWORD, ETCD_VERSION");
    assert_eq!(member("ETCD_NAME=a kuorum storage").0.name, "default");
}

#[test]
fn what_cannot_be_enforced_stops_the_start() {
    for (line, reason) in [
        ("ETCD_HOST_WHITELIST=a etcd", "Host header"),
        ("ETCD_PROXY=on etcd", "never a proxy"),
        ("ETCD_FORCE_NEW_CLUSTER=True etcd", "snapshot restore"),
        ("etcd --force-new-cluster", "snapshot restore"),
        ("etcd --max-request-bytes=1000", "cannot be enforced"),
        ("etcd --discovery-srv=example.org", "--initial-cluster"),
        ("etcd --no-such-flag", "unexpected argument"),
        ("etcd --name --data-dir=d", "a value is required"),
        ("kube-apiserver --emulated-version=1.20", "not among the supported"),
        ("kube-apiserver --etcd-servers-overrides=events#https://a:1", "group/resource#servers"),
        ("kube-apiserver --etcd-servers-overrides=/events", "group/resource#servers"),
        ("kube-apiserver --enable-garbage-collector=F", "propagation policy"),
    ] {
        assert!(parse(line).unwrap_err().contains(reason), "{line}");
    }
}

#[test]
fn values_that_would_not_work_are_adjusted() {
    for (given, used) in [
        ("http://[::]:1", "http://127.0.0.1:1"),
        ("http://192.0.2.1:1,http://localhost:1", "http://localhost:1"),
        ("http://192.0.2.1:1,http://192.0.2.2:1", "http://127.0.0.1:1"),
    ] {
        let (config, warnings) = member(&format!("etcd --listen-metrics-urls={given}"));
        assert_eq!(config.listen_metrics_urls, [used]);
        assert!(warnings.contains("loopback only"), "{warnings}");
    }
    assert!(!member("ETCD_AUTO_COMPACTION_RETENTION=0 etcd").0.retention().is_zero());
    assert!(member("kuorum storage --auto-compaction-retention=0").0.retention().is_zero());
}

#[test]
fn a_configuration_file_replaces_flags_and_variables() {
    let file = "
name: a
wal-dir:
cors: ''
quota-backend-bytes: 4.294967296e+09
auto-compaction-retention: '8'
experimental-corrupt-check-time: 60000000000
experimental-snapshot-catch-up-entries: 7
log-outputs: [stderr]
proxy: 'off'
member-name-prefix: x
socket-options: {reuse-address: true, reuse-port: true}
listen-client-urls: https://127.0.0.1:2379,https://192.0.2.1:2379
listen-client-http-urls: https://127.0.0.1:2382
listen-peer-urls: https://192.0.2.1:2380
cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384]
client-transport-security:
  {cert-file: c, key-file: k, trusted-ca-file: ca, client-cert-auth: false, auto-tls: false, allowed-hostname: [h]}
peer-transport-security:
  {cert-file: pc, key-file: pk, trusted-ca-file: pca, client-cert-file: pcc, client-key-file: pck, allowed-cn: [p, q]}
";

    for line in
        ["ETCD_DATA_DIR=d etcd --name=b --config-file PATH", "ETCD_DATA_DIR=d ETCD_CONFIG_FILE=PATH etcd -name b"]
    {
        let (config, warnings) = with_file(file, |path| member(&line.replace("PATH", path)));
        assert_eq!((config.name.as_str(), &config.data_dir), ("a", &StorageConfig::defaults().data_dir));
        assert_eq!((config.quota_backend_bytes, config.retention()), (4 << 30, hours(8)));
        assert_eq!((config.corrupt_check_time.as_secs(), config.snapshot_catchup_entries), (60, 7));
        assert_eq!((config.cert_file, config.peer_cert_file), (Some("c".into()), Some("pc".into())));
        assert_eq!(config.tls.peer_client_cert_file, Some("pcc".into()));
        assert_eq!(config.tls.peer_cert_allowed_cn, ["p", "q"]);
        assert_eq!((config.tls.cipher_suites.len(), config.tls.client_cert_allowed_hostname.len()), (2, 1));
        assert!(warnings.contains("are ignored: data-dir, name"), "{warnings}");
        assert_eq!(warnings.matches("unrecognized key").count(), 1, "{warnings}");
    }
}

#[test]
fn errors_in_a_configuration_file_are_reported() {
    for (content, reason) in [
        ("[1]", "must be a map"),
        ("advertise-client-urls: {a: [https://a:1]}", "advertise-client-urls in "),
        (r#"{"host-whitelist": "a"}"#, "Host header"),
        (r#"{"peer-transport-security": {"auto-tls": true}}"#, "kuorum pki init"),
        ("tls-min-version: TLS9", "TLS1.3"),
    ] {
        let error = with_file(content, |path| parse(&format!("kuorum storage --config-file={path}")).unwrap_err());
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_configuration_file_does_not_drop_a_restriction() {
    with_file("tls-min-version: TLS1.3", |path| {
        for start in
            ["etcd --client-crl-file=c", "ETCD_CIPHER_SUITES=a etcd", "kuorum storage --peer-cert-allowed-cn=a"]
        {
            let error = parse(&format!("{start} --config-file={path}")).unwrap_err();
            assert!(error.contains("would not be enforced"), "{error}");
        }
        member(&format!("etcd --tls-min-version=TLS1.3 --config-file={path}"));
    });
}

#[test]
fn a_leading_zero_does_not_make_a_number_octal() {
    assert_eq!(member("etcd --snapshot-count=0100").0.snapshot_count, 100);
}

#[test]
fn a_variable_of_etcd_can_name_the_settings_file() {
    let (config, warnings) = with_file("name: a", |path| member(&format!("ETCD_CONFIG={path} etcd")));
    assert_eq!((config.name.as_str(), warnings.as_str()), ("a", ""));
}

#[test]
fn the_compaction_interval_is_applied_or_the_members_flag_is_named() {
    let (_, warnings) = front_end("kube-apiserver --etcd-compaction-interval=30m");
    assert!(warnings.contains("set --auto-compaction-retention=30m on every member"), "{warnings}");

    for server in ["dev", "standalone"] {
        let (command, warnings) = parse(&format!("kuorum {server} --etcd-compaction-interval=1234s")).unwrap();
        assert!(format!("{command:?}").contains("(1234s)"), "{command:?}");
        assert!(!warnings.contains("compaction"), "{warnings}");
    }
}
