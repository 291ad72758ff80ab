//! The store's own history, from its compact revision on, as a source for `history` and `recover`.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{bail, ensure};
use bytes::Bytes;
use indicatif::ProgressBar;
use kuorum_backup::format_time;
use kuorum_proto::prefix::INCOMPLETE_KEY;
use kuorum_proto::v1::backup_client::BackupClient;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::inspect_client::InspectClient;
use kuorum_proto::v1::store_client::StoreClient;
use kuorum_proto::v1::{
    DeletionsRequest, Event, HistoryIdentity, HistoryRequest, KeyValue, RangeRequest, RevisionAtRequest,
    RevisionAtResponse, StatusRequest, event,
};
use kuorum_proto::{MESSAGE_BYTES_MAX, Prefix};
use kuorum_recovery::{Change, Error, Keys, Result, Source, Visit};
use tokio::runtime::Handle;
use tonic::transport::Channel;
use tonic::{Code, Response, Status, Streaming};

use crate::ConnectionArgs;
use crate::client::{Client, Reached, rpc_error};

pub(super) struct StoreSource {
    client: Client,
    prefix: Prefix,
    member: RefCell<Member>,
    runtime: Handle,
    spinner: ProgressBar,
}

/// The member that is read.
#[derive(Clone)]
struct Member {
    endpoint: String,
    channel: Channel,
    retention: Option<Duration>,
    history: Option<HistoryIdentity>,
}

impl Member {
    async fn connect(client: &Client) -> anyhow::Result<Self> {
        let attempt = async || {
            let Reached { endpoint, status, .. } = client.connect_any().await?;
            let channel = client.stream_channel(&endpoint).await?;
            // A follower may lack the latest deletion. Without a leader, what it has is the best that there is.
            if status.leader_id != 0 {
                let fence = RangeRequest {
                    start: "/".into(),
                    linearizable: true,
                    ..RangeRequest::default()
                };
                store(channel.clone())
                    .range(fence)
                    .await
                    .map_err(|status| rpc_error(&endpoint, status))?;
            }

            let retention = Some(Duration::from_millis(status.retention_ms)).filter(|retention| !retention.is_zero());
            Ok(Self {
                endpoint,
                channel,
                retention,
                history: status.known_history(),
            })
        };
        client.retrying(attempt).await
    }
}

fn store(channel: Channel) -> StoreClient<Channel> {
    StoreClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl StoreSource {
    pub async fn open(connection: &ConnectionArgs, prefix: Prefix, spinner: ProgressBar) -> anyhow::Result<Self> {
        let client = Client::new(connection)?;
        let member = RefCell::new(Member::connect(&client).await?);
        Ok(Self { client, prefix, member, runtime: Handle::current(), spinner })
    }

    pub async fn revision_at(&self, time_ms: u64) -> anyhow::Result<u64> {
        let call = async |channel| BackupClient::new(channel).revision_at(RevisionAtRequest { time_ms }).await;
        let found = self.call(&call).await?;
        check_revision_at(found, time_ms)
    }

    /// Sends a request, to the next endpoint if the member fails.
    async fn call<T>(&self, send: &impl AsyncFn(Channel) -> Result<Response<T>, Status>) -> Result<T> {
        loop {
            let channel = self.member.borrow().channel.clone();
            match send(channel).await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => self.fail_over(status).await?,
            }
        }
    }

    /// Moves to the next endpoint, or returns the error if that cannot help.
    async fn fail_over(&self, status: Status) -> Result<()> {
        let Member { endpoint, history, .. } = self.member.borrow().clone();
        if status.code() == Code::OutOfRange {
            return Err(Error::Compacted);
        }
        let error = rpc_error(&endpoint, status);

        let next = async {
            ensure!(self.spinner.suspend(|| self.client.can_fail_over(&error)), "{error}");
            let next = Member::connect(&self.client).await?;
            ensure!(next.history == history, "{error}, and {} has another history", next.endpoint);
            Ok(next)
        };
        self.member
            .replace(next.await.map_err(|error| Error::Source(format!("{error:#}")))?);
        Ok(())
    }

    /// Calls `visit` once with each item of a response, outside of the runtime, since it may wait for a KMS plugin.
    /// Requests name their revisions, so another member sends the same items, and those that were visited are skipped.
    fn for_each<M, T>(
        &self,
        send: impl AsyncFn(Channel) -> Result<Response<Streaming<M>>, Status>,
        items: impl Fn(M) -> Vec<T>,
        mut visit: impl FnMut(T) -> Result<()>,
    ) -> Result<()> {
        let mut visited: usize = 0;
        loop {
            let mut messages = self.runtime.block_on(self.call(&send))?;
            let mut received = 0;
            let failure = loop {
                let batch = match self.runtime.block_on(self.client.stream_timeout.next(&mut messages)) {
                    Ok(Some(message)) => items(message),
                    Ok(None) => return Ok(()),
                    Err(status) => break status,
                };
                let repeated = visited.saturating_sub(received);
                received += batch.len();
                visited = visited.max(received);
                batch.into_iter().skip(repeated).try_for_each(&mut visit)?;
            };
            self.runtime.block_on(self.fail_over(failure))?;
        }
    }

    /// Returns the revision at which a drop or a restore has last ended the cluster's history, or 0.
    fn ended_revision(&self) -> Result<u64> {
        let request = RangeRequest {
            start: self.prefix.key(INCOMPLETE_KEY),
            ..RangeRequest::default()
        };
        let mut ended = 0;
        self.for_each(
            async |channel| store(channel).range(request.clone()).await,
            |chunk| vec![chunk.ended_revision],
            |revision| {
                ended = revision;
                Ok(())
            },
        )?;
        Ok(ended)
    }

    fn pass_on(&self, change: Change, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        self.spinner.inc(1);
        if keys.contains(&change.key) { visit(change) } else { Ok(()) }
    }
}

