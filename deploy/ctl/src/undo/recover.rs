//! `ctl recover`: plans the recovery of objects or a namespace, asks, applies the plan and reports the outcome.

pub(super) mod report;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use kuorum_backup::format_time;
use kuorum_platform::files::{self, MODE_SECRET};
use kuorum_recovery::{Action, Error, Options, Plan, Selection, Statuses, check_cluster, select};
use kuorum_schema::{json, yaml};

use self::report::{Report, objects};
use super::{MomentArgs, SourceArgs, advice, object_names};
use crate::api::ApiClient;
use crate::cli::terminal::printable;
use crate::cluster::print_json;
use crate::confirmation::Confirmation;
use crate::{ConnectionArgs, KubeconfigArgs, Output};

const RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// The objects as in kubectl, such as `deployment/web secret/db` or `configmap a b`. A namespace or a CRD returns
    /// with its objects
    #[arg(value_name = "OBJECT", required_unless_present = "namespace")]
    object: Vec<String>,
    /// The namespace to recover, or that of each OBJECT (default: default)
    #[arg(long, short = 'n')]
    namespace: Option<String>,
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    kubeconfig: KubeconfigArgs,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Keep the objects in memory until the namespace or object is gone, if it is still being deleted. Volumes that the
    /// deletion would reclaim get the policy Retain first
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
    /// First write the objects to this new file, as YAML for `kubectl create`. It holds Secrets in plaintext
    #[arg(long, value_name = "FILE")]
    output_file: Option<PathBuf>,
    /// Leave out objects that cannot be decrypted or decoded, report them, and exit with 1
    #[arg(long)]
    skip_unreadable: bool,
    /// Create custom resources without their status, so that their controllers begin their work again
    #[arg(long)]
    without_status: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    allowed: AllowedArgs,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Clone, Copy, Debug, Args)]
#[command(next_help_heading = "What the recovery may do")]
struct AllowedArgs {
    /// Replace objects that exist and differ
    #[arg(long)]
    overwrite: bool,
    /// Create deleted cluster-scoped objects that owner references name
    #[arg(long)]
    cluster_scoped_owners: bool,
    /// Bring back roles, bindings and tokens that were deleted or reduced on their own since the moment
    #[arg(long)]
    restore_permissions: bool,
    /// Write to another cluster than the one that the history is of, such as a rebuilt one
    #[arg(long = "allow-other-cluster")]
    other_cluster: bool,
}

/// Runs `ctl recover`.
pub async fn run(args: RecoverArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    let RecoverArgs {
        object,
        namespace,
        allowed,
        skip_unreadable,
        dry_run,
        confirmation,
        ..
    } = args;

    let connection = &args.source.connection(connection, &args.kubeconfig)?;
    let api = ApiClient::new(&connection.kubeconfig(args.kubeconfig))?;
    let is_from_store = args.source.backup.is_none();
    let source = args.source.open(connection, args.moment).await?;
    let is_cut_short = source.positioned.is_cut_short;
    let reading = source.read(move |reader, revision, _| {
        let namespace = namespace.as_deref().unwrap_or("default");
        let names = if object.is_empty() {
            vec![format!("namespace/{namespace}")]
        } else {
            object_names(&object)
        };

        let targets = reader.resolve_all(&names, namespace)?;
        let mut selection = select(reader, &targets, revision, skip_unreadable)?;
        selection.advice = advice::of_this_command();
        if is_cut_short {
            selection
                .warnings
                .push("the backup lacks a file, so later versions and deletions are unknown".to_owned());
            selection.is_partial = true;
        }

        match check_cluster(reader, &selection, &api) {
            Err(Error::OtherCluster(mismatch)) if allowed.other_cluster => selection.warnings.push(mismatch),
            result => result?,
        }
        Ok((Arc::new(selection), api))
    });
    let (selection, api) = reading.await?;

    let AllowedArgs { overwrite, cluster_scoped_owners, restore_permissions, .. } = allowed;
    let statuses = if args.without_status { Statuses::Dropped } else { Statuses::Kept };
    let options = Options {
        overwrite,
        cluster_scoped_owners,
        restore_permissions,
        statuses,
    };
    let (mut plan, mut api) = make_plan(selection.clone(), api, options).await?;
    if let Some(path) = &args.output_file {
        save(&plan, path).with_context(|| format!("--output-file {}", path.display()))?;
    }

    let mut retained = Vec::new();
    if !dry_run && !plan.endangered.is_empty() {
        (plan, api, retained) = retain(plan, selection.clone(), api, confirmation).await?;
        ensure!(
            !args.wait || plan.endangered.is_empty(),
            "--wait is refused, since the end of the deletion would delete data: set Retain as the warnings say"
        );
    }

    if args.wait {
        // Not one of the runtime's threads, for which the process would wait after a signal.
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let selection = selection.clone();
        std::thread::spawn(move || drop(sender.send((wait(plan, &selection, &mut api), api))));
        (plan, api) = receiver.await?;
    }

    let mut report = Report::new(&selection, &plan);
    report.warnings.extend(retained);
    let applies = plan.has_writes() && !dry_run;
    if is_from_store && plan.steps.iter().any(|step| matches!(step.action, Action::Blocked(_))) {
        report.warnings.push(expiry_warning(&selection));
    }

    match out {
        Output::Table => print!("{}", report.plan()),
        Output::Json if applies && !confirmation.yes => eprint!("{}", report.plan()),
        Output::Json => {}
    }

    if applies {
        confirmation.ask(&format!("{} at {}", report.effect(), api.server)).await?;
        api.progress = progress_bar("recovering", plan.steps.len())?;
        report.record(tokio::task::spawn_blocking(move || plan.apply(&api)).await?);
    }

    match out {
        Output::Json => print_json(&report.to_json(dry_run)),
        Output::Table if dry_run => println!("This was a dry run, so nothing has changed."),
        Output::Table => print!("{}", report.outcome(applies)),
    }
    if dry_run { Ok(()) } else { report.check() }
}

