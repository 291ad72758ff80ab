//! Reads a server's command line as Go's `flag` and `pflag` packages do, and writes it in the spelling that clap
//! parses.
//!
//! A flag's type decides which spellings it takes, so a new flag needs no code here.

use std::any::TypeId;
use std::ffi::OsString;
use std::net::IpAddr;
use std::time::Duration;

use clap::{Arg, ArgAction, Command};
use kuorum_go_syntax::{list_items, parse_bool, parse_integer};

/// kwok disables admission with an empty list.
const SELECTIONS: [&str; 2] = ["admission-control", "controllers"];

/// Whether an empty value of this flag selects nothing, rather than the default.
pub fn is_selection(name: &str) -> bool {
    SELECTIONS.contains(&name)
}

/// A flag of the server, and a value for it.
#[derive(Debug, Clone)]
pub struct Flag<'a> {
    pub arg: &'a Arg,
    pub value: String,
}

/// A server's arguments.
#[derive(Debug, Default)]
pub struct CommandLine<'a> {
    pub flags: Vec<Flag<'a>>,
    /// Global flags, `--help`, and all that clap will report as an error.
    rest: Vec<OsString>,
}

/// Returns the flag with this name or alias. Underscores count as dashes.
pub fn find<'a>(server: &'a Command, name: &str) -> Option<&'a Arg> {
    let name = name.replace('_', "-");
    let has_alias = |arg: &Arg| arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&name.as_str()));
    server
        .get_arguments()
        .find(|arg| arg.get_long() == Some(name.as_str()) || has_alias(arg))
}

impl<'a> CommandLine<'a> {
    pub fn parse(server: &'a Command, arguments: &[OsString]) -> Self {
        let mut line = Self::default();
        let mut arguments = arguments.iter().peekable();
        while let Some(argument) = arguments.next() {
            let (name, value) = argument.to_str().and_then(split_flag).unwrap_or_default();
            let Some(arg) = find(server, name) else {
                let is_builtin = value.is_none() && ["help", "version"].contains(&name);
                line.rest
                    .push(if is_builtin { format!("--{name}").into() } else { argument.clone() });
                continue;
            };

            let next_value = || arguments.next_if(|next| is_value_of(arg, next))?.to_str();
            match value.or_else(next_value).or(has_optional_value(arg).then_some("true")) {
                Some(value) => line.flags.push(Flag { arg, value: value.to_owned() }),
                None => line.rest.push(argument.clone()),
            }
        }
        line
    }

    /// Drops the earlier values of the repeated flags that `is_replaced` selects.
    pub fn keep_last_values(&mut self, is_replaced: impl Fn(&Flag<'a>) -> bool) {
        for flag in std::mem::take(&mut self.flags) {
            if is_replaced(&flag) {
                self.flags.retain(|earlier| earlier.name() != flag.name());
            }
            self.flags.push(flag);
        }
    }

    /// Returns the arguments for clap.
    pub fn into_arguments(self) -> Vec<OsString> {
        let mut kept: Vec<(&str, String)> = Vec::new();
        for flag in &self.flags {
            match flag.normalized_value() {
                Some(value) => kept.push((flag.name(), value)),
                None if flag.is_list() => {}
                None => kept.retain(|(earlier, _)| *earlier != flag.name()),
            }
        }

        kept.into_iter()
            .map(|(name, value)| format!("--{name}={value}").into())
            .chain(self.rest)
            .collect()
    }
}

/// Returns an error's message on one line, without the hints and the usage that follow its first paragraph.
pub fn usage_message(error: &clap::Error) -> String {
    let text = error.to_string();
    let paragraph = text.split("\n\n").next().unwrap_or_default();
    paragraph.trim_start_matches("error: ").replace('\n', " ")
}

/// Splits `-name`, `--name` or `--name=value`.
fn split_flag(text: &str) -> Option<(&str, Option<&str>)> {
    let flag = text.strip_prefix("--").or(text.strip_prefix('-'))?;
    // `-v2` is pflag's shorthand for `--v=2`.
    if let Some(level) = text.strip_prefix("-v").filter(|level| level.parse::<u32>().is_ok()) {
        return Some(("v", Some(level)));
    }
    Some(flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value))))
}

