//! The findings of `kuorum check`, as text and as JSON.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use anyhow::Result;
use kuorum_ctl::cli::terminal::{printable, printable_json};
use kuorum_diagnostics::format_bytes;
use serde::Serialize;

/// The source of a finding that concerns no known server.
pub const INPUT: &str = "input";

#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub servers: Vec<CheckedServer>,
    /// The files that were read.
    pub files: BTreeSet<String>,
    pub findings: Vec<Finding>,
    /// `None` without a snapshot.
    pub requirements: Option<Requirements>,
}

#[derive(Debug, Serialize)]
pub struct CheckedServer {
    pub program: &'static str,
    /// The file, object or process that describes it.
    pub origin: String,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub severity: Severity,
    /// `kube-apiserver`, `etcd`, `snapshot` or `input`.
    pub source: &'static str,
    pub message: String,
    /// The origin of its server, if several run the same program.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The server would not start, the cluster would not work, or a file that may describe a server cannot be read.
    Blocker,
    /// Something would differ.
    Warning,
    /// The input does not tell.
    NotChecked,
}

/// What the cluster's current data needs.
#[derive(Debug, Serialize)]
pub struct Requirements {
    pub objects: u64,
    pub data_bytes: u64,
    pub front_end_memory_bytes: u64,
    pub member_memory_bytes: u64,
    pub member_disk_bytes: u64,
}

impl Report {
    pub fn add(&mut self, severity: Severity, source: &'static str, message: impl fmt::Display) {
        self.findings
            .push(Finding { severity, source, message: message.to_string(), origin: None });
    }

    pub fn add_file(&mut self, path: &Path) {
        self.files.insert(path.display().to_string());
    }

    fn with(&self, severity: Severity) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| finding.severity == severity)
    }

    pub fn blockers(&self) -> usize {
        self.with(Severity::Blocker).count()
    }

    pub fn to_json(&self) -> Result<String> {
        let mut json = serde_json::to_value(self)?;
        json["blockers"] = self.blockers().into();
        Ok(printable_json(&serde_json::to_string_pretty(&json)?))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Read:")?;
        for CheckedServer { program, origin } in &self.servers {
            writeln!(f, "  {program}: {}", printable(origin))?;
        }
        for file in &self.files {
            writeln!(f, "  file: {}", printable(file))?;
        }
        writeln!(f)?;

        let sections =
            [(Severity::Blocker, "Blockers"), (Severity::Warning, "Warnings"), (Severity::NotChecked, "Not checked")];
        for (severity, title) in sections
            .into_iter()
            .filter(|(severity, _)| self.with(*severity).next().is_some())
        {
            writeln!(f, "{title}:")?;
            for Finding { source, message, origin, .. } in self.with(severity) {
                let origin = origin
                    .as_ref()
                    .map(|origin| format!(" ({})", printable(origin)))
                    .unwrap_or_default();
                writeln!(f, "  {source}{origin}: {}", printable(message))?;
            }
            writeln!(f)?;
        }

        if let Some(needed) = &self.requirements {
            writeln!(f, "{} objects of {} need:", needed.objects, format_bytes(needed.data_bytes))?;
            writeln!(f, "  memory of each front-end: {}", format_bytes(needed.front_end_memory_bytes))?;
            writeln!(f, "  memory of each member:    {}", format_bytes(needed.member_memory_bytes))?;
            writeln!(f, "  disk of each member:      {}\n", format_bytes(needed.member_disk_bytes))?;
        }

        let warnings = self.with(Severity::Warning).count();
        let not_checked = self.with(Severity::NotChecked).count();
        writeln!(f, "Blockers: {}. Warnings: {warnings}. Not checked: {not_checked}.", self.blockers())
    }
}
