//! The order in which a front-end bootstraps the cluster and starts its controllers.

use std::sync::atomic::Ordering;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::app::background::Background;
use kuorum_apiserver_state::tasks::{run_once, supervise};
use kuorum_apiserver_state::{custom, warm_up};
use kuorum_auth::authn::service_account::LegacyTokenUse;
use tokio::sync::mpsc;

use crate::selection::{Controllers, Selection};
use crate::{
    address_repair, api_services, bootstrap, coordinated_election, crds, extension_servers, extension_trust,
    flow_control, legacy_tokens, service_ranges, storage_versions,
};

/// Waits in the background for the caches to load, bootstraps the cluster, and starts the controllers.
pub fn start(tasks: &Background, port: u16, selection: Selection, token_uses: mpsc::Receiver<LegacyTokenUse>) {
    tasks.spawn(Box::pin(run(tasks.clone(), port, selection, token_uses)));
}

async fn run(tasks: Background, port: u16, selection: Selection, token_uses: mpsc::Receiver<LegacyTokenUse>) {
    let app = &tasks.app;
    if app.drain.run_until_cancelled(app.wait_loaded()).await.is_none() {
        return;
    }

    let custom_resources = run_once("custom-resources", custom::run(app.clone()));
    tasks.spawn_until_drain(Box::pin(app.executor.background("custom-resources", custom_resources)));
    if app.config.is_read_only() {
        app.drain.run_until_cancelled(wait_until_whole(app)).await;
        return app.bootstrapped.store(true, Ordering::Release);
    }

    tasks.spawn_supervised("crds", app, crds::run);
    tasks.spawn_supervised("flow-control", app, flow_control::run);
    tasks.spawn_supervised("api-services", app, api_services::run);
    tasks.spawn_supervised("extension-servers", app, extension_servers::run);
    if app.drain.run_until_cancelled(wait_until_whole(app)).await.is_none() {
        return;
    }

    tasks.spawn_supervised("warm-up", app, warm_up::run);
    tracing::info!("all built-in resources are loaded");
    tasks.spawn_until_drain(Box::pin(run_once("legacy-token-tracking", legacy_tokens::run(app.clone(), token_uses))));
    // The bootstrap ends with readiness, and indexes must not compete with the clients that then arrive.
    let shared = app.clone();
    let subscribing = tokio::task::spawn_blocking(move || Controllers::subscribe(shared, &selection));
    let selected = subscribing
        .await
        .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));

    if !bootstrap::run(app.clone(), port).await {
        tasks.spawn_until_drain(Box::pin(bootstrap::retry_until_complete(app.clone(), port)));
    }

    tasks.spawn_supervised("extension-trust", app, extension_trust::run);
    tasks.spawn_supervised("address-repair", app, address_repair::run);
    tasks.spawn_supervised("service-ranges", app, service_ranges::run);
    tasks.spawn_until_drain(Box::pin(storage_versions::publish(app.clone(), port)));

    // These stop on their own, after releasing their leases.
    let identity = election_identity(app, port);
    let registration =
        supervise("endpoint-and-identity-leases", || bootstrap::reconcile_until_shutdown(app.clone(), port));
    let shared = app.clone();
    let controllers = async move {
        tokio::join!(selected.run(&identity), coordinated_election::run(&shared, &identity));
    };
    tokio::join!(app.executor.background("controllers", controllers), registration);
}

/// The schemas come first, because they may turn out not to fit.
async fn wait_until_whole(app: &App) {
    custom::wait_until_served(app).await;
    app.wait_for_all_resources().await;
}

/// A restarted front-end keeps its identity, and so leads again at once. A successor on a shared port needs another
/// one, because its predecessor still leads.
fn election_identity(app: &App, port: u16) -> String {
    let identity = format!("{}_{port}", app.config.advertised_address());
    if app.shares_port.load(Ordering::Acquire) {
        format!("{identity}_{}", uuid::Uuid::new_v4())
    } else {
        identity
    }
}
