//! Checks TTL expiry using Events: they must never expire early, even if clocks jump, and must expire promptly in a
//! healthy cluster.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Result;
use http::Method;
use serde_json::json;
use tokio::sync::watch;

use super::super::api::{Api, SendOutcome};
use super::super::kinds::{EventObject, Kind, NAMESPACE};
use super::super::lock;
use super::super::recorder::{Counter, Recorder};

const EVENTS: &str = EventObject::PATH;
/// The `--event-ttl` of the front-ends.
pub const TTL: Duration = Duration::from_secs(15);
/// The store's TTL resolution.
const TTL_RESOLUTION: Duration = Duration::from_secs(1);
/// How long an Event may outlive its TTL, because the store checks for expiry periodically.
const EXPIRY_LAG_MAX: Duration = Duration::from_secs(5);
/// Nothing expires during leader changes. After recovery, the store must catch up within this time.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(200);
/// The number of unexpired Events to read in each round.
const READS_PER_ROUND: usize = 3;

/// The acknowledged Events: name, send time and response time.
#[derive(Default)]
pub struct CreatedEvents(Mutex<Vec<(String, Instant, Instant)>>);

impl CreatedEvents {
    fn for_each(&self, visit: impl FnMut(&(String, Instant, Instant))) {
        lock(&self.0).iter().for_each(visit);
    }
}

/// Creates Events and checks that they do not expire early, until `stop` is set.
pub async fn run(
    api: Api,
    recorder: Arc<Recorder>,
    created: Arc<CreatedEvents>,
    epoch: u32,
    stop: watch::Receiver<bool>,
) {
    for number in 0_usize.. {
        if *stop.borrow() {
            return;
        }

        let name = format!("e{epoch}-{number}");
        let event = json!({
            "metadata": {"name": name, "namespace": NAMESPACE},
            "involvedObject": {"kind": "Pod", "namespace": NAMESPACE, "name": "web"},
            "reason": "Tortured", "message": "An event that is not to last.", "type": "Normal",
        });

        let sent = Instant::now();
        if let SendOutcome::Response(response) = api
            .send(number % api.server_count(), Method::POST, EVENTS, event.to_string())
            .await
            && response.code == 201
        {
            let entry = (name, sent, Instant::now());
            lock(&created.0).push(entry);
        }

        let mut unexpired = Vec::new();
        created.for_each(|(name, sent, _)| {
            if sent.elapsed() + TTL_RESOLUTION < TTL {
                unexpired.push((name.clone(), *sent));
            }
        });

        // A clock jump would expire the oldest Events first.
        for (name, sent) in unexpired.into_iter().take(READS_PER_ROUND) {
            let outcome = api
                .send(number % api.server_count(), Method::GET, &format!("{EVENTS}/{name}"), "")
                .await;
            let SendOutcome::Response(response) = outcome else { continue };

            match response.code {
                200 => recorder.increment(Counter::Checked),
                404 if sent.elapsed() + TTL_RESOLUTION < TTL => {
                    recorder.report_violation(format!(
                        "event {name} was gone after {:?}, but the TTL is {TTL:?}",
                        sent.elapsed()
                    ));
                    return;
                }
                _ => {}
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Checks at the end of the run that all overdue Events have expired.
///
/// # Errors
/// If the cluster does not respond.
pub async fn check_expired(api: &Api, recorder: &Recorder, created: &CreatedEvents) -> Result<()> {
    let started = Instant::now();
    loop {
        let response = api.retry(Method::GET, EVENTS, String::new()).await?;
        let list: serde_json::Value = serde_json::from_slice(&response.body)?;
        let names: Vec<&str> = list["items"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|event| event["metadata"]["name"].as_str())
            .collect();

        let mut overdue = Vec::new();
        created.for_each(|(name, _, acknowledged)| {
            if acknowledged.elapsed() > TTL + EXPIRY_LAG_MAX && names.contains(&name.as_str()) {
                overdue.push(format!("event {name} still exists after {:?}", acknowledged.elapsed()));
            }
        });

        let Some(first) = overdue.first() else { return Ok(()) };
        if started.elapsed() > CATCH_UP_TIMEOUT {
            recorder.report_violation(format!("{first}, but the TTL is {TTL:?}; {} events are overdue", overdue.len()));
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
