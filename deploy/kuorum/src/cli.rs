//! The command line: the subcommands, their parsing and the runtime that each one uses.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::Result;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use kuorum_apiserver_options::observability::Process;
use kuorum_schema::features::Release;
use kuorum_storage::engine;

use crate::command_line::usage_message;
use crate::drop_in::{self, Program, assets, tables, unsupported};
use crate::runtime::{self, serve};
use crate::settings::{Environment, Variable};
use crate::{
    check, completion, dev, encryption, kubeconfig, manual, pki, preset, probe, servers, settings, standalone,
    unit_files,
};

/// A Kubernetes API server: stateless front-ends and a Raft store in one binary
///
/// Flags can also be set in the YAML file given with --config. The servers and `ctl backup run` read them from the
/// environment too (KUORUM_SECURE_PORT for --secure-port), and other commands read those that say where the cluster is.
/// Flags take precedence over the environment, and the environment over the file.
#[derive(Debug, Parser)]
#[command(name = "kuorum", version, propagate_version = false, max_term_width = 100)]
struct Cli {
    /// YAML settings file whose keys are flag names
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

/// A subcommand with its settings.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run an API server and a single-member store in one process, with generated certificates
    Dev(Box<dev::DevArgs>),
    /// Run a front-end and a store member in one process, for production
    Standalone(Box<standalone::StandaloneArgs>),
    /// Run a front-end: the stateless API server of a cluster
    Apiserver(Box<servers::ApiserverArgs>),
    /// Run a member of the Raft store
    Storage(Box<servers::StorageArgs>),
    /// Inspect and maintain the store: members, leadership, alarms and snapshots
    Ctl(Box<kuorum_ctl::CtlArgs>),
    /// Report what would not work, or would differ, if a cluster on etcd ran on kuorum
    Check(check::CheckArgs),
    /// Create, list, rotate and revoke certificates
    Pki(pki::PkiArgs),
    /// Create, adopt and rotate the keys that encrypt Secrets at rest
    Encryption(encryption::EncryptionArgs),
    /// Write a kubeconfig file, or merge into an existing one
    Kubeconfig(kubeconfig::KubeconfigArgs),
    /// Create a directory for KUBEBUILDER_ASSETS with kube-apiserver and etcd linked to this binary, and print its path
    Assets(assets::AssetsArgs),
    /// Check a health endpoint, for containers without curl
    Probe(probe::ProbeArgs),
    /// List the files that a systemd unit of kuorum would read, each after the word secret or public
    ///
    /// Give it the output of `systemctl cat UNIT` on standard input. It lists only files that exist and have an
    /// absolute path. The package uses it to give each unit its keys.
    UnitFiles(unit_files::UnitFilesArgs),
    /// Print the version
    Version(VersionArgs),
    /// Print a shell completion script
    Completion(completion::CompletionArgs),
    /// Generate man pages
    Man(manual::ManArgs),
}

/// Arguments of `kuorum version`.
#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Print the version as a JSON object
    #[arg(long)]
    json: bool,
}

/// A failure to parse the command line.
pub enum ParseError {
    /// Invalid flags or a help request, which clap prints.
    Usage(clap::Error),
    /// An invalid environment variable or configuration file.
    Settings(anyhow::Error),
}

/// A parsed command line.
pub struct Invocation {
    pub command: Command,
    /// Warnings about the command line, which a server logs at startup.
    pub warnings: Vec<String>,
}

/// The server subcommands, each with the kube-apiserver or etcd flags that it also accepts.
const SERVERS: [(&str, &[unsupported::FlagGroup]); 4] = [
    ("dev", tables::KUBE_APISERVER),
    ("standalone", tables::KUBE_APISERVER),
    ("apiserver", tables::KUBE_APISERVER),
    ("storage", tables::ETCD),
];

