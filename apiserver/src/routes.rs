//! The routing table. Routes accept every method; each handler rejects unsupported ones with its own message.

use std::sync::Arc;

use axum::Router;
use axum::routing::any;
use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_http::status::ApiError;

use crate::handlers::{debug, discovery, health, metrics, openapi, openid, resources, ui, zpages};

pub fn router(admission: Arc<Chain>) -> Router {
    Router::new()
        // Resources. Kinds change at run time, so the rest of the path is looked up in the registry.
        .route("/api/{version}/{*resource}", any(resources::serve))
        .route("/apis/{group}/{version}/{*resource}", any(resources::serve))
        // Discovery
        .route("/", any(discovery::index))
        .route("/index.html", any(discovery::index))
        .route("/api", any(discovery::root))
        .route("/api/{version}", any(discovery::group))
        .route("/apis", any(discovery::root))
        .route("/apis/{group}", any(discovery::group))
        .route("/apis/{group}/{version}", any(discovery::group))
        .route("/version", any(discovery::version))
        .route("/version/{*rest}", any(async || ApiError::no_such_path()))
        // OpenAPI
        .route("/openapi/v2", any(openapi::document))
        .route("/openapi/v3", any(openapi::document))
        .route("/openapi/v3/", any(openapi::document))
        .route("/openapi/v3/{*group_version}", any(openapi::document))
        // Service account issuer discovery
        .route("/.well-known/openid-configuration", any(openid::issuer))
        .route(openid::KEYS_PATH, any(openid::keys))
        // Health
        .route("/healthz", any(health::summary))
        .route("/healthz/{*check}", any(health::check))
        .route("/livez", any(health::summary))
        .route("/livez/{*check}", any(health::check))
        .route("/readyz", any(health::summary))
        .route("/readyz/{*check}", any(health::check))
        // Status page
        .route("/ui/", any(ui::serve))
        .route("/ui/{file}", any(ui::serve))
        // Metrics and debugging
        .route("/metrics", any(metrics::scrape))
        .route("/metrics/slis", any(metrics::scrape_slis))
        .route("/statusz", any(zpages::statusz))
        .route("/flagz", any(zpages::flagz))
        .route("/debug/cache/evict", any(debug::evict_caches))
        .route(debug::CLIENTS_PATH, any(debug::clients))
        .route(kuorum_encryption::census::PATH, any(debug::count_by_key))
        .route("/debug/flags/v", any(debug::set_verbosity))
        .route("/debug/api_priority_and_fairness/{table}", any(debug::dump_fairness))
        .route("/debug/pprof/", any(debug::profile))
        .route("/debug/pprof/{*profile}", any(debug::profile))
        // `//api/v1/pods` is a resource path too. The handler responds with 404 to anything else.
        .fallback(resources::serve)
        .with_state(admission)
}
