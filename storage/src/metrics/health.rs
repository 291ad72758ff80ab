//! `/health`, `/livez`, `/readyz` and `/version`, with etcd's sub-paths and query parameters.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use axum::routing::get;
use serde_json::json;

use super::MetricsSource;
use crate::mvcc::Alarm;
use crate::service::{ETCD_API_VERSION, ETCD_VERSION, full_disk, stalled_disk, stalled_replication};

type Reply = (StatusCode, String);

/// The checks of `/readyz`. A learner is ready, because it serves front-ends.
const READY_CHECKS: [&str; 3] = ["serializable_read", "linearizable_read", "data_corruption"];

pub fn routes() -> Router<MetricsSource> {
    let version = json!({"etcdserver": ETCD_VERSION, "etcdcluster": ETCD_API_VERSION, "storage": ETCD_API_VERSION});
    let version = version.to_string();
    Router::new()
        .route("/health", get(health))
        .route("/readyz", get(ready))
        .route("/readyz/{check}", get(ready_check))
        // Always succeeds: a fatal error exits the process, and a restart would not restore a leader.
        .route("/livez", get(async || reply(None)))
        .route("/livez/serializable_read", get(async || reply(None)))
        .route("/version", get(([("content-type", "application/json")], version)))
}

fn has_parameter(uri: &Uri, name: &str, value: &str) -> bool {
    uri.query()
        .unwrap_or_default()
        .split('&')
        .any(|pair| pair.split_once('=') == Some((name, value)))
}

fn reply(problem: Option<&str>) -> Reply {
    match problem {
        Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, format!("{problem}\n")),
        None => (StatusCode::OK, "ok\n".into()),
    }
}

/// Unlike `/health`, this succeeds on a full disk, so that a startup probe does not kill a member that can still
/// process deletes.
async fn ready(State(source): State<MetricsSource>, uri: Uri) -> Reply {
    let mut checks = READY_CHECKS.into_iter().filter(|check| !has_parameter(&uri, "exclude", check));
    reply(checks.find_map(|check| readiness_problem(&source, check)))
}

async fn ready_check(State(source): State<MetricsSource>, Path(check): Path<String>) -> Reply {
    match check.as_str() {
        // `/readyz` only asks for a leader, so that a startup probe does not kill a member that is catching up.
        "linearizable_read" => reply(source.fences.read().await.err().map(|error| error.to_string()).as_deref()),
        "non_learner" => {
            let is_voter = source.node.status().borrow().membership.membership.is_voter(source.node.id());
            reply((!is_voter).then_some("this member is not a voter"))
        }
        check if READY_CHECKS.contains(&check) => reply(readiness_problem(&source, check)),
        _ => (StatusCode::NOT_FOUND, "no such check\n".into()),
    }
}

fn readiness_problem(MetricsSource { node, store, .. }: &MetricsSource, check: &str) -> Option<&'static str> {
    match check {
        "serializable_read" if node.is_disk_stalled() => Some("the disk is stalled"),
        "linearizable_read" if node.leader().is_none() => Some("no leader"),
        "data_corruption" if Alarm::is_corrupt(&store.counters().alarms, node.id()) => Some("alarm CORRUPT"),
        _ => None,
    }
}

/// Healthy if there is a leader and no alarm, as in etcd, and if this member is not stalled and its certificates are
/// valid. `serializable=true` leaves out what depends on other members, and `exclude` leaves out an alarm.
async fn health(State(source): State<MetricsSource>, uri: Uri) -> Reply {
    let MetricsSource { node, store, certificates, .. } = &source;
    let needs_peers = !has_parameter(&uri, "serializable", "true");
    let counts = |alarm: &str| !has_parameter(&uri, "exclude", alarm);
    let alarm = store
        .counters()
        .alarms
        .iter()
        .find(|alarm| counts(&alarm.kind))
        .map(|a| format!("alarm {}", a.kind));

    let problems = [
        node.fatal().borrow().clone(),
        // An expired certificate may be why there is no leader.
        certificates.problems().into_iter().next(),
        (needs_peers && node.leader().is_none()).then(|| "no leader".to_owned()),
        alarm,
        stalled_disk(node),
        if needs_peers { stalled_replication(node) } else { None },
        if counts(Alarm::NO_SPACE) { full_disk(node) } else { None },
    ];

    match problems.into_iter().flatten().next() {
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, json!({"health": "false", "reason": reason}).to_string()),
        None => (StatusCode::OK, json!({"health": "true", "reason": ""}).to_string()),
    }
}
