//! Drop-in mode: kuorum invoked as `kube-apiserver` or `etcd` by tools written for those programs.

mod adjust;
pub mod assets;
mod compaction;
pub mod etcd;
mod lists;
pub mod tables;
#[cfg(test)]
mod tests;
pub mod unsupported;

use std::ffi::{OsStr, OsString};
use std::path::Path;

use anyhow::{Result, bail};
use clap::Command;
use kuorum_cache::kubernetes_version;
use kuorum_discovery::git_version;
use kuorum_schema::features::Release;

use crate::command_line::{self, CommandLine, Flag};
use crate::settings::{self, Environment, Variable};

/// The variable of `--emulated-version`.
const RELEASE_VARIABLE: &str = "KUORUM_EMULATED_VERSION";
/// A list in kuorum, and a string in kube-apiserver.
const SERVICE_RANGE: &str = "service-cluster-ip-range";

/// A program that kuorum can stand in for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    KubeApiserver,
    Etcd,
}

impl Program {
    pub const ALL: [Program; 2] = [Program::KubeApiserver, Program::Etcd];

    /// Returns the program that `argv[0]` names, if any.
    pub fn from_argv0(path: &OsStr) -> Option<Self> {
        let name = Path::new(path).file_name()?;
        Self::ALL.into_iter().find(|program| name == program.name())
    }

    pub fn name(self) -> &'static str {
        match self {
            Program::KubeApiserver => "kube-apiserver",
            Program::Etcd => "etcd",
        }
    }

    pub fn subcommand(self) -> &'static str {
        match self {
            Program::KubeApiserver => "apiserver",
            Program::Etcd => "storage",
        }
    }

    /// Applies the program's defaults to `command`, and its `--version` output, which tools use to choose their flags.
    pub fn adapt(self, command: Command, env: &Environment) -> Command {
        let release = env
            .get(RELEASE_VARIABLE)
            .and_then(|text| kubernetes_version::parse_flag(text.to_str()?).ok());
        command.mut_subcommand(self.subcommand(), |server| match self {
            Program::KubeApiserver => server
                .display_name("Kubernetes")
                .version(&*git_version(release.unwrap_or(Release::LATEST)).leak()),
            Program::Etcd => server
                .display_name("etcd Version:")
                .version(kuorum_storage::ETCD_VERSION)
                .mut_arg("require_certificate_roles", |arg| arg.default_value("false")),
        })
    }
}

/// Returns a server's command line for clap, with the settings of all other sources added. `prefix` is the part up to
/// the server's subcommand, and `flags` is the rest.
///
/// # Errors
///
/// Fails if a list is malformed, or if a configuration file or a variable cannot be read.
pub fn server_arguments(
    command: &Command,
    server: &Command,
    program: Option<Program>,
    (prefix, flags): (&[OsString], &[OsString]),
    env: &Environment,
    warnings: &mut Vec<String>,
) -> Result<Vec<OsString>> {
    let mut line = CommandLine::parse(server, flags);
    drop_overridden_values(&mut line, program);
    lists::check(&line)?;

    let mut variables = Vec::new();
    let is_etcd = program == Some(Program::Etcd);
    if is_etcd {
        variables = etcd::variables(server, env, warnings)?;
    }

    let file = env
        .get(&settings::env_variable(etcd::CONFIG_FILE))
        .map(|path| path.to_string_lossy().into_owned());
    variables.extend(
        command_line::find(server, etcd::CONFIG_FILE)
            .zip(file)
            .map(|(arg, value)| Flag { arg, value }),
    );
    apply_config_file(server, &mut line, &mut variables, warnings)?;

    let variable = |name: &str| {
        if let Some(own) = Variable::find(env, name) {
            return Some(own);
        }
        if is_etcd && name == "KUORUM_CONFIG" {
            return Variable::find(env, etcd::SETTINGS_VARIABLE);
        }
        let of_etcd = variables.iter().find(|flag| settings::env_variable(flag.name()) == name)?;
        (!of_etcd.value.is_empty()).then(|| Variable {
            name: name.replacen("KUORUM_", "ETCD_", 1),
            value: of_etcd.value.clone().into(),
        })
    };

    let arguments = [prefix, &line.into_arguments()].concat();
    let merged = settings::merge_sources(command.clone(), arguments, variable, warnings)?;
    // The added settings may use Go's spellings too.
    let mut line = CommandLine::parse(server, &merged[prefix.len()..]);
    compaction::pass_to_member(server, &mut line);
    if program.is_some() {
        adjust::apply(server, &mut line, warnings);
    }
    Ok([prefix, &line.into_arguments()].concat())
}

/// Applies the program's rules for repeated flags. Under kuorum's own name, a Service range of each IP family adds up
/// to dual stack.
fn drop_overridden_values(line: &mut CommandLine<'_>, program: Option<Program>) {
    let ranges_add_up = program.is_none() && !repeats_an_ip_family(line);
    line.keep_last_values(|flag| match flag.name() {
        SERVICE_RANGE => !ranges_add_up,
        _ => program == Some(Program::Etcd) || flag.is_go_string(),
    });
}

fn repeats_an_ip_family(line: &CommandLine<'_>) -> bool {
    let flags = line.flags.iter().filter(|flag| flag.name() == SERVICE_RANGE);
    let ranges = flags
        .flat_map(|flag| flag.value.split(','))
        .filter(|range| !range.trim().is_empty());
    let (ipv6, ipv4): (Vec<&str>, Vec<&str>) = ranges.partition(|range| range.contains(':'));
    ipv4.len() > 1 || ipv6.len() > 1
}

/// Replaces the flags and etcd's variables with the content of `--config-file`, if they name one.
fn apply_config_file<'a>(
    server: &'a Command,
    line: &mut CommandLine<'a>,
    variables: &mut Vec<Flag<'a>>,
    warnings: &mut Vec<String>,
) -> Result<()> {
    let given = variables.iter().chain(&line.flags).filter(|flag| !flag.value.is_empty());
    let (files, others): (Vec<_>, Vec<_>) = given.partition(|flag| flag.name() == etcd::CONFIG_FILE);
    let Some(file) = files.last() else { return Ok(()) };
    let flags = etcd::config_file(server, Path::new(&file.value), warnings)?;
    let is_lost = |name: &&str| etcd::is_restriction(name) && !flags.iter().any(|flag| flag.name() == *name);
    if let Some(name) = others.iter().map(|flag| flag.name()).find(is_lost) {
        bail!("--config-file replaces all flags and variables, so {name} would not be enforced: set it in the file");
    }

    if !others.is_empty() {
        let names: Vec<_> = others.iter().map(|flag| flag.name()).collect();
        warnings.push(format!("--config-file is set, so these flags and variables are ignored: {}", names.join(", ")));
    }
    line.flags = flags;
    variables.clear();
    Ok(())
}
