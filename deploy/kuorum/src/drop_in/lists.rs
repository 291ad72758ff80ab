//! Refuses the list items that kube-apiserver refuses, before the parser trims or drops them. An empty item is often
//! a script's unset variable. Variables and the settings file are kuorum's own, so its rule for lists applies to them.

use anyhow::{Result, ensure};

use crate::command_line::CommandLine;

/// kube-apiserver compares the items of these flags as they are written.
const EXACT_ITEMS: [&str; 10] = [
    "admission-control",
    "authorization-mode",
    "disable-admission-plugins",
    "disable-pod-subresources",
    "enable-admission-plugins",
    "oidc-signing-algs",
    "service-account-key-file",
    "service-cluster-ip-range",
    "strict-transport-security-directives",
    "tls-cipher-suites",
];
/// It allows white space around the items of these.
const NON_EMPTY_ITEMS: [&str; 6] = [
    "cors-allowed-origins",
    "requestheader-allowed-names",
    "requestheader-extra-headers-prefix",
    "requestheader-group-headers",
    "requestheader-uid-headers",
    "requestheader-username-headers",
];
/// pflag reads an empty value as an empty list, except for these flags, which it does not split at commas.
const NON_EMPTY_VALUES: [&str; 2] = ["service-account-issuer", "service-account-key-file"];

pub fn check(line: &CommandLine<'_>) -> Result<()> {
    line.flags.iter().try_for_each(|flag| check_value(flag.name(), &flag.value))
}

fn check_value(flag: &str, value: &str) -> Result<()> {
    if value.is_empty() {
        ensure!(!NON_EMPTY_VALUES.contains(&flag), "--{flag}: must not be empty");
        return Ok(());
    }

    let is_exact = EXACT_ITEMS.contains(&flag);
    if is_exact || NON_EMPTY_ITEMS.contains(&flag) {
        for item in value.split(',') {
            ensure!(!item.trim().is_empty(), "--{flag}: {value:?} has an empty item");
            ensure!(!is_exact || item == item.trim(), "--{flag}: {value:?} has white space around an item");
        }
    }
    Ok(())
}
