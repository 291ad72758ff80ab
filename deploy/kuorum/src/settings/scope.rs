//! Which flags of which command the environment can set.
//!
//! A variable outlives the command for which it was exported, so it may say where the cluster is, but never turn off a
//! check or choose what a command does. Services are the exception, because containers are configured that way.

use clap::{Arg, ArgAction};

use super::CONFIG;

/// The commands that run as services, each with the flags that are meant for a single start.
const SERVICES: [(&str, &[&str]); 5] = [
    ("apiserver", &[]),
    ("standalone", &[]),
    ("storage", &["config-file"]),
    ("dev", &["from", "at", "revision", "chain", "auto-compaction-retention"]),
    ("ctl backup run", &["take-over"]),
];

const STORE: &[&str] = &["endpoints", "cacert", "cert", "key", "cluster-dir", "command-timeout", "stream-timeout"];
const CLUSTER: &[&str] = &["kubeconfig", "context", "etcd-prefix", "encryption-provider-config"];

/// The flags that opt in, for a command and its subcommands.
const OPTED_IN: &[(&str, &[&str])] = &[
    ("ctl", STORE),
    ("ctl", &["write-out"]),
    ("ctl deleted", CLUSTER),
    ("ctl forget-front-ends", CLUSTER),
    ("ctl history", CLUSTER),
    ("ctl kubernetes-version", CLUSTER),
    ("ctl recover", CLUSTER),
    ("ctl reencrypt", CLUSTER),
    ("ctl top", CLUSTER),
    ("ctl usage", CLUSTER),
    ("encryption", CLUSTER),
    // In a member's container, the defaults would restore a cluster of one member into another directory.
    ("ctl snapshot restore", &["data-dir", "name", "initial-cluster", "initial-cluster-token"]),
    ("assets", &["emulated-version"]),
    ("probe", &["cacert"]),
];

/// The command that is about to run, such as `ctl snapshot save`.
#[derive(Clone, Copy)]
pub struct Scope<'a>(pub &'a str);

impl Scope<'_> {
    /// Whether a variable can set the flag, or a file that `KUORUM_CONFIG` names.
    pub fn has_variable(self, arg: &Arg) -> bool {
        let Some(long) = setting_name(arg) else { return false };
        match self.single_start_flags() {
            Some(excluded) => !excluded.contains(&long),
            None => OPTED_IN
                .iter()
                .any(|(command, flags)| self.is_within(command) && flags.contains(&long)),
        }
    }

    /// Whether a file that `--config` names can set the flag. That file is an argument like any other, but a service
    /// reads it at every start.
    pub fn has_key(self, arg: &Arg) -> bool {
        let excluded = self.single_start_flags().unwrap_or_default();
        setting_name(arg).is_some_and(|long| !excluded.contains(&long))
    }

    /// Returns `None` if the command is no service.
    fn single_start_flags(self) -> Option<&'static [&'static str]> {
        SERVICES.iter().find(|(command, _)| *command == self.0).map(|(_, flags)| *flags)
    }

    fn is_within(self, command: &str) -> bool {
        self.0
            .strip_prefix(command)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    }
}

/// Returns the name of a flag, unless only the command line can give it to any command.
pub fn setting_name(arg: &Arg) -> Option<&str> {
    // Install scripts set KUORUM_VERSION or ETCD_VERSION for other purposes.
    let is_request = matches!(arg.get_action(), ArgAction::Version | ArgAction::Help);
    if is_request {
        return None;
    }
    arg.get_long().filter(|long| *long != CONFIG)
}
