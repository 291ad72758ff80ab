//! Configuration precedence: flag, then environment variable (`KUORUM_` plus the flag name in upper case), then the
//! YAML file named by `--config`, then the default. [`Scope`] says which flags have a variable or a key.
//!
//! Environment and file settings are converted to flags before the command line is parsed, so that the same code
//! validates every setting.

mod file;
mod scope;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use kuorum_go_syntax::parse_bool;

use self::file::SettingsFile;
use self::scope::{Scope, setting_name};
use crate::command_line::{Flag, find};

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
/// the file that is overridden gets a warning, and so does a variable that is ignored, without the values, which may be
/// secret.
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
    let (path, leaf, matches) = leaf(&command, &matches);
    let scope = Scope(&path);

    let variable = |long: &str| env(&env_variable(long));
    let named_file = matches.try_get_one::<PathBuf>(CONFIG).ok().flatten().cloned();
    let file = match (named_file, variable(CONFIG)) {
        (Some(file), _) => SettingsFile::read(file, leaf, &|arg| scope.has_key(arg))?,
        (None, Some(variable)) => SettingsFile::read(variable.value.into(), leaf, &|arg| scope.has_variable(arg))?,
        (None, None) => SettingsFile::default(),
    };

    let mut added = Vec::new();
    for arg in leaf.get_arguments() {
        let Some(long) = setting_name(arg) else { continue };
        if matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine) {
            warnings.extend(file.overridden(arg, &format!("the flag --{long}")));
            continue;
        }

        match variable(long) {
            Some(variable) if scope.has_variable(arg) => {
                warnings.extend(file.overridden(arg, &format!("the variable {}", variable.name)));
                added.extend(argument(arg, variable.text_for(arg)?)?);
                continue;
            }
            Some(Variable { name, .. }) if !is_flag_of_a_server(&command, long) => {
                warnings.push(format!("{name} is ignored: give this command --{long} instead"));
            }
            _ => {}
        }
        added.extend(file.arguments(arg)?);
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

/// Commands run in the containers of servers, where such a variable is not meant for them.
fn is_flag_of_a_server(root: &Command, long: &str) -> bool {
    ["apiserver", "storage"]
        .iter()
        .filter_map(|server| root.find_subcommand(server))
        .any(|server| find(server, long).is_some())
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

/// Returns the innermost subcommand, after its path, such as `ctl snapshot save`.
fn leaf<'a>(mut command: &'a Command, mut matches: &'a ArgMatches) -> (String, &'a Command, &'a ArgMatches) {
    let mut path = Vec::new();
    while let Some((name, inner)) = matches.subcommand() {
        let Some(found) = command.find_subcommand(name) else { break };
        path.push(name);
        command = found;
        matches = inner;
    }
    (path.join(" "), command, matches)
}