/// Plans on another thread, since this one drives the connection.
async fn make_plan(selection: Arc<Selection>, mut api: ApiClient, options: Options) -> Result<(Plan, ApiClient)> {
    api.progress = progress_bar("planning", selection.object_count())?;
    tokio::task::spawn_blocking(move || {
        let plan = Plan::new(&selection, &api, options);
        api.progress.finish_and_clear();
        Ok((plan?, api))
    })
    .await?
}

/// Sets the policy `Retain` on what a pending deletion would reclaim, if the operator agrees. Returns a new plan, which
/// warns of what is still endangered, and a line for each change.
async fn retain(
    plan: Plan,
    selection: Arc<Selection>,
    api: ApiClient,
    confirmation: Confirmation,
) -> Result<(Plan, ApiClient, Vec<String>)> {
    plan.endangered.iter().for_each(|endangered| warn(&endangered.warning()));
    let effect = format!("sets the policy Retain on {} at {}", objects(plan.endangered.len()), api.server);
    if let Err(refusal) = confirmation.ask(&effect).await {
        warn(&format!("nothing is retained: {refusal}"));
        return Ok((plan, api, Vec::new()));
    }

    tokio::task::spawn_blocking(move || {
        let mut retained = Vec::new();
        for endangered in &plan.endangered {
            match endangered.retain(&api) {
                Ok(change) => retained.push(change),
                Err(error) => warn(&error.to_string()),
            }
        }

        eprintln!("Retained {} of {}.", retained.len(), objects(plan.endangered.len()));
        Ok((plan.renew(&selection, &api)?, api, retained))
    })
    .await?
}

fn warn(warning: &str) {
    eprintln!("Warning: {}.", printable(warning));
}

/// Returns a plan that no deletion blocks. It outlasts failures of the API, since the selection may be the only copy.
fn wait(mut plan: Plan, selection: &Selection, api: &mut ApiClient) -> Plan {
    loop {
        let Some(id) = plan.terminating().next().map(|step| step.id.clone()) else {
            return plan;
        };

        // Another deletion may have begun meanwhile.
        plan.endangered.iter().for_each(|endangered| warn(&endangered.warning()));
        eprintln!("Waiting until {id} is gone. The objects are in memory.");
        match plan.wait_for_deletions(&*api).and_then(|()| plan.renew(selection, &*api)) {
            Ok(next) => plan = next,
            Err(error) => {
                warn(&error.to_string());
                std::thread::sleep(RETRY_DELAY);
                api.forget_failure();
            }
        }
    }
}

/// Never replaces a file, which may have objects that the history has lost since.
fn save(plan: &Plan, path: &Path) -> Result<()> {
    ensure!(path.symlink_metadata().is_err(), "the file exists: choose another name");
    let manifests = plan.manifests();
    let count = objects(manifests.len());
    let list = json!({"apiVersion": "v1", "kind": "List", "items": manifests});
    files::replace(path, yaml::write(&list).as_bytes(), MODE_SECRET)?;
    eprintln!("Wrote {count} to {}.", path.display());
    Ok(())
}

fn expiry_warning(selection: &Selection) -> String {
    let when = match selection.expires_at_ms {
        Some(time_ms) => format!("at {}", format_time(time_ms)),
        None => "after its --auto-compaction-retention, five minutes by default".to_owned(),
    };
    format!(
        "revision {} expires from the store's history {when}. Before that, run `{}`, so \
         that `--backup FILE` works later. --wait and --output-file also keep the objects",
        selection.revision,
        selection.advice.save_snapshot()
    )
}

fn progress_bar(activity: &'static str, objects: usize) -> Result<ProgressBar> {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {human_pos}/{human_len} objects, {eta} left")?;
    Ok(ProgressBar::new(objects as u64)
        .with_style(style)
        .with_message(activity)
        .with_finish(ProgressFinish::AndClear))
}
