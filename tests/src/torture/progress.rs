//! Checks progress while a fault lasts. Each front-end gets a steady trickle of writes, and a watch that must see them.

use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::{Bytes, BytesMut};
use futures_util::future::{try_join, try_join_all};
use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::api::{Api, SendOutcome};
use super::lock;

/// A collection that the workload does not use.
pub const PROBES: &str = "/api/v1/namespaces/default/secrets";
/// The longest time without a write. It covers an election, a dead connection, and a large value on a narrow link.
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// Within this time, a watch delivers a write or ends.
const LAG_MAX: Duration = Duration::from_secs(20);
const INTERVAL: Duration = Duration::from_millis(500);

/// Returns a new object for [`PROBES`].
pub fn probe(contents: &str) -> String {
    json!({"metadata": {"generateName": "probe-"}, "stringData": {"contents": contents}}).to_string()
}

/// Observes the front-ends for `duration`. All but `cut_off`, numbered from 1, reach a majority that is connected.
///
/// # Errors
/// At the first violation.
pub async fn check(api: &Api, cut_off: Option<usize>, duration: Duration) -> Result<()> {
    let probes = Probes { api, acknowledged: Mutex::default() };
    let checks = (1..api.server_count())
        .map(|server| try_join(probes.check_writes(server, Some(server) != cut_off), probes.check_watches(server)));
    timeout(duration, try_join_all(checks))
        .await
        .map_or(Ok(()), |checked| checked.map(drop))
}

struct Probes<'a> {
    api: &'a Api,
    /// The time and revision of each write.
    acknowledged: Mutex<Vec<(Instant, u64)>>,
}

impl Probes<'_> {
    async fn check_writes(&self, server: usize, is_connected: bool) -> Result<()> {
        let mut committed_at = Instant::now();
        let mut unready_at = Instant::now();
        loop {
            if let SendOutcome::Response(response) = self.api.send(server, Method::POST, PROBES, probe("")).await
                && response.code == 201
            {
                committed_at = Instant::now();
                lock(&self.acknowledged).push((committed_at, revision_of(&serde_json::from_slice(&response.body)?)));
            }

            let pause = committed_at.elapsed();
            if !self.api.is_ready(server).await {
                unready_at = Instant::now();
            }

            let failure = format!("has committed no write for {} s", pause.as_secs());
            ensure!(pause.min(unready_at.elapsed()) < PAUSE_MAX, "apiserver-{server} is ready, but {failure}");
            ensure!(!is_connected || pause < PAUSE_MAX, "apiserver-{server} reaches a majority, but {failure}");
            sleep(INTERVAL).await;
        }
    }

    /// Resumes each watch that ends, as a client does whose connection stays with this front-end.
    async fn check_watches(&self, server: usize) -> Result<()> {
        let mut position = 0;
        loop {
            let path = format!("{PROBES}?watch=true&resourceVersion={position}");
            if let Ok(response) = self.api.open(server, Method::GET, &path, Bytes::new()).await
                && response.status() == 200
            {
                self.follow(server, response.into_body(), &mut position).await?;
            }
            sleep(INTERVAL).await;
        }
    }

    /// Reads a watch until it ends. After an error event, the next one starts over.
    async fn follow(&self, server: usize, mut body: hyper::body::Incoming, position: &mut u64) -> Result<()> {
        let opened_at = Instant::now();
        let mut rest = BytesMut::new();
        loop {
            match timeout(INTERVAL, body.frame()).await {
                Ok(Some(Ok(frame))) => rest.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Ok(_) => return Ok(()),
                Err(_) => {}
            }

            while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let event: Value = serde_json::from_slice(&rest.split_to(end + 1))?;
                if event["type"] == "ERROR" {
                    *position = 0;
                    return Ok(());
                }
                *position = revision_of(&event["object"]).max(*position);
            }

            let missed = lock(&self.acknowledged)
                .iter()
                .copied()
                .find(|(_, revision)| *revision > *position);
            if let Some((at, revision)) = missed {
                let lag = at.max(opened_at).elapsed();
                ensure!(
                    lag < LAG_MAX,
                    "a watch on apiserver-{server} is open, and has lacked {revision} for {lag:.0?}"
                );
            }
        }
    }
}

fn revision_of(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"]
        .as_str()
        .and_then(|revision| revision.parse().ok())
        .unwrap_or(0)
}
