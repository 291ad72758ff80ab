//! Finds the server in a systemd unit, with its drop-ins and environment files.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::{files, shell};
use crate::check::report::Report;
use crate::check::server::{Server, Word, is_variable_name};
use crate::settings::Environment;

/// Where systemd looks for units and drop-ins, by rising precedence.
const UNIT_DIRECTORIES: [&str; 5] = [
    "/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/usr/local/lib/systemd/system",
    "/run/systemd/system",
    "/etc/systemd/system",
];
const UNCLOSED: &str = "a quotation mark is not closed";

pub fn is_unit(text: &str) -> bool {
    text.lines()
        .map(str::trim)
        .any(|line| line == "[Service]" || line.starts_with("ExecStart="))
}

/// Returns the servers of the unit at `path`, whose `text` may also be the output of `systemctl cat`.
pub fn servers(path: &Path, text: &str, report: &mut Report) -> Result<Vec<Server>> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut unit = Unit {
        name: name.strip_suffix(".service").map(str::to_owned),
        ..Unit::default()
    };
    unit.apply(text);
    for drop_in in drop_ins(path, &name)? {
        unit.apply(&files::read(&drop_in, report)?);
    }

    let variables = unit.variables(report)?;
    let mut servers = Vec::new();
    for command in &unit.exec_start {
        servers.extend(shell::servers_of_command(&unit.words(command, &variables)?, &path.display().to_string()));
    }

    for server in &mut servers {
        server.unread.extend_from_slice(&variables.unread);
        for (name, value) in &variables.values {
            server.inherit(name, value.as_deref());
        }
    }
    Ok(servers)
}

/// How a unit starts kuorum.
pub struct UnitCommand {
    pub arguments: Vec<OsString>,
    pub env: Environment,
}

/// Returns the last command of a unit of this machine, whose `text` includes its drop-ins.
pub fn command(name: &str, text: &str) -> Result<UnitCommand> {
    let mut unit = Unit {
        name: Some(name.trim_end_matches(".service").to_owned()),
        ..Unit::default()
    };
    unit.apply(text);
    let mut variables = unit.variables(&mut Report::default())?;
    // The server would not get the variables of a missing file either.
    variables.unread.clear();

    let words = unit.words(unit.exec_start.last().context("the unit has no ExecStart")?, &variables)?;
    // A wrapper such as `nice` may come first.
    let start = words.iter().position(|word| Path::new(&word.text).ends_with("kuorum"));
    let known = variables
        .values
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?.into())));
    Ok(UnitCommand {
        arguments: words
            .into_iter()
            .skip(start.unwrap_or(0))
            .map(|word| word.text.into())
            .collect(),
        env: known.collect(),
    })
}

/// Returns the drop-ins in the order in which they apply. A unit that is not installed has only those beside it.
fn drop_ins(unit: &Path, name: &str) -> Result<Vec<PathBuf>> {
    let unit = std::path::absolute(unit)?;
    let parent = unit.parent().unwrap_or(&unit);
    let installed = UNIT_DIRECTORIES.map(Path::new);
    let roots = if installed.contains(&parent) {
        installed.to_vec()
    } else {
        vec![parent]
    };

    let mut by_name = BTreeMap::new();
    for directory in roots
        .iter()
        .map(|root| root.join(format!("{name}.d")))
        .filter(|path| path.is_dir())
    {
        for file in files::list(&directory)? {
            if file.extension().is_some_and(|extension| extension == "conf") {
                by_name.insert(file.file_name().unwrap_or_default().to_owned(), file);
            }
        }
    }
    Ok(by_name.into_values().collect())
}

/// The settings that decide a service's command line and environment.
#[derive(Default)]
struct Unit {
    /// Without `.service`, if the file's name tells it.
    name: Option<String>,
    exec_start: Vec<String>,
    environment: Vec<String>,
    environment_files: Vec<String>,
}

impl Unit {
    /// Adds the settings of a unit file or a drop-in. An empty value resets its list.
    fn apply(&mut self, text: &str) {
        for line in without_comments(text).replace("\\\n", " ").lines() {
            let Some((key, value)) = line.split_once('=') else { continue };
            let list = match key.trim() {
                "ExecStart" => &mut self.exec_start,
                "Environment" => &mut self.environment,
                "EnvironmentFile" => &mut self.environment_files,
                _ => continue,
            };
            match value.trim() {
                "" => list.clear(),
                value => list.push(value.to_owned()),
            }
        }
    }

