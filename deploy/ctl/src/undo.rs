//! What `ctl deleted`, `history` and `recover` share: the flags that name an object, a moment and a source of history.

mod advice;
mod backup;
pub(super) mod deleted;
pub(super) mod history;
pub(super) mod recover;
mod snapshot;
mod store;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use kuorum_backup::When;
use kuorum_encryption::Reencryptor;
use kuorum_proto::Prefix;
use kuorum_recovery::{Reader, Source};

use self::backup::BackupSource;
use self::snapshot::SnapshotSource;
use self::store::StoreSource;
use super::backup::{ChainArgs, open_at};
use super::{ConnectionArgs, KubeconfigArgs};

const SPINNER_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
#[command(next_help_heading = "Source of the history")]
struct SourceArgs {
    /// Read this instead of the store's own history: a continuous backup (a directory or s3:// URL), a snapshot file,
    /// or the data directory of a stopped member
    #[arg(long, value_name = "PATH")]
    backup: Option<String>,
    #[command(flatten)]
    chain: ChainArgs,
    /// The cluster's EncryptionConfiguration, which decrypts the objects
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// The --etcd-prefix of the cluster's front-ends
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    etcd_prefix: Prefix,
}

#[derive(Clone, Copy, Debug, Default, Args)]
#[group(id = "moment", multiple = false)]
struct MomentArgs {
    /// The moment, such as 2026-12-25T10:15:00Z or '10m ago'
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    at: Option<u64>,
    /// The moment, as a revision
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
}

/// Rejects a time in the future, which is usually a local time that was written with `Z`.
fn parse_past_time(text: &str) -> Result<u64, String> {
    /// Allows for a time that was read from another machine's clock.
    const CLOCK_SKEW_MS: u64 = 60_000;

    let time_ms = kuorum_backup::parse_time(text)?;
    let now_ms = kuorum_backup::now_ms();
    if time_ms > now_ms + CLOCK_SKEW_MS {
        return Err(format!(
            "that is in the future: it is now {}. Check the offset",
            kuorum_backup::format_time(now_ms)
        ));
    }
    Ok(time_ms)
}

/// Returns `TYPE/NAME` for each object. As in kubectl, the words are either `TYPE/NAME...` or `TYPE NAME...`.
fn object_names(words: &[String]) -> Vec<String> {
    match words {
        [kind, names @ ..] if !kind.contains('/') && !names.is_empty() => {
            names.iter().map(|name| format!("{kind}/{name}")).collect()
        }
        _ => words.to_vec(),
    }
}

/// A source, with the revision that the user has chosen in it.
struct Positioned {
    source: Box<dyn Source + Send>,
    revision: Option<u64>,
    /// Whether the user has asked for the latest changes, and a missing file keeps the backup from reaching them.
    is_cut_short: bool,
}

/// A source, with all that it takes to read a cluster's objects from it.
struct OpenSource {
    positioned: Positioned,
    prefix: Prefix,
    encryption: Reencryptor,
    spinner: ProgressBar,
    is_backup: bool,
}

impl SourceArgs {
    /// Looks for a local cluster, unless a backup makes the store unnecessary.
    fn connection(&self, connection: &ConnectionArgs, kubeconfig: &KubeconfigArgs) -> Result<ConnectionArgs> {
        if self.backup.is_some() {
            Ok(connection.clone())
        } else {
            connection.resolve(kubeconfig)
        }
    }

    async fn open(self, connection: &ConnectionArgs, moment: MomentArgs) -> Result<OpenSource> {
        let encryption = match &self.encryption_provider_config {
            Some(path) => Reencryptor::load(path).context("--encryption-provider-config")?,
            None => Reencryptor::without_keys(),
        };
        let style = ProgressStyle::with_template("{spinner} reading the history: {human_pos} versions, {elapsed}")?;
        let spinner = ProgressBar::new_spinner()
            .with_style(style)
            .with_finish(ProgressFinish::AndClear);
        spinner.enable_steady_tick(SPINNER_INTERVAL);
        ensure!(self.chain.chain.is_none() || self.backup.is_some(), "--chain needs --backup");

        let positioned = match &self.backup {
            None => Positioned::in_store(connection, &self.etcd_prefix, moment, &spinner).await?,
            Some(location) => match SnapshotSource::open(location.as_ref(), &spinner)? {
                Some(snapshot) => {
                    ensure!(self.chain.chain.is_none(), "--chain applies only to a continuous backup");
                    Positioned::in_snapshot(snapshot, moment)?
                }
                None => Positioned::in_backup(location, self.chain, moment, &spinner).await?,
            },
        };

        Ok(OpenSource {
            positioned,
            prefix: self.etcd_prefix,
            encryption,
            spinner,
            is_backup: self.backup.is_some(),
        })
    }
}

impl Positioned {
    async fn in_store(
        connection: &ConnectionArgs,
        prefix: &Prefix,
        moment: MomentArgs,
        spinner: &ProgressBar,
    ) -> Result<Self> {
        let store = StoreSource::open(connection, prefix.clone(), spinner.clone()).await?;
        let revision = match moment.at {
            Some(time_ms) => Some(store.revision_at(time_ms).await?),
            None => moment.revision,
        };
        Ok(Self { source: Box::new(store), revision, is_cut_short: false })
    }

    fn in_snapshot(snapshot: SnapshotSource, moment: MomentArgs) -> Result<Self> {
        let revision = moment
            .at
            .map(|time_ms| snapshot.revision_at(time_ms))
            .transpose()?
            .or(moment.revision);
        Ok(Self { source: Box::new(snapshot), revision, is_cut_short: false })
    }

    async fn in_backup(location: &str, chain: ChainArgs, moment: MomentArgs, spinner: &ProgressBar) -> Result<Self> {
        let when = moment
            .at
            .map(When::Time)
            .or(moment.revision.map(When::Revision))
            .unwrap_or(When::Latest);
        let (backup, point) = open_at(location, chain, when).await?;
        Ok(Self {
            revision: moment.at.map(|_| point.moment.revision).or(moment.revision),
            is_cut_short: when == When::Latest && point.range.check_complete().is_err(),
            source: Box::new(BackupSource::new(backup, &point.range, spinner.clone())),
        })
    }
}

impl OpenSource {
    /// Runs `work` on another thread, since this one drives the connections. It gets the chosen revision, and the
    /// spinner, which it must suspend while it prints.
    async fn read<T: Send + 'static>(
        self,
        work: impl FnOnce(&Reader, Option<u64>, &ProgressBar) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let Self {
            positioned: Positioned { source, revision, .. },
            prefix,
            encryption,
            spinner,
            is_backup,
        } = self;

        let work = move || work(&Reader { source: &*source, prefix, encryption }, revision, &spinner);
        let advice = if is_backup {
            "The backup may not reach back far enough"
        } else {
            "For an earlier time, use --backup"
        };
        tokio::task::spawn_blocking(work)
            .await?
            .map_err(|error| match error.downcast_ref::<kuorum_recovery::Error>() {
                Some(cause) if cause.is_beyond_history() => anyhow::anyhow!("{cause}. {advice}"),
                _ => error,
            })
    }
}
