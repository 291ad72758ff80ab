//! `ctl reencrypt`: has the cluster rewrite every encrypted resource with its current key, and checks which key it
//! used.

mod discovery;
mod front_ends;
mod migration;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use kuorum_encryption::Reencryptor;
use kuorum_kinds::builtin::storagemigration_v1::messages::Succeeded;
use serde_json::{Value, json};

use self::discovery::StoredResource;
use self::migration::Migrator;
use super::api::ApiClient;
use super::cluster::print_json;
use super::{ConnectionArgs, KubeconfigArgs, Output, parse_duration};
use crate::cli::terminal::printable;

/// A front-end reloads a changed EncryptionConfiguration within 5 s, which these attempts outlast if the front-ends
/// were not checked.
const ATTEMPTS: usize = 4;
const RELOAD_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(super) struct ReencryptArgs {
    /// Resources such as secrets or deployments.apps. Defaults to all that the configuration covers
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    /// The front-ends' EncryptionConfiguration, which names the resources and the key that each must end up with
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: PathBuf,
    #[command(flatten)]
    kubeconfig: KubeconfigArgs,
    /// How long to wait for a controller to start each migration
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    start_timeout: Duration,
    /// How long a migration may make no progress, for example because a webhook is down, before it counts as failed
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_duration)]
    progress_timeout: Duration,
    /// Do not check that every front-end writes with the keys of the file. For front-ends that do not publish theirs
    #[arg(long)]
    skip_front_end_check: bool,
}

/// A resource, and the provider that must encrypt it.
struct Target {
    resource: StoredResource,
    provider: String,
}

/// Runs `ctl reencrypt`.
pub(super) async fn run(args: ReencryptArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    let keys = Reencryptor::load(&args.encryption_provider_config).context("--encryption-provider-config")?;
    let api = ApiClient::new(&connection.kubeconfig(args.kubeconfig))?;
    // The client blocks, while this thread drives its connections.
    let work = move || {
        let resources = discovery::stored_resources(&api, &args.resources)?;
        let migrator = Migrator::new(&api, &resources, args.start_timeout, args.progress_timeout)?;
        let targets = select(resources, &keys, &args.resources)?;
        let write_keys = keys.write_keys();
        let check_front_ends = || match args.skip_front_end_check {
            true => Ok(()),
            false => front_ends::check(&api, &write_keys, &targets),
        };
        check_front_ends()?;
        reencrypt_all(&migrator, &targets, out)?;

        // A front-end may have started with the old file meanwhile.
        check_front_ends()
    };
    tokio::task::spawn_blocking(work).await?
}

/// Returns the resources that the configuration covers, or only those in `names`.
fn select(resources: Vec<StoredResource>, keys: &Reencryptor, names: &[String]) -> Result<Vec<Target>> {
    let covered = |resource: StoredResource| Some(Target { provider: keys.provider(&resource.prefix())?, resource });
    let mut targets: Vec<Target> = resources.into_iter().filter_map(covered).collect();
    if let Some(name) = names
        .iter()
        .find(|name| targets.iter().all(|target| target.resource.name() != **name))
    {
        bail!("{name} is not a stored resource that the encryption configuration covers");
    }

    targets.retain(|target| names.is_empty() || names.contains(&target.resource.name()));
    ensure!(!targets.is_empty(), "the encryption configuration covers no resource that the cluster serves");
    Ok(targets)
}

/// Continues after a resource whose migration has failed, so that one run shows all obstacles.
fn reencrypt_all(migrator: &Migrator<'_>, targets: &[Target], out: Output) -> Result<()> {
    let mut rows = Vec::new();
    let mut failed = 0;
    for target in targets {
        let name = target.resource.name();
        let provider = &target.provider;
        let outcome = reencrypt(migrator, target)?;
        failed += usize::from(outcome.is_err());

        match (out, outcome) {
            (Output::Table, Ok(objects)) => println!("{name}: {objects} objects are stored with {provider}"),
            (Output::Table, Err(error)) => println!("{name}: failed: {}", printable(&error)),
            (Output::Json, Ok(objects)) => {
                rows.push(json!({"resource": name, "provider": provider, "objects": objects}))
            }
            (Output::Json, Err(error)) => rows.push(json!({"resource": name, "provider": provider, "error": error})),
        }
    }

    if out == Output::Json {
        print_json(&json!({"resources": Value::Array(rows)}));
    }

    ensure!(
        failed == 0,
        "{failed} resources were not re-encrypted. Keep the old key, remove the cause, and run this again"
    );
    Ok(())
}

/// Returns the number of objects, or why the migration has failed. The outer error would hit other resources too.
fn reencrypt(migrator: &Migrator<'_>, Target { resource, provider }: &Target) -> Result<Result<usize, String>> {
    let mut attempt = 1;
    loop {
        let message = match migrator.migrate(resource)? {
            Ok(message) => message,
            Err(failure) => return Ok(Err(failure)),
        };
        let Some(succeeded) = Succeeded::parse(&message) else {
            return Ok(Err("another migrator than kuorum's has rewritten the objects, with an unknown key".to_owned()));
        };
        if succeeded.provider == provider.as_str() {
            return Ok(Ok(succeeded.total));
        }

        ensure!(
            attempt < ATTEMPTS,
            "the front-end stores {} with {}, but the file says {provider}. Keep the old key, give every front-end \
             this file, and run this again",
            resource.name(),
            printable(succeeded.provider)
        );
        attempt += 1;
        std::thread::sleep(RELOAD_PAUSE);
    }
}
