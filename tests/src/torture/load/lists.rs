//! Lists whole collections in four modes: consistent, paginated across front-ends, at an exact past revision, and from
//! the cache.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;

use super::super::api::{Api, SendOutcome};
use super::super::kinds::{Kind, List};
use super::super::observations::{Observations, items};
use super::super::recorder::Counter;
use super::super::timeline::ListResult;

const PAUSE: Duration = Duration::from_millis(50);

/// How a collection is listed.
#[derive(Clone, Copy, Debug)]
enum ListMode {
    Consistent,
    Pages(u32),
    /// `resourceVersionMatch=Exact`
    Exact(u64),
    /// `resourceVersion=0`: any revision in the front-end's cache.
    Any,
}

/// Lists repeatedly until `stop` is set.
pub async fn run<K: Kind>(api: Api, observations: Arc<Observations<K>>, seed: u64, stop: watch::Receiver<bool>) {
    let mut rng = StdRng::seed_from_u64(seed);
    while !*stop.borrow() {
        let mode = match rng.random_range(0..10) {
            0..2 => ListMode::Consistent,
            2..7 => ListMode::Pages(rng.random_range(1..5)),
            7..9 => ListMode::Exact(
                observations
                    .recorder
                    .newest_revision()
                    .saturating_sub(rng.random_range(0..200))
                    .max(1),
            ),
            _ => ListMode::Any,
        };
        list(&api, &observations, mode, &mut rng).await;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Lists at `revision` several times, because a request may fail on a connection to a restarted front-end.
pub async fn run_at<K: Kind>(api: &Api, observations: &Observations<K>, revision: u64, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    for _ in 0..20 {
        list(api, observations, ListMode::Exact(revision), &mut rng).await;
        tokio::time::sleep(PAUSE).await;
    }
}

async fn list<K: Kind>(api: &Api, observations: &Observations<K>, mode: ListMode, rng: &mut StdRng) {
    let recorder = &observations.recorder;
    let floor = recorder.newest_revision();
    let query = match mode {
        ListMode::Consistent => String::new(),
        ListMode::Pages(limit) => format!("limit={limit}"),
        ListMode::Exact(revision) => format!("resourceVersion={revision}&resourceVersionMatch=Exact"),
        ListMode::Any => "resourceVersion=0".to_owned(),
    };
    let description = format!("a list with {query:?}");
    let mut combined = ListResult { source: description, revision: 0, items: Vec::new() };
    let mut continue_token = String::new();

    loop {
        let path = format!(
            "{}?{query}{}",
            K::PATH,
            if continue_token.is_empty() {
                String::new()
            } else {
                format!("&continue={continue_token}")
            }
        );
        let outcome = api.send(rng.random_range(0..api.server_count()), Method::GET, &path, "").await;
        let SendOutcome::Response(response) = outcome else { return };

        match response.code {
            200 => {}
            410 => return recorder.increment(Counter::Expired),
            429 | 503 | 504 => return recorder.increment(Counter::Rejected),
            code => {
                return recorder.report_violation(format!("{}: {code} {}", combined.source, response.status().message));
            }
        }

        let page: List<K> = match serde_json::from_slice(&response.body) {
            Ok(page) => page,
            Err(error) => return recorder.report_violation(format!("{}: {error}", combined.source)),
        };
        let revision = page.metadata.resource_version.parse().unwrap_or(0);
        if !continue_token.is_empty() && revision != combined.revision {
            recorder.report_violation(format!("{}: pages of {} and of {revision}", combined.source, combined.revision));
            return;
        }

        combined.revision = revision;
        combined.items.extend(items(&page.items));
        continue_token = page.metadata.next;
        if continue_token.is_empty() {
            break;
        }
    }

    let is_violation = match mode {
        ListMode::Consistent | ListMode::Pages(_) => combined.revision < floor,
        ListMode::Exact(revision) => combined.revision != revision,
        ListMode::Any => false,
    };
    if is_violation {
        recorder.report_violation(format!(
            "{} is at revision {}, and {floor} had been acknowledged",
            combined.source, combined.revision
        ));
    }

    recorder.increment(Counter::Checked);
    observations.record_list(combined);
}
