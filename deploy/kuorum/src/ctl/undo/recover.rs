//! `ctl recover`: plans the recovery of an object or a namespace, asks, applies the plan and reports the outcome.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use kuorum_backup::format_time;
use kuorum_recovery::{Action, ObjectId, Plan, select};
use serde_json::{Value, json};

use super::{MomentArgs, SourceArgs, object_name};
use crate::ctl::api::ApiClient;
use crate::ctl::cluster::print_json;
use crate::ctl::confirmation::Confirmation;
use crate::ctl::{ConnectionArgs, Output};
use crate::table::{Table, printable};

#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// The object as in kubectl, such as deployment/web. A CRD returns with its custom resources
    #[arg(value_name = "OBJECT", num_args = 1..=2, required_unless_present = "namespace")]
    object: Vec<String>,
    /// The namespace to recover, or that of OBJECT (default: default)
    #[arg(long, short = 'n')]
    namespace: Option<String>,
    #[command(flatten)]
    moment: MomentArgs,
    /// Credentials for the API. Defaults to $KUBECONFIG, or ~/.kube/config
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also replace objects that exist and differ. This flag is never taken from the environment
    #[arg(long = "overwrite", id = "command_line_only_overwrite")]
    overwrite: bool,
    /// Leave out objects that cannot be decrypted or decoded, and report them
    #[arg(long)]
    skip_unreadable: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    source: SourceArgs,
}

/// A plan, and later what has become of it.
struct Report {
    target: ObjectId,
    revision: u64,
    deleted_at: Option<String>,
    warnings: Vec<String>,
    /// Each object with its action and its warnings.
    objects: Vec<(ObjectId, Action, Vec<String>)>,
}

/// Runs `ctl recover`.
pub async fn run(args: RecoverArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    let RecoverArgs { object, namespace, overwrite, skip_unreadable, dry_run, confirmation, .. } = args;
    let mut api = ApiClient::new(args.kubeconfig)?;
    let source = args.source.open(connection, args.moment).await?;
    let planning = source.read(move |reader, revision, spinner| {
        let namespace = namespace.as_deref().unwrap_or("default");
        let name = if object.is_empty() { format!("namespace/{namespace}") } else { object_name(&object) };
        let target = reader.resolve(&name, namespace)?;
        let selection = select(reader, &target, revision, skip_unreadable)?;
        spinner.finish_and_clear();
        let (revision, deleted_at) = (selection.revision, selection.deleted_at_ms.map(format_time));
        api.progress = progress_bar("planning", selection.object_count())?;
        let plan = Plan::new(selection, &api, overwrite)?;
        api.progress.finish_and_clear();
        let objects = plan.steps.iter().map(|step| (step.id.clone(), step.action.clone(), Vec::new())).collect();
        Ok((Report { target, revision, deleted_at, warnings: plan.warnings.clone(), objects }, plan, api))
    });
    let (mut report, plan, mut api) = planning.await?;
    let applies = plan.has_writes() && !dry_run;
    match out {
        Output::Table => print!("{}", report.plan()),
        Output::Json if applies && !confirmation.yes => eprint!("{}", report.plan()),
        Output::Json => {}
    }
    if applies {
        let [created, overwritten, ..] = report.counts();
        confirmation.ask(&format!("creates {created} and overwrites {overwritten} objects at {}", api.server)).await?;
        api.progress = progress_bar("recovering", plan.steps.len())?;
        let outcomes = tokio::task::spawn_blocking(move || plan.apply(&api)).await?;
        for ((_, action, warnings), outcome) in report.objects.iter_mut().zip(outcomes) {
            (*action, *warnings) = (outcome.action, outcome.warnings);
        }
    }
    match out {
        Output::Json => print_json(&report.to_json(dry_run)),
        Output::Table if dry_run => println!("This was a dry run, so nothing has changed."),
        Output::Table => report.print_outcome(applies),
    }
    let [.., failed] = report.counts();
    ensure!(dry_run || failed == 0, "{failed} objects were not recovered. Remove the cause, and run this again");
    Ok(())
}

