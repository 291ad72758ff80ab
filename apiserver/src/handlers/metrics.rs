//! `/metrics`: what was counted while requests were served, and what is looked up at each scrape.

use std::fmt::Write;
use std::sync::Arc;

use axum::extract::State;
use http::StatusCode;

use super::health;
use crate::admission::Chain;
use crate::answer::{Answer, respond};
use crate::app::App;
use crate::call::Request;
use crate::documents::VERSION;
use crate::monitoring;
use crate::outcomes::{gauge, head};

/// The metrics in the Prometheus text format.
pub async fn scrape(State(admission): State<Arc<Chain>>, request: Request) -> Answer {
    let app = &request.app;
    let mut text = monitoring::render();
    app.overload.write_metrics(&mut text);
    app.authenticator.figures.write(&mut text);
    app.authorization.figures.write(&mut text);
    admission.figures.write(&mut text);
    write_objects(app, &mut text);
    write_pinned(app, &mut text);
    app.deliveries.write_metrics(&mut text);
    health::write_metrics(app, &mut text);
    gauge(&mut text, "kubernetes_build_info", "What this server is");
    let _ = writeln!(text, "kubernetes_build_info{{major=\"1\",minor=\"36\",git_version=\"{VERSION}\"}} 1");
    Answer(respond::bytes_of(StatusCode::OK, text, "text/plain; version=0.0.4; charset=utf-8; escaping=underscores"))
}

/// The memory that lists and watches keep alive beyond the current objects.
fn write_pinned(app: &App, out: &mut String) {
    let pinned = app.store.pinned();
    for (name, kind, help, value) in [
        ("kuorum_pinned_bytes", "gauge", "Old object versions held by lists and watches", pinned.bytes as u64),
        ("kuorum_pinned_budget_bytes", "gauge", "The budget for these versions", pinned.budget_bytes as u64),
        ("kuorum_pinned_evictions_total", "counter", "Snapshots evicted to meet the budget", pinned.evictions),
    ] {
        head(out, name, kind, help);
        let _ = writeln!(out, "{name} {value}");
    }
}

/// How many objects there are of each kind.
fn write_objects(app: &App, out: &mut String) {
    let served = app.kinds.load();
    let counts: Vec<_> = served
        .registry
        .stored()
        .filter_map(|kind| Some((kind.row.group, kind.row.plural, app.resource(kind).ok()?.snapshot().len())))
        .collect();
    gauge(out, "apiserver_resource_objects", "Stored objects by resource");
    for (group, resource, count) in &counts {
        let _ = writeln!(out, "apiserver_resource_objects{{group=\"{group}\",resource=\"{resource}\"}} {count}");
    }
    gauge(out, "apiserver_storage_objects", "Stored objects by resource; apiserver_resource_objects takes its place");
    for (group, resource, count) in &counts {
        let dot = if group.is_empty() { "" } else { "." };
        let _ = writeln!(out, "apiserver_storage_objects{{resource=\"{resource}{dot}{group}\"}} {count}");
    }
}
