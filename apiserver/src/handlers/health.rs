//! Health: `/healthz`, `/livez`, `/readyz` with their checks.

use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::StatusCode;
use kuorum_auth::authn::service_account::external::ExternalSigner;

use crate::app::App;
use crate::context::{Request, Response};
use crate::monitoring;
use crate::request::query::Query;
use crate::response::{HandlerResponse, respond};

/// A health check and the endpoints that include it.
struct Check {
    name: &'static str,
    endpoints: &'static [&'static str],
    passes: fn(&App) -> bool,
}

pub const PATHS: [&str; 3] = ["/healthz", "/livez", "/readyz"];
const ALL_ENDPOINTS: &[&str] = &["healthz", "livez", "readyz"];
/// Exists only if a KMS provider is configured, or may be after a reload.
const KMS_PROVIDERS: &str = "kms-providers";
/// Exists only with `--service-account-signing-endpoint`.
const TOKEN_SIGNER: &str = "token-signer";
/// The store check, under the name that kube-apiserver's probes and scripts use. It is not part of `/livez`, because
/// restarting a front-end does not bring the store back. `/livez/etcd` is still served.
const STORE: &str = "etcd";

impl Check {
    fn exists(&self, app: &App) -> bool {
        match self.name {
            KMS_PROVIDERS => app.encryption.get().is_some_and(|e| e.health().is_some()),
            TOKEN_SIGNER => signer(app).is_some(),
            _ => true,
        }
    }

    /// A front-end that waits for a dependency counts as live, because a restart would not help.
    fn passes_on(&self, app: &App, endpoint: &str) -> bool {
        (endpoint == "livez" && self.name != STORE) || (self.passes)(app)
    }

    /// Runs the check and records the result in the metrics.
    fn run(&self, app: &App, endpoint: &str) -> bool {
        let passes = self.passes_on(app, endpoint);
        let status = if passes { "success" } else { "error" };
        let labels = [("name", self.name.to_owned()), ("type", endpoint.to_owned()), ("status", status.to_owned())];
        monitoring::record_sli(|| metrics::counter!("kubernetes_healthchecks_total", &labels).increment(1));
        passes
    }
}

/// In the order in which `?verbose` lists them.
const CHECKS: &[Check] = &[
    Check { name: "ping", endpoints: ALL_ENDPOINTS, passes: |_| true },
    Check { name: "log", endpoints: ALL_ENDPOINTS, passes: |_| true },
    Check { name: STORE, endpoints: &["healthz", "readyz"], passes: |app| app.store.ready() && app.store.available() },
    Check {
        name: KMS_PROVIDERS,
        endpoints: ALL_ENDPOINTS,
        passes: |app| app.encryption.get().and_then(|e| e.health()).is_none_or(|health| health.is_ok()),
    },
    Check {
        name: TOKEN_SIGNER,
        endpoints: &["healthz", "readyz"],
        passes: |app| signer(app).is_none_or(|s| s.has_keys()),
    },
    Check { name: "informer-sync", endpoints: &["readyz"], passes: |app| app.store.ready() },
    Check {
        name: "poststarthook/rbac/bootstrap-roles",
        endpoints: ALL_ENDPOINTS,
        passes: |app| app.bootstrapped.load(Ordering::Acquire),
    },
    Check {
        name: "poststarthook/bootstrap-controller",
        endpoints: ALL_ENDPOINTS,
        passes: |app| app.bootstrapped.load(Ordering::Acquire),
    },
    Check { name: "shutdown", endpoints: &["readyz"], passes: |app| !app.stopping.load(Ordering::Acquire) },
];

fn signer(app: &App) -> Option<&Arc<ExternalSigner>> {
    app.authenticator.issuer.as_ref()?.external_signer()
}

/// Returns every health path, for the index at `/`.
pub fn paths(app: &App) -> impl Iterator<Item = String> {
    let checks = CHECKS.iter().filter(|check| check.exists(app));
    let single = checks.flat_map(|check| check.endpoints.iter().map(|endpoint| format!("/{endpoint}/{}", check.name)));
    PATHS.into_iter().map(str::to_owned).chain(single)
}

/// Whether `/readyz` would pass.
pub fn is_ready(app: &App) -> bool {
    CHECKS
        .iter()
        .filter(|check| check.exists(app) && check.endpoints.contains(&"readyz"))
        .all(|check| (check.passes)(app))
}

/// Runs all checks of an endpoint.
pub async fn summary(request: Request) -> HandlerResponse {
    let (app, endpoint) = (&request.app, request.info().path.trim_start_matches('/'));
    let checks = CHECKS.iter().filter(|check| check.exists(app) && check.endpoints.contains(&endpoint));
    HandlerResponse(run_all(app, endpoint, checks.collect(), request.query()))
}

/// Runs a single check of an endpoint.
pub async fn check(request: Request) -> HandlerResponse {
    let app = &request.app;
    let (endpoint, name) = request.info().path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let mut checks = CHECKS.iter().filter(|check| check.exists(app));
    HandlerResponse(match checks.find(|c| c.name == name && (c.endpoints.contains(&endpoint) || name == STORE)) {
        None => respond::page_not_found(),
        Some(check) if check.run(app, endpoint) => respond::text(StatusCode::OK, "ok".to_owned()),
        Some(check) => respond::text(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("internal server error: {} is not ready\n", check.name),
        ),
    })
}

fn run_all(app: &App, endpoint: &str, checks: Vec<&Check>, query: &Query<'_>) -> Response {
    let excluded: Vec<&str> = query.all("exclude").collect();
    let mut lines = String::new();
    let mut failed = Vec::new();
    for check in &checks {
        if excluded.contains(&check.name) {
            let _ = writeln!(lines, "[+]{} excluded: ok", check.name);
        } else if check.run(app, endpoint) {
            let _ = writeln!(lines, "[+]{} ok", check.name);
        } else {
            let _ = writeln!(lines, "[-]{} failed: reason withheld", check.name);
            failed.push(check.name);
        }
    }
    let unknown: Vec<String> =
        excluded.iter().filter(|e| !CHECKS.iter().any(|c| c.name == **e)).map(|e| format!("{e:?}")).collect();
    if !unknown.is_empty() {
        let _ = writeln!(lines, "warn: some health checks cannot be excluded: no matches for {}", unknown.join(","));
    }
    if !failed.is_empty() {
        tracing::debug!(endpoint, ?failed, "health check failed");
        let _ = writeln!(lines, "{endpoint} check failed");
        return respond::text(StatusCode::INTERNAL_SERVER_ERROR, lines);
    }
    if query.get("verbose").is_none() {
        return respond::text(StatusCode::OK, "ok".to_owned());
    }
    let _ = writeln!(lines, "{endpoint} check passed");
    respond::text(StatusCode::OK, lines)
}

/// Sets the gauge of every health check in the current recorder.
pub fn record_metrics(app: &App) {
    for check in CHECKS.iter().filter(|check| check.exists(app)) {
        for endpoint in check.endpoints {
            let passes = u8::from(check.passes_on(app, endpoint));
            metrics::gauge!("kubernetes_healthcheck", "name" => check.name, "type" => *endpoint).set(passes);
        }
    }
}