fn progress_bar(activity: &'static str, objects: usize) -> Result<ProgressBar> {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {human_pos}/{human_len} objects, {eta} left")?;
    Ok(ProgressBar::new(objects as u64).with_style(style).with_message(activity).with_finish(ProgressFinish::AndClear))
}

const ACTIONS: [&str; 5] = ["create", "overwrite", "keep", "skip", "fail"];

/// Returns the name of an action, and the reason for it.
fn describe(action: &Action) -> (&'static str, &str) {
    match action {
        Action::Create => ("create", ""),
        Action::Overwrite => ("overwrite", ""),
        Action::Keep { differs: false } => ("keep", "it exists"),
        Action::Keep { differs: true } => ("keep", "it exists and differs; see --overwrite"),
        Action::Skip(reason) => ("skip", reason),
        Action::Blocked(reason) => ("fail", reason),
    }
}

impl Report {
    /// Returns the number of objects for each of [`ACTIONS`].
    fn counts(&self) -> [usize; 5] {
        ACTIONS.map(|name| self.objects.iter().filter(|(_, action, _)| describe(action).0 == name).count())
    }

    /// Formats the plan. Objects that need no attention are counted by resource.
    fn plan(&self) -> String {
        let mut table = Table::new(["ACTION", "OBJECT", "NAMESPACE", "REASON"]);
        let mut groups = BTreeMap::<_, Vec<&str>>::new();
        for (id, action, _) in &self.objects {
            let (name, reason) = describe(action);
            if matches!(action, Action::Skip(_) | Action::Keep { differs: false }) {
                groups.entry((name, &id.resource, &id.namespace, reason)).or_default().push(&id.name);
            } else {
                table.row([name, &format!("{}/{}", id.resource, id.name), &id.namespace, reason].map(printable));
            }
        }
        for ((action, resource, namespace, reason), names) in groups {
            let objects = match names[..] {
                [name] => format!("{resource}/{name}"),
                _ => format!("{} {resource}", names.len()),
            };
            table.row([action, &objects, namespace, reason].map(printable));
        }
        let deletion = self.deleted_at.as_ref().map(|time| format!(", just before its deletion at {time}"));
        let warnings: String =
            self.warnings.iter().map(|warning| format!("Warning: {}.\n", printable(warning))).collect();
        let Self { target, revision, .. } = self;
        format!(
            "Plan to recover {target} as of revision {revision}{}:\n{table}{warnings}",
            deletion.unwrap_or_default()
        )
    }

    fn print_outcome(&self, was_applied: bool) {
        for (id, action, warnings) in self.objects.iter().filter(|_| was_applied) {
            warnings.iter().for_each(|warning| println!("Warning: {id}: {}", printable(warning)));
            if let Action::Blocked(reason) = action {
                println!("Not recovered: {id}: {}", printable(reason));
            }
        }
        let [created, overwritten, kept, skipped, failed] = self.counts();
        println!("{created} created, {overwritten} overwritten, {kept} kept, {skipped} skipped, {failed} failed");
    }

    fn to_json(&self, dry_run: bool) -> Value {
        let objects = self.objects.iter().map(|(ObjectId { resource, namespace, name }, action, warnings)| {
            let (action, reason) = describe(action);
            json!({
                "resource": resource,
                "namespace": namespace,
                "name": name,
                "action": action,
                "reason": reason,
                "warnings": warnings,
            })
        });
        json!({
            "revision": self.revision,
            "deletedAt": self.deleted_at,
            "dryRun": dry_run,
            "warnings": self.warnings,
            "counts": BTreeMap::from_iter(ACTIONS.into_iter().zip(self.counts())),
            "objects": objects.collect::<Value>(),
        })
    }
}
