//! What `ctl history` and `ctl recover` share: the flags that name an object, a moment and a source of history.

mod backup;
pub(super) mod history;
pub(super) mod recover;
mod store;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use kuorum_backup::When;
use kuorum_encryption::Reencryptor;
use kuorum_proto::Prefix;
use kuorum_recovery::{Reader, Source};

use self::backup::BackupSource;
use self::store::StoreSource;
use super::ConnectionArgs;

const SPINNER_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
#[command(next_help_heading = "Source of the history")]
struct SourceArgs {
    /// Read this backup (a directory or s3:// URL) instead of the store's own history
    #[arg(long, value_name = "DIR")]
    backup: Option<String>,
    /// The cluster's EncryptionConfiguration, which decrypts the objects
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// The --etcd-prefix of the cluster's front-ends
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    etcd_prefix: Prefix,
}

#[derive(Clone, Copy, Debug, Args)]
#[group(id = "moment", multiple = false)]
struct MomentArgs {
    /// The moment, such as 2026-12-25T10:15:00Z or '10m ago'
    #[arg(long = "at", id = "command_line_only_at", value_name = "TIME", value_parser = kuorum_backup::parse_time)]
    at: Option<u64>,
    /// The moment, as a revision
    #[arg(long = "revision", id = "command_line_only_revision", value_name = "N")]
    revision: Option<u64>,
}

/// Joins the two ways to name an object: `TYPE/NAME` and `TYPE NAME`.
fn object_name(words: &[String]) -> String {
    words.join("/")
}

/// An open source, with the revision that the user has chosen in it.
struct OpenSource {
    source: Box<dyn Source + Send>,
    revision: Option<u64>,
    prefix: Prefix,
    encryption: Reencryptor,
    spinner: ProgressBar,
}

impl SourceArgs {
    async fn open(self, connection: &ConnectionArgs, moment: MomentArgs) -> Result<OpenSource> {
        let encryption = match &self.encryption_provider_config {
            Some(path) => Reencryptor::load(path).context("--encryption-provider-config")?,
            None => Reencryptor::without_keys(),
        };
        let style = ProgressStyle::with_template("{spinner} reading the history: {human_pos} versions, {elapsed}")?;
        let spinner = ProgressBar::new_spinner().with_style(style).with_finish(ProgressFinish::AndClear);
        spinner.enable_steady_tick(SPINNER_INTERVAL);
        let mut revision = moment.revision;
        let source: Box<dyn Source + Send> = if let Some(location) = &self.backup {
            let backup = super::backup::open(location).await?;
            let point = backup.resolve(moment.at.map_or(When::Latest, When::Time)).await?;
            revision = moment.at.map(|_| point.moment.revision).or(revision);
            Box::new(BackupSource::new(backup, &point.range, spinner.clone()))
        } else {
            let store = StoreSource::open(connection, spinner.clone()).await?;
            if let Some(time_ms) = moment.at {
                revision = Some(store.revision_at(time_ms).await?);
            }
            Box::new(store)
        };
        Ok(OpenSource { source, revision, prefix: self.etcd_prefix, encryption, spinner })
    }
}

impl OpenSource {
    /// Runs `work` on another thread, since this one drives the connections. It gets the chosen revision, and the
    /// spinner, which it must suspend while it prints.
    async fn read<T: Send + 'static>(
        self,
        work: impl FnOnce(&Reader, Option<u64>, &ProgressBar) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let Self { source, revision, prefix, encryption, spinner } = self;
        tokio::task::spawn_blocking(move || work(&Reader { source: &*source, prefix, encryption }, revision, &spinner))
            .await?
    }
}
