//! Prints the report of an import or export.

use std::collections::BTreeMap;

use crate::cli::table::Table;
use crate::cli::terminal::{printable, printable_json};
use anyhow::{Result, ensure};
use kuorum_migration::Report;
use kuorum_migration::report::KeyGroups;
use kuorum_storage::snapshot::SnapshotInfo;
use serde::Serialize;

use super::conversion::ConversionArgs;
use super::print_info;
use crate::Output;

/// The JSON output. A restore has the same keys as for a snapshot of kuorum, and the report.
#[derive(Serialize)]
struct Json<'a> {
    #[serde(flatten)]
    info: Option<&'a SnapshotInfo>,
    dry_run: bool,
    report: &'a Report,
}

impl Json<'_> {
    fn format(&self) -> Result<String> {
        Ok(printable_json(&serde_json::to_string_pretty(self)?))
    }
}

/// Prints the report, then `summary` and `info` about what was written. Fails after a dry run if a real one would.
pub fn print(
    report: &Report,
    summary: Option<&str>,
    info: Option<&SnapshotInfo>,
    args: &ConversionArgs,
    out: Output,
) -> Result<()> {
    match out {
        Output::Json => println!("{}", Json { info, dry_run: args.dry_run, report }.format()?),
        Output::Table => {
            print!("{}{}", resources_table(report), details(report));
            println!("\n{}", summary.unwrap_or("This was a dry run: nothing was written."));
            if let Some(info) = info {
                print_info(info, out);
            }
        }
    }

    for warning in warnings(report) {
        eprintln!("Warning: {}", printable(&warning));
    }

    let unreadable = report.unreadable.len();
    ensure!(
        unreadable == 0 || args.skip_unreadable,
        "values that cannot be converted: {unreadable}. Without --skip-unreadable, the conversion would stop"
    );
    Ok(())
}

fn resources_table(report: &Report) -> Table {
    // Only an import decodes objects.
    let has_versions = report.resources.values().any(|counts| !counts.versions.is_empty());
    let mut brief = Table::new(["RESOURCE", "OBJECTS", "ENCRYPTED"]);
    let mut full = Table::new(["RESOURCE", "OBJECTS", "ENCRYPTED", "STORED AS"]);
    for (name, counts) in &report.resources {
        let objects = counts.objects.to_string();
        let encrypted = counts.encrypted.to_string();
        brief.row([name.clone(), objects.clone(), encrypted.clone()]);
        full.row([name.clone(), objects, encrypted, list_versions(&counts.versions)]);
    }
    if has_versions { full } else { brief }
}

/// Returns the text below the table, with the source's keys escaped.
fn details(report: &Report) -> String {
    let objects: u64 = report.resources.values().map(|counts| counts.objects).sum();
    let mut lines = vec![format!("Objects below {} at revision {}: {objects}", report.prefix, report.revision)];
    for (label, count) in
        [("Node ports taken", report.node_ports), ("IPAddresses created", report.ip_addresses_created)]
    {
        if count > 0 {
            lines.push(format!("{label}: {count}"));
        }
    }

    lines.extend(
        report
            .kubernetes_version
            .iter()
            .map(|version| format!("Kubernetes version to serve: {version}")),
    );
    lines.extend(group_lines("Kept as they are", &report.kept));
    lines.extend(group_lines("Left out", &report.left_out));

    if !report.unreadable.is_empty() {
        lines.extend([String::new(), "Cannot be converted:".to_owned()]);
        lines.extend(
            report
                .unreadable
                .iter()
                .map(|value| format!("  {}: {}", value.key, value.cause)),
        );
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}

fn group_lines(title: &str, groups: &KeyGroups) -> Vec<String> {
    let mut lines = Vec::new();
    let mut reason = None;
    for group in groups.iter() {
        if reason.replace(group.reason) != Some(group.reason) {
            lines.extend([String::new(), format!("{title} ({}):", group.reason.description())]);
        }

        lines.extend(group.examples.iter().map(|key| format!("  {key}")));
        match group.count - group.examples.len() as u64 {
            0 => {}
            more => lines.push(format!("  and {more} more in {}", group.directory)),
        }
    }
    lines
}

fn warnings(report: &Report) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, counts) in &report.resources {
        if counts.crd_missing {
            warnings.push(format!("{name} has no CRD. Its objects are kept, and are served once it has one."));
        }
        if counts.decrypted > 0 {
            let count = counts.decrypted;
            warnings.push(format!("the first provider for {name} is identity. Values no longer encrypted: {count}."));
        }

        if !counts.dropped_fields.is_empty() {
            let fields = list_with_counts(&counts.dropped_fields);
            warnings.push(format!("{name} had fields that the current API lacks, which are dropped: {fields}."));
        }
    }

    for prefix in &report.other_clusters {
        warnings.push(format!(
            "the cluster below {prefix} is not converted. That takes a run with --etcd-prefix={prefix}."
        ));
    }
    warnings
}

/// Formats the versions of a resource. A single one needs no count.
fn list_versions(counts: &BTreeMap<String, u64>) -> String {
    if counts.len() > 1 {
        list_with_counts(counts)
    } else {
        counts.keys().next().cloned().unwrap_or_default()
    }
}

/// Formats `v1 (3), v2 (1)`.
fn list_with_counts(counts: &BTreeMap<String, u64>) -> String {
    let item = |(name, count): (&String, &u64)| format!("{name} ({count})");
    counts.iter().map(item).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use kuorum_migration::report::Unreadable;

    use super::*;

    #[test]
    fn keys_and_causes_are_escaped_in_both_formats() {
        let value = Unreadable {
            key: "/registry/a\u{202e}b".to_owned(),
            cause: "bad \u{9b}2J".into(),
        };
        let report = Report { unreadable: vec![value], ..Report::default() };
        assert!(details(&report).ends_with("\n\nCannot be converted:\n  /registry/a\\u{202e}b: bad \\u{9b}2J\n"));

        let json = Json { info: None, dry_run: true, report: &report }.format().unwrap();
        assert!(json.is_ascii(), "{json:?}");
        let parsed: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(parsed["report"]["unreadable"][0]["key"], report.unreadable[0].key);
    }
}
