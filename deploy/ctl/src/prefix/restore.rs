//! `ctl prefix restore`: picks one cluster from a snapshot file, and streams it to the leader.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use kuorum_diagnostics::format_bytes;
use kuorum_proto::prefix::{INCOMPLETE_KEY, OWNS_NESTED_KEY, RESTORED_KEY};
use kuorum_proto::v1::restore_prefix_request::{Begin, End, Request as Step};
use kuorum_proto::v1::{PrefixProgress, RecordChunk, RestorePrefixRequest, StatusResponse};
use kuorum_proto::{Prefix, Record};
use kuorum_storage::mvcc::{KEY_BYTES_MAX, TXN_OPS_MAX};
use kuorum_storage::snapshot::Contents;
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{
    Confirmation, Overview, check_no_front_ends, check_no_nested_front_ends, describe, describe_nested,
    member_statuses, progress_bar, unfinished,
};
use crate::Output;
use crate::client::Client;
use crate::cluster::print_json;
use crate::failure::StreamTimeout;
use crate::snapshot::{MomentArgs, is_etcd_file};

/// Maximum bytes of a chunk, which becomes one transaction. A larger value is sent alone.
const CHUNK_BYTES_MAX: u64 = 1 << 20;

// A front-end's `KUORUM_ETCD_PREFIX` must not choose the cluster that is replaced.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Snapshot file of one cluster or of a whole store, or directory or s3:// URL of a continuous backup. It is
    /// unpacked in $TMPDIR
    file: PathBuf,
    #[command(flatten)]
    moment: MomentArgs,
    /// Prefix that the cluster gets in the store. Defaults to its prefix in the snapshot
    #[arg(long, value_name = "PREFIX")]
    etcd_prefix: Option<Prefix>,
    /// Prefix of the cluster in the snapshot. Defaults to --etcd-prefix, or else to the snapshot's only cluster
    #[arg(long, value_name = "PREFIX")]
    from_prefix: Option<Prefix>,
    /// Replace the cluster that has this prefix in the store
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// One cluster of a snapshot, and the prefix that it gets.
struct Source {
    contents: Contents,
    /// All clusters of the snapshot.
    clusters: BTreeSet<Prefix>,
    from: Prefix,
    to: Prefix,
}

impl Source {
    fn open(args: &RestoreArgs, file: &Path) -> Result<Self> {
        ensure!(!is_etcd_file(file)?, "this is a snapshot of etcd: convert it with `kuorum ctl snapshot import` first");
        let contents = Contents::open(file, &std::env::temp_dir())?;
        let mut clusters = BTreeSet::new();
        for record in contents.records(b"") {
            clusters.extend(Prefix::identified_by(&record?.key));
        }

        let names = clusters.iter().map(Prefix::to_string).collect::<Vec<_>>().join(", ");
        let from = match (args.from_prefix.as_ref().or(args.etcd_prefix.as_ref()), clusters.first()) {
            (_, None) => bail!("the snapshot holds no cluster"),
            (Some(wanted), _) if clusters.contains(wanted) => wanted.clone(),
            (Some(wanted), _) => bail!("the snapshot has no cluster {wanted}; --from-prefix can name one of: {names}"),
            (None, Some(only)) if clusters.len() == 1 => only.clone(),
            (None, Some(_)) => bail!("the snapshot has several clusters; name one with --from-prefix: {names}"),
        };

        let incomplete_key = from.key(INCOMPLETE_KEY);
        let found = contents.records(&incomplete_key).next().transpose()?;
        ensure!(
            found.is_none_or(|record| record.key != incomplete_key),
            "the snapshot was saved during a restore or a drop of {from}, and has only a part of that cluster"
        );
        let to = args.etcd_prefix.clone().unwrap_or_else(|| from.clone());
        Ok(Self { contents, clusters, from, to })
    }

    /// Returns the cluster's records with their new keys.
    fn records(&self) -> impl Iterator<Item = Result<Record>> {
        self.contents.records(self.from.as_bytes()).filter_map(|record| match record {
            Ok(record) => {
                let relative = record.key.strip_prefix(self.from.as_bytes())?;
                let is_own = Prefix::owner(&self.clusters, &record.key) == Some(&self.from);
                let is_state = [RESTORED_KEY, OWNS_NESTED_KEY].map(str::as_bytes).contains(&relative);
                let key = (is_own && !is_state).then(|| self.to.key(relative))?;
                Some(Ok(Record { key, ..record }))
            }
            Err(error) => Some(Err(error.into())),
        })
    }

    /// Warns of the keys that belong to no cluster, such as those that an import has kept. Returns their number.
    fn report_left_out(&self) -> Result<u64> {
        let mut count = 0;
        let mut first = None;
        for record in self.contents.records(b"") {
            let key = record?.key;
            if Prefix::owner(&self.clusters, &key).is_none() {
                count += 1;
                first.get_or_insert(key);
            }
        }

        if let Some(key) = first {
            eprintln!(
                "Warning: the snapshot's keys outside {} are left out. Of those, {count} belong to no cluster, such as \
                 {}. Only `kuorum ctl snapshot restore` restores them.",
                self.from,
                key.escape_ascii()
            );
        }
        Ok(count)
    }

