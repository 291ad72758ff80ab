//! Keeps a write stream open to the session's member, which forwards it if it is a follower. The stream is also open
//! while there is nothing to write, so that readiness covers the path of writes.
//!
//! The stream never chooses a member. If it keeps failing at a follower, the session moves, and the stream with it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kuorum_platform::backoff::Backoff;
use kuorum_proto::error::failure_reason;
use kuorum_proto::forwarding::{FORWARD_KEY, REFUSED_KEY};
use kuorum_proto::v1;
use kuorum_proto::v1::store_client::StoreClient;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use super::{TxnWriter, Unanswered};
use crate::remote::MESSAGE_BYTES_MAX;
use crate::remote::contact::PROBE_INTERVAL;
use crate::remote::members::{Entrance, Members};
use crate::remote::survey::SEARCH_INTERVAL;

/// A member that cannot take writes says so at once, so a stream that lasts this long works.
const PROVEN_AFTER: Duration = Duration::from_secs(1);
/// The pause between streams. It is short, because every write waits for the next try after an election.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(80);

/// Why a stream ended.
enum StreamEnd {
    /// The member proposed none of the pending transactions.
    Refused(String),
    /// The member could not be reached, or failed.
    Broken(String),
    /// The session has moved to another member.
    Moved,
}

impl From<Status> for StreamEnd {
    fn from(status: Status) -> Self {
        StreamEnd::Broken(failure_reason(&status))
    }
}

/// Runs until the store is dropped.
pub(crate) async fn run(writer: Arc<TxnWriter>, members: Arc<Members>) {
    let mut backoff = Backoff::doubling(BACKOFF_MIN, BACKOFF_MAX);
    let mut is_outage_logged = false;

    loop {
        let Entrance { url, channel } = next_entrance(&writer, &members).await;
        // These receivers are made before the attempt, so that news that arrives during it also ends the pause.
        let mut session = members.session();
        let mut leader = members.leader();

        let mut attempt = Attempt { writer: &writer, has_worked: false };
        let end = tokio::select! {
            biased;
            ended = attempt.run(channel) => {
                let Err(end) = ended;
                end
            }
            () = session_leaves(&writer, &members, &url) => StreamEnd::Moved,
        };
        if attempt.has_worked {
            backoff.reset();
            is_outage_logged = false;
        }

        match end {
            StreamEnd::Moved => writer.close("the session has moved to another member", Unanswered::MaybeProposed),
            StreamEnd::Refused(reason) => writer.close(&reason, Unanswered::NotProposed),
            StreamEnd::Broken(reason) => {
                if !is_outage_logged {
                    tracing::warn!(
                        %url,
                        %reason,
                        "store write stream lost; reconnecting and resending pending transactions"
                    );
                    is_outage_logged = true;
                }
                writer.close(&reason, Unanswered::MaybeProposed);
            }
        }

        // Another session or another leader may take the writes at once.
        tokio::select! {
            biased;
            _ = session.changed() => backoff.reset(),
            _ = leader.changed() => backoff.reset(),
            () = tokio::time::sleep(backoff.delay()) => backoff.grow(),
        }
    }
}

/// Waits until an attempt is due and there is a session. Without transactions, one is due only now and then.
async fn next_entrance(writer: &TxnWriter, members: &Members) -> Entrance {
    loop {
        let _ = tokio::time::timeout(PROBE_INTERVAL, wait_for_work(writer)).await;
        // This wait has a limit, because it is the wait for work that drops the transactions whose callers have left.
        if let Ok(entrance) = tokio::time::timeout(PROBE_INTERVAL, members.wait_for_entrance()).await {
            return entrance;
        }
    }
}

async fn wait_for_work(writer: &TxnWriter) {
    while !writer.has_work() {
        writer.work_available.notified().await;
    }
}

/// Resolves when the session has left the member at `url`, but not while that reports progress. A large transaction
/// makes a follower lag, and sending it again would block the links between the members a second time.
async fn session_leaves(writer: &TxnWriter, members: &Members, url: &str) {
    loop {
        members.entrance_moves_elsewhere(url).await;
        while writer.is_progressing() {
            tokio::time::sleep(SEARCH_INTERVAL).await;
        }
        if members.entrance().as_deref() != Some(url) {
            return;
        }
    }
}

/// Returns why the writes wait, after a member has refused them. Only a follower that tried to forward gives a `reason`.
fn explain(leader: &v1::Leader, reason: String) -> String {
    match leader.client_urls.first() {
        Some(url) => format!("the member refers writes to the leader at {url}"),
        None if reason.is_empty() => "the store has no leader".to_owned(),
        None => reason,
    }
}

/// One stream.
struct Attempt<'a> {
    writer: &'a Arc<TxnWriter>,
    has_worked: bool,
}

impl Attempt<'_> {
    async fn run(&mut self, channel: Channel) -> Result<Infallible, StreamEnd> {
        let mut request = Request::new(self.writer.open());
        request.metadata_mut().insert(FORWARD_KEY, MetadataValue::from(1));

        let mut client = StoreClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let response = client.write(request).await?;
        if !response.metadata().contains_key(REFUSED_KEY) {
            self.writer.start_sending();
        }
        self.receive(response.into_inner()).await
    }

    async fn receive(&mut self, mut responses: Streaming<v1::WriteResponse>) -> Result<Infallible, StreamEnd> {
        let mut proven = std::pin::pin!(tokio::time::sleep(PROVEN_AFTER));
        loop {
            let message = tokio::select! {
                biased;
                message = responses.message() => message?,
                () = &mut proven, if !self.has_worked => {
                    self.record_working();
                    continue;
                }
            };

            let Some(v1::WriteResponse { results, not_leader, reason, .. }) = message else {
                return Err(StreamEnd::Broken("the member closed the stream".to_owned()));
            };
            if results.is_empty() && not_leader.is_none() {
                self.writer.record_progress();
            } else if self.writer.deliver_results(results) {
                self.record_working();
            }

            if let Some(leader) = not_leader {
                return Err(StreamEnd::Refused(explain(&leader, reason)));
            }
        }
    }

    fn record_working(&mut self) {
        if !std::mem::replace(&mut self.has_worked, true) {
            self.writer.clear_failure();
            self.writer.state.lock().last_error.clear();
        }
    }
}
