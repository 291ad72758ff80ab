//! kuorum under the names `kube-apiserver` and `etcd`, started by tools that were written for those.

pub mod assets;
pub mod foreign;
pub mod tables;

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::Command;

/// A program whose place kuorum takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    KubeApiserver,
    Etcd,
}

/// Test tools ask for plain text on every interface, and then connect from the same machine.
const EVERYWHERE: &str = "http://0.0.0.0:";
const LOOPBACK: &str = "http://127.0.0.1:";

impl Program {
    pub const ALL: [Program; 2] = [Program::KubeApiserver, Program::Etcd];

    /// The one that a process with this `argv[0]` stands for.
    pub fn called(path: &OsStr) -> Option<Self> {
        let name = Path::new(path).file_name()?;
        Self::ALL.into_iter().find(|program| name == program.name())
    }

    pub fn name(self) -> &'static str {
        match self {
            Program::KubeApiserver => "kube-apiserver",
            Program::Etcd => "etcd",
        }
    }

    fn subcommand(self) -> &'static str {
        match self {
            Program::KubeApiserver => "apiserver",
            Program::Etcd => "storage",
        }
    }

    /// Gives `command` the program's defaults, and its `--version`, by which tools choose their flags.
    pub fn adapt(self, command: Command) -> Command {
        command.mut_subcommand(self.subcommand(), |server| match self {
            Program::KubeApiserver => server.display_name("Kubernetes").version(kuorum_apiserver::documents::VERSION),
            Program::Etcd => server
                .display_name("etcd Version:")
                .version(concat!("3.6.0+kuorum.", env!("CARGO_PKG_VERSION")))
                .mut_arg("require_certificate_roles", |arg| arg.default_value("false")),
        })
    }

    /// The program's own name for one of kuorum's environment variables.
    pub fn variable(self, ours: &str) -> Option<String> {
        (self == Program::Etcd).then(|| ours.replacen("KUORUM_", "ETCD_", 1))
    }

    /// The program's flags as a command line of `command`.
    pub fn translate(self, command: &Command, flags: &[OsString]) -> Vec<OsString> {
        let known = command.find_subcommand(self.subcommand()).into_iter().flat_map(Command::get_arguments);
        let names: Vec<&str> = known.filter_map(|arg| arg.get_long()).chain(["help", "version"]).collect();
        let translated = flags.iter().map(|flag| match flag.to_str() {
            // Go takes one dash for two.
            Some(text) if single_dash_name(text).is_some_and(|name| names.contains(&name)) => format!("-{text}").into(),
            _ => flag.clone(),
        });
        ["kuorum", self.subcommand()].into_iter().map(OsString::from).chain(translated).collect()
    }
}

fn single_dash_name(flag: &str) -> Option<&str> {
    flag.strip_prefix('-')?.split('=').next()
}

/// Narrows plain text on every interface to loopback. Returns a line for the log if there was any.
pub fn keep_on_loopback(arguments: &mut [OsString]) -> Option<String> {
    let mut narrowed = false;
    for argument in arguments {
        if let Some(text) = argument.to_str().filter(|text| text.contains(EVERYWHERE)) {
            *argument = text.replace(EVERYWHERE, LOOPBACK).into();
            narrowed = true;
        }
    }
    narrowed.then(|| "address http://0.0.0.0 is taken as 127.0.0.1: plain text never leaves the machine".to_owned())
}
