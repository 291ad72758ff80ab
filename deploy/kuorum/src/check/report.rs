//! The findings of `kuorum check`, as text and as JSON.

use std::fmt;

use anyhow::Result;
use kuorum_ctl::cli::terminal::{printable, printable_json};
use kuorum_ctl::format_bytes;
use serde::Serialize;

#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub findings: Vec<Finding>,
    /// `None` without a snapshot.
    pub requirements: Option<Requirements>,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub severity: Severity,
    /// `kube-apiserver`, `etcd` or `snapshot`.
    pub source: &'static str,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The server would not start, or the cluster would not work.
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
        self.findings.push(Finding { severity, source, message: message.to_string() });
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
        let sections =
            [(Severity::Blocker, "Blockers"), (Severity::Warning, "Warnings"), (Severity::NotChecked, "Not checked")];
        for (severity, title) in sections.into_iter().filter(|(severity, _)| self.with(*severity).next().is_some()) {
            writeln!(f, "{title}:")?;
            for Finding { source, message, .. } in self.with(severity) {
                writeln!(f, "  {source}: {}", printable(message))?;
            }
            writeln!(f)?;
        }
        if let Some(needed) = &self.requirements {
            writeln!(f, "{} objects of {} need:", needed.objects, format_bytes(needed.data_bytes))?;
            writeln!(f, "  memory of each front-end: {}", format_bytes(needed.front_end_memory_bytes))?;
            writeln!(f, "  memory of each member:    {}", format_bytes(needed.member_memory_bytes))?;
            writeln!(f, "  disk of each member:      {}\n", format_bytes(needed.member_disk_bytes))?;
        }
        writeln!(f, "Blockers: {}. Warnings: {}.", self.blockers(), self.with(Severity::Warning).count())
    }
}