    /// Returns the number of keys and their bytes, if the store can take each of them beside its other clusters.
    fn measure(&self, overview: &Overview) -> Result<(u64, u64)> {
        let mut clusters = overview.prefixes();
        if overview.owns_nested(&self.to) {
            clusters.retain(|cluster| !self.to.contains(cluster.as_bytes()));
        }

        clusters.insert(self.to.clone());
        self.records().try_fold((0, 0), |(keys, bytes), record| {
            let record = record?;
            let key = record.key.escape_ascii();
            ensure!(record.key.len() <= KEY_BYTES_MAX, "the key {key} is too long");
            if let Some(other) = Prefix::owner(&clusters, &record.key).filter(|owner| **owner != self.to) {
                bail!("the key {key} would belong to the cluster {other}");
            }
            Ok((keys + 1, bytes + record.size_bytes()))
        })
    }

    /// Sends all steps of the restore. If the call has ended, its own result tells why.
    async fn send(
        &self,
        begin: Begin,
        keys: u64,
        steps: mpsc::Sender<RestorePrefixRequest>,
        timeout: StreamTimeout,
    ) -> Result<()> {
        let send = async |step| {
            let sent = timeout.limit(steps.send(RestorePrefixRequest { request: Some(step) })).await;
            sent.map(|sent| sent.is_ok()).map_err(|status| anyhow!("{}", status.message()))
        };

        let bar = progress_bar(keys)?;
        let mut chunk = RecordChunk::default();
        let mut bytes = 0;
        send(Step::Begin(begin)).await?;

        for record in self.records() {
            let record = record?;
            if chunk.records.len() == TXN_OPS_MAX || bytes + record.size_bytes() > CHUNK_BYTES_MAX {
                bar.inc(chunk.records.len() as u64);
                bytes = 0;
                if !send(Step::Chunk(std::mem::take(&mut chunk))).await? {
                    return Ok(());
                }
            }

            bytes += record.size_bytes();
            chunk.records.push(record);
        }

        send(Step::Chunk(chunk)).await?;
        send(Step::End(End {})).await?;
        Ok(())
    }
}

pub async fn run(args: RestoreArgs, client: &Client, out: Output) -> Result<()> {
    let saved = args.moment.snapshot_of(&args.file).await?;
    let source =
        Source::open(&args, saved.as_deref().unwrap_or(&args.file)).with_context(|| args.file.display().to_string())?;
    let overview = Overview::fetch(client).await?;
    let to = &source.to;
    let (keys, bytes) = source.measure(&overview)?;
    let existing = overview.find(to);
    let complete = existing.filter(|cluster| !cluster.incomplete);
    ensure!(complete.is_none() || args.overwrite, "a cluster has the prefix {to} already: --overwrite replaces it");

    let statuses = member_statuses(client).await?;
    check_no_front_ends(&statuses, to)?;
    let mut nested = Vec::new();
    if overview.owns_nested(to) {
        check_no_nested_front_ends(&statuses, to)?;
        nested = overview.nested(to);
    }

    let freed_bytes = existing.iter().chain(&nested).map(|cluster| cluster.bytes).sum();
    check_room(&statuses, bytes.saturating_sub(freed_bytes))?;
    let left_out = source.report_left_out()?;
    if let Some(cluster) = complete {
        args.confirmation
            .ask(&format!("deletes {}{}", describe(cluster), describe_nested(&nested)))
            .await?;
    }

    let source_revision = source.contents.info().revision;
    let begin = Begin {
        prefix: to.to_string(),
        source_revision,
        overwrite: complete.is_some(),
    };

    let mut leader = overview.leader;
    let (steps, receiver) = mpsc::channel(2);
    let restored = {
        let timeout = leader.timeout;
        let mut call = std::pin::pin!(leader.client.restore(ReceiverStream::new(receiver)));
        tokio::select! {
            restored = &mut call => restored,
            sent = source.send(begin, keys, steps, timeout) => {
                sent.context("the restore is unfinished")?;
                timeout.limit(call).await.flatten()
            }
        }
    };

    let PrefixProgress { keys, revision } =
        restored.map_err(|status| unfinished("restore", &leader, status))?.into_inner();
    let from = source.from.to_string();
    let to = to.to_string();

    match out {
        Output::Table => {
            println!("Restored the cluster {to} ({keys} keys, {}) at revision {revision}", format_bytes(bytes))
        }
        Output::Json => print_json(&json!({
            "prefix": to,
            "fromPrefix": from,
            "keys": keys,
            "bytes": bytes,
            "revision": revision,
            "leftOutKeys": left_out,
        })),
    }
    Ok(())
}

/// Keeps a restore from filling the store, which would stop the writes of all clusters.
fn check_room(statuses: &[StatusResponse], added_bytes: u64) -> Result<()> {
    let room = statuses
        .iter()
        .map(|status| status.quota_bytes.saturating_sub(status.live_bytes))
        .min();
    match room.filter(|room| *room < added_bytes) {
        Some(room) => bail!(
            "the cluster needs {} more, but the store's quota leaves {}",
            format_bytes(added_bytes),
            format_bytes(room)
        ),
        None => Ok(()),
    }
}
