//! The store's own history, from its compact revision on, as a source for `history` and `recover`.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use indicatif::ProgressBar;
use kuorum_backup::format_time;
use kuorum_proto::MESSAGE_BYTES_MAX;
use kuorum_proto::v1::backup_client::BackupClient;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::inspect_client::InspectClient;
use kuorum_proto::v1::store_client::StoreClient;
use kuorum_proto::v1::{
    DeletionsRequest, Event, HistoryRequest, KeyValue, RangeRequest, RevisionAtRequest, StatusRequest, event,
};
use kuorum_recovery::{Change, Error, Keys, Result, Source, Visit};
use tokio::runtime::Handle;
use tonic::transport::Channel;
use tonic::{Code, Response, Status, Streaming};

use crate::ConnectionArgs;
use crate::client::{Client, rpc_error};

pub(super) struct StoreSource {
    endpoint: String,
    channel: Channel,
    retention: Option<Duration>,
    runtime: Handle,
    spinner: ProgressBar,
}

impl StoreSource {
    pub async fn open(connection: &ConnectionArgs, spinner: ProgressBar) -> anyhow::Result<Self> {
        let client = Client::new(connection)?;
        let (endpoint, _, status) = client.connect_any().await?;
        let channel = client.channel(&endpoint, None).await?;
        let retention = Some(Duration::from_millis(status.retention_ms)).filter(|retention| !retention.is_zero());
        let source = Self { endpoint, channel, retention, runtime: Handle::current(), spinner };
        // A follower may lack the latest deletion. Without a leader, what it has is the best that there is.
        if status.leader_id != 0 {
            let fence = RangeRequest { start: "/".into(), linearizable: true, ..RangeRequest::default() };
            source.store().range(fence).await.map_err(|status| source.error(status))?;
        }
        Ok(source)
    }

    pub async fn revision_at(&self, time_ms: u64) -> anyhow::Result<u64> {
        let response = BackupClient::new(self.channel.clone()).revision_at(RevisionAtRequest { time_ms }).await;
        let found = response.map_err(|status| self.error(status))?.into_inner();
        check_revision_at((found.revision, found.time_ms), time_ms)
    }

    fn store(&self) -> StoreClient<Channel> {
        StoreClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn error(&self, status: Status) -> Error {
        match status.code() {
            Code::OutOfRange => Error::Compacted,
            Code::Unimplemented => Error::Source(format!("{}: upgrade this member first", self.endpoint)),
            _ => Error::Source(rpc_error(&self.endpoint, status).to_string()),
        }
    }

    /// Calls `visit` with each message of a response, outside of the runtime, since it may wait for a KMS plugin.
    fn for_each<T>(
        &self,
        call: impl Future<Output = Result<Response<Streaming<T>>, Status>>,
        mut visit: impl FnMut(T) -> Result<()>,
    ) -> Result<()> {
        let mut messages = self.runtime.block_on(call).map_err(|status| self.error(status))?.into_inner();
        while let Some(message) = self.runtime.block_on(messages.message()).map_err(|status| self.error(status))? {
            visit(message)?;
        }
        Ok(())
    }

    fn pass_on(&self, changes: impl ExactSizeIterator<Item = Change>, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        self.spinner.inc(changes.len() as u64);
        changes.filter(|change| keys.contains(&change.key)).try_for_each(visit)
    }
}

impl Source for StoreSource {
    fn ranges(&self) -> Result<Vec<RangeInclusive<u64>>> {
        let status = self.runtime.block_on(ClusterClient::new(self.channel.clone()).status(StatusRequest {}));
        let status = status.map_err(|status| self.error(status))?.into_inner();
        // An empty store is at revision 1, and a request for 0 means the newest.
        Ok(vec![status.compact_revision.max(1)..=status.revision])
    }

    fn state(&self, revision: u64, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        keys.covering_ranges().into_iter().try_for_each(|(start, end)| {
            let request = RangeRequest { start, end, revision, ..RangeRequest::default() };
            self.for_each(self.store().range(request), |chunk| {
                self.pass_on(chunk.kvs.into_iter().map(change_of_key), keys, visit)
            })
        })
    }

    fn changes(&self, range: &RangeInclusive<u64>, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        let (after_revision, up_to_revision) = (*range.start(), *range.end());
        let request =
            HistoryRequest { prefix: keys.common_prefix(), after_revision, up_to_revision, ..Default::default() };
        self.for_each(self.store().history(request), |batch| {
            self.pass_on(batch.events.into_iter().map(change_of_event), keys, visit)
        })
    }

    fn retention(&self) -> Option<Duration> {
        self.retention
    }

    fn deletions(&self, revision: u64, prefix: Bytes, visit: &mut dyn FnMut(Bytes)) -> Result<()> {
        let mut inspect = InspectClient::new(self.channel.clone());
        self.for_each(inspect.deletions(DeletionsRequest { prefix, revision }), |deleted| {
            deleted.keys.into_iter().for_each(&mut *visit);
            Ok(())
        })
    }
}

/// Returns the revision of the change that the store has `found` for `time_ms`, unless its history begins later.
pub(super) fn check_revision_at((revision, found_ms): (u64, u64), time_ms: u64) -> anyhow::Result<u64> {
    match found_ms {
        0 => bail!(
            "the history has no change with a time at or before that moment. Choose a later one, or use --revision or \
             a continuous backup (--backup). Times are recorded from feature level 2 on"
        ),
        oldest if oldest > time_ms => bail!(
            "the history begins at {} (revision {revision}). An earlier moment needs a continuous backup (--backup)",
            format_time(oldest),
        ),
        _ => Ok(revision),
    }
}

pub(super) fn change_of_key(KeyValue { key, value, create_revision, mod_revision, .. }: KeyValue) -> Change {
    Change { key, value: Some(value), revision: mod_revision, create_revision, time_ms: 0 }
}

pub(super) fn change_of_event(event: Event) -> Change {
    let value = (event.kind() == event::Kind::Put).then_some(event.value);
    let Event { key, revision, create_revision, time_ms, .. } = event;
    Change { key, value, revision, create_revision, time_ms }
}
