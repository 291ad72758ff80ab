//! Tells the operator, in the log and with kube-apiserver's Events, where the Service ranges of the flags, the
//! ServiceCIDRs and the Services disagree. It changes none of them, and runs on every front-end, as their flags may
//! differ.

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_options::ranges::{IpRange, PortRange};
use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::{Namespaces, Resource};
use kuorum_kinds::builtin::core_v1::service::allocations;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::networking_v1::ServiceCIDR;

use crate::events::Warning;
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};
use crate::service_cidr::ranges;
use crate::{address_repair, caches};

const DEFAULT_CIDR: &str = "kubernetes";
/// The only key: the deletion of one ServiceCIDR can concern any Service.
const ALL: &str = "all Services";
/// Events expire, and another front-end may allocate ports from another range.
const CHECK_INTERVAL: Duration = Duration::from_secs(30 * 60);

struct RangeCheck {
    app: Arc<App>,
    services: Resource,
    cidrs: Resource,
}

struct Mismatch {
    component: &'static str,
    reason: String,
    message: String,
}

pub async fn run(app: Arc<App>) {
    let Ok((_, services)) = app.resource_named("", "v1", "services") else {
        return;
    };
    let Ok((_, cidrs)) = app.resource_named("networking.k8s.io", "v1", "servicecidrs") else {
        return;
    };

    let queue = Queue::new("service-ranges");
    // A check reads all Services, and a further range can leave none of them outside.
    queue.watch(&cidrs, |change| {
        let is_default = change.object()?.name() == DEFAULT_CIDR;
        (is_default || change.deleted().is_some()).then(|| ALL.to_owned())
    });

    Runner::new(queue, RangeCheck { app: app.clone(), services, cidrs })
        .run(&app)
        .await;
}

impl Controller for RangeCheck {
    async fn reconcile(&self, _: &str) -> Outcome {
        caches::catch_up(&self.app).await?;
        let flags = &self.app.service_ranges;
        let default = self.cidrs.view()?.get("", DEFAULT_CIDR);
        if let Some(object) = default {
            let cidr = object.value();
            if let Some(mismatch) = default_cidr_mismatch(&cidr, &flags.addresses) {
                self.report(&cidr, &mismatch).await;
            }
        }

        let services = caches::objects_in(&self.services, Namespaces::All)?;
        let cidrs: Vec<IpRange> = caches::objects_in(&self.cidrs, Namespaces::All)?
            .flat_map(|cidr| ranges(&cidr.value()))
            .collect();
        for object in services {
            let service = object.value();
            for mismatch in service_mismatches(&service, &cidrs, flags.ports) {
                self.report(&service, &mismatch).await;
            }
            checkpoint().await;
        }
        Ok(Action::RecheckAfter(CHECK_INTERVAL))
    }
}

impl RangeCheck {
    async fn report(&self, object: &Value, mismatch: &Mismatch) {
        let Mismatch { component, reason, message } = mismatch;
        let meta = object_meta(object);
        tracing::warn!(namespace = meta.namespace(), name = meta.name(), "{message}");

        let warning = Warning { component, reason, message };
        warning.record(&Client::new(self.app.clone()), object).await;
    }
}

fn default_cidr_mismatch(object: &Value, configured: &[IpRange]) -> Option<Mismatch> {
    const COMPONENT: &str = "kubernetes-service-cidr-controller";
    let cidr = ServiceCIDR::of(object);
    if cidr.metadata().deletion_timestamp().is_some() {
        return None;
    }

    let list = |ranges: &[IpRange]| ranges.iter().map(IpRange::to_string).collect::<Vec<_>>().join(" ");
    let stored = list(&ranges(object));
    let flag = list(configured);
    if stored != flag {
        return Some(Mismatch {
            component: COMPONENT,
            reason: "KubernetesDefaultServiceCIDRInconsistent".to_owned(),
            message: format!(
                "The default ServiceCIDR [{stored}] does not match the controller flag configurations [{flag}]"
            ),
        });
    }

    let ready = cidr
        .status()
        .conditions()
        .iter()
        .find(|condition| condition.r#type() == "Ready")?;
    (ready.status() == "False").then(|| Mismatch {
        component: COMPONENT,
        reason: ready.reason().to_owned(),
        message: format!("Configuration matches, but {}", ready.message()),
    })
}

fn service_mismatches(service: &Value, cidrs: &[IpRange], ports: PortRange) -> Vec<Mismatch> {
    let mut mismatches = Vec::new();
    for address in allocations::cluster_ips(service) {
        if !cidrs.iter().any(|cidr| cidr.is_allocatable(address)) {
            let family = IpRange::from(address).family();
            mismatches.push(Mismatch {
                component: address_repair::COMPONENT,
                reason: "ClusterIPOutOfRange".to_owned(),
                message: format!(
                    "Cluster IP [{family}]: {address} is not within any configured Service CIDR; please recreate service"
                ),
            });
        }
    }

    for port in allocations::node_ports(service) {
        if !ports.contains(port) {
            mismatches.push(Mismatch {
                component: "portallocator-repair-controller",
                reason: "PortOutOfRange".to_owned(),
                message: format!("Port {port} is not within the port range {ports}; please recreate service"),
            });
        }
    }
    mismatches
}
