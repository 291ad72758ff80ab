//! Finds kube-apiserver and etcd in manifests, systemd units, scripts and running processes.

mod directory;
mod files;
mod manifest;
mod shell;
mod unit;

use std::path::Path;

use anyhow::{Context, Result, ensure};

pub use self::files::read_start;
use self::manifest::Manifests;
pub use self::unit::command as unit_command;
use super::report::Severity::NotChecked;
use super::report::{INPUT, Report};
use super::server::{Server, Word};
use crate::drop_in::Program;

/// Returns the servers of a file, or of the manifests in a directory.
pub fn read(path: &Path, report: &mut Report) -> Result<Vec<Server>> {
    let earlier_findings = report.findings.len();
    let servers = if path.is_dir() {
        directory::servers(path, report)?
    } else {
        read_file(path, report)?
    };

    ensure!(
        !servers.is_empty() || report.findings.len() > earlier_findings,
        "{} has no command line of kube-apiserver or etcd: name the running server with --pid",
        path.display()
    );
    Ok(servers)
}

fn read_file(path: &Path, report: &mut Report) -> Result<Vec<Server>> {
    let origin = path.display().to_string();
    let text = files::read(path, report)?;

    let manifests = Manifests::parse(&text);
    let has_kind = manifests.objects.iter().any(|object| object["kind"].is_set());
    if !has_kind && unit::is_unit(&text) {
        let servers = unit::servers(path, &text, report).with_context(|| origin.clone())?;
        if servers.is_empty() {
            let message = format!("{origin}, because ExecStart names neither kube-apiserver nor etcd: use --pid");
            report.add(NotChecked, INPUT, message);
        }
        return Ok(servers);
    }

    match manifests.error {
        None if has_kind => Ok(manifests.servers(&origin, report)),
        Some(error) if manifest::resembles_manifest(&text) => Err(error).context(format!("{origin} is not YAML")),
        _ => {
            // MicroK8s keeps each server's flags in a file with the server's name.
            let program = Program::from_argv0(path.as_os_str()).unwrap_or(Program::KubeApiserver);
            shell::servers_of_text(&text, program, &origin)
                .with_context(|| format!("{origin}: a quotation mark is not closed"))
        }
    }
}

/// Returns the servers of a command line whose words need no expansion.
pub fn from_words(words: &[String], origin: &str) -> Result<Vec<Server>> {
    let words: Vec<Word> = words.iter().map(Word::literal).collect();
    let servers = shell::servers_of_command(&words, origin);
    ensure!(!servers.is_empty(), "{origin} runs neither kube-apiserver nor etcd");
    Ok(servers)
}

/// Returns the server that runs as the process `pid`.
pub fn from_process(pid: u32) -> Result<Vec<Server>> {
    let mut servers = from_words(&process_strings(pid, "cmdline")?, &format!("process {pid}"))?;
    let environment = process_strings(pid, "environ");

    for server in &mut servers {
        match &environment {
            Ok(variables) => {
                for (name, value) in variables.iter().filter_map(|variable| variable.split_once('=')) {
                    server.inherit(name, Some(value));
                }
            }
            Err(error) => server.unread.push(format!("its environment: {error:#}")),
        }
    }
    Ok(servers)
}

fn process_strings(pid: u32, file: &str) -> Result<Vec<String>> {
    let content =
        kuorum_platform::read_process_file(pid, file).with_context(|| format!("read the {file} of process {pid}"))?;
    Ok(String::from_utf8_lossy(&content)
        .split_terminator('\0')
        .map(str::to_owned)
        .collect())
}
