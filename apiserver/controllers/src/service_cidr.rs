//! The ServiceCIDR controller marks ServiceCIDRs as ready, and holds a finalizer on each until no Service has an
//! address that only it covers.
//!
//! An address allocation is conditional on its ServiceCIDR being unchanged. No address can therefore be allocated after
//! the deletion timestamp is set, and a scan made after that point is complete.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_options::ranges::IpRange;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock::now;
use kuorum_apiserver_state::loopback::{Client, LoopbackError};
use kuorum_cache::{Namespaces, Object, Resource};
use kuorum_kinds::builtin::core_v1::service::allocations::MANAGED_BY;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::meta_v1::{Condition, ObjectMeta};
use kuorum_schema::api::networking_v1::{ServiceCIDR, ServiceCIDRStatus};
use kuorum_schema::{Value, object};
use parking_lot::Mutex;

use crate::context::{Built, Context};
use crate::events::Warning;
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};
use crate::{ControllerError, caches, requests};

const PATH: &str = "/apis/networking.k8s.io/v1/servicecidrs";
const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
/// The field manager that kube-controller-manager uses.
const FIELD_MANAGER: &str = "service-cidr-controller";

/// The content of the `Ready` condition.
struct Readiness {
    status: &'static str,
    reason: &'static str,
    message: &'static str,
}

const READY: Readiness = Readiness {
    status: "True",
    reason: "",
    message: "Kubernetes Service CIDR is ready",
};
const IN_USE: Readiness = Readiness {
    status: "False",
    reason: "Terminating",
    message: "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR",
};

const NOT_MARKED_READY: Warning<'_> = Warning {
    component: FIELD_MANAGER,
    reason: "KubernetesServiceCIDRError",
    message: "The ServiceCIDR Status can not be set to Ready=True",
};

struct ServiceCidrController {
    app: Arc<App>,
    client: Client,
    cidrs: Resource,
    addresses: Resource,
    /// An IPAddress that has kept each terminating ServiceCIDR. Each deletion of a Service causes another search, which
    /// starts there.
    blockers: Mutex<HashMap<String, String>>,
}

pub fn build(context: &Context) -> Built {
    let cidrs = context.resource("networking.k8s.io", "servicecidrs")?;
    let addresses = context.resource("networking.k8s.io", "ipaddresses")?;

    // A new range may cover the addresses of a terminating one, and a deleted address may have been its last.
    let queue = Queue::new("servicecidr");
    queue.watch(&cidrs, |change| change.key());
    let all = cidrs.clone();
    queue.watch(&cidrs, move |change| change.created().map(|_| terminating(&all)).unwrap_or_default());
    let all = cidrs.clone();
    queue.watch_related(&addresses, move |change| change.deleted().map(|_| terminating(&all)).unwrap_or_default());

    let client = context.client("service-cidrs-controller");
    Ok(vec![Runner::new(
        queue,
        ServiceCidrController {
            app: context.app.clone(),
            client,
            cidrs,
            addresses,
            blockers: Mutex::default(),
        },
    )])
}

fn terminating(cidrs: &Resource) -> Vec<String> {
    caches::objects_to_queue(cidrs, Namespaces::All)
        .filter(|cidr| cidr.deleting())
        .map(|cidr| cidr.name().to_owned())
        .collect()
}

impl Controller for ServiceCidrController {
    async fn reconcile(&self, name: &str) -> Outcome {
        let Some(object) = self.cidrs.view()?.get("", name) else {
            self.blockers.lock().remove(name);
            return Ok(Action::Done);
        };

        let path = format!("{PATH}/{}?fieldManager={FIELD_MANAGER}", escape_segment(name));
        if object.deleting() {
            self.release(&path, &object.value()).await
        } else {
            self.protect(&path, &object.value()).await
        }
    }
}

impl ServiceCidrController {
    async fn protect(&self, path: &str, cidr: &Value) -> Outcome {
        if !object_meta(cidr).finalizers().contains(FINALIZER) {
            requests::add_finalizer(&self.client, path, cidr, FINALIZER).await?;
        }
        if let Err(error) = self.set_readiness(cidr, READY).await {
            NOT_MARKED_READY.record(&self.client, cidr).await;
            return Err(error.into());
        }
        Ok(Action::Done)
    }

    async fn release(&self, path: &str, cidr: &Value) -> Outcome {
        caches::catch_up(&self.app).await?;
        // An address that cannot be decrypted might be in the range.
        self.addresses.check_all_readable(Namespaces::All)?;

        if self.is_in_use(object_meta(cidr).name(), cidr).await? {
            self.set_readiness(cidr, IN_USE).await?;
            return Ok(Action::Wait(IN_USE.message.to_owned()));
        }

        if object_meta(cidr).finalizers().contains(FINALIZER) {
            requests::remove_finalizer(&self.client, path, cidr, FINALIZER).await?;
        }
        Ok(Action::Done)
    }

    /// Whether a Service has an address that no other ServiceCIDR covers.
    async fn is_in_use(&self, name: &str, cidr: &Value) -> Result<bool, ControllerError> {
        let others: Vec<Value> = caches::objects_in(&self.cidrs, Namespaces::All)?
            .filter(|other| other.name() != name && !other.deleting())
            .map(|other| other.value())
            .collect();
        let others: Vec<IpRange> = others.iter().flat_map(ranges).collect();
        let exclusive: Vec<IpRange> = ranges(cidr)
            .into_iter()
            .filter(|range| !others.iter().any(|other| other.contains(range)))
            .collect();
        let previous = self.blockers.lock().remove(name).unwrap_or_default();
        if exclusive.is_empty() {
            return Ok(false);
        }

        let covers = |ranges: &[IpRange], address: IpAddr| ranges.iter().any(|range| range.is_allocatable(address));
        let (label, allocator) = MANAGED_BY;
        let blocks = |object: &Object| {
            let is_exclusive = |address| covers(&exclusive, address) && !covers(&others, address);
            object.labels().get(label) == Some(allocator) && object.name().parse().is_ok_and(is_exclusive)
        };

        let mut blocker = caches::find_first(&self.addresses, Namespaces::All, &previous, blocks).await?;
        if blocker.is_none() && !previous.is_empty() {
            blocker = caches::find_first(&self.addresses, Namespaces::All, "", blocks).await?;
        }
        let Some(blocker) = blocker else { return Ok(false) };
        self.blockers.lock().insert(name.to_owned(), blocker.name().to_owned());
        Ok(true)
    }

    /// Upstream: `updateConditionIfNeeded`.
    async fn set_readiness(&self, cidr: &Value, readiness: Readiness) -> Result<(), LoopbackError> {
        let Readiness { status, reason, message } = readiness;
        let ready = ServiceCIDR::of(cidr)
            .status()
            .conditions()
            .iter()
            .find(|c| c.r#type() == "Ready");
        if ready.is_some_and(|ready| ready.status() == status && ready.reason() == reason && ready.message() == message)
        {
            return Ok(());
        }

        let name = object_meta(cidr).name();
        let mut condition = object!(Condition {
            TYPE: "Ready",
            STATUS: status,
            MESSAGE: message,
            LAST_TRANSITION_TIME: now()
        });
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
        requests::ignore_not_found(self.client.apply(&path, &applied).await).map(drop)
    }
}

pub(crate) fn ranges(cidr: &Value) -> Vec<IpRange> {
    ServiceCIDR::of(cidr)
        .spec()
        .cidrs()
        .iter()
        .filter_map(|text| IpRange::parse(text).ok())
        .collect()
}
