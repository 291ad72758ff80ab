//! Finds the running front-ends by their identity Leases, and waits for what they publish there about their keys.

pub(crate) mod forget;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http::Method;
use kuorum_encryption::Keyring;
use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::coordination_v1::Lease;
use kuorum_schema::request::identity_lease::{
    ADDRESS_ANNOTATION, IDENTITY_LABEL, KEYRING_ANNOTATION, READINESS_ANNOTATION,
};
use kuorum_schema::value::name::ITEMS;

use crate::api::{ApiClient, call};
use crate::kubeconfig::KubeconfigArgs;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
pub(crate) const UNPUBLISHED: &str = "does not publish its keys: upgrade it, or see --skip-front-end-check";

/// Waits until no running front-end's keys have a `problem`, and returns their addresses. It starts its own runtime.
pub fn wait_for_keys(
    kubeconfig: &KubeconfigArgs,
    timeout: Duration,
    problem: impl Fn(&Keyring) -> Option<String> + Send + 'static,
) -> Result<Vec<String>> {
    let lease_problem = move |lease: &Lease| match serde_json::from_str(annotation(lease, KEYRING_ANNOTATION)) {
        Ok(keyring) => problem(&keyring),
        Err(_) => Some(UNPUBLISHED.to_owned()),
    };
    crate::block_on(async {
        let api = ApiClient::new(kubeconfig)?;
        tokio::task::spawn_blocking(move || wait(&api, timeout, lease_problem)).await?
    })
}

/// Waits until no front-end has a `problem`, and returns their addresses. A front-end that has stopped renewing its
/// Lease still counts, because it may only be cut off.
pub(crate) fn wait(
    api: &ApiClient,
    timeout: Duration,
    problem: impl Fn(&Lease) -> Option<String>,
) -> Result<Vec<String>> {
    let started = Instant::now();
    loop {
        let list = list(api).context("the front-ends' keys cannot be checked (see --skip-front-end-check)")?;
        let leases = Items::<&Lease>::of(&list[ITEMS]);
        let is_running = |lease: &&Lease| annotation(lease, READINESS_ANNOTATION) != "stopped";
        let running: Vec<&Lease> = leases.iter().filter(is_running).collect();

        let explain = |lease: &&Lease| Some(format!("{} {}", describe(lease), problem(lease)?));
        let mut problems: Vec<String> = running.iter().filter_map(explain).collect();
        if running.is_empty() {
            problems.push("no front-end has an identity Lease (see --skip-front-end-check)".to_owned());
        }
        if problems.is_empty() {
            return Ok(running
                .iter()
                .map(|lease| annotation(lease, ADDRESS_ANNOTATION).to_owned())
                .collect());
        }

        ensure!(
            started.elapsed() < timeout,
            "{}. Give every front-end this file only if it has all of their keys that are in use; `kuorum encryption \
             adopt` adds them. Then run this again. If a front-end is gone for good, see `kuorum ctl forget-front-ends`",
            problems.join("; ")
        );
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub(crate) fn annotation<'a>(lease: &'a Lease, key: &str) -> &'a str {
    lease.metadata().annotations().get(key).unwrap_or_default()
}

fn list(api: &ApiClient) -> Result<Value> {
    call(api, Method::GET, &format!("{LEASES}?labelSelector={IDENTITY_LABEL}%3Dkube-apiserver"), None)
}

fn describe(lease: &Lease) -> String {
    let address = annotation(lease, ADDRESS_ANNOTATION);
    let name = lease.metadata().name();
    let renewed = lease.spec().renew_time().unwrap_or_default();
    format!("the front-end {address} (Lease {name}, renewed at {renewed})")
}
