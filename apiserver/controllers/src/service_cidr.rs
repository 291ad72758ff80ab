//! The ServiceCIDR controller marks ServiceCIDRs as ready, and holds a finalizer on each until no Service has an
//! address that only it covers.
//!
//! An address allocation is conditional on its ServiceCIDR being unchanged. No address can therefore be allocated after
//! the deletion timestamp is set, and a scan made after that point is complete.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::clock::now;
use kuorum_apiserver_core::loopback::{Client, LoopbackError};
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_apiserver_options::ranges::IpRange;
use kuorum_cache::{Object, Resource};
use kuorum_kinds::builtin::core_v1::service::allocations::MANAGED_BY;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::meta_v1::{Condition, ObjectMeta};
use kuorum_schema::api::networking_v1::{ServiceCIDR, ServiceCIDRStatus};
use kuorum_schema::{Value, object};

use super::Controller;
use super::queue::Queue;
use crate::ControllerError;

const PATH: &str = "/apis/networking.k8s.io/v1/servicecidrs";
const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
/// The field manager that kube-controller-manager uses.
const FIELD_MANAGER: &str = "service-cidr-controller";
/// The delay before a failed sync is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The only queue key. Any change resyncs all ServiceCIDRs, because there are few and they depend on each other.
const ALL: &str = "*";

pub struct ServiceCidrController {
    app: Arc<App>,
    client: Client,
    cidrs: Resource,
    addresses: Resource,
    queue: Arc<Queue>,
}

impl Controller for ServiceCidrController {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.work())
    }
}

impl ServiceCidrController {
    /// Creates the controller and subscribes it to ServiceCIDRs and to IPAddress deletions.
    pub fn new(app: Arc<App>) -> Result<Self, ApiError> {
        let (_, cidrs) = app.resource_named("networking.k8s.io", "v1", "servicecidrs")?;
        let (_, addresses) = app.resource_named("networking.k8s.io", "v1", "ipaddresses")?;
        let queue = Arc::new(Queue::new("servicecidr"));
        queue.follow(&cidrs, |_: Option<&Object>, _: Option<&Object>| Some(ALL.to_owned()));
        let ranges = cidrs.clone();
        queue.follow(&addresses, move |_: Option<&Object>, after: Option<&Object>| {
            let may_unblock = after.is_none() && ranges.snapshot().iter().any(|range| range.deleting());
            may_unblock.then(|| ALL.to_owned())
        });
        Ok(ServiceCidrController {
            client: Client::for_controller(app.clone(), "service-cidrs-controller"),
            app,
            cidrs,
            addresses,
            queue,
        })
    }

    async fn work(&self) {
        let _open = self.queue.open();
        self.queue.add(ALL);
        loop {
            self.queue.next().await;
            let cidrs: Vec<Arc<Object>> = self.cidrs.snapshot().iter().cloned().collect();
            for cidr in cidrs {
                if let Err(error) = self.sync(&cidr).await {
                    tracing::debug!(name = cidr.name(), %error, "failed to sync ServiceCIDR; retrying");
                    self.queue.add_after(ALL.to_owned(), RETRY_INTERVAL);
                }
            }
        }
    }

    async fn sync(&self, object: &Object) -> Result<(), ControllerError> {
        let cidr = object.value();
        let finalizers = object_meta(&cidr).finalizers();
        let is_protected = finalizers.contains(FINALIZER);
        if !object.deleting() {
            if !is_protected {
                let with_finalizer = finalizers.iter().chain([FINALIZER]).collect();
                self.set_finalizers(object, with_finalizer).await?;
            }
            return self
                .set_ready_condition(object.name(), &cidr, "True", "", "Kubernetes Service CIDR is ready")
                .await;
        }
        if !is_protected {
            return Ok(());
        }
        super::catch_up(&self.app).await?;
        if self.is_in_use(object.name(), &cidr) {
            let message = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
            return self.set_ready_condition(object.name(), &cidr, "False", "Terminating", message).await;
        }
        self.set_finalizers(object, finalizers.iter().filter(|f| *f != FINALIZER).collect()).await
    }

    /// Whether a Service has an address that no other ServiceCIDR covers.
    fn is_in_use(&self, name: &str, cidr: &Value) -> bool {
        let others: Vec<Value> = (self.cidrs.snapshot().iter())
            .filter(|other| other.name() != name && !other.deleting())
            .map(|other| other.value())
            .collect();
        let others: Vec<IpRange> = others.iter().flat_map(ranges).collect();
        let exclusive: Vec<IpRange> =
            ranges(cidr).into_iter().filter(|range| !others.iter().any(|other| other.contains(range))).collect();
        let covers = |ranges: &[IpRange], address: IpAddr| ranges.iter().any(|range| range.is_allocatable(address));
        let (label, allocator) = MANAGED_BY;
        !exclusive.is_empty()
            && (self.addresses.snapshot().iter())
                .filter(|address| address.labels().get(label) == Some(allocator))
                .filter_map(|address| address.name().parse().ok())
                .any(|address| covers(&exclusive, address) && !covers(&others, address))
    }

    async fn set_finalizers(&self, cidr: &Object, finalizers: Vec<&str>) -> Result<(), ControllerError> {
        let path = format!("{PATH}/{}?fieldManager={FIELD_MANAGER}", escape_segment(cidr.name()));
        let version = cidr.revision().to_string();
        let patch = object!(ServiceCIDR { METADATA: ObjectMeta { FINALIZERS: finalizers, RESOURCE_VERSION: version } });
        ignore_not_found_or_conflict(self.client.patch(&path, &patch).await)
    }

    /// Sets the `Ready` condition unless it already has this status.
    async fn set_ready_condition(
        &self,
        name: &str,
        cidr: &Value,
        status: &str,
        reason: &str,
        message: &str,
    ) -> Result<(), ControllerError> {
        let ready = ServiceCIDR::of(cidr).status().conditions().iter().find(|c| c.r#type() == "Ready");
        if ready.is_some_and(|ready| ready.status() == status) {
            return Ok(());
        }
        let mut condition =
            object!(Condition { TYPE: "Ready", STATUS: status, MESSAGE: message, LAST_TRANSITION_TIME: now() });
        if !reason.is_empty() {
            Condition::of_mut(&mut condition).reason_mut().set(reason);
        }
        let applied = object!(ServiceCIDR {
            API_VERSION: "networking.k8s.io/v1",
            KIND: "ServiceCIDR",
            METADATA: ObjectMeta { NAME: name },
            STATUS: ServiceCIDRStatus { CONDITIONS: [condition] },
        });
        let path = format!("{PATH}/{}/status?fieldManager={FIELD_MANAGER}&force=true", escape_segment(name));
        ignore_not_found_or_conflict(self.client.apply(&path, &applied).await)
    }
}

fn ranges(cidr: &Value) -> Vec<IpRange> {
    ServiceCIDR::of(cidr).spec().cidrs().iter().filter_map(|text| IpRange::parse(text).ok()).collect()
}

/// Treats 404 and 409 as success, because a concurrent change has already queued another sync.
fn ignore_not_found_or_conflict(written: Result<Value, LoopbackError>) -> Result<(), ControllerError> {
    match written {
        Ok(_) => Ok(()),
        Err(error) if matches!(error.code, 404 | 409) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
