//! Configuration precedence: flag, then environment variable (`KUORUM_` plus the flag name in upper case), then the
//! YAML file named by `--config`, then the default.
//!
//! Environment and file settings are converted to flags before the command line is parsed, so that the same code
//! validates every setting.

mod file;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use kuorum_ctl::cli::flags::{COMMAND_LINE_ONLY, CONVERSION_HEADING};
use kuorum_go_syntax::parse_bool;

use self::file::SettingsFile;
use crate::command_line::Flag;

/// The environment variables of the process.
pub type Environment = BTreeMap<String, OsString>;

/// The flag that names the file.
const CONFIG: &str = "config";

/// An environment variable that sets a flag.
pub struct Variable {
    pub name: String,
    pub value: OsString,
}

impl Variable {
    /// A blank variable counts as unset, because Compose files pass unset variables as empty.
    pub fn find(env: &Environment, name: &str) -> Option<Self> {
        let value = env
            .get(name)
            .filter(|value| !value.as_encoded_bytes().trim_ascii().is_empty())?;
        Some(Self { name: name.to_owned(), value: value.clone() })
    }

    /// Returns the value for a flag. Text and paths would take the end of a Windows line for a part of themselves.
    fn text_for(&self, arg: &Arg) -> Result<&str> {
        let name = &self.name;
        let text = self.value.to_str().with_context(|| format!("{name} is not UTF-8"))?;

        let flag = Flag { arg, value: String::new() };
        let is_verbatim = (flag.has_type::<String>() || flag.has_type::<PathBuf>()) && !flag.is_list();
        if is_verbatim && text.ends_with('\r') {
            bail!("{name} is {text:?}, which ends with a carriage return: save its file with Unix line endings");
        }
        Ok(text)
    }
}

/// Returns the command line with the settings from the environment and the configuration file added. Each setting of
/// the file that is overridden gets a warning, without the values, which may be secret.
///
/// # Errors
///
/// Fails if the file cannot be read, or if a part of it cannot take effect as it is written.
pub fn merge_sources(
    command: Command,
    arguments: Vec<OsString>,
    env: impl Fn(&str) -> Option<Variable>,
    warnings: &mut Vec<String>,
) -> Result<Vec<OsString>> {
    let mut command = command.ignore_errors(true);
    // Propagate global flags to the subcommands, so that the leaf command lists every flag that it accepts.
    command.build();
    let Ok(matches) = command.try_get_matches_from_mut(&arguments) else {
        return Ok(arguments);
    };
    let (leaf, matches) = leaf(&command, &matches);

    let variable = |long: &str| env(&env_variable(long));
    let named_file = matches.try_get_one::<PathBuf>(CONFIG).ok().flatten().cloned();
    let file = match named_file.or_else(|| variable(CONFIG).map(|variable| PathBuf::from(variable.value))) {
        Some(path) => SettingsFile::read(path, leaf)?,
        None => SettingsFile::default(),
    };

    let mut added = Vec::new();
    for arg in leaf.get_arguments().filter(|arg| is_setting(arg)) {
        let Some(long) = arg.get_long() else { continue };
        if matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine) {
            warnings.extend(file.overridden(arg, &format!("the flag --{long}")));
        } else if let Some(variable) = variable(long) {
            warnings.extend(file.overridden(arg, &format!("the variable {}", variable.name)));
            added.extend(argument(arg, variable.text_for(arg)?)?);
        } else {
            added.extend(file.arguments(arg)?);
        }
    }

    // Insert before `--`, after which a flag would be parsed as a positional value.
    let end = arguments
        .iter()
        .position(|argument| argument == "--")
        .unwrap_or(arguments.len());
    let mut all = arguments;
    all.splice(end..end, added);
    Ok(all)
}

/// Whether the environment and the file can set a flag.
fn is_setting(arg: &Arg) -> bool {
    // Install scripts set KUORUM_VERSION or ETCD_VERSION for other purposes.
    let is_request = matches!(arg.get_action(), ArgAction::Version | ArgAction::Help);
    let is_marked =
        arg.get_id().as_str().starts_with(COMMAND_LINE_ONLY) || arg.get_help_heading() == Some(CONVERSION_HEADING);
    !is_request && !is_marked && arg.get_id() != CONFIG
}

/// Returns the argument that gives a flag this value, or `None` for a switch that is off.
fn argument(arg: &Arg, value: &str) -> Result<Option<OsString>> {
    let long = arg.get_long().unwrap_or_default();
    if arg.get_action().takes_values() {
        return Ok(Some(format!("--{long}={value}").into()));
    }

    match parse_bool(value) {
        Some(true) => Ok(Some(format!("--{long}").into())),
        Some(false) => Ok(None),
        None if value.is_empty() => Ok(None),
        None => bail!("{long} must be true or false, not {value:?}"),
    }
}

/// Returns a flag's environment variable, such as `KUORUM_DATA_DIR` for `--data-dir`.
pub fn env_variable(long: &str) -> String {
    format!("KUORUM_{}", long.replace('-', "_").to_ascii_uppercase())
}

fn leaf<'a>(mut command: &'a Command, mut matches: &'a ArgMatches) -> (&'a Command, &'a ArgMatches) {
    while let Some((name, inner)) = matches.subcommand() {
        let Some(found) = command.find_subcommand(name) else { break };
        command = found;
        matches = inner;
    }
    (command, matches)
}
