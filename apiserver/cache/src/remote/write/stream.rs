//! Keeps a write stream open, also while there is nothing to write, so that readiness covers the path of writes.

use std::sync::Arc;
use std::time::Duration;

use kuorum_proto::error::failure_reason;
use kuorum_proto::forwarding::{FORWARD_KEY, REFUSED_KEY};
use kuorum_proto::v1;
use kuorum_proto::v1::store_client::StoreClient;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Streaming};

use super::route::Route;
use super::{TxnWriter, Unanswered};
use crate::remote::MESSAGE_BYTES_MAX;
use crate::remote::contact::PROBE_INTERVAL;
use crate::remote::members::Members;
use crate::remote::survey::{SEARCH_INTERVAL, SILENCE};

/// A member that cannot take writes says so at once, so a stream that lasts this long works.
const PROVEN_AFTER: Duration = Duration::from_secs(1);

/// Why a stream ended.
enum StreamEnd {
    /// This member proposed none of the pending transactions. It may know the leader, or why it could not forward them.
    NotLeader { leader: v1::Leader, reason: String },
    /// The member could not be reached, or failed.
    Broken(String),
    /// Another member has shown that it leads.
    Superseded,
    /// The session has moved to another member.
    Moved,
    /// The detour around the session's member is over.
    Returned,
}

/// The last member that has failed during an outage.
struct BrokenMember {
    url: String,
    reason: String,
}

/// Runs until the store is dropped.
pub(crate) async fn run(writer: Arc<TxnWriter>, members: Arc<Members>) {
    let mut route = Route::new();
    let mut broken: Option<BrokenMember> = None;

    loop {
        wait_for_work(&writer, &members).await;
        let url = route.next(&members).await;
        let mut attempt = Attempt {
            writer: &writer,
            members: &members,
            url: &url,
            has_worked: false,
        };

        let end = tokio::select! {
            biased;
            end = attempt.run() => end,
            () = session_leaves(&writer, &members, &url) => StreamEnd::Moved,
            () = detour_ends(&writer, &members, &url, route.detour.delay()) => StreamEnd::Returned,
        };
        if attempt.has_worked {
            broken = None;
        }

        let is_referred = match &end {
            StreamEnd::NotLeader { leader, .. } => !leader.client_urls.is_empty(),
            end => matches!(end, StreamEnd::Superseded),
        };
        route.record_end(&members, &url, attempt.has_worked, is_referred);

        match end {
            StreamEnd::Moved => writer.close("the session has moved to another member", Unanswered::MaybeProposed),
            StreamEnd::Returned => {
                writer.close("the writes are returning to the session's member", Unanswered::MaybeProposed);
                route.record_return();
            }
            StreamEnd::Superseded => writer.close("the store has a new leader", Unanswered::MaybeProposed),
            StreamEnd::NotLeader { leader, reason } => {
                writer.close(&explain(&leader, reason, broken.as_ref()), Unanswered::NotProposed);
                members.clear_leader_hint(&url);
                members.set_leader_hint(&leader);
            }
            StreamEnd::Broken(reason) => {
                // An outage is logged once, not on every attempt.
                if broken.is_none() {
                    tracing::warn!(
                        %url,
                        %reason,
                        "store write stream lost; reconnecting and resending pending transactions"
                    );
                }

                writer.close(&reason, Unanswered::MaybeProposed);
                members.clear_leader_hint(&url);
                members.discard(&url);
                broken = Some(BrokenMember { url, reason });
            }
        }
    }
}

