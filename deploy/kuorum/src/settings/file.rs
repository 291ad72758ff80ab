//! Reads the file of `--config`. Each part of it takes effect as it is written, or is an error that names its line.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Arg, ArgAction, Command};
use kuorum_schema::Value;
use kuorum_schema::yaml::source::{self, Content, Entry, Node, SourceError};

use super::argument;
use crate::command_line::{Flag, find, is_selection};
use crate::documents::read_bounded;

/// The flags whose values are pairs of a name and a boolean.
const MAPS_OF_BOOLEANS: [&str; 2] = ["feature-gates", "runtime-config"];

#[derive(Default)]
pub struct SettingsFile {
    path: PathBuf,
    /// Each key is the name of a flag, and not an alias.
    settings: Vec<Entry>,
}

impl SettingsFile {
    /// Reads a file whose keys are those flags of `command` that `is_setting` accepts.
    pub fn read(path: PathBuf, command: &Command, is_setting: &dyn Fn(&Arg) -> bool) -> Result<Self> {
        let settings = parse(&read_bounded(&path)?, command, is_setting).with_context(|| path.display().to_string())?;
        Ok(Self { path, settings })
    }

    /// Returns the arguments with which the file sets a flag.
    pub fn arguments(&self, arg: &Arg) -> Result<Vec<OsString>> {
        let Some(setting) = self.setting(arg) else { return Ok(Vec::new()) };
        arguments(arg, &setting.value).with_context(|| self.path.display().to_string())
    }

    /// Returns a warning if the file sets a flag that `source` sets too.
    pub fn overridden(&self, arg: &Arg, source: &str) -> Option<String> {
        let Entry { key, line, .. } = self.setting(arg)?;
        Some(format!("{key} in line {line} of {} is ignored, because {source} overrides it", self.path.display()))
    }

    /// A key without a value sets nothing.
    fn setting(&self, arg: &Arg) -> Option<&Entry> {
        let entry = self.settings.iter().find(|entry| arg.get_long() == Some(entry.key.as_str()))?;
        (!matches!(entry.value.content, Content::Null)).then_some(entry)
    }
}

fn parse(yaml: &[u8], command: &Command, is_setting: &dyn Fn(&Arg) -> bool) -> Result<Vec<Entry>, SourceError> {
    let entries = match source::read(yaml)? {
        None => Vec::new(),
        Some(Node { content: Content::Map(entries), .. }) => entries,
        Some(other) => return Err(SourceError::at(other.line, "expected a map of settings, such as `key: value`")),
    };

    let mut settings: Vec<Entry> = Vec::new();
    for entry in entries {
        let name = flag_name(command, &entry, is_setting)?;
        if let Some(first) = settings.iter().find(|other| other.key == name) {
            let problem = format!("{:?} is {name:?}, which is already set in line {}", entry.key, first.line);
            return Err(SourceError::at(entry.line, problem));
        }
        settings.push(Entry { key: name.to_owned(), ..entry });
    }
    Ok(settings)
}

fn flag_name<'a>(
    command: &'a Command,
    Entry { key, line, .. }: &Entry,
    is_setting: &dyn Fn(&Arg) -> bool,
) -> Result<&'a str, SourceError> {
    let problem = match find(command, key) {
        Some(arg) if is_setting(arg) => return Ok(arg.get_long().unwrap_or_default()),
        Some(_) => format!("--{key} can be given only on the command line"),
        None => format!("unknown key {key:?} in the settings file: not a flag of `kuorum {}`", command.get_name()),
    };
    Err(SourceError::at(*line, problem))
}

fn arguments(arg: &Arg, node: &Node) -> Result<Vec<OsString>, SourceError> {
    let mut arguments = Vec::new();
    for Written { line, text } in values(arg, node)? {
        let flag = Flag { arg, value: text };
        flag.validate().map_err(|problem| SourceError::at(line, problem))?;
        arguments.extend(argument(arg, &flag.value).map_err(|error| SourceError::at(line, error.to_string()))?);
    }
    Ok(arguments)
}

/// A value for a flag, and its line.
struct Written {
    line: usize,
    text: String,
}

/// Returns a value for each occurrence of the flag that `node` stands for.
fn values(arg: &Arg, node: &Node) -> Result<Vec<Written>, SourceError> {
    let name = arg.get_long().unwrap_or_default();
    let is_repeatable = matches!(arg.get_action(), ArgAction::Append);

    match &node.content {
        Content::List(items) if items.is_empty() && is_selection(name) => {
            Ok(vec![Written { line: node.line, text: String::new() }])
        }
        Content::List(_) | Content::Map(_) if is_repeatable => parts(arg, node),
        _ => Ok(vec![Written { line: node.line, text: joined(arg, node)? }]),
    }
}

/// Returns a scalar, the items of a list, or the entries of a map as `key=value`.
fn parts(arg: &Arg, node: &Node) -> Result<Vec<Written>, SourceError> {
    let name = arg.get_long().unwrap_or_default();
    let mut parts = Vec::new();
    match &node.content {
        Content::Null => return Err(SourceError::at(node.line, format!("a part of {name} has no value"))),
        Content::Scalar { text, value } => parts.push(Written { line: node.line, text: spelling(arg, text, value) }),
        Content::List(items) => {
            for item in items {
                parts.push(Written { line: item.line, text: joined(arg, item)? });
            }
        }
        Content::Map(entries) => {
            for Entry { key, line, value } in entries {
                parts.push(Written { line: *line, text: format!("{key}={}", joined(arg, value)?) });
            }
        }
    }
    Ok(parts)
}

/// Returns the parts of a node, separated by commas.
fn joined(arg: &Arg, node: &Node) -> Result<String, SourceError> {
    let parts: Vec<String> = parts(arg, node)?.into_iter().map(|part| part.text).collect();

    // A path may contain `,` and `=`, so the flag itself would accept the joined text.
    let flag = Flag { arg, value: String::new() };
    let is_several = parts.len() > 1 || matches!(node.content, Content::Map(_));
    if is_several && flag.has_type::<PathBuf>() && !flag.is_list() {
        return Err(SourceError::at(node.line, format!("{} takes one path", flag.name())));
    }
    Ok(parts.join(","))
}

/// Returns a scalar for a flag. YAML's booleans and numbers, such as `yes` and `8e+09`, count only where the flag has
/// that type. Elsewhere the text counts, so that the name `no` does not become `false`, nor the version `1.30` 1.3.
fn spelling(arg: &Arg, text: &str, value: &Value) -> String {
    // A block scalar ends with a line break.
    let flag = Flag { arg, value: text.trim_end_matches('\n').to_owned() };

    let is_boolean = value.is_boolean() && (flag.has_type::<bool>() || MAPS_OF_BOOLEANS.contains(&flag.name()));
    let is_number = value.is_number() && !may_separate_thousands(text);
    // As in a flag, `010` is decimal.
    let is_integer = is_number && flag.is_integer() && text.parse::<i128>().is_err();
    let is_other_number = is_number && flag.validate().is_err();
    if is_boolean || is_integer || is_other_number {
        return value.to_string();
    }
    flag.value
}

/// In many countries `1.000` is a thousand, whereas YAML reads 1.
fn may_separate_thousands(text: &str) -> bool {
    text.split_once('.')
        .is_some_and(|(_, digits)| digits.len() == 3 && digits.bytes().all(|byte| byte.is_ascii_digit()))
}
