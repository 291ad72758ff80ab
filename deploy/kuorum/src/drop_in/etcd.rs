//! Converts etcd's other sources of settings into flags: `ETCD_…` variables, and the file named by `--config-file`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Arg, Command};
use kuorum_schema::{Map, Value, yaml};

use crate::command_line::{Flag, find};
use crate::documents::read_bounded;
use crate::settings::Environment;

pub const CONFIG_FILE: &str = "config-file";
/// Stands for `--config`, like the variables of the server's own flags.
pub const SETTINGS_VARIABLE: &str = "ETCD_CONFIG";

/// Returns whether a flag limits who may connect, or how.
pub fn is_restriction(name: &str) -> bool {
    let of_a_listener = ["-allowed-cn", "-allowed-hostname", "-crl-file", "trusted-ca-file"];
    ["tls-min-version", "tls-max-version", "cipher-suites", "require-certificate-roles", "host-whitelist"]
        .contains(&name)
        || of_a_listener.iter().any(|suffix| name.ends_with(suffix))
}

/// Returns the definition of `--config-file`, which is read before clap parses the other flags.
pub fn config_file_argument() -> Arg {
    let help = "Configuration file in etcd's format. As in etcd, all other flags and ETCD_* variables are then ignored";
    Arg::new(CONFIG_FILE)
        .long(CONFIG_FILE)
        .value_name("FILE")
        .help(help)
        .help_heading("Member")
}

/// Returns the flags that `ETCD_…` variables set. A warning names the other variables, but not their values, which
/// may be passwords.
pub fn variables<'a>(server: &'a Command, env: &Environment, warnings: &mut Vec<String>) -> Result<Vec<Flag<'a>>> {
    let mut flags = Vec::new();
    let mut unknown = Vec::new();
    for (variable, value) in env.iter().filter(|(_, value)| !value.is_empty()) {
        let Some(name) = variable.strip_prefix("ETCD_") else { continue };
        if let Some(arg) = find(server, &name.to_ascii_lowercase()) {
            let value = value.to_str().with_context(|| format!("{variable} is not UTF-8"))?;
            flags.push(Flag { arg, value: value.to_owned() });
        } else if variable != SETTINGS_VARIABLE && !describes_a_service(variable) {
            unknown.push(variable.as_str());
        }
    }

    if !unknown.is_empty() {
        warnings.push(format!("unrecognized environment variables: {}", unknown.join(", ")));
    }
    Ok(flags)
}

/// Returns whether the kubelet sets such a variable for a Service whose name begins with `etcd`.
fn describes_a_service(variable: &str) -> bool {
    variable.ends_with("_SERVICE_HOST") || variable.split('_').any(|word| word == "PORT")
}

/// Returns the flags that a configuration file sets. etcd ignores unknown keys, so they only get a warning.
///
/// # Errors
///
/// Fails if the file cannot be read, is not a YAML or JSON map, or has a map in place of a value.
pub fn config_file<'a>(server: &'a Command, path: &Path, warnings: &mut Vec<String>) -> Result<Vec<Flag<'a>>> {
    let mut flags = Vec::new();
    for (section, key, value) in entries(read_first_document(path, warnings)?) {
        let full_key = if section.is_empty() {
            key.clone()
        } else {
            format!("{section}.{key}")
        };
        let Some(arg) = flag_name(&section, &key).and_then(|name| find(server, &name)) else {
            warnings.push(format!("unrecognized key {full_key} in {}", path.display()));
            continue;
        };

        let text = text(&value).with_context(|| format!("{full_key} in {}", path.display()))?;
        let mut flag = Flag { arg, value: text };
        // Go decodes a duration from a number of nanoseconds.
        if value.is_number() && flag.has_type::<Duration>() {
            flag.value.push_str("ns");
        }
        flags.extend((!flag.value.is_empty()).then_some(flag));
    }
    Ok(flags)
}

/// Reads a file as etcd does, and warns if it goes on after its first YAML document.
fn read_first_document(path: &Path, warnings: &mut Vec<String>) -> Result<Map> {
    let name = path.display();
    let text = read_bounded(path)?;
    let first = yaml::to_json(&text).with_context(|| format!("{name} is not YAML"))?;
    if let Some(error) = first.strict_error() {
        bail!("{name} is not YAML: {error}");
    }

    for further in yaml::documents(&text) {
        let start = match further {
            Ok(document) if document.line == first.line => continue,
            Ok(document) => format!("line {}", document.line),
            Err(error) => error.to_string(),
        };
        warnings.push(format!("as in etcd, the settings after the first YAML document of {name} are ignored: {start}"));
    }

    match first.value {
        Value::Object(map) => Ok(map),
        Value::Null => Ok(Map::new()),
        _ => bail!("{name} must be a map of settings"),
    }
}

const SECTIONS: [&str; 4] =
    ["client-transport-security", "peer-transport-security", "socket-options", "discovery-config"];

/// Returns the section, key and value of each setting. Go matches keys without regard to case.
fn entries(file: Map) -> Vec<(String, String, Value)> {
    let mut entries = Vec::new();
    for (key, value) in file {
        match (key.to_ascii_lowercase(), value) {
            (section, Value::Object(map)) if SECTIONS.contains(&section.as_str()) => {
                entries.extend(
                    map.into_iter()
                        .map(|(key, value)| (section.clone(), key.to_ascii_lowercase(), value)),
                );
            }
            (key, value) => entries.push((String::new(), key, value)),
        }
    }

    entries.retain(|(_, _, value)| !value.is_null());
    entries
}

/// Returns the name of the flag that a key corresponds to.
fn flag_name(section: &str, key: &str) -> Option<String> {
    Some(match (section, key) {
        (_, CONFIG_FILE) => return None,
        ("", "experimental-snapshot-catch-up-entries") => "snapshot-catchup-entries".to_owned(),
        ("client-transport-security", "allowed-cn" | "allowed-hostname") => format!("client-cert-{key}"),
        ("client-transport-security", "crl-file") => format!("client-{key}"),
        ("peer-transport-security", "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
        ("peer-transport-security", _) => format!("peer-{key}"),
        ("socket-options", _) => format!("socket-{key}"),
        ("discovery-config", _) => format!("discovery-{key}"),
        _ => key.to_owned(),
    })
}

fn text(value: &Value) -> Result<String> {
    Ok(match value {
        Value::Null => String::new(),
        Value::String(text) => text.to_string(),
        // Templates print large numbers as 8e+09, and this prints them without an exponent.
        Value::Number(number) if number.is_f64() => number.as_f64().unwrap_or_default().to_string(),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        Value::Array(items) => items.iter().map(text).collect::<Result<Vec<_>>>()?.join(","),
        Value::Object(_) => bail!("expected a value or a list, not a map"),
    })
}