/// Without transactions, an attempt is made only now and then, and only while there is a session.
async fn wait_for_work(writer: &TxnWriter, members: &Members) {
    while !writer.has_work() {
        let is_idle = tokio::time::timeout(PROBE_INTERVAL, writer.work_available.notified())
            .await
            .is_err();
        if is_idle && members.entrance().is_some() {
            return;
        }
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

/// Resolves after `duration` if the session is with another member than `url`, but not during a slow transaction.
async fn detour_ends(writer: &TxnWriter, members: &Members, url: &str, duration: Duration) {
    loop {
        tokio::time::sleep(duration).await;
        if members.entrance().is_some_and(|entrance| entrance != url) && writer.silence() < SILENCE {
            return;
        }
    }
}

/// Returns why the writes wait, after a member has refused them.
fn explain(leader: &v1::Leader, reason: String, broken: Option<&BrokenMember>) -> String {
    let broken_leader = broken.filter(|member| leader.client_urls.contains(&member.url));
    match (leader.client_urls.first(), broken_leader) {
        (_, Some(member)) => format!("the leader at {} is unreachable: {}", member.url, member.reason),
        (Some(url), None) => format!("the leader at {url} is not responding"),
        (None, None) if reason.is_empty() => "the store has no leader".to_owned(),
        (None, None) => reason,
    }
}

/// One stream.
struct Attempt<'a> {
    writer: &'a Arc<TxnWriter>,
    members: &'a Members,
    url: &'a str,
    has_worked: bool,
}

impl Attempt<'_> {
    async fn run(&mut self) -> StreamEnd {
        let members = self.members;
        let url = self.url;
        let response = match members.unless_superseded(url, self.open()).await {
            Some(Ok(response)) => response,
            Some(Err(end)) => return end,
            None => return StreamEnd::Superseded,
        };
        if !response.metadata().contains_key(REFUSED_KEY) {
            self.writer.start_sending();
        }

        // A follower notices a new leader by itself.
        if response.metadata().contains_key(FORWARD_KEY) {
            return self.receive(response).await;
        }

        members
            .unless_superseded(url, self.receive(response))
            .await
            .unwrap_or(StreamEnd::Superseded)
    }

    async fn open(&self) -> Result<Response<Streaming<v1::WriteResponse>>, StreamEnd> {
        let channel = self
            .members
            .channel(self.url)
            .await
            .map_err(|error| StreamEnd::Broken(error.to_string()))?;
        let mut request = Request::new(self.writer.open());
        // Any other follower may be in a third zone.
        if self.members.entrance().as_deref() == Some(self.url) {
            request.metadata_mut().insert(FORWARD_KEY, MetadataValue::from(1));
        }

        let mut client = StoreClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        client
            .write(request)
            .await
            .map_err(|status| StreamEnd::Broken(failure_reason(&status)))
    }

    async fn receive(&mut self, response: Response<Streaming<v1::WriteResponse>>) -> StreamEnd {
        // A member that decides a transaction without forwarding it is the leader.
        let mut confirms_leader = !response.metadata().contains_key(FORWARD_KEY);
        let mut responses = response.into_inner();

        let mut proven = std::pin::pin!(tokio::time::sleep(PROVEN_AFTER));
        loop {
            let message = tokio::select! {
                biased;
                message = responses.message() => message,
                () = &mut proven, if !self.has_worked => {
                    self.record_working();
                    continue;
                }
            };

            let v1::WriteResponse { results, not_leader, history, reason } = match message {
                Ok(Some(response)) => response,
                Ok(None) => return StreamEnd::Broken("the leader closed the stream".to_owned()),
                Err(status) => return StreamEnd::Broken(failure_reason(&status)),
            };
            if results.is_empty() && not_leader.is_none() {
                self.writer.record_progress();
            } else if self.writer.deliver_results(results) {
                self.record_working();
                if std::mem::take(&mut confirms_leader) {
                    self.members.confirm_leader_url(self.url);
                }
            }

            if let Some(leader) = not_leader {
                // A member of another cluster names that cluster's leader.
                let is_foreign = self.writer.position.conflicts_with(history);
                return StreamEnd::NotLeader {
                    leader: if is_foreign { v1::Leader::default() } else { leader },
                    reason,
                };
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
