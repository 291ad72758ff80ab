//! The latest fetches of an issuer's keys. They are read at each scrape, so the series of an old key set or a removed
//! issuer disappear.

use std::time::{Duration, UNIX_EPOCH};

use aws_lc_rs::digest::{SHA256, digest};
use kuorum_schema::Value;
use metrics::gauge;
use parking_lot::Mutex;

#[derive(Default)]
pub struct Fetches(Mutex<Latest>);

/// Times are since the Unix epoch.
#[derive(Default)]
struct Latest {
    success: Option<Duration>,
    failure: Option<Duration>,
    key_set_hash: Option<String>,
}

impl Fetches {
    /// Notes a fetch, which has failed if there is no `key_set`.
    pub fn observe(&self, key_set: Option<&Value>) {
        let mut latest = self.0.lock();
        let now = UNIX_EPOCH.elapsed().ok();
        match key_set {
            Some(key_set) => (latest.success, latest.key_set_hash) = (now, Some(hash(&key_set.to_string()))),
            None => latest.failure = now,
        }
    }

    pub fn has_last_failed(&self) -> bool {
        let latest = self.0.lock();
        latest.failure > latest.success
    }

    pub fn record_metrics(&self, issuer: &str) {
        let latest = self.0.lock();
        let issuer = ("jwt_issuer_hash", hash(issuer));
        for (result, time) in [("success", latest.success), ("failure", latest.failure)] {
            let Some(time) = time else { continue };
            let labels = [("result", result.to_owned()), issuer.clone()];
            gauge!("apiserver_authentication_jwt_authenticator_jwks_fetch_last_timestamp_seconds", &labels)
                .set(time.as_secs_f64());
        }

        if let Some(hash) = latest.key_set_hash.clone() {
            let labels = [issuer, ("hash", hash)];
            gauge!("apiserver_authentication_jwt_authenticator_jwks_fetch_last_key_set_info", &labels).set(1.0);
        }
    }
}

fn hash(text: &str) -> String {
    let digits: String = digest(&SHA256, text.as_bytes())
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    format!("sha256:{digits}")
}
