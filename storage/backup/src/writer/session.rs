//! One connection to the leader. It writes to one chain, once the location is known to be its own.

use std::cell::Cell;
use std::time::Duration;

use kuorum_proto::MESSAGE_BYTES_MAX;
use kuorum_proto::v1::backup_client::BackupClient;
use kuorum_proto::v1::follow_request::{Open, Request as Step};
use kuorum_proto::v1::{ChangeBatch, FollowRequest, Position};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::{Event, Writer};
use crate::catalog::Listing;
use crate::error::Result;
use crate::frame;
use crate::identity::Identity;
use crate::manifest::{self, ChainManifest};
use crate::moment::Moment;
use crate::name::{Content, Name, Segment};
use crate::reader::Backup;

/// A leader sends something every second, unless it is stalled or cut off.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// A base may have to wait for other reads of the leader.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) const FILES_DELETED: &str = "files of the backup were deleted";

pub(super) struct Session<'a> {
    pub writer: &'a Writer<'a>,
    pub client: BackupClient<Channel>,
    pub chain: u32,
    identity: Identity,
    /// The chains of this cluster. The files of all others are left alone.
    pub own_chains: Vec<u32>,
    /// The end of the last segment.
    pub durable: watch::Sender<Moment>,
    /// Whether a base leads up to `durable`.
    pub is_restorable: Cell<bool>,
    /// The time that is reported to the leader, or 0 for none.
    reported_ms: watch::Sender<u64>,
    start: Moment,
}

/// Waits for the leader's response for at most `limit`.
pub(super) async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(limit, call)
        .await
        .unwrap_or_else(|_| Err(Status::deadline_exceeded("the leader does not respond")))
}

impl<'a> Session<'a> {
    pub fn new(writer: &'a Writer<'a>, channel: Channel) -> Self {
        Self {
            writer,
            client: BackupClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX),
            chain: 0,
            identity: Identity::default(),
            own_chains: Vec::new(),
            durable: watch::Sender::default(),
            is_restorable: Cell::new(false),
            reported_ms: watch::Sender::default(),
            start: Moment::default(),
        }
    }

    /// Returns the session with its stream of changes. Nothing is written or deleted before the leader has admitted it.
    pub async fn open(mut self) -> Result<(Self, Streaming<ChangeBatch>)> {
        let writer = self.writer;
        let listing = Listing::load(&writer.location).await?;
        let start = self.find_start(&listing.chains).await?;
        let backup = Backup::of(writer.location.clone(), &listing.chains).await?;
        self.identity = self.identify(&backup, &start).await?;

        let previous = writer.previous_claim(&listing).await?;
        let held = writer.held.get().map(|held| held.chain);
        let listed = listing.chains.last().map(|last| last.number);
        let claimed = previous.as_ref().map(|claim| claim.chain);
        let highest = listed.max(claimed).max(held);
        let unused = highest.map_or(1, |number| number.saturating_add(1));
        self.chain = start.chain.unwrap_or(unused);

        let related = backup
            .identities
            .iter()
            .filter(|(_, other)| other.cluster == self.identity.cluster);
        self.own_chains = related.map(|(chain, _)| *chain).chain([self.chain]).collect();
        writer.exclude_others(&listing, previous.as_ref(), self.chain).await?;
        self.refuse_copy(&listing, &backup, &start.last)?;

        self.prepare(&listing, Moment::end_of(&start.last)).await?;
        // A bucket may forbid overwriting, and the identities are then derived again.
        let _ = self.record_identities(&backup).await;

        if start.chain.is_none() {
            let is_emptied = held.is_some() && listing.chains.is_empty() && listing.claims.is_empty();
            let gap = start.gap.or_else(|| is_emptied.then(|| FILES_DELETED.into()));
            self.start_chain(&start.last, gap).await?;
        }
        Ok((self, start.stream))
    }

    pub async fn follow(&mut self, position: Option<Position>) -> Result<Streaming<ChangeBatch>, Status> {
        let open = Step::Open(Open { name: self.writer.options.name.clone(), position });
        let reports = WatchStream::from_changes(self.reported_ms.subscribe()).map(Step::DurableTimeMs);
        let requests = tokio_stream::once(open)
            .chain(reports)
            .map(|step| FollowRequest { request: Some(step) });
        let response = within(SILENCE_MAX, self.client.follow(requests)).await?;
        Ok(response.into_inner())
    }

    /// Cleans before anything is written, because the disk may be full.
    async fn prepare(&mut self, listing: &Listing, start: Moment) -> Result<()> {
        self.writer.location.0.prepare().await?;
        let base = self.usable_base(listing, start).await?;

        // A full disk may have cut the first base of a chain short, and the earlier chains must make room for it.
        let has_no_base = listing.chain(self.chain).is_none_or(|chain| chain.bases.is_empty());
        self.clean(listing, (base.is_some() || has_no_base).then_some(start.time_ms))
            .await;
        self.writer.claim(listing, self.chain).await?;
        self.start = start;
        self.durable.send_replace(start);
        self.is_restorable.set(base.is_some());

        // A time from a clock that was ahead would make a writer that keeps failing look current.
        if start.time_ms <= crate::now_ms() {
            self.report_restorable(start);
        }
        Ok(())
    }

    async fn start_chain(&self, first: &ChangeBatch, gap: Option<String>) -> Result<()> {
        self.write_chain_manifest(gap.clone()).await?;
        let segment = Segment { start: self.start, end: self.start };
        self.writer
            .location
            .put(self.name(Content::Segment(segment)), frame::encode(first))
            .await?;
        if let Some(reason) = gap {
            (self.writer.report)(Event::Gap { reason });
        }
        Ok(())
    }

    pub async fn write_chain_manifest(&self, gap: Option<String>) -> Result<()> {
        let manifest = ChainManifest {
            gap,
            identity: Some(self.identity).filter(Identity::is_known),
        };
        manifest::write(&self.writer.location, self.name(Content::Chain), &manifest).await
    }

    /// Writes until `stop` is cancelled or something fails.
    pub async fn run(&self, stream: Streaming<ChangeBatch>, stop: &CancellationToken) -> Result<()> {
        tokio::select! {
            ended = self.write_segments(stream, stop) => ended,
            lost = self.maintain() => lost,
        }
    }

    /// Records that everything up to `moment` is durable.
    pub fn advance(&self, moment: Moment) {
        let previous = self.durable.send_replace(moment);
        if previous == self.start && moment != previous {
            (self.writer.report)(Event::Following { after: self.start });
        }
        self.report_restorable(moment);
    }

    /// Tells the leader that the backup reaches `moment`, if a base leads there.
    pub fn report_restorable(&self, moment: Moment) {
        if self.is_restorable.get() {
            self.reported_ms.send_replace(moment.time_ms);
        }
    }

    pub fn durable(&self) -> Moment {
        *self.durable.borrow()
    }

    pub fn has_written(&self) -> bool {
        self.durable() != self.start
    }

    pub fn name(&self, content: Content) -> Name {
        Name { chain: self.chain, content }
    }
}

pub(super) fn ended() -> Status {
    Status::unavailable("the leader has ended the stream")
}
