//! The checks behind `/healthz`, `/livez` and `/readyz`.

use std::iter::once;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kuorum_apiserver_telemetry::monitoring;
use kuorum_auth::authn::service_account::external::ExternalSigner;

use super::{App, missing_keys};
pub use kuorum_apiserver_overload::priority::{PROBE_PATHS as PATHS, is_probe};

/// A health check and the endpoints that include it.
pub struct Check {
    pub name: &'static str,
    endpoints: &'static [&'static str],
    passes: fn(&App) -> bool,
}

const ALL_ENDPOINTS: &[&str] = &["healthz", "livez", "readyz"];
/// Exists only if a KMS provider is configured, or may be after a reload.
const KMS_PROVIDERS: &str = "kms-providers";
/// Exists only with `--service-account-signing-endpoint`.
const TOKEN_SIGNER: &str = "token-signer";
/// The store check, under the name that kube-apiserver's probes and scripts use. It is not part of `/livez`, because
/// restarting a front-end does not bring the store back. `/livez` still lists it, and `/livez/etcd` is served.
const STORE: &str = "etcd";
pub const SHUTDOWN: &str = "shutdown";
const BOOTSTRAP: &str = "poststarthook/bootstrap-controller";
/// The other steps of kube-apiserver's start that scripts wait for. A front-end takes them together with its bootstrap,
/// so they are further names of that check.
const START_STEPS: &[&str] = &[
    "poststarthook/start-apiserver-admission-initializer",
    "poststarthook/generic-apiserver-start-informers",
    "poststarthook/storage-readiness",
    "poststarthook/start-apiextensions-informers",
    "poststarthook/start-apiextensions-controllers",
    "poststarthook/crd-informer-synced",
    "poststarthook/start-system-namespaces-controller",
    "poststarthook/start-cluster-authentication-info-controller",
    "poststarthook/start-service-ip-repair-controllers",
    "poststarthook/scheduling/bootstrap-system-priority-classes",
    "poststarthook/start-kube-aggregator-informers",
    "poststarthook/apiservice-status-local-available-controller",
    "poststarthook/apiservice-status-remote-available-controller",
    "poststarthook/apiservice-registration-controller",
    "poststarthook/kube-apiserver-autoregistration",
    "autoregister-completion",
    "poststarthook/apiservice-openapi-controller",
];

impl Check {
    /// Returns every name under which the check is listed and served. Metrics and problems use only the first.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        let others = if self.name == BOOTSTRAP { START_STEPS } else { &[] };
        once(self.name).chain(others.iter().copied())
    }

    /// Whether the endpoint fails with the check.
    pub fn decides(&self, endpoint: &str) -> bool {
        self.endpoints.contains(&endpoint)
    }

    fn exists(&self, app: &App) -> bool {
        match self.name {
            KMS_PROVIDERS => app.encryption.get().is_some_and(|e| e.is_healthy().is_some()),
            TOKEN_SIGNER => signer(app).is_some(),
            _ => true,
        }
    }

    /// A front-end that waits for a dependency counts as live, because a restart would not help.
    fn passes_on(&self, app: &App, endpoint: &str) -> bool {
        (endpoint == "livez" && self.name != STORE) || (self.passes)(app)
    }

    /// Runs the check and records the result in the metrics.
    pub fn run(&self, app: &App, endpoint: &str) -> bool {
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
    Check {
        name: STORE,
        endpoints: &["healthz", "readyz"],
        passes: |app| app.cache.ready() && app.cache.available(),
    },
    Check {
        name: KMS_PROVIDERS,
        endpoints: ALL_ENDPOINTS,
        passes: |app| app.encryption.get().and_then(|e| e.is_healthy()).unwrap_or(true),
    },
    Check {
        name: TOKEN_SIGNER,
        endpoints: &["healthz", "readyz"],
        passes: |app| signer(app).is_none_or(|s| s.has_keys()),
    },
    // kube-apiserver fails this check too if it starts without the key of a Secret.
    Check {
        name: "informer-sync",
        endpoints: &["readyz"],
        passes: |app| app.has_all_resources() && !missing_keys::another_reads_more(app),
    },
    Check {
        name: "poststarthook/rbac/bootstrap-roles",
        endpoints: ALL_ENDPOINTS,
        passes: |app| app.bootstrapped.load(Ordering::Acquire),
    },
    Check {
        name: BOOTSTRAP,
        endpoints: ALL_ENDPOINTS,
        passes: |app| app.bootstrapped.load(Ordering::Acquire),
    },
    Check {
        name: SHUTDOWN,
        endpoints: &["readyz"],
        passes: |app| !app.stopping.load(Ordering::Acquire) || app.shares_port.load(Ordering::Acquire),
    },
];

fn signer(app: &App) -> Option<&Arc<ExternalSigner>> {
    app.authenticator.issuer.as_ref()?.external_signer()
}

/// Returns every health path, for the index at `/`.
pub fn paths(app: &App) -> impl Iterator<Item = String> {
    PATHS.into_iter().flat_map(move |path| {
        let names = checks_of(app, path.trim_start_matches('/')).flat_map(Check::names);
        once(path.to_owned()).chain(names.map(move |name| format!("{path}/{name}")))
    })
}

/// Returns the checks that an endpoint, such as `readyz`, lists.
pub fn checks_of(app: &App, endpoint: &str) -> impl Iterator<Item = &'static Check> {
    CHECKS
        .iter()
        .filter(move |check| check.exists(app) && (check.decides(endpoint) || check.name == STORE))
}

/// Returns the check that is served at `/<endpoint>/<name>`.
pub fn find(app: &App, endpoint: &str, name: &str) -> Option<&'static Check> {
    checks_of(app, endpoint).find(|check| check.names().any(|known| known == name))
}

/// Whether any endpoint of any configuration has a check of this name.
pub fn is_known(name: &str) -> bool {
    CHECKS.iter().flat_map(Check::names).any(|known| known == name)
}

/// Whether `/readyz` would pass.
pub fn is_ready(app: &App) -> bool {
    failing_checks(app).is_empty()
}

/// Returns the names of the checks that `/readyz` would fail.
pub fn failing_checks(app: &App) -> Vec<&'static str> {
    checks_of(app, "readyz")
        .filter(|check| !(check.passes)(app))
        .map(|check| check.name)
        .collect()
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