/// Parses the command line, adding settings from the environment and the configuration file.
pub fn parse(mut arguments: Vec<OsString>, env: &Environment) -> Result<Invocation, ParseError> {
    let mut command = command_with_ignored_flags();
    let program = arguments.first().and_then(|path| Program::from_argv0(path));
    if let Some(program) = program {
        command = program.adapt(command, env);
        arguments.splice(..1, ["kuorum", program.subcommand()].map(OsString::from));
    }

    let mut warnings = Vec::new();
    let merged = match find_server(&command, &arguments) {
        Some((server, position)) => {
            drop_in::server_arguments(&command, server, program, arguments.split_at(position + 1), env, &mut warnings)
        }
        None => settings::merge_sources(command.clone(), arguments, |name| Variable::find(env, name), &mut warnings),
    };

    let matches = command
        .try_get_matches_from_mut(merged.map_err(ParseError::Settings)?)
        .map_err(ParseError::Usage)?;
    for (name, table) in SERVERS {
        if let Some(server) = matches.subcommand_matches(name) {
            warnings.extend(unsupported::warnings(table, server).map_err(ParseError::Settings)?);
        }
    }

    let flags = flag_values(&command, &matches).unwrap_or_default();
    let given_flags = given_flags(&command, &matches).unwrap_or_default();
    let process = Process {
        flags,
        given_flags,
        heap_bytes: Some(crate::heap::heap_bytes),
        purge_above: Some(crate::heap::purge_above),
        ..Process::default()
    };

    let with_member = |process| Process {
        limit_member: Some(engine::share_memory_limit),
        // RocksDB's buffers fill and empty all the time. Counted as full, they do not move the room for data.
        heap_bytes: Some(|| crate::heap::heap_bytes() + engine::spare_buffer_bytes()),
        ..process
    };
    let mut command = Cli::from_arg_matches(&matches).map_err(ParseError::Usage)?.command;
    match &mut command {
        Command::Dev(args) => args.config.observability.process = with_member(process),
        Command::Standalone(args) => args.front_end.observability.process = with_member(process),
        Command::Apiserver(args) => {
            args.config.observability.process = process;
            preset::add_plugins(args.preset, &mut args.config);
        }
        _ => {}
    }
    Ok(Invocation { command, warnings })
}

/// Parses a command line of `kube-apiserver` or `etcd` for `kuorum check`.
pub fn parse_server(arguments: Vec<OsString>, env: &Environment) -> Result<check::Parsed, check::Refusal> {
    let Invocation { command, warnings } = parse(arguments, env).map_err(refusal)?;
    let settings = match command {
        Command::Apiserver(args) => check::Settings::FrontEnd(Box::new(args.config)),
        Command::Storage(args) => check::Settings::Member(Box::new(args.config)),
        _ => return Err(check::Refusal::Invalid("not a server".to_owned())),
    };
    Ok(check::Parsed { settings, warnings })
}

/// Parses the command line of a systemd unit for `kuorum unit-files`.
pub fn parse_service(arguments: Vec<OsString>, env: &Environment) -> Result<unit_files::Service> {
    let invocation = parse(arguments, env).map_err(|error| match error {
        ParseError::Usage(error) => anyhow::Error::msg(usage_message(&error)),
        ParseError::Settings(error) => error,
    })?;
    Ok(match invocation.command {
        Command::Apiserver(args) => unit_files::Service::FrontEnd(Box::new(args.config)),
        Command::Storage(args) => unit_files::Service::Member(Box::new(args.config)),
        Command::Standalone(args) => unit_files::Service::Standalone(args),
        Command::Ctl(args) => unit_files::Service::Ctl(args),
        _ => anyhow::bail!("it runs neither a server nor `kuorum ctl`"),
    })
}

fn refusal(error: ParseError) -> check::Refusal {
    match error {
        ParseError::Usage(error) => {
            let message = usage_message(&error);
            match error.kind() {
                clap::error::ErrorKind::MissingRequiredArgument => check::Refusal::Incomplete(message),
                _ => check::Refusal::Invalid(message),
            }
        }
        ParseError::Settings(error) if error.is::<std::io::Error>() => check::Refusal::Unreadable(format!("{error:#}")),
        ParseError::Settings(error) => check::Refusal::Invalid(format!("{error:#}")),
    }
}

