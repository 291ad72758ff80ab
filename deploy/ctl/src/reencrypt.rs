//! `ctl reencrypt`: has the cluster rewrite every encrypted resource with its current key, and checks in the store
//! that no value has another.

mod discovery;
mod front_ends;
mod migration;
mod report;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use kuorum_encryption::Reencryptor;
use kuorum_kinds::builtin::storagemigration_v1::messages::Succeeded;

use self::discovery::StoredResource;
use self::migration::Migrator;
use self::report::Migrated;
use super::api::ApiClient;
use super::census;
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
        let keyring = keys.keyring();
        let write_keys = keyring.write_keys();
        if !args.skip_front_end_check {
            front_ends::check(&api, &write_keys, &targets)?;
        }

        // A failed migration does not end the command, so that one run shows all obstacles.
        let migrated: Result<Vec<Migrated>> = targets.iter().map(|target| reencrypt(&migrator, target)).collect();
        report::print(migrated?, &args.resources, &census::fetch(&api)?, &keyring, out)?;

        // A front-end may have started with the old file meanwhile.
        if !args.skip_front_end_check {
            front_ends::check(&api, &write_keys, &targets)?.warn_of_stopped();
        }
        Ok(())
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
        bail!("{name} is not a stored resource that the encryption configuration covers, or is not served");
    }

    targets.retain(|target| names.is_empty() || names.contains(&target.resource.name()));
    Ok(targets)
}

/// Runs the migration of a resource. An error would hit other resources too.
fn reencrypt(migrator: &Migrator<'_>, Target { resource, provider }: &Target) -> Result<Migrated> {
    let ended = |failure| Ok(Migrated { resource: resource.name(), failure });
    let mut attempt = 1;
    loop {
        let message = match migrator.migrate(resource)? {
            Ok(message) => message,
            Err(failure) => return ended(Some(failure)),
        };
        // kube-controller-manager's migrator does not say which key was used. The census will.
        let Some(succeeded) = Succeeded::parse(&message) else {
            return ended(None);
        };
        if succeeded.provider == provider.as_str() {
            return ended(None);
        }

        ensure!(
            attempt < ATTEMPTS,
            "the front-end stores {} with {}, but the file says {provider}. `kuorum encryption verify` tells \
             which of them is out of date",
            resource.name(),
            printable(succeeded.provider)
        );
        attempt += 1;
        std::thread::sleep(RELOAD_PAUSE);
    }
}
