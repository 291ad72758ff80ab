//! Handles the kube-apiserver and etcd flags that kuorum does not implement. A flag is accepted if ignoring it is
//! harmless, and otherwise rejected with a reason.

use anyhow::{Result, anyhow};
use clap::{Arg, ArgAction, ArgMatches};
use kuorum_go_syntax::{parse_bool, parse_integer};

/// A group of flags with the same handling.
pub struct FlagGroup {
    pub names: &'static [&'static str],
    pub accepts: Accepts,
    pub reason: &'static str,
}

/// The values that an unimplemented flag accepts.
pub enum Accepts {
    /// Any value, because the flag tunes something that kuorum does not have.
    Anything,
    /// Only the values that match kuorum's behavior.
    Only(&'static [&'static str]),
    /// A limit that is not below the original program's default. Installers raise such limits, and a lower one is meant
    /// as a restriction.
    AtLeast(i128),
    /// The lists that a function accepts, and their description for the manual.
    Checked(#[cfg_attr(not(test), expect(dead_code))] &'static str, ListCheck),
}

/// Checks all values of a flag together. Returns a remark for the warning, or the reason for rejecting them.
type ListCheck = fn(&[&str]) -> Result<Option<String>, String>;

impl FlagGroup {
    /// A later value must not hide the items of a list that is checked or rejected.
    fn action(&self) -> ArgAction {
        match self.accepts {
            Accepts::Checked(..) | Accepts::Only([]) => ArgAction::Append,
            _ => ArgAction::Set,
        }
    }

    fn check(&self, value: &str) -> Result<String, &'static str> {
        let is_same = |accepted: &&str| {
            *accepted == value || parse_bool(value).is_some_and(|value| accepted.parse::<bool>() == Ok(value))
        };
        let is_accepted = match self.accepts {
            Accepts::Anything | Accepts::Checked(..) => true,
            Accepts::Only(values) => values.iter().any(is_same),
            Accepts::AtLeast(min) => parse_integer(value).is_some_and(|limit| limit >= min),
        };
        if is_accepted { Ok(value.to_owned()) } else { Err(self.reason) }
    }
}

fn flags_in(table: &'static [FlagGroup]) -> impl Iterator<Item = (&'static str, &'static FlagGroup)> {
    table
        .iter()
        .flat_map(|flags| flags.names.iter().map(move |name| (*name, flags)))
}

/// Returns the clap arguments for `table`. They are hidden, in part because envtest passes `--insecure-port` to any
/// server whose help lists it.
pub fn arguments(table: &'static [FlagGroup]) -> impl Iterator<Item = Arg> {
    flags_in(table).map(|(name, flags)| {
        Arg::new(name)
            .long(name)
            .value_name("VALUE")
            .hide(true)
            .action(flags.action())
            .num_args(0..=1)
            .default_missing_value("true")
            .value_delimiter(',')
            .value_parser(move |value: &str| flags.check(value))
    })
}

/// Returns a warning for each of these flags that was given.
///
/// # Errors
///
/// Fails if the check of an [`Accepts::Checked`] flag does.
pub fn warnings(table: &'static [FlagGroup], matches: &ArgMatches) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for (name, FlagGroup { accepts, reason, .. }) in flags_in(table) {
        let Some(values) = matches.get_many::<String>(name) else { continue };
        let mut warning = format!("flag --{name} has no effect: {reason}");
        if let Accepts::Checked(_, check) = accepts {
            let values: Vec<_> = values.map(String::as_str).collect();
            let remark = check(&values).map_err(|problem| anyhow!("--{name}: {problem} ({reason})"))?;
            warning.extend(remark.map(|remark| format!("; {remark}")));
        }
        warnings.push(warning);
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drop_in::tables::{ETCD, KUBE_APISERVER};

    fn parse(line: &str) -> Result<Vec<String>, String> {
        let command = clap::Command::new("server")
            .no_binary_name(true)
            .args_override_self(true)
            .args(arguments(KUBE_APISERVER));
        let matches = command
            .try_get_matches_from(line.split(' '))
            .map_err(|error| error.to_string())?;
        warnings(KUBE_APISERVER, &matches).map_err(|error| error.to_string())
    }

    #[test]
    fn harmless_flags_are_accepted_with_a_warning() {
        assert_eq!(
            parse("--watch-cache=false").unwrap(),
            [
                "flag --watch-cache has no effect: resources are cached if they fit; see --watch-cache-sizes and --memory-limit"
            ]
        );
        assert_eq!(
            parse("--contention-profiling --vmodule a=2 --vmodule=a=3 --kubelet-port=10250")
                .unwrap()
                .len(),
            3
        );
    }

    #[test]
    fn unsupported_values_are_rejected_with_the_reason() {
        for (line, reason) in
            [("--etcd-servers-overrides=events", "single store"), ("--enable-logs-handler", "/logs is not served")]
        {
            assert!(parse(line).unwrap_err().contains(reason), "{line}");
        }
    }

    #[test]
    fn the_docs_list_every_flag() {
        let manual = include_str!("../../../../docs/reference/ignored-flags.md");
        let list =
            |prefix, words: &[&str]| words.iter().map(|w| format!("`{prefix}{w}`")).collect::<Vec<_>>().join(", ");

        for flags in KUBE_APISERVER.iter().chain(ETCD) {
            let accepted = match flags.accepts {
                Accepts::Anything => "with any value".to_owned(),
                Accepts::Only([]) => "no".to_owned(),
                Accepts::Only(values) => list("", values),
                Accepts::AtLeast(min) => format!("from `{min}`"),
                Accepts::Checked(description, _) => description.to_owned(),
            };
            let row = format!("| {} | {accepted} | {} |", list("--", flags.names), flags.reason);
            assert!(manual.contains(&row), "{row}");
        }
    }
}
