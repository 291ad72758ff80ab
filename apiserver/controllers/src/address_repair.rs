//! Recreates an IPAddress that is deleted while its Service still uses the address, which could otherwise be allocated
//! twice. It runs on every front-end, and only one of their creates succeeds.

mod stale;

use std::net::IpAddr;
use std::sync::Arc;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::{Client, Precondition};
use kuorum_cache::{NotLoaded, Object, Resource};
use kuorum_kinds::builtin::core_v1::service::allocations;
use kuorum_schema::api::networking_v1::IPAddress;

use crate::caches;
use crate::events::Warning;
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};

const PATH: &str = "/apis/networking.k8s.io/v1/ipaddresses";
/// The source of kube-apiserver's Events about cluster IPs.
pub(crate) const COMPONENT: &str = "ipallocator-repair-controller";

struct AddressRepair {
    app: Arc<App>,
    client: Client,
    services: Resource,
    addresses: Resource,
}

pub async fn run(app: Arc<App>) {
    let Ok((_, services)) = app.resource_named("", "v1", "services") else {
        return;
    };
    let Ok((_, addresses)) = app.resource_named("networking.k8s.io", "v1", "ipaddresses") else {
        return;
    };

    let queue = Queue::new("ipaddresses");
    queue.watch(&services, |change| Some(change.created()?.key().to_owned()));
    queue.watch_related(&addresses, |change| service_key(change.deleted()?));

    let cleanup_queue = Queue::new("stale-ipaddresses");
    cleanup_queue.watch(&addresses, |change| change.key());
    let client = Client::new(app.clone());
    let cleanup = stale::Cleanup {
        app: app.clone(),
        client: client.clone(),
        services: services.clone(),
        addresses: addresses.clone(),
        repairs: queue.clone(),
    };

    let cleanup = Runner::new(cleanup_queue, cleanup);
    let repair = Runner::new(queue, AddressRepair { app: app.clone(), client, services, addresses });
    tokio::join!(repair.run(&app), cleanup.run(&app));
}

fn service_key(address: &Object) -> Option<String> {
    let address = address.value();
    let parent = IPAddress::of(&address).spec().parent_ref();
    let is_service = parent.resource() == "services" && parent.group().is_empty();
    is_service.then(|| format!("{}/{}", parent.namespace(), parent.name()))
}

impl Controller for AddressRepair {
    async fn reconcile(&self, key: &str) -> Outcome {
        let Some(cached) = self.services.view()?.get_key(key) else {
            return Ok(Action::Done);
        };
        if self.missing_addresses(&cached)?.is_empty() {
            return Ok(Action::Done);
        }

        // A Service and its IPAddress change in one transaction, but their caches are updated one after the other.
        caches::catch_up(&self.app).await?;
        let Some(object) = self.services.view()?.get_key(key) else {
            return Ok(Action::Done);
        };
        let service = object.value();

        let client = self.client.clone().requiring(Precondition::unchanged(&self.services, &object));
        for address in self.missing_addresses(&object)? {
            client
                .post(PATH, &allocations::ip_address_object(address, allocations::parent_ref(&service)))
                .await?;
            tracing::info!(%address, "IPAddress of a live Service was deleted; recreated it");

            let family = if address.is_ipv6() { "IPv6" } else { "IPv4" };
            let message = &format!("Cluster IP [{family}]: {address} is not allocated; repairing");
            let warning = Warning {
                component: COMPONENT,
                reason: "ClusterIPNotAllocated",
                message,
            };
            warning.record(&client, &service).await;
        }
        Ok(Action::Done)
    }
}

impl AddressRepair {
    fn missing_addresses(&self, service: &Object) -> Result<Vec<IpAddr>, NotLoaded> {
        let allocated = self.addresses.view()?;
        let mut addresses = allocations::cluster_ips(&service.value());
        addresses.retain(|address| allocated.get("", &address.to_string()).is_none());
        Ok(addresses)
    }
}
