//! Finds the values that kube-apiserver refuses, but that never reach a front-end: list items that are trimmed or
//! dropped, and the values of ignored flags.

use kuorum_go_syntax::{parse_bool, parse_duration, parse_integer};

use crate::command_line::CommandLine;

/// Flags, and the test that kube-apiserver applies to each item of their values.
type Rule = (&'static [&'static str], fn(&str) -> bool);

const RULES: &[Rule] = &[
    (
        &[
            "admission-control",
            "authorization-mode",
            "disable-admission-plugins",
            "enable-admission-plugins",
            "oidc-signing-algs",
            "service-account-key-file",
            "service-cluster-ip-range",
            "strict-transport-security-directives",
            "tls-cipher-suites",
        ],
        |item| !item.is_empty() && item == item.trim(),
    ),
    (
        &[
            "cors-allowed-origins",
            "requestheader-allowed-names",
            "requestheader-extra-headers-prefix",
            "requestheader-group-headers",
            "requestheader-uid-headers",
            "requestheader-username-headers",
        ],
        |item| !item.trim().is_empty(),
    ),
    (&["runtime-config"], |item| {
        let (key, value) = item.split_once('=').unwrap_or((item, ""));
        !["api/all", "api/ga", "api/beta", "api/alpha"].contains(&key.trim())
            || ["true", "false"].contains(&value.trim())
    }),
    (&["emulation-forward-compatible", "runtime-config-emulation-forward-compatible"], |item| {
        parse_bool(item).is_some()
    }),
    (&["apiserver-count"], |item| parse_integer(item).is_some_and(|count| count > 0)),
    (&["livez-grace-period", "storage-initialization-timeout"], |item| parse_duration(item).is_ok()),
    (&["storage-media-type"], |item| {
        ["application/json", "application/yaml", "application/vnd.kubernetes.protobuf"].contains(&item)
    }),
    (&["watch-cache-sizes"], |item| item.split_once('#').is_some_and(|(_, size)| size.parse::<u32>().is_ok())),
];

/// Returns a warning for each value that kube-apiserver would refuse.
pub fn warnings(line: &CommandLine<'_>) -> Vec<String> {
    let refused = line.flags.iter().filter(|flag| !is_accepted(flag.name(), &flag.value));
    refused
        .map(|flag| format!("kube-apiserver would refuse the value {:?} of --{}", flag.value, flag.name()))
        .collect()
}

fn is_accepted(flag: &str, value: &str) -> bool {
    // pflag reads an empty value as an empty list, except for the flags that it does not split at commas.
    if value.is_empty() {
        return !["service-account-issuer", "service-account-key-file"].contains(&flag);
    }

    RULES
        .iter()
        .filter(|(flags, _)| flags.contains(&flag))
        .all(|(_, is_valid)| value.split(',').all(is_valid))
}
