//! Changes the values that suit kube-apiserver and etcd, but would keep kuorum from starting or working. Each change
//! gets a warning.

use clap::Command;
use kuorum_storage::config::Address;

use crate::command_line::{self, CommandLine, Flag};

/// Test tools request plaintext on all interfaces, but then connect from the same machine.
const ALL_INTERFACES: [&str; 2] = ["http://0.0.0.0:", "http://[::]:"];
const LOOPBACK: &str = "http://127.0.0.1:";
const METRICS_URLS: &str = "listen-metrics-urls";

pub fn apply<'a>(server: &'a Command, line: &mut CommandLine<'a>, warnings: &mut Vec<String>) {
    if let Some(arg) = command_line::find(server, "ipv6-loopback-ports") {
        let ports: Vec<u16> = line.flags.iter().flat_map(exposed_ipv6_ports).collect();
        line.flags
            .extend(ports.iter().map(|port| Flag { arg, value: port.to_string() }));
    }

    for flag in &mut line.flags {
        let restricted = match flag.name() {
            METRICS_URLS => metrics_on_loopback(&flag.value),
            _ => ALL_INTERFACES
                .iter()
                .fold(flag.value.clone(), |value, all| value.replace(all, LOOPBACK)),
        };
        if restricted != flag.value {
            warnings.push(format!("using --{}={restricted}: plaintext is allowed on loopback only", flag.name()));
            flag.value = restricted;
        }
    }

    // Installers disable etcd's compaction because kube-apiserver compacts. A front-end does not.
    let disables_compaction = |value: &str| kuorum_go_syntax::parse_duration(value).is_ok_and(|time| time.is_zero());
    let count = line.flags.len();
    line.flags
        .retain(|flag| flag.name() != "auto-compaction-retention" || !disables_compaction(&flag.value));
    if line.flags.len() < count {
        warnings.push("using the default --auto-compaction-retention instead of 0: front-ends do not compact".into());
    }
}

/// Returns the ports on which etcd would serve plaintext to other hosts over IPv6. On such a host, the clients and the
/// probes that remain connect to `::1`.
fn exposed_ipv6_ports(flag: &Flag<'_>) -> Vec<u16> {
    if !flag.name().starts_with("listen-") {
        return Vec::new();
    }

    let urls = flag.value.split(',');
    let addresses = urls.filter_map(|url| Address::parse(METRICS_URLS, url.trim()).ok());
    let exposed = addresses.filter(|address| !address.secure && !address.is_loopback());
    exposed
        .filter(|address| address.host == "0.0.0.0" || address.host.contains(':'))
        .map(|address| address.port)
        .collect()
}

/// Moves plaintext URLs to loopback, or drops them if their port is served there already. A cluster works without a
/// remote scraper, so they do not stop the start.
fn metrics_on_loopback(urls: &str) -> String {
    let address = |url: &str| Address::parse(METRICS_URLS, url.trim()).ok();
    let is_exposed = |url: &&str| address(url).is_some_and(|address| !address.secure && !address.is_loopback());
    let (exposed, kept): (Vec<&str>, Vec<&str>) = urls.split(',').partition(is_exposed);
    let mut kept: Vec<String> = kept.into_iter().map(str::to_owned).collect();

    for Address { port, .. } in exposed.into_iter().filter_map(address) {
        if !kept
            .iter()
            .filter_map(|url| address(url))
            .any(|other| other.port == port && other.is_loopback())
        {
            kept.push(format!("{LOOPBACK}{port}"));
        }
    }
    kept.join(",")
}
