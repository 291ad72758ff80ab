//! Asks the members for their status: regularly, to find the nearest one, and often while requests get no response, to
//! find a new leader. A frozen or partitioned leader closes no connection, and a timeout could not tell it from a slow
//! one. So requests stay where they are until another member says that it leads.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_proto::v1;
use kuorum_proto::v1::cluster_client::ClusterClient;
use tokio::time::{Instant, MissedTickBehavior};

use super::contact::LeaderContact;
use super::fence::Fences;
use super::members::Members;
use super::nearest::{Answer, Purpose};
use super::position::Position;
use super::write::TxnWriter;

/// How long fences or transactions go without any response before the search begins. A busy store responds more often.
pub(super) const SILENCE: Duration = Duration::from_millis(300);
/// Interval between requests to each member during the search.
pub(super) const SEARCH_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at other times. These requests also keep a member from sending a ping, which would wait behind bulk data.
pub(super) const SURVEY_INTERVAL: Duration = Duration::from_secs(4);
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
const PROBES: usize = 5;
/// The probes end after this time. Beside a longer round trip, a member's own delay does not matter.
const PROBES_TIMEOUT: Duration = Duration::from_millis(20);

/// Runs until the store is dropped.
pub(super) async fn run(
    members: Arc<Members>,
    fences: Arc<Fences>,
    contact: Arc<LeaderContact>,
    writer: Arc<TxnWriter>,
) {
    let mut ticks = tokio::time::interval(SEARCH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    // Each member has at most one request, and one that hangs does not delay the others.
    let mut asked = HashSet::new();
    let mut requests = FuturesUnordered::new();

    loop {
        tokio::select! {
            biased;
            Some(url) = requests.next() => drop(asked.remove(&url)),
            _ = ticks.tick() => {
                // A write stream that hangs records no failure, so only a fence makes the session leave its member.
                if writer.silence() >= SILENCE && fences.silence().is_zero() {
                    fences.probe();
                }
                let is_searching = fences.silence().max(writer.silence()) >= SILENCE;
                let is_surveying = members.has_several() || contact.since_progress() < SURVEY_INTERVAL;
                if !is_searching && !is_surveying {
                    continue;
                }
                let hint = members.leader().borrow().clone();
                for url in members.urls() {
                    let is_named_leader = !hint.confirmed && hint.url == url;
                    let is_due = members.reports().is_due(&url, is_named_leader);
                    if (is_searching || is_due) && asked.insert(url.clone()) {
                        let purpose = if is_due { Purpose::Sample } else { Purpose::Search };
                        requests.push(ask(&members, &contact, &writer.position, url, purpose));
                    }
                }
            }
        }
    }
}

/// Asks all members but the one at `url` at once, and again and again. Returns the first that could serve a session.
pub(super) async fn find_usable(members: &Members, contact: &LeaderContact, position: &Position, url: &str) -> String {
    let others = members.urls().into_iter().filter(|other| other != url);
    let mut searches: FuturesUnordered<_> = others.map(|url| until_usable(members, contact, position, url)).collect();
    match searches.next().await {
        Some(url) => url,
        None => std::future::pending().await,
    }
}

async fn until_usable(members: &Members, contact: &LeaderContact, position: &Position, mut url: String) -> String {
    loop {
        url = ask(members, contact, position, url, Purpose::Search).await;
        if members.reports().is_usable(&url) {
            return url;
        }
        tokio::time::sleep(SEARCH_INTERVAL).await;
    }
}

/// Records what the member at `url` says, unless it belongs to another cluster. Returns the URL.
async fn ask(members: &Members, contact: &LeaderContact, position: &Position, url: String, purpose: Purpose) -> String {
    let revision = position.revision();
    let answer = tokio::time::timeout(STATUS_TIMEOUT, query(members, &url)).await;
    if matches!(answer, Ok(None)) {
        members.discard(&url);
    }

    let mut answer = answer
        .ok()
        .flatten()
        .filter(|answer| !position.conflicts_with(answer.status.history));
    if answer.is_some() {
        contact.record_status();
    }
    if let Some(Answer { status, .. }) = answer.as_ref().filter(|answer| answer.leads()) {
        members.confirm_leader(status.leader_id, status.term, &url);
    }

    let needs_probes = purpose == Purpose::Sample && members.reports().needs_probes(&url);
    if needs_probes
        && let Some(answer) = &mut answer
        && answer.round_trip < PROBES_TIMEOUT
    {
        // Probes that fail or time out leave the round trip that is known so far.
        let _ = tokio::time::timeout(PROBES_TIMEOUT, probe(members, &url, &mut answer.round_trip)).await;
    }

    members.reports().record(&url, answer, purpose, revision);
    url
}

async fn query(members: &Members, url: &str) -> Option<Answer> {
    let mut client = ClusterClient::new(members.channel(url).await.ok()?);
    let asked_at = Instant::now();
    let status = client.status(v1::StatusRequest::default()).await.ok()?.into_inner();
    Some(Answer { status, asked_at, round_trip: asked_at.elapsed() })
}

/// Lowers `round_trip` to the shortest of a few cheap requests in a row. A status waits for several threads to wake up,
/// which can take longer than the way to another zone.
async fn probe(members: &Members, url: &str, round_trip: &mut Duration) -> Option<()> {
    let mut client = ClusterClient::new(members.channel(url).await.ok()?);
    for _ in 0..PROBES {
        let asked_at = Instant::now();
        client.member_list(v1::MemberListRequest::default()).await.ok()?;
        *round_trip = asked_at.elapsed().min(*round_trip);
    }
    Some(())
}
