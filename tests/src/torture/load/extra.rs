//! The workloads beside the registers. Each has its own objects, and checks itself.
//!
//! They expect some requests to fail, so they bypass the load balancer, behind which a graceful restart allows none.

mod client;
mod guards;
mod reader;
mod resource_ends;
mod selectors;
mod unreadable;

use std::sync::Arc;

use clap::ValueEnum;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch;

use super::super::api::Api;
use super::super::keys::KeyFiles;
use super::super::recorder::Recorder;
use client::Client;

/// A workload that can be left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Lists and watches of Pods with random selectors
    Selectors,
    /// The same for objects whose key some front-ends lack at times
    UnreadableValues,
    /// CRDs that are changed and deleted under watchers
    ResourceEnds,
    /// Pods that follow their namespace's first LimitRange through another front-end
    Guards,
}

/// What the workloads need of the cluster, apart from its API.
#[derive(Clone)]
pub struct Surroundings {
    /// The front-ends' encryption keys.
    pub keys: Arc<KeyFiles>,
    /// The IP address at which front-ends reach the suite's webhooks.
    pub webhook_address: String,
}

impl Workload {
    /// Runs until `stop` changes. By then, the cluster must have recovered from all faults.
    pub(super) async fn run(
        self,
        api: Api,
        recorder: Arc<Recorder>,
        surroundings: Surroundings,
        seed: u64,
        stop: watch::Receiver<bool>,
    ) {
        let client = &Client { api, recorder };
        let rng = &mut StdRng::seed_from_u64(seed);
        let outcome = match self {
            Self::Selectors => selectors::run(client, &selectors::PODS, rng, stop).await,
            Self::UnreadableValues => unreadable::run(client, &surroundings.keys, rng, stop).await,
            Self::ResourceEnds => resource_ends::run(client, &surroundings.webhook_address, rng, stop).await,
            Self::Guards => guards::run(client, rng, stop).await,
        };
        if let Err(error) = outcome {
            client
                .recorder
                .report_violation(format!("the workload {self:?} has failed: {error:#}"));
        }
    }
}
