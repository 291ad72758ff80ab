//! `/metrics` and `/metrics/slis`: the recorded metrics, plus gauges that are computed at each scrape.

use std::sync::Arc;

use http::StatusCode;
use kuorum_apiserver_http::response::{HandlerResponse, respond};
use kuorum_apiserver_state::app::{App, health};
use kuorum_apiserver_state::clock::unix_seconds;
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_telemetry::monitoring;
use kuorum_cache::{CachePolicy, Limit, Resource};
use kuorum_diagnostics::{ProblemCounts, TICK};
use kuorum_discovery::git_version;
use kuorum_kinds::kind::Kind;
use kuorum_schema::features::{Features, Gate, Stage};
use metrics::{counter, gauge};
use tokio::time::Instant;

use crate::diagnosis;

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";

/// Renders the metrics in the Prometheus text format.
pub async fn scrape(request: Request) -> HandlerResponse {
    let app = &request.app;
    let (store_bytes, problems) = tokio::join!(app.cache.size_bytes(), count_problems(app));

    // This runs outside `sample`, because a resource cache that is opened here must register its series in the global
    // recorder.
    let resources = resources(app);
    let mut texts = vec![monitoring::sample(|| {
        app.overload.record_metrics();
        app.deliveries.record_metrics();
        app.expiries.record_metrics();
        health::record_metrics(app);
        record_memory(app);
        for (kind, count) in problems.into_iter().flatten() {
            gauge!("kuorum_problems", "kind" => kind).set(count as f64);
        }
        if let Some(bytes) = store_bytes {
            gauge!("apiserver_storage_size_bytes", "storage_cluster_id" => "etcd-0").set(bytes as f64);
        }
        resources.into_iter().for_each(record_objects);
        record_release(app.features());
        for gate in app.config.unbuilt_gates(app.features().release()) {
            gauge!("kuorum_feature_gate_not_built", "name" => gate.name()).set(1.0);
        }
        if app.features().enabled(Gate::StructuredAuthenticationConfigurationJWKSMetrics) {
            app.authenticator
                .tokens
                .oidc
                .load()
                .iter()
                .for_each(|issuer| issuer.record_metrics());
        }
    })];
    texts.extend(app.overload.render_flows());
    respond_filtered(app, monitoring::render_with(texts))
}

/// Counts the problems of the whole cluster, as `ctl top` shows them. That needs the members' reports, so only a
/// front-end that is scraped pays for it.
async fn count_problems(app: &Arc<App>) -> Option<ProblemCounts> {
    let mut counted = app.diagnostics.problem_counts.lock().await;
    if counted.as_ref().is_none_or(|(at, _)| at.elapsed() >= TICK) {
        let members = app.cache.members_with_reports().await;
        let app = app.clone();
        let counts = tokio::task::spawn_blocking(move || diagnosis::overview(&app, &members).problem_counts());
        *counted = counts.await.ok().map(|counts| (Instant::now(), counts));
    }
    counted.map(|(_, counts)| counts)
}

/// Renders only the results of health checks.
pub async fn scrape_slis(request: Request) -> HandlerResponse {
    let gauges = monitoring::sample(|| {
        health::record_metrics(&request.app);
        let started = unix_seconds(request.app.config.observability.process.started);
        gauge!("process_start_time_seconds").set(started as f64);
    });
    respond_filtered(&request.app, monitoring::render_slis_with(vec![gauges]))
}

fn respond_filtered(app: &App, text: String) -> HandlerResponse {
    HandlerResponse(respond::with_bytes(StatusCode::OK, app.metrics_filter.apply(text), CONTENT_TYPE))
}

/// Records the release that is served, and the value of each of its gates.
fn record_release(features: Features) {
    let release = features.release();
    let minor = release.minor().to_string();
    let version = git_version(release);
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

/// Records what the caches hold, and what lists and watches pin beyond that.
fn record_memory(app: &App) {
    let usage = app.cache.memory_usage();
    let shares = app.cache.memory_shares();
    for (part, bytes, budget) in
        [("objects", usage.objects, shares.objects()), ("history", usage.recent_events, shares.recent_events())]
    {
        gauge!("kuorum_cache_bytes", "part" => part).set(bytes as f64);
        gauge!("kuorum_cache_budget_bytes", "part" => part).set(budget as f64);
    }

    gauge!("kuorum_heap_bytes").set(usage.heap as f64);
    gauge!("kuorum_heap_budget_bytes").set((shares.heap_when_full() - shares.reserve()) as f64);
    record_shortage(app);

    let pinned = app.cache.pinned();
    gauge!("kuorum_pinned_bytes").set(pinned.bytes as f64);
    gauge!("kuorum_pinned_budget_bytes").set(pinned.budget_bytes as f64);
    counter!("kuorum_pinned_evictions_total").absolute(pinned.aborts);
}

/// Names what has closed this front-end, and who may not grow.
fn record_shortage(app: &App) {
    for kind in diagnosis::too_large(app) {
        let labels = [("resource", kind.qualified_resource()), ("path", diagnosis::deletion_path(&kind))];
        gauge!("kuorum_unloaded_resource", &labels).set(1.0);
    }

    for refusal in app.cache.refusals() {
        let (kind, name) = refusal.occupant.kind_and_name();
        let limit = if refusal.limit == Limit::Memory { "memory" } else { "quota" };
        gauge!("kuorum_growth_refused", "kind" => kind, "name" => name, "limit" => limit).set(1.0);
    }
}

/// Returns the cache of each stored kind that is loaded.
fn resources(app: &App) -> Vec<(Arc<Kind>, Resource)> {
    let served = app.kinds.load();
    served
        .registry
        .stored()
        .filter_map(|kind| Some((kind.clone(), app.resource(kind).ok()?)))
        .filter(|(_, resource)| resource.is_loaded())
        .collect()
}

fn record_objects((kind, resource): (Arc<Kind>, Resource)) {
    let group = kind.descriptor.group.to_owned();
    let plural = kind.descriptor.plural.to_owned();
    if resource.is_evicted() {
        let reason = if matches!(resource.policy(), CachePolicy::Never(_)) {
            "flag"
        } else {
            "memory"
        };
        gauge!("kuorum_uncached_resource", "resource" => kind.qualified_resource(), "reason" => reason).set(1.0);
    }

    let Ok(view) = resource.view() else { return };
    let count = view.snapshot().len() as f64;
    gauge!("apiserver_storage_objects", "resource" => kind.qualified_resource()).set(count);
    gauge!("apiserver_resource_objects", "group" => group, "resource" => plural).set(count);
}
