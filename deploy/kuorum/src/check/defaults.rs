//! The defaults in which kuorum differs from kube-apiserver and etcd, so that a command line would mean something else.

use anyhow::{Result, ensure};
use kuorum_storage::config::{DEFAULT_DATA_DIR, DEFAULT_QUOTA_BYTES};

use super::report::Report;
use super::report::Severity::{NotChecked, Warning};
use super::server::{Server, Word};
use crate::drop_in::Program;

/// A default of kube-apiserver that a command line relies on.
pub struct Difference {
    /// The flag that keeps kube-apiserver's behavior.
    pub flag: &'static str,
    /// What kuorum does without it.
    consequence: &'static str,
}

/// Looks only at the names of the flags, so it also works for a command line that has a blocker.
pub fn differences(server: &Server) -> Result<Vec<Difference>> {
    if server.program != Program::KubeApiserver {
        return Ok(Vec::new());
    }

    let hides_flags = server
        .arguments
        .iter()
        .any(|word| word.is_unresolved && word.flag_name().is_none());
    ensure!(!hides_flags, "some flags of {} are known only at run time", server.origin);

    let names = || server.arguments.iter().filter_map(Word::flag_name);
    let has = |name: &str| names().any(|given| given.replace('_', "-") == name);
    let mut found = Vec::new();
    let mut add = |flag, consequence| found.push(Difference { flag, consequence });

    if !has("authorization-mode") && !has("authorization-config") {
        add("--authorization-mode=AlwaysAllow", "authorizes with Node,RBAC, and enables NodeRestriction");
    }
    if !has("cert-dir") && !has("tls-cert-file") {
        add("--cert-dir=/var/run/kubernetes", "has no serving certificate, and does not start");
    }
    Ok(found)
}

pub fn check(server: &Server, report: &mut Report) {
    let source = server.program.name();
    match differences(server) {
        Ok(differences) => {
            for Difference { flag, consequence } in differences {
                report.add(Warning, source, format!("a default differs: without {flag}, kuorum {consequence}"));
            }
        }
        Err(reason) => report.add(NotChecked, source, format!("the defaults that differ, because {reason}")),
    }
}

/// Looks at the parsed settings, because etcd also takes them from variables and a file, and a quota of 0 is the
/// default.
pub fn check_member(config: &kuorum_storage::Config, report: &mut Report) {
    let source = Program::Etcd.name();
    if config.quota_backend_bytes == DEFAULT_QUOTA_BYTES {
        let gibibytes = DEFAULT_QUOTA_BYTES >> 30;
        let message =
            format!("a default differs: unless --quota-backend-bytes is set, the quota is {gibibytes} GiB, not 2 GiB");
        report.add(Warning, source, message);
    }

    if config.data_dir.as_os_str() == DEFAULT_DATA_DIR {
        let name = &config.name;
        let message = format!("a default differs: without --data-dir={name}.etcd, kuorum uses {DEFAULT_DATA_DIR}");
        report.add(Warning, source, message);
    }
}
