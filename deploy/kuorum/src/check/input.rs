//! Finds kube-apiserver and etcd in manifests, systemd units, scripts and running processes.

mod files;
mod manifest;
mod shell;
mod unit;

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::report::Severity::NotChecked;
use super::report::{INPUT, Report};
use super::server::{Server, Word};

/// Returns the servers of a file, or of the manifests in a directory.
pub fn read(path: &Path, report: &mut Report) -> Result<Vec<Server>> {
    let earlier_findings = report.findings.len();
    let servers = if path.is_dir() {
        read_directory(path, report)?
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

fn read_directory(path: &Path, report: &mut Report) -> Result<Vec<Server>> {
    let mut servers = Vec::new();
    for file in files::list(path)? {
        let origin = file.display().to_string();
        // The kubelet also continues after a file that it cannot use.
        match files::read(&file, report).and_then(|text| manifest::parse(&text).context("it is not YAML")) {
            Ok(objects) => servers.extend(objects.iter().flat_map(|object| manifest::servers(object, &origin, report))),
            Err(error) => report.add(NotChecked, INPUT, format!("{origin}: {error:#}")),
        }
    }
    Ok(servers)
}

fn read_file(path: &Path, report: &mut Report) -> Result<Vec<Server>> {
    let origin = path.display().to_string();
    let text = files::read(path, report)?;

    match manifest::parse(&text) {
        Ok(objects) if objects.iter().any(|object| object["kind"].is_set()) => Ok(objects
            .iter()
            .flat_map(|object| manifest::servers(object, &origin, report))
            .collect()),
        _ if unit::is_unit(&text) => {
            let servers = unit::servers(path, &text, report).with_context(|| origin.clone())?;
            if servers.is_empty() {
                let message = format!("{origin}, because ExecStart names neither kube-apiserver nor etcd: use --pid");
                report.add(NotChecked, INPUT, message);
            }
            Ok(servers)
        }
        Err(error) if text.contains("kind:") => Err(error.context(format!("{origin} is not YAML"))),
        _ => {
            shell::servers_of_text(&text, &origin).with_context(|| format!("{origin}: a quotation mark is not closed"))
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
