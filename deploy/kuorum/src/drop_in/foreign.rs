//! Flags of kube-apiserver and etcd that kuorum has no setting for: accepted where nothing is lost by it, else refused with
//! the reason.

use clap::{Arg, ArgAction, ArgMatches};

/// Flags that are treated alike.
pub struct Flags {
    pub names: &'static [&'static str],
    pub takes: Takes,
    pub why: &'static str,
}

pub enum Takes {
    /// The flag tunes something that is not there.
    Anything,
    /// The values that ask for what kuorum does anyway.
    Only(&'static [&'static str]),
}

impl Flags {
    fn check(&self, value: &str) -> Result<String, &'static str> {
        match self.takes {
            Takes::Only(values) if !value.is_empty() && !values.contains(&value) => Err(self.why),
            _ => Ok(value.to_owned()),
        }
    }
}

fn each(table: &'static [Flags]) -> impl Iterator<Item = (&'static str, &'static Flags)> {
    table.iter().flat_map(|flags| flags.names.iter().map(move |name| (*name, flags)))
}

/// Hidden, also because envtest passes `--insecure-port` to a server whose help has it.
pub fn arguments(table: &'static [Flags]) -> impl Iterator<Item = Arg> {
    each(table).map(|(name, flags)| {
        Arg::new(name)
            .long(name)
            .value_name("VALUE")
            .hide(true)
            .action(ArgAction::Append)
            .num_args(0..=1)
            .default_missing_value("true")
            .value_delimiter(',')
            .value_parser(move |value: &str| flags.check(value))
    })
}

/// A line for the log about each flag that was given.
pub fn notes(table: &'static [Flags], matches: &ArgMatches) -> Vec<String> {
    let given = each(table).filter(|(name, _)| matches.contains_id(name));
    given.map(|(name, flags)| format!("flag --{name} has no effect: {}", flags.why)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drop_in::tables::{ETCD, KUBE_APISERVER};

    fn parse(line: &str) -> Result<Vec<String>, String> {
        let command = clap::Command::new("server").no_binary_name(true).args(arguments(KUBE_APISERVER));
        let matches = command.try_get_matches_from(line.split(' ')).map_err(|error| error.to_string())?;
        Ok(notes(KUBE_APISERVER, &matches))
    }

    #[test]
    fn what_loses_nothing_is_accepted_and_noted() {
        assert_eq!(parse("--watch-cache=false").unwrap(), ["flag --watch-cache has no effect: everything is cached"]);
        assert_eq!(parse("--profiling --v 2 --v=3 --runtime-config= --etcd-prefix /registry").unwrap().len(), 4);
    }

    #[test]
    fn what_cannot_be_done_is_refused_with_the_reason() {
        for (line, why) in [
            ("--etcd-prefix=/other", "one cluster"),
            ("--runtime-config=api/ga=true,api/all=true", "default APIs"),
            ("--disable-http2-serving", "always offered"),
        ] {
            assert!(parse(line).unwrap_err().contains(why), "{line}");
        }
    }

    #[test]
    fn the_manual_has_every_row() {
        let manual = include_str!("../../../../docs/compatibility.md");
        let list =
            |prefix, words: &[&str]| words.iter().map(|w| format!("`{prefix}{w}`")).collect::<Vec<_>>().join(", ");
        for flags in KUBE_APISERVER.iter().chain(ETCD) {
            let accepted = match flags.takes {
                Takes::Anything => "with any value".to_owned(),
                Takes::Only([]) => "no".to_owned(),
                Takes::Only(values) => list("", values),
            };
            let row = format!("| {} | {accepted} | {} |", list("--", flags.names), flags.why);
            assert!(manual.contains(&row), "{row}");
        }
    }
}
