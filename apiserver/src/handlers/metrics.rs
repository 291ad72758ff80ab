//! `/metrics` and `/metrics/slis`: the recorded metrics, plus gauges that are computed at each scrape.

use http::StatusCode;
use kuorum_apiserver_core::app::{App, health};
use kuorum_apiserver_core::clock::unix_seconds;
use kuorum_apiserver_core::context::Request;
use kuorum_apiserver_core::documents::git_version;
use kuorum_apiserver_core::monitoring;
use kuorum_apiserver_core::response::{HandlerResponse, respond};
use kuorum_schema::features::{Features, Gate, Stage};
use metrics::{counter, gauge};

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";

/// Renders the metrics in the Prometheus text format.
pub async fn scrape(request: Request) -> HandlerResponse {
    let app = &request.app;
    // This runs outside `sample`, because a resource cache that is opened here must register its series in the global
    // recorder.
    let objects = count_objects(app);
    let mut texts = vec![monitoring::sample(|| {
        app.overload.record_metrics();
        app.large_responses.record_metrics();
        app.deliveries.record_metrics();
        app.expiries.record_metrics();
        health::record_metrics(app);
        record_pinned(app);
        objects.into_iter().for_each(record_objects);
        record_release(app.features());
        if app.features().enabled(Gate::StructuredAuthenticationConfigurationJWKSMetrics) {
            app.authenticator.tokens.oidc.load().iter().for_each(|issuer| issuer.record_metrics());
        }
    })];
    texts.extend(app.overload.recorders().iter().map(|recorder| recorder.render()));
    HandlerResponse(respond::with_bytes(StatusCode::OK, monitoring::render_with(texts), CONTENT_TYPE))
}

/// Renders only the results of health checks.
pub async fn scrape_slis(request: Request) -> HandlerResponse {
    let gauges = monitoring::sample(|| {
        health::record_metrics(&request.app);
        let started = unix_seconds(request.app.config.observability.process.started);
        gauge!("process_start_time_seconds").set(started as f64);
    });
    HandlerResponse(respond::with_bytes(StatusCode::OK, monitoring::render_slis_with(vec![gauges]), CONTENT_TYPE))
}

/// Records the release that is served, and the value of each of its gates.
fn record_release(features: Features) {
    let release = features.release();
    let (minor, version) = (release.minor().to_string(), git_version(release));
    gauge!("kubernetes_build_info", "major" => "1", "minor" => minor, "git_version" => version).set(1.0);
    for (gate, spec) in Gate::all().filter_map(|gate| Some((gate, gate.spec(release)?))) {
        let stage = match spec.stage {
            Stage::Alpha => "ALPHA",
            Stage::Beta => "BETA",
            Stage::Stable => "",
            Stage::Deprecated => "DEPRECATED",
        };
        let enabled = u8::from(features.enabled(gate));
        gauge!("kubernetes_feature_enabled", "name" => gate.name(), "stage" => stage).set(enabled);
    }
}

/// Records the memory that lists and watches pin beyond the current objects.
fn record_pinned(app: &App) {
    let pinned = app.store.pinned();
    gauge!("kuorum_pinned_bytes").set(pinned.bytes as f64);
    gauge!("kuorum_pinned_budget_bytes").set(pinned.budget_bytes as f64);
    counter!("kuorum_pinned_evictions_total").absolute(pinned.evictions);
}

/// The group, name and number of objects of each stored resource.
fn count_objects(app: &App) -> Vec<(String, String, usize)> {
    let served = app.kinds.load();
    let counts = served.registry.stored().filter_map(|kind| {
        let count = app.resource(kind).ok()?.snapshot().len();
        Some((kind.descriptor.group.to_owned(), kind.descriptor.plural.to_owned(), count))
    });
    counts.collect()
}

fn record_objects((group, resource, count): (String, String, usize)) {
    let qualified = if group.is_empty() { resource.clone() } else { format!("{resource}.{group}") };
    gauge!("apiserver_storage_objects", "resource" => qualified).set(count as f64);
    gauge!("apiserver_resource_objects", "group" => group, "resource" => resource).set(count as f64);
}
