//! One connection to the leader. It resumes the last chain if the store can continue it, or else starts a new one.

use std::cell::Cell;
use std::time::Duration;

use kuorum_proto::v1::backup_client::BackupClient;
use kuorum_proto::v1::follow_request::{Open, Request as Step};
use kuorum_proto::v1::{ChangeBatch, FollowRequest, Position};
use kuorum_storage::MESSAGE_BYTES_MAX;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use super::{Event, Writer};
use crate::catalog::{self, Chain};
use crate::error::{Error, Result};
use crate::frame;
use crate::manifest::{self, ChainManifest};
use crate::moment::Moment;
use crate::name::{Content, Name, Segment};

/// A leader sends something every second, unless it is stalled or cut off.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);

pub(super) struct Session<'a> {
    pub writer: &'a Writer<'a>,
    pub client: BackupClient<Channel>,
    pub chain: u32,
    /// The end of the last segment.
    pub durable: watch::Sender<Moment>,
    /// Whether a base leads up to `durable`.
    pub is_restorable: Cell<bool>,
    /// The time that is reported to the leader, or 0 for none.
    reported_ms: watch::Sender<u64>,
    start: Moment,
}

/// Where a session starts.
enum Start {
    After { chain: u32, last: ChangeBatch },
    NewChain { gap: Option<String> },
}

/// Waits for the leader's response for at most `limit`.
pub(super) async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(limit, call).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("the leader does not respond")))
}

impl<'a> Session<'a> {
    /// Returns the session with its stream of changes. Nothing is written or deleted before the leader has admitted it.
    pub async fn open(writer: &'a Writer<'a>, channel: Channel) -> Result<(Self, Streaming<ChangeBatch>)> {
        let chains = catalog::load(&writer.location).await?;
        let mut session = Self {
            writer,
            client: BackupClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX),
            chain: chains.last().map_or(1, |last| last.number.saturating_add(1)),
            durable: watch::Sender::default(),
            is_restorable: Cell::new(false),
            reported_ms: watch::Sender::default(),
            start: Moment::default(),
        };
        let gap = match session.find_start(&chains).await? {
            Start::After { chain, last } => match session.follow(last.position.clone()).await {
                Ok(stream) => {
                    session.chain = chain;
                    session.prepare(Moment::end_of(&last)).await?;
                    return Ok((session, stream));
                }
                Err(status) => Some(gap_reason(&status).ok_or(status)?),
            },
            Start::NewChain { gap } => gap,
        };
        let stream = session.start_chain(gap).await?;
        Ok((session, stream))
    }

    async fn find_start(&self, chains: &[Chain]) -> Result<Start> {
        let Some(chain) = chains.iter().rfind(|chain| !chain.segments.is_empty() || !chain.bases.is_empty()) else {
            return Ok(Start::NewChain { gap: None });
        };
        let Some(&segment) = chain.segments.last() else {
            return Ok(Start::NewChain { gap: Some("the segments are missing".into()) });
        };
        let name = chain.name(Content::Segment(segment));
        let content = self.writer.location.get(name).await?;
        let mut rest = content.ok_or("it was deleted").map_err(Error::io("read", name))?;
        loop {
            match frame::decode(&mut rest) {
                Ok(last) if Moment::end_of(&last) == segment.end => {
                    return Ok(Start::After { chain: chain.number, last });
                }
                Ok(_) => {}
                Err(problem) => return Ok(Start::NewChain { gap: Some(format!("{name} {problem}")) }),
            }
        }
    }

    async fn follow(&mut self, position: Option<Position>) -> Result<Streaming<ChangeBatch>, Status> {
        let open = Step::Open(Open { name: self.writer.options.name.clone(), position });
        let reports = WatchStream::from_changes(self.reported_ms.subscribe()).map(Step::DurableTimeMs);
        let requests = tokio_stream::once(open).chain(reports).map(|step| FollowRequest { request: Some(step) });
        match within(SILENCE_MAX, self.client.follow(requests)).await {
            Err(status) if status.code() == Code::Unimplemented => {
                Err(Status::unimplemented("the leader's release has no continuous backups: upgrade the members"))
            }
            response => response.map(tonic::Response::into_inner),
        }
    }

    async fn start_chain(&mut self, gap: Option<String>) -> Result<Streaming<ChangeBatch>> {
        let mut stream = self.follow(None).await?;
        let first = within(SILENCE_MAX, stream.message()).await?.ok_or_else(ended)?;
        let start = Moment::end_of(&first);
        self.prepare(start).await?;
        let location = &self.writer.location;
        manifest::write(location, self.name(Content::Chain), &ChainManifest { gap: gap.clone() }).await?;
        location.put(self.name(Content::Segment(Segment { start, end: start })), frame::encode(&first)).await?;
        if let Some(reason) = gap {
            (self.writer.report)(Event::Gap { reason });
        }
        Ok(stream)
    }

    /// Cleans before anything is written, because the disk may be full.
    async fn prepare(&mut self, start: Moment) -> Result<()> {
        self.writer.location.0.prepare().await?;
        let chains = self.writer.clean(start.time_ms).await?;
        self.start = start;
        self.is_restorable.set(self.usable_base(&chains).is_some());
        self.advance(start);
        Ok(())
    }

    /// Writes until `stop` is cancelled or something fails.
    pub async fn run(&self, stream: Streaming<ChangeBatch>, stop: &CancellationToken) -> Result<()> {
        tokio::select! {
            ended = self.write_segments(stream, stop) => ended,
            never = self.maintain() => never,
        }
    }

    /// Returns the newest base from which the end of the chain can be restored.
    pub fn usable_base(&self, chains: &[Chain]) -> Option<Moment> {
        let range = chains.iter().find(|chain| chain.number == self.chain)?.ranges().pop()?;
        range.bases.last().copied().filter(|_| !range.is_cut_short())
    }

    /// Records that everything up to `moment` is durable.
    pub fn advance(&self, moment: Moment) {
        let previous = self.durable.send_replace(moment);
        if previous == self.start && moment != previous {
            (self.writer.report)(Event::Following { after: self.start });
        }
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

/// Returns why the chain cannot be continued, if that is what the leader's refusal means.
fn gap_reason(status: &Status) -> Option<String> {
    match status.code() {
        Code::FailedPrecondition => Some("the cluster was restored or replaced".into()),
        Code::Aborted => Some("the store has gone back in time".into()),
        Code::OutOfRange => Some("the backup fell behind compaction".into()),
        _ => None,
    }
}
