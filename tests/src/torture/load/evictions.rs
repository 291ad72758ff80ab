//! Has the first front-end evict its caches at random moments. They return by themselves within seconds.

use std::time::Duration;

use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::time::timeout;

use super::super::api::Api;

const PAUSE_MAX: Duration = Duration::from_secs(20);

pub async fn run(api: Api, seed: u64, mut stop: watch::Receiver<bool>) {
    let mut random = StdRng::seed_from_u64(seed);
    while timeout(random.random_range(Duration::ZERO..PAUSE_MAX), stop.changed())
        .await
        .is_err()
    {
        // The front-end may be down, or of a release that lacks the path.
        api.send(0, Method::POST, "/debug/cache/evict", "").await;
    }
}
