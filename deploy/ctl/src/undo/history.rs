//! `ctl history`: lists the revisions of an object, shows their diffs, or prints one version.

use std::collections::BTreeSet;

use crate::cli::table::Table;
use crate::cli::terminal::{printable, printable_json, printable_yaml};
use anyhow::Result;
use clap::{Args, ValueEnum};
use console::style;
use indicatif::ProgressBar;
use kuorum_backup::format_time;
use kuorum_recovery::history::{View, field_manager, operation};
use kuorum_recovery::{Error, ObjectId, Reader, Version};
use serde::Serialize;
use serde_json::json;

use super::{MomentArgs, SourceArgs};
use crate::cluster::print_json;
use crate::{ConnectionArgs, KubeconfigArgs, Output};

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// The object as in kubectl, such as deployment/web
    #[arg(value_name = "OBJECT", required = true, num_args = 1..=2)]
    object: Vec<String>,
    /// The object's namespace
    #[arg(long, short = 'n', default_value = "default")]
    namespace: String,
    /// Show what each revision has changed
    #[arg(long, conflicts_with = "moment")]
    diff: bool,
    #[command(flatten)]
    moment: MomentArgs,
    /// Format of the version that --revision or --at selects. Defaults to yaml
    #[arg(long, short = 'o', value_enum, value_name = "FORMAT", requires = "moment")]
    output: Option<Format>,
    /// Do not mask the values of a Secret
    #[arg(long)]
    show_secrets: bool,
    /// Include metadata.managedFields
    #[arg(long)]
    show_managed_fields: bool,
    #[command(flatten)]
    kubeconfig: KubeconfigArgs,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Yaml,
    Json,
}

#[derive(Serialize)]
struct Entry {
    revision: u64,
    /// Unknown for a version that is older than the history.
    time: Option<String>,
    operation: &'static str,
    manager: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    diff: Option<String>,
    /// Why the version cannot be decrypted or decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    unreadable: Option<String>,
}

/// Runs `ctl history`.
pub async fn run(args: HistoryArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    let HistoryArgs { object, namespace, diff, output, .. } = args;
    let view = View {
        secrets: args.show_secrets,
        managed_fields: args.show_managed_fields,
    };

    let connection = &args.source.connection(connection, &args.kubeconfig)?;
    let source = args.source.open(connection, args.moment).await?;
    let show = move |reader: &Reader, revision: Option<u64>, spinner: &ProgressBar| {
        let id = reader.resolve(&object.join("/"), &namespace)?;
        let Some(revision) = revision else {
            return list(reader, &id, diff.then_some(view), spinner, out);
        };

        let object = view.show(&reader.object_at(&id, revision)?);
        spinner.finish_and_clear();
        match (output, out) {
            (Some(Format::Yaml), _) | (None, Output::Table) => print!("{}", printable_yaml(&object)),
            (Some(Format::Json), _) | (None, Output::Json) => println!("{}", printable_json(&object.to_string())),
        }
        Ok(())
    };
    source.read(show).await
}

/// Prints the revisions. Diffs are printed as they are read, so that a long history takes no memory. Fails afterwards
/// if no version can be read, as when the keys were not given.
fn list(reader: &Reader, id: &ObjectId, diff: Option<View>, spinner: &ProgressBar, out: Output) -> Result<()> {
    let mut entries = Vec::new();
    let mut previous = None::<Version>;
    let mut has_readable = false;
    let mut last_cause = None;
    reader.versions(id, &mut |version| {
        let old = if version.is_create {
            None
        } else {
            previous.as_ref().and_then(Version::readable)
        };
        // An unreadable version must not look like the removal of every field.
        let diff_base = if version.unreadable.is_some() { None } else { old };
        let entry = Entry {
            revision: version.revision,
            time: (version.time_ms != 0).then(|| format_time(version.time_ms)),
            operation: operation(previous.as_ref(), &version),
            manager: version.readable().and_then(|new| field_manager(old, new)),
            diff: diff.map(|view| view.diff(diff_base, version.readable())),
            unreadable: version.unreadable.clone(),
        };

        has_readable |= version.readable().is_some();
        last_cause = version.unreadable.clone().or(last_cause.take());
        match (&entry.diff, out) {
            (Some(diff), Output::Table) => spinner.suspend(|| print_diff(&entry, diff)),
            _ => entries.push(entry),
        }

        previous = Some(version);
        Ok(())
    })?;
    spinner.finish_and_clear();

    match out {
        Output::Json => print_json(&json!(entries)),
        Output::Table if diff.is_none() => print_table(&entries),
        Output::Table => {}
    }

    if !has_readable && let Some(cause) = last_cause {
        return Err(Error::Unreadable { id: id.clone(), cause }.into());
    }
    Ok(())
}

fn print_table(entries: &[Entry]) {
    let mut table = Table::new(["REVISION", "TIME", "OPERATION", "MANAGER"]);
    for Entry { revision, time, operation, manager, unreadable, .. } in entries {
        let manager = if unreadable.is_some() {
            Some("(unreadable)")
        } else {
            manager.as_deref()
        };
        let [time, manager] = [time.as_deref(), manager].map(|text| text.unwrap_or("-").to_owned());
        table.row([revision.to_string(), time, (*operation).to_owned(), manager]);
    }

    print!("{table}");
    for cause in BTreeSet::from_iter(entries.iter().filter_map(|entry| entry.unreadable.as_deref())) {
        println!("A version is unreadable because {}.", printable(cause));
    }
}

/// Uses colors on a terminal, unless `NO_COLOR` is set.
fn print_diff(Entry { revision, time, operation, manager, unreadable, .. }: &Entry, diff: &str) {
    let time = time.as_ref().map(|time| format!(" at {time}")).unwrap_or_default();
    let manager = manager
        .as_ref()
        .map(|manager| format!(" by {}", printable(manager)))
        .unwrap_or_default();
    println!("{}", style(format!("revision {revision}: {operation}{time}{manager}")).bold());
    if let Some(cause) = unreadable {
        println!("This version is unreadable because {}.", printable(cause));
    }

    for line in diff.lines() {
        let text = style(printable(line));
        match line.chars().next() {
            Some('+') => println!("{}", text.green()),
            Some('-') => println!("{}", text.red()),
            Some('@') => println!("{}", text.cyan()),
            _ => println!("{text}"),
        }
    }
    println!();
}
