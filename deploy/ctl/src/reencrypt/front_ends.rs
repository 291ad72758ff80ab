//! Checks that every front-end writes with the keys of the file, as their identity Leases say.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http::Method;
use kuorum_encryption::WriteKeys;
use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::coordination_v1::Lease;
use kuorum_schema::request::identity_lease::{
    ADDRESS_ANNOTATION, IDENTITY_LABEL, READINESS_ANNOTATION, WRITE_KEYS_ANNOTATION,
};
use kuorum_schema::value::name::ITEMS;

use super::{Target, call};
use crate::api::ApiClient;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
/// A front-end reloads a changed file within 5 s, and updates its Lease within another second.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits for the front-ends to reload, and fails if one would still write a target with another key.
pub fn check(api: &ApiClient, keys: &WriteKeys, targets: &[Target]) -> Result<()> {
    let started = Instant::now();
    loop {
        let list = call(api, Method::GET, &format!("{LEASES}?labelSelector={IDENTITY_LABEL}%3Dkube-apiserver"), None)
            .context("the front-ends' keys cannot be checked (see --skip-front-end-check)")?;
        let problems = problems(&list, keys, targets);
        if problems.is_empty() {
            return Ok(());
        }

        ensure!(
            started.elapsed() < RELOAD_TIMEOUT,
            "{}. Keep the old key, give every front-end this file, and run this again. If a front-end is gone for good, \
             delete its Lease in kube-system",
            problems.join("; ")
        );
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// A front-end that has stopped renewing its Lease still counts, because it may only be cut off.
fn problems(list: &Value, keys: &WriteKeys, targets: &[Target]) -> Vec<String> {
    let leases = Items::<&Lease>::of(&list[ITEMS]);
    let running: Vec<&Lease> = leases
        .iter()
        .filter(|lease| annotation(lease, READINESS_ANNOTATION) != "stopped")
        .collect();
    if running.is_empty() {
        return vec!["no front-end has an identity Lease (see --skip-front-end-check)".to_owned()];
    }

    let describe = |lease: &Lease| {
        let problem = difference(annotation(lease, WRITE_KEYS_ANNOTATION), keys, targets)?;
        let address = annotation(lease, ADDRESS_ANNOTATION);
        let name = lease.metadata().name();
        let renewed = lease.spec().renew_time().unwrap_or_default();
        Some(format!("the front-end {address} (Lease {name}, renewed at {renewed}) {problem}"))
    };
    running.into_iter().filter_map(describe).collect()
}

fn annotation<'a>(lease: &'a Lease, key: &str) -> &'a str {
    lease.metadata().annotations().get(key).unwrap_or_default()
}

/// Describes the first target for which a front-end has `published` another key.
fn difference(published: &str, keys: &WriteKeys, targets: &[Target]) -> Option<String> {
    let Ok(published) = serde_json::from_str::<WriteKeys>(published) else {
        return Some("does not publish its keys: upgrade it, or see --skip-front-end-check".to_owned());
    };

    targets.iter().find_map(|Target { resource, .. }| {
        let name = resource.name();
        let used = published.get(&resource.prefix());
        let wanted = keys.get(&resource.prefix());
        (used != wanted).then(|| match used.provider == wanted.provider {
            true => format!("stores {name} with {used}, but the file has another key of that name"),
            false => format!("stores {name} with {used}, but the file says {wanted}"),
        })
    })
}
