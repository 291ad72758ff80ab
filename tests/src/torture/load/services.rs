//! Creates and deletes Services under two quotas. Each Service takes a cluster IP, a node port and quota in one
//! transaction, so no revision may have a duplicate allocation or exceed the quota, and nothing may leak.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::super::api::{Api, SendOutcome};
use super::super::kinds::{Kind, NAMESPACE, QuotaObject, ServiceObject};
use super::super::observations::Observations;
use super::super::recorder::Counter;

/// The quota's Service limit. Workers try to create up to [`NAMES`].
const ALLOWED: usize = 10;
const NAMES: usize = 20;
const PAUSE: Duration = Duration::from_millis(20);
/// How long to wait for the quota controller to recount and for all front-ends to catch up.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates the ResourceQuotas.
///
/// # Errors
/// If the request is rejected.
pub async fn create_quotas(api: &Api) -> Result<()> {
    for resource in ["services", "services.nodeports"] {
        let quota = json!({"metadata": {"name": resource}, "spec": {"hard": {resource: ALLOWED.to_string()}}});
        api.retry(Method::POST, QuotaObject::PATH, quota.to_string()).await?;
    }
    Ok(())
}

/// Creates and deletes Services until `stop` is set.
pub async fn run(api: Api, observations: Arc<Observations<ServiceObject>>, seed: u64, stop: watch::Receiver<bool>) {
    let mut rng = StdRng::seed_from_u64(seed);
    let recorder = &observations.recorder;
    while !*stop.borrow() {
        let name = format!("s{}", rng.random_range(0..NAMES));
        let server = rng.random_range(0..api.server_count());
        let floor = recorder.newest_revision();
        let called = recorder.now();
        let create = rng.random_ratio(3, 5);
        let outcome = if create {
            let service = json!({"metadata": {"name": name}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}});
            api.send(server, Method::POST, ServiceObject::PATH, service.to_string()).await
        } else {
            api.send(server, Method::DELETE, &format!("{}/{name}", ServiceObject::PATH), "")
                .await
        };

        match outcome {
            SendOutcome::Response(response) => match response.code {
                201 => {
                    recorder.increment(Counter::Checked);
                    match serde_json::from_slice::<ServiceObject>(&response.body) {
                        Ok(service) => {
                            recorder.record_ack(&name, service.metadata().revision(), floor, called);
                            observations.observe(&service, None);
                        }
                        Err(error) => recorder.report_violation(format!("service {name}: {error}")),
                    }
                }
                // Deleted, over quota, not found, or already exists.
                200 | 403 | 404 | 409 => recorder.increment(Counter::Checked),
                _ if response.is_rejection() => recorder.increment(Counter::Rejected),
                504 => recorder.increment(Counter::Unknown),
                code => recorder.report_violation(format!("service {name}: {code} {}", response.status().message)),
            },
            SendOutcome::NotSent => recorder.increment(Counter::NotSent),
            SendOutcome::Lost(_) => recorder.increment(Counter::Unknown),
        }
        tokio::time::sleep(PAUSE.max(recorder.think_time())).await;
    }
}

/// Checks that no revision has a duplicate allocation or exceeds the quota.
pub fn check_allocations(observations: &Observations<ServiceObject>) {
    let mut violations = Vec::new();
    observations.timeline().each_state(|revision, held| {
        if held.len() > ALLOWED {
            violations.push(format!("{} Services at revision {revision}, and the quota is {ALLOWED}", held.len()));
        }

        let mut addresses = HashSet::new();
        let mut ports = HashSet::new();
        for (_, allocation) in held.values() {
            if !addresses.insert(&allocation.address) || !ports.insert(allocation.node_port) {
                violations.push(format!("{allocation:?} was allocated twice at revision {revision}"));
            }
        }
    });

    violations
        .into_iter()
        .take(5)
        .for_each(|violation| observations.recorder.report_violation(violation));
}

/// Checks at the end of the run that quota usage and IPAddress objects match the existing Services.
///
/// # Errors
/// If the cluster does not respond.
pub async fn check_no_leaks(api: &Api, observations: &Observations<ServiceObject>) -> Result<()> {
    let started = tokio::time::Instant::now();
    loop {
        let read = |path: &'static str| async move {
            let response = api.retry(Method::GET, path, String::new()).await?;
            serde_json::from_slice::<Value>(&response.body).context(path)
        };
        let services = read(ServiceObject::PATH).await?["items"].as_array().map_or(0, Vec::len);
        let addresses = read("/apis/networking.k8s.io/v1/ipaddresses").await?;
        let is_ours = |address: &&Value| address["spec"]["parentRef"]["namespace"] == NAMESPACE;
        let allocated = addresses["items"].as_array().into_iter().flatten().filter(is_ours).count();
        let used =
            read("/api/v1/namespaces/torture/resourcequotas/services").await?["status"]["used"]["services"].clone();
        if allocated == services && used == services.to_string().as_str() {
            return Ok(());
        }

        if started.elapsed() > SETTLE_TIMEOUT {
            let counts = format!("{services} Services, {allocated} addresses taken, {used} counted by the quota");
            observations
                .recorder
                .report_violation(format!("{counts}, {SETTLE_TIMEOUT:?} after the last change"));
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
