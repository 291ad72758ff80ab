//! What `import`, `export` and the restore of etcd's data share: flags, interruption and the progress bar.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use kuorum_encryption::Reencryptor;
use kuorum_go_syntax::List;
use kuorum_migration::{Error, OnUnreadable, Options, Records, Report, ResourceName};
use kuorum_proto::Record;
use kuorum_proto::prefix::Prefix;
use tokio_util::sync::CancellationToken;

use crate::cli::signals;

pub(super) const CONVERSION_HEADING: &str = "Converting etcd's data";

#[derive(Debug, Args)]
#[command(next_help_heading = CONVERSION_HEADING)]
pub struct ConversionArgs {
    /// The cluster's EncryptionConfiguration. It decrypts the source and encrypts the result
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// The cluster's key prefix, which the result keeps. Defaults to /registry
    #[arg(long, value_name = "PREFIX")]
    etcd_prefix: Option<Prefix>,
    /// Resources that kube-apiserver keeps in another etcd, each with the file or URL of that etcd
    #[arg(long, value_name = "GROUP/RESOURCE#FILE", value_parser = parse_overrides)]
    etcd_servers_overrides: Vec<List<(ResourceName, String)>>,
    /// Report what would be converted, and every value that cannot be, without writing a result
    #[arg(long)]
    pub dry_run: bool,
    /// Leave out values that cannot be decrypted or decoded, and report their keys
    #[arg(long)]
    pub skip_unreadable: bool,
}

impl ConversionArgs {
    /// Returns one of the flags that were given.
    pub fn any_given(&self) -> Option<&'static str> {
        let flags = [
            ("--encryption-provider-config", self.encryption_provider_config.is_some()),
            ("--etcd-prefix", self.etcd_prefix.is_some()),
            ("--etcd-servers-overrides", !self.etcd_servers_overrides.is_empty()),
            ("--dry-run", self.dry_run),
            ("--skip-unreadable", self.skip_unreadable),
        ];
        flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag))
    }

    pub fn options(&self) -> Result<Options> {
        // A dry run goes on, to find all unreadable values.
        let on_unreadable = if self.skip_unreadable || self.dry_run {
            OnUnreadable::Skip
        } else {
            OnUnreadable::Stop
        };

        let encryption = load_keys(self.encryption_provider_config.as_deref())?;
        Ok(Options {
            prefix: self.etcd_prefix.clone().unwrap_or_default(),
            encryption,
            on_unreadable,
        })
    }

    /// Returns each further etcd with its resources.
    pub fn overrides(&self) -> Result<Vec<(&str, Vec<ResourceName>)>> {
        let mut etcds: Vec<(&str, Vec<ResourceName>)> = Vec::new();
        for (resource, location) in self.etcd_servers_overrides.iter().flat_map(List::as_slice) {
            if etcds
                .iter()
                .any(|(other, resources)| other != location && resources.contains(resource))
            {
                return Err(anyhow!("--etcd-servers-overrides names two places for {resource}"));
            }

            match etcds.iter_mut().find(|(other, _)| other == location) {
                Some((_, resources)) => resources.push(resource.clone()),
                None => etcds.push((location.as_str(), vec![resource.clone()])),
            }
        }
        Ok(etcds)
    }
}

pub fn load_keys(encryption_provider_config: Option<&Path>) -> Result<Reencryptor> {
    let Some(path) = encryption_provider_config else {
        return Ok(Reencryptor::without_keys());
    };
    Reencryptor::load(path).context("--encryption-provider-config")
}

fn parse_overrides(text: &str) -> Result<List<(ResourceName, String)>, String> {
    List::parse(text, parse_override)
}

fn parse_override(text: &str) -> Result<(ResourceName, String), String> {
    let parts = text.split_once('#').filter(|(_, location)| !location.is_empty());
    let (resource, location) = parts.ok_or("expected GROUP/RESOURCE#FILE, such as /events#events.db")?;
    Ok((resource.parse()?, location.to_owned()))
}

/// Runs `work` on another thread, since this one drives the connections to etcd and to KMS plugins. SIGINT and SIGTERM
/// cancel the token, so that the work can remove its temporary files.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce(CancellationToken) -> Result<T> + Send + 'static,
) -> Result<T> {
    let interrupted = signals::shutdown()?;
    tokio::task::spawn_blocking(move || work(interrupted)).await?
}

/// Adapts the records of a reader: errors name the source, and an interruption becomes an error.
pub fn records<'a, E: Into<anyhow::Error>>(
    records: impl Iterator<Item = Result<Record, E>> + 'a,
    name: &'a str,
    interrupted: &'a CancellationToken,
) -> Records<'a> {
    Box::new(records.fuse().map(move |record| match record {
        _ if interrupted.is_cancelled() => Err(io::Error::other("interrupted; nothing was written")),
        record => record.map_err(|error| io::Error::other(error.into().context(name.to_owned()))),
    }))
}

/// Adds the way out to the error about an unreadable value.
pub fn with_advice(result: Result<Report, Error>) -> Result<Report> {
    result.map_err(|error| match error {
        Error::Unreadable { .. } => {
            anyhow!(
                "{error}. Nothing was written. --dry-run lists all such keys, and --skip-unreadable leaves them out"
            )
        }
        error => error.into(),
    })
}

/// Returns a bar that is drawn only on a terminal, and disappears when it is dropped.
pub fn progress_bar(keys: u64) -> Result<ProgressBar> {
    let style = ProgressStyle::with_template("{wide_bar} {human_pos}/{human_len} keys, {eta} left")?;
    Ok(ProgressBar::new(keys).with_style(style).with_finish(ProgressFinish::AndClear))
}
