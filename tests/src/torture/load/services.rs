//! Services under a quota: each takes an address, a node port and a place in the quota in one transaction, so that at no
//! revision anything is given twice or beyond the limit, and nothing stays taken at the end.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::super::api::{Api, Reply};
use super::super::history::History;
use super::super::kinds::{Kind, NAMESPACE, ServiceObject};
use super::super::record::Count;

/// Services that the quota allows; workers want up to [`NAMES`].
const ALLOWED: usize = 10;
const NAMES: usize = 20;
const PAUSE: Duration = Duration::from_millis(20);
const QUOTAS: &str = "/api/v1/namespaces/torture/resourcequotas";
/// What a controller counts again, and what is to be seen on every front-end.
const SETTLED: Duration = Duration::from_secs(30);

/// Makes the quota.
///
/// # Errors
/// It is refused.
pub async fn limit(api: &Api) -> Result<()> {
    let quota = json!({"metadata": {"name": "services"}, "spec": {"hard": {"services": ALLOWED.to_string()}}});
    api.insist(Method::POST, QUOTAS, quota.to_string()).await.map(drop)
}

/// Creates and deletes until it is told to stop.
pub async fn work(api: Api, history: Arc<History<ServiceObject>>, seed: u64, stop: watch::Receiver<bool>) {
    let mut random = StdRng::seed_from_u64(seed);
    let record = &history.record;
    while !*stop.borrow() {
        let name = format!("s{}", random.random_range(0..NAMES));
        let way = random.random_range(0..api.ways());
        let (floor, called) = (record.newest(), record.now());
        let create = random.random_ratio(3, 5);
        let reply = if create {
            let service = json!({"metadata": {"name": name}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}});
            api.send(way, Method::POST, ServiceObject::PATH, service.to_string()).await
        } else {
            api.send(way, Method::DELETE, &format!("{}/{name}", ServiceObject::PATH), "").await
        };
        record.answered(way, called, &reply);
        match reply {
            Reply::Answer(answer) => match answer.code {
                201 => {
                    record.count(Count::Checked);
                    match serde_json::from_slice::<ServiceObject>(&answer.body) {
                        Ok(service) => {
                            record.acknowledged(&name, service.metadata().revision(), floor, called);
                            history.witness(&service, None);
                        }
                        Err(error) => record.find(format!("service {name}: {error}")),
                    }
                }
                // Beyond the quota, there already, not there.
                200 | 403 | 404 | 409 => record.count(Count::Checked),
                _ if answer.is_refusal() => record.count(Count::Refused),
                504 => record.count(Count::Unknown),
                code => record.find(format!("service {name}: {code} {}", answer.status().message)),
            },
            Reply::NotSent => record.count(Count::NotSent),
            Reply::Lost(_) => record.count(Count::Unknown),
        }
        tokio::time::sleep(PAUSE.max(record.think())).await;
    }
}

/// Nothing was given twice, and never more than the quota allows.
pub fn judge(history: &History<ServiceObject>) {
    let mut findings = Vec::new();
    history.timeline().each_state(|revision, held| {
        if held.len() > ALLOWED {
            findings.push(format!("{} Services at revision {revision}, and the quota is {ALLOWED}", held.len()));
        }
        let (mut addresses, mut ports) = (HashSet::new(), HashSet::new());
        for (_, place) in held.values() {
            if !addresses.insert(&place.address) || !ports.insert(place.node_port) {
                findings.push(format!("{place:?} was given twice at revision {revision}"));
            }
        }
    });
    findings.into_iter().take(5).for_each(|finding| history.record.find(finding));
}

/// At the end: what is counted and what is taken belongs to the Services that there are.
///
/// # Errors
/// The cluster does not answer.
pub async fn settle(api: &Api, history: &History<ServiceObject>) -> Result<()> {
    let began = tokio::time::Instant::now();
    loop {
        let read = |path: &'static str| async move {
            let answer = api.insist(Method::GET, path, String::new()).await?;
            serde_json::from_slice::<Value>(&answer.body).context(path)
        };
        let services = read(ServiceObject::PATH).await?["items"].as_array().map_or(0, Vec::len);
        let addresses = read("/apis/networking.k8s.io/v1/ipaddresses").await?;
        let is_ours = |address: &&Value| address["spec"]["parentRef"]["namespace"] == NAMESPACE;
        let taken = addresses["items"].as_array().into_iter().flatten().filter(is_ours).count();
        let used =
            read("/api/v1/namespaces/torture/resourcequotas/services").await?["status"]["used"]["services"].clone();
        if taken == services && used == services.to_string().as_str() {
            return Ok(());
        }
        if began.elapsed() > SETTLED {
            let found = format!("{services} Services, {taken} addresses taken, {used} counted by the quota");
            history.record.find(format!("{found}, {SETTLED:?} after the last change"));
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