/// Returns the value of each flag of the subcommand, for `/flagz`. The hidden flags are left out: they have no effect.
fn flag_values(command: &clap::Command, matches: &ArgMatches) -> Option<BTreeMap<String, String>> {
    let (name, matches) = matches.subcommand()?;
    let flags = command.find_subcommand(name)?.get_arguments();
    let values = flags
        .filter(|flag| !flag.is_hide_set() && flag.get_action().takes_values())
        .filter_map(|flag| {
            let values = matches.try_get_raw(flag.get_id().as_str()).ok()?.into_iter().flatten();
            let values: Vec<_> = values.map(|value| value.to_string_lossy()).collect();
            Some((flag.get_long()?.to_owned(), values.join(",")))
        });
    Some(values.collect())
}

/// Returns the flags that the command line, the environment or the settings file has given to the subcommand.
fn given_flags(command: &clap::Command, matches: &ArgMatches) -> Option<BTreeSet<String>> {
    let (name, matches) = matches.subcommand()?;
    let is_given = |id: &&clap::Id| matches.value_source(id.as_str()) == Some(ValueSource::CommandLine);
    let ids: Vec<_> = matches.ids().filter(is_given).collect();
    let flags = command
        .find_subcommand(name)?
        .get_arguments()
        .filter(|flag| ids.contains(&flag.get_id()));
    Some(flags.filter_map(|flag| flag.get_long().map(str::to_owned)).collect())
}

/// Returns the subcommand and its position, if it is a server. Only `--config` can precede it.
fn find_server<'a>(command: &'a clap::Command, arguments: &[OsString]) -> Option<(&'a clap::Command, usize)> {
    let position = match arguments.get(1)?.as_encoded_bytes() {
        b"--config" => 3,
        first if first.starts_with(b"--config=") => 2,
        _ => 1,
    };
    let name = arguments
        .get(position)
        .filter(|name| SERVERS.iter().any(|(server, _)| *name == *server))?;
    Some((command.find_subcommand(name)?, position))
}

/// Runs a subcommand to completion.
pub fn run(Invocation { command, warnings }: Invocation) -> Result<()> {
    runtime::configure_cores(matches!(command, Command::Dev(_)))?;
    // A server has a log for them.
    if !matches!(command, Command::Dev(_) | Command::Standalone(_) | Command::Apiserver(_) | Command::Storage(_)) {
        warnings.iter().for_each(|warning| eprintln!("Warning: {warning}."));
    }

    match command {
        Command::Dev(args) => serve(runtime::front_end(), dev::run(*args, &warnings)),
        Command::Standalone(args) => serve(runtime::member(), standalone::run(*args, &warnings)),
        Command::Apiserver(args) => serve(runtime::front_end(), servers::apiserver(*args, &warnings)),
        Command::Storage(args) => serve(runtime::member(), servers::storage(*args, &warnings)),
        Command::Ctl(args) => kuorum_ctl::run(*args),
        Command::Check(args) => serve(runtime::member(), check::run(args, parse_server)),
        Command::Assets(args) => assets::run(args),
        Command::Man(args) => manual::run(&args, self::command()),
        Command::Pki(args) => pki::run(args),
        Command::Encryption(args) => encryption::run(args),
        Command::Kubeconfig(args) => kubeconfig::run(&args),
        Command::Probe(args) => probe::run(&args),
        Command::UnitFiles(args) => unit_files::run(&args, parse_service),
        Command::Version(args) => {
            print_version(&args);
            Ok(())
        }
        Command::Completion(args) => {
            completion::run(&args, self::command());
            Ok(())
        }
    }
}

/// Builds the clap command.
pub fn command() -> clap::Command {
    Cli::command()
        .mut_subcommand("apiserver", preset::adapt_flags)
        .mut_subcommand("dev", dev::adapt_flags)
        .mut_subcommand("standalone", standalone::adapt_flags)
}

/// Like [`command`], with the hidden flags of kube-apiserver and etcd that have no effect.
pub fn command_with_ignored_flags() -> clap::Command {
    SERVERS.into_iter().fold(command(), |command, (name, table)| {
        command.mut_subcommand(name, |server| server.args(unsupported::arguments(table)))
    })
}

