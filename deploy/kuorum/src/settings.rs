//! Configuration precedence: flag, then environment variable (`KUORUM_` plus the flag name in upper case), then the
//! YAML file named by `--config`, then the default.
//!
//! Environment and file settings are converted to flags before the command line is parsed, so that the same code
//! validates every setting.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use anyhow::{Context, Result, bail};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use kuorum_ctl::cli::flags::{COMMAND_LINE_ONLY, CONVERSION_HEADING};
use kuorum_go_syntax::parse_bool;
use kuorum_schema::Value;

/// The environment variables of the process.
pub type Environment = BTreeMap<String, OsString>;

/// The maximum size of a configuration or kubeconfig file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns the command line with the settings from the environment and the configuration file added.
///
/// # Errors
///
/// Fails if the file cannot be read, is not a YAML map, or has a key that is not a flag of the command.
pub fn merge_sources(
    command: Command,
    arguments: Vec<OsString>,
    env: impl Fn(&str) -> Option<OsString>,
) -> Result<Vec<OsString>> {
    let mut command = command.ignore_errors(true);
    // Propagate global flags to the subcommands, so that the leaf command lists every flag that it accepts.
    command.build();
    let Ok(matches) = command.try_get_matches_from_mut(&arguments) else {
        return Ok(arguments);
    };
    let (leaf, matches) = leaf(&command, &matches);

    let mut added = Vec::new();
    let file = settings_file(matches, &env)?;
    let mut known = Vec::new();

    // Skip `--version`: install scripts set KUORUM_VERSION or ETCD_VERSION for other purposes.
    for arg in leaf
        .get_arguments()
        .filter(|arg| !matches!(arg.get_action(), ArgAction::Version))
    {
        let Some(long) = arg.get_long() else { continue };
        if arg.get_id().as_str().starts_with(COMMAND_LINE_ONLY) || arg.get_help_heading() == Some(CONVERSION_HEADING) {
            continue;
        }

        known.push(long);
        if matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine) {
            continue;
        }

        // An empty variable counts as unset, because Compose files pass unset variables as empty.
        if let Some(value) = env(&env_variable(long)).filter(|value| !value.is_empty()) {
            let value = value.to_str().with_context(|| format!("{} is not UTF-8", env_variable(long)))?;
            push_flag(&mut added, arg, long, &Value::from(value))?;
        } else if let Some(value) = file.get(long).filter(|value| !value.is_null()) {
            push_flag(&mut added, arg, long, value)?;
        }
    }

    if let Some(unknown) = file.keys().find(|key| !known.contains(&key.as_str())) {
        bail!("unknown key {unknown:?} in the settings file: not a flag of `kuorum {}`", leaf.get_name());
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

/// Parses a YAML document into JSON, rejecting duplicate keys.
pub fn parse_yaml(text: &[u8]) -> Result<Value> {
    let document = kuorum_schema::yaml::to_json(text)?;
    match document.strict_error() {
        Some(error) => bail!("{error}"),
        None => Ok(document.value),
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

fn settings_file(matches: &ArgMatches, env: &impl Fn(&str) -> Option<OsString>) -> Result<kuorum_schema::Map> {
    let named = matches.try_get_one::<std::path::PathBuf>("config").ok().flatten().cloned();
    let Some(path) = named.or_else(|| env("KUORUM_CONFIG").map(Into::into)) else {
        return Ok(Default::default());
    };
    read_map(&path)
}

/// Reads a file with a YAML or JSON map. An empty file is an empty map.
pub fn read_map(path: &Path) -> Result<kuorum_schema::Map> {
    match parse_yaml(&read_bounded(path)?).with_context(|| format!("{} is not YAML", path.display()))? {
        Value::Object(map) => Ok(map),
        Value::Null => Ok(Default::default()),
        _ => bail!("{} must be a map of settings", path.display()),
    }
}

pub fn read_bounded(path: &Path) -> Result<Vec<u8>> {
    let size = std::fs::metadata(path)
        .with_context(|| format!("read {}", path.display()))?
        .len();
    if size > FILE_BYTES_MAX {
        bail!("{} has {size} bytes, more than {FILE_BYTES_MAX}", path.display());
    }
    std::fs::read(path).with_context(|| format!("read {}", path.display()))
}

/// Appends `--long=value`, once per item for a repeatable flag.
fn push_flag(added: &mut Vec<OsString>, arg: &Arg, long: &str, value: &Value) -> Result<()> {
    match arg.get_action() {
        ArgAction::SetTrue => match value {
            Value::Bool(true) => added.push(format!("--{long}").into()),
            Value::String(text) if parse_bool(text) == Some(true) => added.push(format!("--{long}").into()),
            Value::Bool(false) => {}
            Value::String(text) if parse_bool(text) == Some(false) || text.is_empty() => {}
            other => bail!("{long} must be true or false, not {other}"),
        },
        ArgAction::Append if value.is_array() => {
            for item in value.as_array().into_iter().flatten() {
                added.push(format!("--{long}={}", flag_value(long, item)?).into());
            }
        }
        _ => added.push(format!("--{long}={}", flag_value(long, value)?).into()),
    }
    Ok(())
}

/// Formats a value as a flag argument: lists are comma-separated and maps become `key=value` pairs.
fn flag_value(long: &str, value: &Value) -> Result<String> {
    Ok(match value {
        Value::String(text) => text.to_string(),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        Value::Array(items) => items
            .iter()
            .map(|item| flag_value(long, item))
            .collect::<Result<Vec<_>>>()?
            .join(","),
        Value::Object(map) => map
            .iter()
            .map(|(key, value)| Ok(format!("{key}={}", flag_value(long, value)?)))
            .collect::<Result<Vec<_>>>()?
            .join(","),
        Value::Null => bail!("{long} has no value"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command() -> Command {
        Command::new("kuorum")
            .arg(
                Arg::new("config")
                    .long("config")
                    .global(true)
                    .value_parser(clap::value_parser!(std::path::PathBuf)),
            )
            .subcommand(
                Command::new("serve")
                    .arg(Arg::new("port").long("secure-port").required(true))
                    .arg(Arg::new("gates").long("feature-gates"))
                    .arg(Arg::new("key").long("key").action(ArgAction::Append))
                    .arg(Arg::new("verbose").long("verbose").action(ArgAction::SetTrue)),
            )
    }

    fn merged(line: &str, env: &[(&str, &str)]) -> Result<Vec<String>> {
        let arguments = line.split(' ').map(OsString::from).collect();
        let env = |name: &str| env.iter().find(|(key, _)| *key == name).map(|(_, value)| OsString::from(value));
        Ok(merge_sources(command(), arguments, env)?
            .into_iter()
            .map(|arg| arg.into_string().unwrap())
            .collect())
    }

    #[test]
    fn flag_then_environment_then_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("kuorum.yaml");
        std::fs::write(&file, "secure-port: 1\nverbose: true\nfeature-gates: {A: true}\nkey: [x, z]\n").unwrap();
        let config = ("KUORUM_CONFIG", file.to_str().unwrap());

        let empty = dir.path().join("empty.yaml");
        std::fs::write(&empty, "secure-port:\nverbose: ~\n").unwrap();
        let named = format!("--config={}", empty.display());
        let empty = merged("kuorum serve", &[("KUORUM_CONFIG", empty.to_str().unwrap())]).unwrap();
        assert_eq!(empty, ["kuorum", "serve", &named], "a key without a value is not set");

        let from_file = merged("kuorum serve", &[config]).unwrap();
        for flag in ["--secure-port=1", "--verbose", "--feature-gates=A=true", "--key=x", "--key=z"] {
            assert!(from_file.contains(&flag.to_owned()), "{flag} in {from_file:?}");
        }
        let from_env = merged("kuorum serve", &[config, ("KUORUM_SECURE_PORT", "2")]).unwrap();
        assert!(from_env.contains(&"--secure-port=2".to_owned()), "{from_env:?}");
        assert!(!from_env.contains(&"--secure-port=1".to_owned()), "{from_env:?}");

        let from_flag = merged("kuorum serve --secure-port=3", &[config, ("KUORUM_SECURE_PORT", "2")]).unwrap();
        assert!(!from_flag.iter().any(|arg| arg.ends_with("=2") || arg.ends_with("=1")), "{from_flag:?}");
    }

    #[test]
    fn settings_are_inserted_before_the_separator() {
        let all = merged("kuorum serve -- x", &[("KUORUM_SECURE_PORT", "2")]).unwrap();
        assert_eq!(all, ["kuorum", "serve", "--secure-port=2", "--", "x"]);
    }

    #[test]
    fn errors_in_the_file_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("kuorum.yaml");
        for (text, expected) in [("secure-prt: 1", "secure-prt"), ("[1]", "map"), ("verbose: 7", "verbose")] {
            std::fs::write(&file, text).unwrap();
            let error = merged("kuorum serve", &[("KUORUM_CONFIG", file.to_str().unwrap())]).unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{error:#}");
        }
    }
}
