//! Runs the workload of selectors on an encrypted resource, while front-ends lose a key and get it back. Their lists
//! and watches may then fail or end, but whatever they do deliver must agree with the front-end that reads everything.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use kuorum_checker::selector::Attribute;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::sleep;

use super::client::Client;
use super::selectors::{self, Resource};
use crate::torture::keys::{ENCRYPTED, KeyFiles, Keys};

/// The keys of the first front-end, and of the rest. Values become unreadable, some are overwritten with readable ones,
/// and then the key returns.
const PHASES: [(Keys, Keys); 3] =
    [(Keys::RareFirst, Keys::CommonOnly), (Keys::Both, Keys::CommonOnly), (Keys::RareFirst, Keys::Both)];
/// Long enough for a front-end to reload its file, and for some objects to change.
const PHASE_LENGTH: Range<Duration> = Duration::from_millis(1500)..Duration::from_secs(3);

const POD_TEMPLATES: Resource = Resource {
    plural: ENCRYPTED,
    attributes: &[Attribute::Namespace, Attribute::Name, Attribute::Label],
    object: |spec| json!({"template": {"spec": spec}}),
};

/// Runs until `stop` changes.
pub async fn run(client: &Client, keys: &KeyFiles, rng: &mut StdRng, stop: watch::Receiver<bool>) -> Result<()> {
    let changing_keys = change_keys(keys, StdRng::seed_from_u64(rng.random()));
    tokio::select! {
        failure = changing_keys => failure,
        outcome = selectors::run(client, &POD_TEMPLATES, rng, stop) => outcome,
    }
}

async fn change_keys(keys: &KeyFiles, mut rng: StdRng) -> Result<()> {
    loop {
        for (first, rest) in PHASES {
            keys.distribute(first, rest)?;
            sleep(rng.random_range(PHASE_LENGTH)).await;
        }
    }
}
