//! A property test: however a list of hosts or URLs is typed, each command reads what was meant or names the bad item.

use std::path::Path;

use kuorum_certificates::pem;
use kuorum_certificates::tls::names_host;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::cli::Command as Parsed;

const SEED: u64 = 1;
const CASES_PER_FLAG: usize = 20;

/// Hosts as they are typed, each with one that a client would connect to.
const HOSTS: [(&str, &str); 6] = [
    ("api.example.test", "api.example.test"),
    ("API.Other.Test", "api.other.test"),
    ("absolute.test.", "absolute.test"),
    ("project_store_1", "project_store_1"),
    ("192.0.2.7", "192.0.2.7"),
    ("[fd00:0::1]", "fd00::1"),
];
/// A certificate can have these too, but a URL cannot.
const CERTIFICATE_HOSTS: [(&str, &str); 2] = [("*.wild.test", "a.wild.test"), ("FD00::2", "fd00::2")];
const NO_HOSTS: [&str; 9] =
    ["a.test:6443", "https://a.test", "a b", "a;b", "bücher.test", "10.0.1", "a..test", "a*.test", "'a.test'"];

/// A command up to the value of a flag, and what precedes the host in each item of that value.
const URL_FLAGS: [(&str, &str); 12] = [
    ("apiserver --storage-servers=", "https://"),
    ("apiserver --etcd-servers=", ""),
    ("storage --advertise-client-urls=", "https://"),
    ("storage --initial-advertise-peer-urls=", "https://"),
    ("storage --initial-cluster=", "default=https://"),
    ("storage --cert-file=a --key-file=a --trusted-ca-file=a --listen-client-urls=", "https://"),
    ("ctl status --endpoints=", "https://"),
    ("ctl status --endpoints=", ""),
    ("ctl member add a --peer-urls=", "https://"),
    ("ctl member add a --peer-urls=https://a:1 --client-urls=", "https://"),
    ("ctl member update a --peer-urls=", "https://"),
    ("ctl snapshot restore a --data-dir=a --initial-advertise-peer-urls=", "https://"),
];

/// Joins items as people, templates and editors do.
fn type_list(items: &[String], random: &mut StdRng) -> String {
    let separator = [",", ", ", " , ", ",,", ",\n  "].choose(random).unwrap();
    let start = ["", "", " "].choose(random).unwrap();
    let end = ["", ",", ", ", "\r", "\n"].choose(random).unwrap();
    format!("{start}{}{end}", items.join(separator))
}

/// Inserts text that is no host in half of the cases, and returns it.
fn spoil(hosts: &mut Vec<&str>, random: &mut StdRng) -> Option<&'static str> {
    let mistake = random.random::<bool>().then(|| *NO_HOSTS.choose(random).unwrap())?;
    hosts.insert(random.random_range(0..=hosts.len()), mistake);
    Some(mistake)
}

fn parse(command: &str, value: &str) -> Result<Parsed, String> {
    let mut arguments: Vec<OsString> = format!("kuorum {command}").split(' ').map(OsString::from).collect();
    arguments.last_mut().unwrap().push(value);
    match cli::parse(arguments, &Environment::new()) {
        Ok(invocation) => Ok(invocation.command),
        Err(ParseError::Usage(error)) => Err(error.to_string()),
        Err(ParseError::Settings(error)) => Err(format!("{error:#}")),
    }
}

/// Returns the settings with which a command would begin its work.
fn validated(command: &str, value: &str) -> Result<String, String> {
    match parse(command, value)? {
        Parsed::Apiserver(args) => {
            args.config.validate().map_err(|error| error.to_string())?;
            Ok(format!("{:?}", args.config.storage_urls()))
        }
        Parsed::Storage(args) => {
            let config = args.config;
            config.validate().map_err(|error| error.to_string())?;
            Ok(format!("{:?} {:?}", config.initial_members(), config.advertised_client_urls()))
        }
        other => Ok(format!("{other:?}")),
    }
}

