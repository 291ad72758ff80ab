//! Finds the servers in a directory of manifests, and reports the files that may hide one.

use std::path::Path;

use anyhow::{Result, anyhow};
use kuorum_schema::text::to_utf8_bytes;

use super::files;
use super::manifest::{Manifests, mentions_server, resembles_manifest};
use crate::check::report::Severity::{Blocker, NotChecked};
use crate::check::report::{INPUT, Report};
use crate::check::server::Server;

/// The extensions that a server's manifest, unit or script may have, beside none.
const SERVER_EXTENSIONS: [&str; 6] = ["yaml", "yml", "json", "manifest", "service", "sh"];

/// Like the kubelet, this continues after a file that it cannot use.
pub fn servers(directory: &Path, report: &mut Report) -> Result<Vec<Server>> {
    let mut servers = Vec::new();
    for file in files::list(directory)? {
        let Err(error) = add_servers(&file, &mut servers, report) else {
            continue;
        };

        let name = file.display();
        if is_plainly_unrelated(&file) {
            report.add(NotChecked, INPUT, format!("{name}: {error:#}"));
        } else {
            report.add(Blocker, INPUT, format!("{name} may describe a server, but cannot be checked: {error:#}"));
        }
    }
    Ok(servers)
}

/// Adds the servers of a file, including those that precede an error in it.
fn add_servers(file: &Path, servers: &mut Vec<Server>, report: &mut Report) -> Result<()> {
    let manifests = Manifests::parse(&files::read(file, report)?);
    servers.extend(manifests.servers(&file.display().to_string(), report));

    match manifests.error {
        Some(error) => Err(anyhow!(error).context("it is not YAML")),
        None if manifests.objects.is_empty() => Err(anyhow!("it is not a manifest: name a script or a unit itself")),
        None => Ok(()),
    }
}

/// Whether neither the name nor the content of a file suggests that it starts a server.
fn is_plainly_unrelated(file: &Path) -> bool {
    let Ok(content) = files::read_start(file) else { return false };

    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let has_server_extension = file
        .extension()
        .is_none_or(|extension| SERVER_EXTENSIONS.iter().any(|known| extension == *known));
    if has_server_extension && mentions_server(&name) {
        return false;
    }

    let content = to_utf8_bytes(&content);
    // Snapshots and archives are often left beside the manifests.
    let is_binary = content.contains(&0);
    if is_binary && !has_server_extension {
        return true;
    }

    let text = String::from_utf8_lossy(&content);
    let may_start_a_program = resembles_manifest(&text) || text.contains("ExecStart") || text.contains(" --");
    !(may_start_a_program && mentions_server(&text))
}
