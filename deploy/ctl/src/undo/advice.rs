//! Takes from the command line what a printed command has to repeat. The operator's shell still has the variables.

use clap::{Arg, Args, Command};
use kuorum_recovery::Advice;

use crate::ConnectionArgs;

/// Returns the advice for the command of this process.
pub(super) fn of_this_command() -> Advice {
    of_words(std::env::args_os().map(|word| word.to_string_lossy().into_owned()))
}

/// `words` must be a command line that has been parsed, so that no value begins with two dashes.
fn of_words(words: impl Iterator<Item = String>) -> Advice {
    let connection = ConnectionArgs::augment_args(Command::new("ctl"));
    let mut advice = Advice::default();
    let mut words = words.take_while(|word| word != "--");

    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix("--") else { continue };
        let kept = match flag.split_once('=').map_or(flag, |(name, _)| name) {
            "kubeconfig" | "context" => &mut advice.api,
            "encryption-provider-config" | "etcd-prefix" => &mut advice.decoding,
            "backup" | "chain" => &mut advice.backup,
            name if connection.get_arguments().filter_map(Arg::get_long).any(|long| long == name) => &mut advice.store,
            _ => continue,
        };

        let value = if flag.contains('=') { None } else { words.next() };
        kept.push(word);
        kept.extend(value);
    }
    advice
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::undo::SourceArgs;

    #[test]
    fn only_the_flags_that_lead_to_the_objects_are_repeated() {
        let line = "kuorum ctl --endpoints a:1 -w json recover cm/a --yes --backup=b --overwrite --kubeconfig k \
                    --revision 7 --etcd-prefix /blue --restore-permissions -- --cert";
        let advice = of_words(line.split(' ').map(String::from));
        assert_eq!(advice.store, ["--endpoints", "a:1"]);
        assert_eq!(advice.api, ["--kubeconfig", "k"]);
        assert_eq!(advice.decoding, ["--etcd-prefix", "/blue"]);
        assert_eq!(advice.backup, ["--backup=b"]);
    }

    #[test]
    fn every_flag_of_a_connection_or_a_source_is_repeated_with_its_value() {
        let command = SourceArgs::augment_args(ConnectionArgs::augment_args(Command::new("ctl")));
        for flag in command.get_arguments() {
            assert!(flag.get_action().takes_values() && flag.get_short().is_none(), "{}", flag.get_id());
            let words = [format!("--{}", flag.get_long().unwrap()), "value".to_owned()];
            let Advice { store, api, decoding, backup } = of_words(words.iter().cloned());
            assert_eq!([store, api, decoding, backup].concat(), words);
        }
    }
}