#[test]
fn a_list_of_urls_means_the_same_however_it_is_typed() {
    let mut random = StdRng::seed_from_u64(SEED);
    for (command, before_host) in URL_FLAGS {
        for _ in 0..CASES_PER_FLAG {
            let mut hosts: Vec<&str> = (0..2).map(|_| HOSTS.choose(&mut random).unwrap().0).collect();
            // Without a scheme before it, a URL in place of the host is no mistake.
            let is_url = |host: &str| before_host.is_empty() && host.contains('/');
            let mistake = spoil(&mut hosts, &mut random).filter(|host| !is_url(host));
            let urls: Vec<String> = hosts.iter().map(|host| format!("{before_host}{host}:2379")).collect();
            let typed = type_list(&urls, &mut random);

            match (validated(command, &typed), mistake) {
                (Err(error), Some(mistake)) => assert!(error.contains(mistake), "{command}{typed:?}: {error}"),
                (Ok(settings), None) => {
                    let is_kept = |host: &&str| settings.contains(host.trim_start_matches("https://"));
                    assert!(hosts.iter().all(is_kept), "{command}{typed:?}: {settings}");
                    assert_eq!(Ok(settings), validated(command, &urls.join(",")), "{command}{typed:?}");
                }
                (result, _) => panic!("{command}{typed:?}: {result:?}"),
            }
        }
    }
}

#[test]
fn a_certificate_is_valid_for_the_hosts_that_were_meant() {
    let mut random = StdRng::seed_from_u64(SEED);
    let dir = tempfile::tempdir().unwrap();
    let known = [&HOSTS[..], &CERTIFICATE_HOSTS].concat();

    for (flag, file) in [("--san=", "apiserver.crt"), ("--member=a=", "store/a.crt")] {
        let command = format!("pki init --dir={} {flag}", dir.path().display());
        for _ in 0..CASES_PER_FLAG {
            let chosen: Vec<_> = (0..3).map(|_| *known.choose(&mut random).unwrap()).collect();
            let mut hosts: Vec<&str> = chosen.iter().map(|(typed, _)| *typed).collect();
            let mistake = spoil(&mut hosts, &mut random);
            let typed = type_list(&Vec::from_iter(hosts.into_iter().map(str::to_owned)), &mut random);

            match (parse(&command, &typed), mistake) {
                (Err(error), Some(mistake)) => assert!(error.contains(&format!("{mistake:?}")), "{typed:?}: {error}"),
                (Ok(Parsed::Pki(args)), None) => {
                    crate::pki::run(args).unwrap();
                    let certificate = &pem::certificates(&take_certificate(&dir.path().join(file)))[0];
                    for (_, meant) in chosen {
                        assert!(names_host(certificate, &meant.try_into().unwrap()), "{typed:?} lacks {meant}");
                    }
                }
                (result, _) => panic!("{typed:?}: {result:?}"),
            }
        }
    }
}

/// Removes a certificate and its key, so that `pki init` issues them again.
fn take_certificate(path: &Path) -> Vec<u8> {
    let content = std::fs::read(path).unwrap();
    std::fs::remove_file(path).unwrap();
    std::fs::remove_file(path.with_extension("key")).unwrap();
    content
}

#[test]
fn a_bad_name_or_an_empty_list_is_rejected() {
    for (command, value, expected) in [
        ("kubeconfig --user=", "jane\r", r#""jane\r" has white space"#),
        ("kubeconfig --user=", "", "must not be empty"),
        ("kubeconfig --name=", "a ", r#""a " has white space"#),
        ("kubeconfig --user=a --group=", "dev,ops", r#"write '"dev,ops"'"#),
        ("kubeconfig --server=", "https://fd00::1:6443", "brackets"),
        ("kubeconfig --server=", "https://:6443", "neither a host name"),
        ("kubeconfig --server=", "http://a:6443", "needs https://"),
        ("pki init --member=", "a=10.0.0.1,b=10.0.0.2", "repeat --member"),
        ("pki init --member=", "a=", "the list is empty"),
        ("pki init --service-cluster-ip-range=", "10.0.0.0/24, fd00::", r#""fd00::" is not a CIDR"#),
        ("ctl member remove a --endpoints=", "", "the list is empty"),
        ("ctl member add --peer-urls=https://a:1 ", "a,b", "neither ',' nor '='"),
        ("ctl member add a --peer-urls=", "a:1", "must begin with https://"),
        ("ctl snapshot restore a --data-dir=a --name=", "a\r", "white space"),
        ("storage --name=", "a\r", r#"--name: the name "a\r""#),
        ("storage --advertise-client-urls=", "https://a", "has no port"),
    ] {
        let error = validated(command, value).unwrap_err();
        assert!(error.contains(expected), "{command}{value}: {error}");
    }
}