fn has_optional_value(arg: &Arg) -> bool {
    arg.get_num_args().is_some_and(|range| range.min_values() == 0)
}

fn is_value_of(arg: &Arg, next: &OsString) -> bool {
    let flag_prefix = if has_optional_value(arg) { "-" } else { "--" };
    !arg.is_require_equals_set() && next.to_str().is_some_and(|next| !next.starts_with(flag_prefix))
}

impl<'a> Flag<'a> {
    pub fn name(&self) -> &'a str {
        self.arg.get_long().unwrap_or_default()
    }

    pub fn has_type<T: 'static>(&self) -> bool {
        self.arg.get_value_parser().type_id() == TypeId::of::<T>()
    }

    /// Whether Go holds the flag in one string. It validates only the last value of such a flag, and clap each of them.
    pub fn is_go_string(&self) -> bool {
        let is_number = self.is_integer() || self.has_type::<f32>() || self.has_type::<f64>();
        let is_typed = is_number || self.has_type::<bool>() || self.has_type::<Duration>() || self.has_type::<IpAddr>();
        !is_typed && !matches!(self.arg.get_action(), ArgAction::Append)
    }

    pub fn is_list(&self) -> bool {
        self.arg.get_value_delimiter().is_some()
    }

    pub fn is_integer(&self) -> bool {
        let unsigned = self.has_type::<u16>() || self.has_type::<u32>() || self.has_type::<u64>();
        unsigned || self.has_type::<usize>() || self.has_type::<i32>() || self.has_type::<i64>()
    }

    /// Runs the flag's own parser on the value. The error is clap's message.
    pub fn validate(&self) -> Result<(), String> {
        let Some(value) = self.normalized_value() else { return Ok(()) };

        // The copy has none of the flag's relations to others, such as `requires`.
        let alone = Arg::new("value")
            .long("value")
            .value_name("VALUE")
            .value_parser(self.arg.get_value_parser().clone())
            .value_delimiter(self.arg.get_value_delimiter())
            .ignore_case(self.arg.is_ignore_case_set());
        let command = Command::new("kuorum").disable_help_flag(true).arg(alone);
        match command.try_get_matches_from(["kuorum", &format!("--value={value}")]) {
            Ok(_) => Ok(()),
            Err(error) => Err(usage_message(&error).replace("'--value <VALUE>'", self.name())),
        }
    }

    /// Returns the value as clap parses it, or `None` if it leaves the flag unset. An invalid value stays as it is, for
    /// clap to report.
    fn normalized_value(&self) -> Option<String> {
        let value = self.value.as_str();
        if self.has_type::<bool>() {
            Some(parse_bool(value).map_or_else(|| value.to_owned(), |value| value.to_string()))
        } else if self.is_integer() {
            // Go reads `010` as octal. It is decimal here, because nobody means a padded port or limit as octal.
            let number = value.parse().ok().or_else(|| parse_integer(value));
            Some(number.map_or_else(|| value.to_owned(), |value| value.to_string()))
        } else if let Some(delimiter) = self.arg.get_value_delimiter() {
            let items: Vec<_> = list_items(value, delimiter).collect();
            (!items.is_empty() || is_selection(self.name())).then(|| items.join(&delimiter.to_string()))
        } else {
            (!value.is_empty() || self.keeps_empty_value()).then(|| value.to_owned())
        }
    }

    /// Go has no optional values, so an empty path, address or choice means "not set". An empty text that replaces a
    /// default is a value, and an empty duration is an error.
    fn keeps_empty_value(&self) -> bool {
        let is_text = self.has_type::<String>() && self.arg.get_possible_values().is_empty();
        (is_text && !self.arg.get_default_values().is_empty()) || self.has_type::<Duration>()
    }
}
