//! Deletes the IPAddresses that have the allocator's label, but whose parent is not a Service with that address. They
//! come from clients, such as a tool that copies objects between clusters, and would block their address for good.
//!
//! Unlike upstream, it needs no grace period, because a Service and its IPAddresses are written in one transaction.

use std::sync::Arc;

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::{Object, Resource};
use kuorum_kinds::builtin::core_v1::service::allocations::{self, MANAGED_BY};
use kuorum_schema::Value;
use kuorum_schema::api::networking_v1::IPAddress;

use super::{COMPONENT, PATH};
use crate::error::ControllerError;
use crate::events::Warning;
use crate::runtime::{Action, Controller, Outcome, Queue};
use crate::{caches, requests};

pub struct Cleanup {
    pub app: Arc<App>,
    pub client: Client,
    pub services: Resource,
    pub addresses: Resource,
    /// The queue of the Services whose IPAddresses may be missing.
    pub repairs: Queue,
}

struct Stale {
    address: Value,
    reason: &'static str,
    message: String,
}

impl Controller for Cleanup {
    async fn reconcile(&self, name: &str) -> Outcome {
        if self.find_stale(name)?.is_none() {
            return Ok(Action::Done);
        }

        // The cache of Services may be behind that of IPAddresses.
        caches::catch_up(&self.app).await?;
        let Some(Stale { address, reason, message }) = self.find_stale(name)? else {
            return Ok(Action::Done);
        };

        requests::delete(&self.client, &format!("{PATH}/{}", escape_segment(name)), &address).await?;
        tracing::warn!("{message}");

        // The deleted IPAddress may have stood in the place of another Service's. One resync serves many deletions.
        caches::catch_up(&self.app).await?;
        self.repairs.request_resync();

        let warning = Warning { component: COMPONENT, reason, message: &message };
        warning.record(&self.client, &address).await;
        Ok(Action::Done)
    }
}

impl Cleanup {
    fn find_stale(&self, name: &str) -> Result<Option<Stale>, ControllerError> {
        let (label, allocator) = MANAGED_BY;
        let Some(object) = self.addresses.view()?.get("", name) else {
            return Ok(None);
        };
        if object.deleting() || object.labels().get(label) != Some(allocator) {
            return Ok(None);
        }

        let address = object.value();
        let stale = |reason, message| Some(Stale { address: address.clone(), reason, message });
        let parent = IPAddress::of(&address).spec().parent_ref();
        if parent.resource() != "services" || !parent.group().is_empty() {
            let message =
                format!("IPAddress {name} appears to have been modified, not referencing a Service: cleaning up");
            return Ok(stale("IPAddressNotAllocated", message));
        }

        let subject = format!("IPAddress: {name} for Service {}/{}", parent.namespace(), parent.name());
        Ok(match caches::get(&self.services, parent.namespace(), parent.name())? {
            Some(service) if has_address(&service, name) => None,
            Some(_) => stale("IPAddressWrongReference", format!("{subject} has a wrong reference; cleaning up")),
            None => stale("IPAddressNotAllocated", format!("{subject} appears to have leaked: cleaning up")),
        })
    }
}

fn has_address(service: &Object, name: &str) -> bool {
    allocations::parse_cluster_ip(name)
        .is_some_and(|address| allocations::cluster_ips(&service.value()).contains(&address))
}
