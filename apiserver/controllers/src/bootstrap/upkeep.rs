//! Keeps a running front-end registered, and recreates the bootstrap objects that kube-apiserver also recreates.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kuorum_apiserver_state::app::{App, missing_keys};
use kuorum_apiserver_state::loopback::Client;

use super::{endpoints, ensure_namespaces, ensure_service_cidr, identity};
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};

/// How often a front-end renews its leases, as in kube-apiserver.
pub const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// How often the system namespaces and the other front-ends' Leases are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Timeout for removing this front-end from the endpoints at shutdown.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(3);

// The keys of the queue.
const ENDPOINTS: &str = "endpoints of the kubernetes Service";
const IDENTITY: &str = "identity Lease";
const EXPIRED_IDENTITIES: &str = "expired identity Leases";
const SERVICE_CIDR: &str = "ServiceCIDR kubernetes";
const NAMESPACES: &str = "system namespaces";

/// Renews this front-end's endpoint and identity Lease until shutdown, then removes the endpoint.
pub async fn reconcile_until_shutdown(app: Arc<App>, port: u16) {
    let client = Client::new(app.clone());
    let runner = Runner::new(Queue::new("bootstrap"), Upkeep { app: app.clone(), client: client.clone(), port });
    app.shutdown.run_until_cancelled(runner.run_even_if_closed(&app)).await;

    // The endpoint and the Lease belong to the address, which the other process goes on serving.
    if app.shares_port.load(Ordering::Acquire) {
        return;
    }
    let deregister = tokio::time::timeout(DEREGISTER_TIMEOUT, endpoints::deregister(&app, &client, port));

    // If the last renewal fails, the status page shows this front-end as not responding instead of stopped.
    let last_renewal = tokio::time::timeout(DEREGISTER_TIMEOUT, identity::renew(&app, &client, port));
    let (deregistered, renewed) = tokio::join!(deregister, last_renewal);

    match renewed {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "the identity Lease could not be marked as stopped"),
        Err(_) => tracing::warn!("the identity Lease was not marked as stopped in time"),
    }

    match deregistered {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            tracing::warn!(%error, "endpoint of this front-end could not be removed; it is removed when its lease expires")
        }
        Err(_) => {
            tracing::warn!("endpoint of this front-end was not removed in time; it is removed when its lease expires")
        }
    }
}

struct Upkeep {
    app: Arc<App>,
    client: Client,
    port: u16,
}

impl Controller for Upkeep {
    async fn reconcile(&self, key: &str) -> Outcome {
        let Upkeep { app, client, port } = self;
        match key {
            // The Pods that reach the API through the Service are better served by another front-end.
            ENDPOINTS if app.cache.is_closed() || missing_keys::another_reads_more(app) => {
                endpoints::deregister(app, client, *port).await?
            }
            ENDPOINTS => endpoints::reconcile(app, client, *port).await?,
            IDENTITY => identity::renew(app, client, *port).await?,
            EXPIRED_IDENTITIES => identity::delete_expired(app, client).await?,
            SERVICE_CIDR => ensure_service_cidr(app, client).await?,
            _ => ensure_namespaces(client).await?,
        }
        Ok(Action::Done)
    }

    /// The keys are added at fixed times, because a lease must be renewed in time whatever its back-off.
    async fn follow(&self, queue: &Queue) {
        let on_new_state = async {
            loop {
                let state = identity::state(&self.app);
                queue.add(ENDPOINTS);
                queue.add(IDENTITY);
                identity::state_changed(&self.app, &state).await;
            }
        };
        tokio::join!(
            on_new_state,
            add_every(RENEW_INTERVAL, queue, &[ENDPOINTS, IDENTITY, SERVICE_CIDR]),
            add_every(CHECK_INTERVAL, queue, &[NAMESPACES, EXPIRED_IDENTITIES]),
        );
    }
}

async fn add_every(interval: Duration, queue: &Queue, keys: &[&str]) {
    loop {
        tokio::time::sleep(interval).await;
        keys.iter().for_each(|key| queue.add(key));
    }
}