    fn variables(&self, report: &mut Report) -> Result<Variables> {
        let mut variables = Variables::default();
        for line in &self.environment {
            for assignment in shlex::split(line).context(UNCLOSED)? {
                let Some((name, value)) = assignment.split_once('=') else {
                    continue;
                };
                variables.values.insert(name.to_owned(), self.resolve_specifiers(value));
            }
        }

        // An optional file that is missing here may exist on the server's machine.
        for file in self.environment_files.iter().map(|file| file.trim_start_matches('-')) {
            let path = self.resolve_specifiers(file).unwrap_or_else(|| file.to_owned());
            if let Err(error) = files::read(Path::new(&path), report).and_then(|text| variables.add_file(&text)) {
                variables
                    .unread
                    .push(format!("the variables in {path}: {}", error.root_cause()));
            }
        }
        Ok(variables)
    }

    fn words(&self, exec_start: &str, variables: &Variables) -> Result<Vec<Word>> {
        let command = exec_start.trim_start_matches(['-', '+', '!', '@', ':']);
        let prefixes = &exec_start[..exec_start.len() - command.len()];

        let mut words = Vec::new();
        for text in shlex::split(command).context(UNCLOSED)? {
            match self.resolve_specifiers(&text) {
                Some(text) if prefixes.contains(':') => words.push(Word::literal(text)),
                Some(text) => words.extend(variables.expand(&text)),
                None => words.push(Word { text, is_unresolved: true }),
            }
        }

        // After `@`, the second word is the name of the process.
        if prefixes.contains('@') && words.len() > 1 {
            words.remove(1);
        }
        Ok(words)
    }

    /// Replaces the specifiers for the unit's name. Returns `None` if there is another, such as `%H` for the host's.
    fn resolve_specifiers(&self, text: &str) -> Option<String> {
        let name = self.name.as_deref();
        let mut resolved = String::new();
        let mut rest = text;

        while let Some((before, after)) = rest.split_once('%') {
            resolved.push_str(before);
            resolved.push_str(match after.chars().next()? {
                '%' => "%",
                'N' => name?,
                'i' => name?.split('@').nth(1).filter(|instance| !instance.is_empty())?,
                'p' => name?.split('@').next()?,
                _ => return None,
            });
            rest = &after[1..];
        }
        Some(resolved + rest)
    }
}

/// A service's environment.
#[derive(Default)]
struct Variables {
    /// `None` is a value that only systemd knows.
    values: BTreeMap<String, Option<String>>,
    /// The environment files that could not be read, each with the reason.
    unread: Vec<String>,
}

impl Variables {
    fn add_file(&mut self, text: &str) -> Result<()> {
        let text = without_comments(text).replace("\\\n", "");
        let mut lines = text.lines();
        while let Some(line) = lines.next() {
            let Some((name, value)) = line.split_once('=') else { continue };
            let value = unquote(value.trim(), &mut lines).context(UNCLOSED)?;
            self.values.insert(name.trim().to_owned(), Some(value));
        }
        Ok(())
    }

    /// An unset variable is empty, but a file that was not read may set any.
    fn get(&self, name: &str) -> Option<String> {
        if !self.unread.is_empty() || !is_variable_name(name) {
            return None;
        }
        self.values.get(name).cloned().unwrap_or_else(|| Some(String::new()))
    }

    /// `$NAME` as a word of its own becomes any number of words, and `${NAME}` a part of one.
    fn expand(&self, text: &str) -> Vec<Word> {
        let Some(name) = text.strip_prefix('$').filter(|name| is_variable_name(name)) else {
            return vec![Word::expand(text, "${", '}', |name| self.get(name))];
        };
        match self.get(name).and_then(|value| shlex::split(&value)) {
            Some(words) => words.into_iter().map(Word::literal).collect(),
            None => vec![Word { text: text.to_owned(), is_unresolved: true }],
        }
    }
}

/// Returns a value of an environment file. In quotes, it may continue on the following lines.
fn unquote(start: &str, following: &mut std::str::Lines<'_>) -> Option<String> {
    let mut value = start.to_owned();
    if !start.starts_with(['"', '\'']) {
        return Some(value);
    }

    loop {
        if let Some(parts) = shlex::split(&value) {
            return Some(parts.concat());
        }
        value.push('\n');
        value.push_str(following.next()?);
    }
}

/// Drops comment lines, which may also stand between continued lines.
fn without_comments(text: &str) -> String {
    text.split_inclusive('\n')
        .filter(|line| !line.trim_start().starts_with(['#', ';']))
        .collect()
}
