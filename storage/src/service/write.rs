//! `Write`: a stream of pipelined transactions. Results are sent as they complete, several per message.

mod forward;
mod measure;
mod progress;
mod submit;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use kuorum_proto::forwarding::REFUSED_KEY;
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::txn_result::rejected::Code;
use kuorum_proto::v1::{Leader, TxnResult, WriteRequest, WriteResponse};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataValue;
use tonic::{Response, Status};

pub use self::forward::{Forwarder, Peering};
pub use self::progress::{Arrivals, observe_arrivals};
use self::submit::Submitter;
use super::StoreService;
use super::range::{Responses, Sender};
use super::store::corrupt_status;
use crate::consensus::{Replies, TxnReply};
use crate::tenant::PrefixRestriction;

/// Maximum results per message.
const RESULTS_PER_MESSAGE_MAX: usize = 512;
/// A message ends with the result that reaches this size. That of a failed compare holds a value.
const MESSAGE_BYTES_ENOUGH: usize = 512 << 10;
/// Outgoing messages buffered per stream.
const MESSAGES_AHEAD: usize = 16;

type Decided = (TxnReply, Option<OwnedSemaphorePermit>);
type Requests = BoxStream<'static, Result<WriteRequest, Status>>;

pub(super) fn serve(
    service: StoreService,
    restriction: PrefixRestriction,
    arrivals: Arrivals,
    requests: Requests,
) -> Response<Responses<WriteResponse>> {
    if !is_leader(&service) || !service.node.has_lease() {
        return refuse(referral(&service));
    }

    let (responses, receiver) = restriction.channel(MESSAGES_AHEAD);
    // The channel closes when the submitter has ended and every transaction has its reply.
    let (replies, decided) = mpsc::unbounded_channel();
    let senders = replies.downgrade();
    let stream = WriteStream {
        service,
        restriction,
        responses,
        not_leader: CancellationToken::new(),
    };

    kuorum_raft::threads::spawn(async move {
        if let Err(status) = stream.run(requests, replies, decided).await {
            let _ = stream.responses.send(Err(status)).await;
        }
    });

    // The submitter holds one sender of replies, and each pending transaction holds another.
    let has_pending_txns = move || senders.strong_count() > 1;
    Response::new(arrivals.report_in(receiver, has_pending_txns))
}

/// Refuses a stream in its headers, for which a front-end waits before it sends its transactions.
fn refuse(reason: WriteResponse) -> Response<Responses<WriteResponse>> {
    let mut response = Response::new(stream::iter([Ok(reason)]).boxed());
    response.metadata_mut().insert(REFUSED_KEY, MetadataValue::from(1));
    response
}

fn is_leader(service: &StoreService) -> bool {
    service.node.status().borrow().leader == Some(service.member_id)
}

/// Returns the last message of a member that cannot propose, which therefore must not name itself as the leader.
fn referral(service: &StoreService) -> WriteResponse {
    let mut leader = service.leader();
    if leader.member_id == service.member_id {
        leader = Leader::default();
    }
    let history = Some(service.history.identity());
    WriteResponse { not_leader: Some(leader), history, ..Default::default() }
}

struct WriteStream {
    service: StoreService,
    restriction: PrefixRestriction,
    responses: Sender<WriteResponse>,
    /// Cancelled once this member is not the leader, or cannot report outcomes. The stream then submits nothing more,
    /// and ends after the pending transactions.
    not_leader: CancellationToken,
}

impl WriteStream {
    async fn run(
        &self,
        requests: Requests,
        replies: Replies,
        decided: mpsc::UnboundedReceiver<Decided>,
    ) -> Result<(), Status> {
        let Self { service, not_leader, .. } = self;
        self.check_leader();

        // An error of the submitter is returned only after the results of the transactions that it has submitted. It is
        // therefore wrapped in `Ok`, whereas an error in responding ends the stream at once.
        let submitting = not_leader.run_until_cancelled(Submitter::new(self, replies).run(requests));
        let (submitted, ()) = tokio::try_join!(submitting.map(Ok), self.respond(decided))?;
        if !not_leader.is_cancelled() {
            return submitted.unwrap_or(Ok(()));
        }
        self.send(referral(service)).await
    }

    fn check_leader(&self) {
        if !is_leader(&self.service) {
            self.not_leader.cancel();
        }
    }

    /// Sends the results until none is pending and none can follow.
    async fn respond(&self, mut decided: mpsc::UnboundedReceiver<Decided>) -> Result<(), Status> {
        let mut changes = self.service.changes.clone();
        let mut corruption_detected = std::pin::pin!(self.service.corruption_detected());
        let mut stopped = std::pin::pin!(self.service.stop.cancelled());

        loop {
            tokio::select! {
                biased;
                first = decided.recv() => match first {
                    Some(first) => self.send_results(first, &mut decided).await?,
                    None => return Ok(()),
                },
                changed = changes.changed() => {
                    changed.map_err(|_| shutting_down())?;
                    self.check_leader();
                }
                // Raft has stopped. Pending transactions whose result has not been sent will never get one.
                () = &mut stopped => return Err(shutting_down()),
                // A corrupt member's results are unreliable, including those of pending transactions.
                () = &mut corruption_detected => return Err(corrupt_status()),
                () = self.responses.closed() => return Err(disconnected()),
            }
        }
    }

    /// Sends one message with `first` and the results that are ready after it.
    async fn send_results(&self, first: Decided, decided: &mut mpsc::UnboundedReceiver<Decided>) -> Result<(), Status> {
        let mut results = Vec::new();
        // The transactions keep their budget until the message has been queued.
        let mut permits = Vec::new();
        let mut bytes = 0;

        for (reply, permit) in std::iter::once(first).chain(std::iter::from_fn(|| decided.try_recv().ok())) {
            permits.push(permit);
            match reply {
                TxnReply::Result(result) => {
                    // An unknown outcome means that this member has lost its quorum or its leadership.
                    if is_unknown(&result) {
                        self.not_leader.cancel();
                    }
                    bytes += result.encoded_len();
                    results.push(result);
                }
                // The transaction gets no result. The stream's last message says that it was not proposed.
                TxnReply::NotLeader => self.not_leader.cancel(),
            }

            if results.len() == RESULTS_PER_MESSAGE_MAX || bytes >= MESSAGE_BYTES_ENOUGH {
                break;
            }
        }

        if results.is_empty() {
            return Ok(());
        }
        self.send(WriteResponse { results, ..Default::default() }).await
    }

    async fn send(&self, response: WriteResponse) -> Result<(), Status> {
        self.restriction.reserve_response(&response)?;
        self.responses.send(Ok(response)).await.map_err(|_| disconnected())
    }
}

fn shutting_down() -> Status {
    Status::unavailable("this member is shutting down")
}

fn disconnected() -> Status {
    Status::cancelled("the front-end has disconnected")
}

fn is_unknown(result: &TxnResult) -> bool {
    matches!(&result.outcome, Some(Outcome::Rejected(rejected)) if rejected.code() == Code::OutcomeUnknown)
}