impl Source for StoreSource {
    fn ranges(&self) -> Result<Vec<RangeInclusive<u64>>> {
        let ended = self.ended_revision()?;
        let call = async |channel| ClusterClient::new(channel).status(StatusRequest::default()).await;
        let status = self.runtime.block_on(self.call(&call))?;
        // An empty store is at revision 1, and a request for 0 means the newest.
        let retained = status.compact_revision.max(ended).max(1)..=status.revision;
        Ok(vec![retained])
    }

    fn state(&self, revision: u64, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        keys.covering_ranges().into_iter().try_for_each(|(start, end)| {
            let request = RangeRequest { start, end, revision, ..RangeRequest::default() };
            self.for_each(
                async |channel| store(channel).range(request.clone()).await,
                |chunk| chunk.kvs,
                |key| self.pass_on(change_of_key(key), keys, visit),
            )
        })
    }

    fn changes(&self, range: &RangeInclusive<u64>, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        let after_revision = *range.start();
        let up_to_revision = *range.end();
        let request = HistoryRequest {
            prefix: keys.common_prefix(),
            after_revision,
            up_to_revision,
            ..Default::default()
        };
        self.for_each(
            async |channel| store(channel).history(request.clone()).await,
            |batch| batch.events,
            |event| self.pass_on(change_of_event(event), keys, visit),
        )
    }

    fn retention(&self) -> Option<Duration> {
        self.member.borrow().retention
    }

    fn deletions(&self, revision: u64, prefix: Bytes, visit: &mut dyn FnMut(Bytes)) -> Result<()> {
        let request = DeletionsRequest { prefix, revision };
        self.for_each(
            async |channel| InspectClient::new(channel).deletions(request.clone()).await,
            |deleted| deleted.keys,
            |key| {
                visit(key);
                Ok(())
            },
        )
    }
}

/// Returns the revision of the change that the store has `found` for `time_ms`, unless its history begins later or
/// the time is ambiguous.
pub(super) fn check_revision_at(found: RevisionAtResponse, time_ms: u64) -> anyhow::Result<u64> {
    let RevisionAtResponse { revision, time_ms: found_ms, candidates } = found;
    if !candidates.is_empty() {
        return Err(kuorum_backup::Error::AmbiguousTime { time_ms, candidates }.into());
    }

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
    Change {
        key,
        value: Some(value),
        revision: mod_revision,
        create_revision,
        time_ms: 0,
    }
}

pub(super) fn change_of_event(event: Event) -> Change {
    let value = (event.kind() == event::Kind::Put).then_some(event.value);
    let Event { key, revision, create_revision, time_ms, .. } = event;
    Change { key, value, revision, create_revision, time_ms }
}
