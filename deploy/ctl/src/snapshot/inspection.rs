//! Reads a cluster's data for `kuorum dev --from` and `kuorum check`. The source is never written.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use kuorum_migration::{Import, OnUnreadable, Options, Report};
use kuorum_proto::prefix::Prefix;
use kuorum_storage::engine::Error;
use kuorum_storage::snapshot::{self, Builder, RestoreOptions};

use super::conversion::{load_keys, run_blocking};
use super::etcd::{Etcd, HashPolicy, NO_PIPE, is_etcd_file};
use super::import::BuilderSink;
use super::moment::{self, MomentArgs};
use super::restore::DEFAULT_PEER_URL;
use crate::cli::terminal::printable;

/// A file or a backup, and the flags of its cluster that are needed to read it.
#[derive(Clone, Debug)]
pub struct ClusterData {
    pub source: PathBuf,
    pub etcd_prefix: Prefix,
    pub encryption_provider_config: Option<PathBuf>,
}

/// What an import of etcd's data results in.
pub struct Survey {
    pub report: Report,
    /// The size of the converted keys and values.
    pub bytes: u64,
}

impl ClusterData {
    /// Creates the data directory of a single member, and returns which state it has.
    pub async fn restore(&self, moment: &MomentArgs, data_dir: &Path) -> Result<String> {
        let name = self.source.display().to_string();
        let member = "default".to_owned();
        let options = RestoreOptions {
            data_dir: data_dir.to_owned(),
            initial_cluster: [(member.clone(), vec![DEFAULT_PEER_URL.to_owned()])].into(),
            name: member,
            initial_cluster_token: "kuorum-cluster".to_owned(),
        };
        if moment.is_for_backup(&self.source)? {
            let opened = moment.open(&name).await?;
            moment::restore_quietly(&opened, &options).await?;
            return Ok(format!("a continuous backup, up to {}", opened.1.moment));
        }

        ensure!(
            !self.source.is_dir(),
            "{name} is neither a snapshot file nor a continuous backup. Of a stopped etcd, name member/snap/db"
        );

        if is_etcd_file(&self.source).with_context(|| name.clone())? {
            let report = self.import(Some(options)).await?.report;
            if let Some(first) = report.unreadable.first() {
                let count = report.unreadable.len();
                let example = format!("{}: {}", first.key, first.cause);
                eprintln!("Warning: {count} objects cannot be read, such as {}", printable(&example));
            }
            return Ok(format!("a snapshot of etcd, at revision {}", report.revision));
        }

        let source = self.source.clone();
        let info = run_blocking(move |_| match snapshot::restore(&source, &options) {
            Err(Error::Corrupt(reason)) if !source.is_file() => bail!("{reason}, and {NO_PIPE}"),
            Err(Error::Corrupt(reason)) => {
                bail!("{name} is not a snapshot of etcd, nor an intact one of kuorum: {reason}")
            }
            restored => Ok(restored?),
        })
        .await?;
        Ok(format!("a snapshot of kuorum, at revision {}", info.revision))
    }

    /// Converts a snapshot of etcd without writing the result.
    pub async fn survey(&self) -> Result<Survey> {
        self.import(None).await
    }

    async fn import(&self, target: Option<RestoreOptions>) -> Result<Survey> {
        let data = self.clone();
        run_blocking(move |interrupted| {
            let encryption = load_keys(data.encryption_provider_config.as_deref())?;
            let options = Options {
                prefix: data.etcd_prefix,
                encryption,
                on_unreadable: OnUnreadable::Keep,
            };

            let etcd = Etcd::from_file(&data.source, HashPolicy::Expected, interrupted)?;
            let builder = target.as_ref().map(|target| Builder::beside(&target.data_dir)).transpose()?;
            let mut sink = BuilderSink::new(builder, etcd.key_count())?;
            let report = Import { source: &etcd, overrides: Vec::new() }.run(options, &mut sink)?;
            if let Some((builder, target)) = sink.builder.take().zip(target) {
                builder.restore(report.revision, &target)?;
            }
            Ok(Survey { report, bytes: sink.bytes })
        })
        .await
    }
}