fn print_version(args: &VersionArgs) {
    let kubernetes = Release::LATEST.to_string();
    if args.json {
        println!("{}", serde_json::json!({"version": env!("CARGO_PKG_VERSION"), "kubernetes": kubernetes}));
    } else {
        println!("kuorum {} (Kubernetes {kubernetes})", env!("CARGO_PKG_VERSION"));
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn every_flag_has_help() {
        fn walk(command: &clap::Command) {
            for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
                assert!(arg.get_help().is_some(), "{} {} has no help", command.get_name(), arg.get_id());
            }
            command.get_subcommands().for_each(walk);
        }
        walk(&command());
    }

    #[test]
    fn help_fits_100_columns() {
        fn walk(command: &mut clap::Command) {
            for help in [command.render_help(), command.render_long_help()] {
                for line in help.to_string().lines() {
                    assert!(line.chars().count() <= 100, "help of {} is too wide: {line}", command.get_name());
                }
            }
            command.get_subcommands_mut().for_each(walk);
        }

        let mut command = command();
        command.build();
        walk(&mut command);
    }

    #[test]
    fn every_server_flag_has_a_heading() {
        for server in command()
            .get_subcommands()
            .filter(|server| ["apiserver", "storage"].contains(&server.get_name()))
        {
            for arg in server.get_arguments() {
                assert!(arg.get_help_heading().is_some(), "{} {} has no heading", server.get_name(), arg.get_id());
            }
        }
    }

    fn parsed(line: &str) -> Invocation {
        parse(line.split(' ').map(OsString::from).collect(), &Environment::new())
            .unwrap_or_else(|_| panic!("rejected: {line}"))
    }

    #[test]
    fn a_front_end_knows_the_values_of_its_flags() {
        let Command::Apiserver(args) = parsed("kube-apiserver --etcd-servers=a:1,b:2 --watch-cache=false").command
        else {
            panic!("not a front-end");
        };

        let flags = args.config.observability.process.flags;
        let values = ["storage-servers", "secure-port", "tls-cert-file"].map(|name| flags[name].as_str());
        assert_eq!(values, ["a:1,b:2", "6443", ""]);
        assert!(!flags.contains_key("watch-cache") && !flags.contains_key("help"));
    }

    /// clap checks this only in a debug build of its own.
    #[test]
    fn the_flags_of_each_command_are_distinct() {
        fn walk(command: &clap::Command) {
            for arg in command.get_arguments() {
                let is_same = |other: &&clap::Arg| {
                    other.get_id() == arg.get_id() || (arg.get_long().is_some() && other.get_long() == arg.get_long())
                };
                let count = command.get_arguments().filter(is_same).count();
                assert_eq!(count, 1, "{} {}", command.get_name(), arg.get_id());
            }
            command.get_subcommands().for_each(walk);
        }
        walk(&command_with_ignored_flags());
    }

    #[test]
    fn standalone_gives_each_server_its_flags() {
        let line =
            "kuorum standalone --tls-min-version=VersionTLS12 --member-tls-min-version=TLS1.3 --watch-cache=false";
        let invocation = parsed(line);
        let settings = format!("{:?}", invocation.command);
        for expected in [r#"tls_min_version: "VersionTLS12""#, "tls_min_version: Tls13", "https://127.0.0.1:2379"] {
            assert!(settings.contains(expected), "{expected} in {settings}");
        }
        assert_eq!(invocation.warnings.len(), 1);
    }

    #[test]
    fn the_program_name_selects_the_server_and_its_defaults() {
        let etcd = parsed("/bin/etcd -data-dir d -wal-dir w --listen-client-urls http://0.0.0.0:1");
        let settings = format!("{:?}", etcd.command);
        assert!(settings.contains("http://127.0.0.1:1") && settings.contains("require_certificate_roles: false"));
        assert_eq!(etcd.warnings.len(), 2);
        assert!(format!("{:?}", parsed("kuorum storage").command).contains("require_certificate_roles: true"));
        assert_matches!(parsed("kube-apiserver -v=2 --controllers -*").command, Command::Apiserver(_));
    }
}
