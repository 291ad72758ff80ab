//! The controllers that run inside a front-end, and their selection with `--controllers`.
//!
//! Controllers are driven by cache events rather than by polling. Each one does a full resync when its front-end
//! becomes the leader.

pub mod address_repair;
pub mod api_services;
mod cluster_role_aggregation;
pub mod crds;
mod error;
mod expiry;
mod extension_objects;
pub mod extension_servers;
pub mod extension_trust;
pub mod flow_control;
mod garbage_collector;
mod leader;
pub mod legacy_tokens;
mod namespace;
mod policy_status;
pub mod queue;
mod resource_quota;
mod root_ca;
mod secret_tokens;
mod service_account;
mod service_cidr;
mod storage_migration;
mod volume_protection;

use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use kuorum_kinds::kind::Kind;
use kuorum_schema::Value;
use tokio::time::{Duration, Instant};

use crate::app::App;
use crate::loopback::LoopbackError;
use crate::request::query::escape_segment;
use crate::status::ApiError;
use crate::tasks::supervise;
use error::ControllerError;
use queue::Queue;

/// Timeout for the caches to catch up with the store.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a failed sync is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A control loop that needs to run on only one front-end.
trait Controller: Send + Sync {
    /// Runs forever. The future can be dropped and `run` called again.
    fn run(&self) -> BoxFuture<'_, ()>;
}

type BuildResult = Result<Option<Box<dyn Controller>>, ApiError>;

fn boxed<C: Controller + 'static>(controller: Result<C, ApiError>) -> BuildResult {
    controller.map(|controller| Some(Box::new(controller) as Box<dyn Controller>))
}

/// A controller, named as in kube-controller-manager.
struct ControllerDescriptor {
    name: &'static str,
    /// The legacy alias that kube-controller-manager still accepts.
    alias: &'static str,
    /// Creates the controller and subscribes it to the caches. Returns `None` if the configuration leaves it nothing to
    /// do.
    build: fn(Arc<App>) -> BuildResult,
}

const CONTROLLERS: &[ControllerDescriptor] = &[
    ControllerDescriptor {
        name: "certificatesigningrequest-cleaner-controller",
        alias: "csrcleaner",
        build: |app| boxed(expiry::signing_requests(app)),
    },
    ControllerDescriptor {
        name: "clusterrole-aggregation-controller",
        alias: "clusterrole-aggregation",
        build: |app| boxed(cluster_role_aggregation::ClusterRoleAggregationController::new(app)),
    },
    ControllerDescriptor {
        name: "garbage-collector-controller",
        alias: "garbagecollector",
        build: |app| boxed(Ok(garbage_collector::GarbageCollector::new(app))),
    },
    ControllerDescriptor {
        name: "namespace-controller",
        alias: "namespace",
        build: |app| boxed(namespace::NamespaceController::new(app)),
    },
    ControllerDescriptor {
        name: "persistentvolume-protection-controller",
        alias: "pv-protection",
        build: |app| boxed(volume_protection::volumes(app)),
    },
    ControllerDescriptor {
        name: "persistentvolumeclaim-protection-controller",
        alias: "pvc-protection",
        build: |app| boxed(volume_protection::claims(app)),
    },
    ControllerDescriptor {
        name: "podcertificaterequest-cleaner-controller",
        alias: "podcertificaterequest-cleaner-controller",
        build: |app| Ok(expiry::pod_certificate_requests(app)?.map(|cleaner| Box::new(cleaner) as Box<dyn Controller>)),
    },
    ControllerDescriptor {
        name: "resourcequota-controller",
        alias: "resourcequota",
        build: |app| boxed(resource_quota::ResourceQuotaController::new(app)),
    },
    ControllerDescriptor {
        name: "root-ca-certificate-publisher-controller",
        alias: "root-ca-cert-publisher",
        build: |app| Ok(root_ca::RootCaPublisher::new(app)?.map(|publisher| Box::new(publisher) as Box<dyn Controller>)),
    },
    ControllerDescriptor {
        name: "service-cidr-controller",
        alias: "service-cidr-controller",
        build: |app| boxed(service_cidr::ServiceCidrController::new(app)),
    },
    ControllerDescriptor {
        name: "serviceaccount-controller",
        alias: "serviceaccount",
        build: |app| boxed(service_account::ServiceAccountController::new(app)),
    },
    ControllerDescriptor {
        name: "serviceaccount-token-controller",
        alias: "serviceaccount-token",
        build: |app| Ok(secret_tokens::TokenController::new(app)?.map(|tokens| Box::new(tokens) as Box<dyn Controller>)),
    },
    ControllerDescriptor {
        name: storage_migration::NAME,
        alias: "svm",
        build: |app| {
            let (group, plural) = storage_migration::RESOURCE;
            if app.serves(group, plural) {
                boxed(storage_migration::StorageVersionMigrator::new(app))
            } else {
                Ok(None)
            }
        },
    },
    ControllerDescriptor {
        name: "ttl-after-finished-controller",
        alias: "ttl-after-finished",
        build: |app| boxed(expiry::finished_jobs(app)),
    },
    ControllerDescriptor {
        name: "validatingadmissionpolicy-status-controller",
        alias: "validatingadmissionpolicy-status-controller",
        build: |app| boxed(policy_status::PolicyStatusController::new(app)),
    },
    ControllerDescriptor {
        name: "volumeattributesclass-protection-controller",
        alias: "volumeattributesclass-protection-controller",
        build: |app| boxed(volume_protection::classes(app)),
    },
];

/// The parsed value of `--controllers`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    all: bool,
    on: Vec<&'static str>,
    off: Vec<&'static str>,
}

impl Selection {
    /// Parses `*`, `name` and `-name` items. An unknown name is an error.
    pub fn parse(items: &[String]) -> Result<Self, String> {
        let mut selection = Selection::default();
        for item in items.iter().map(|i| i.trim()).filter(|i| !i.is_empty()) {
            let (name, list) = match item.strip_prefix('-') {
                Some(name) => (name, &mut selection.off),
                None => (item, &mut selection.on),
            };
            if name == "*" {
                selection.all |= !item.starts_with('-');
                continue;
            }
            let Some(descriptor) =
                CONTROLLERS.iter().find(|descriptor| descriptor.name == name || descriptor.alias == name)
            else {
                let known: Vec<&str> = CONTROLLERS.iter().map(|descriptor| descriptor.name).collect();
                return Err(format!("{name:?} is not in the list of known controllers ({})", known.join(", ")));
            };
            list.push(descriptor.name);
        }
        Ok(selection)
    }

    fn enabled(&self, name: &str) -> bool {
        self.on.contains(&name) || (self.all && !self.off.contains(&name))
    }
}

/// Runs the selected controllers while this front-end is the leader, until it drains. `identity` identifies the
/// front-end and is stable across restarts.
pub async fn run(app: Arc<App>, selection: &Selection, identity: &str) {
    let selected = CONTROLLERS.iter().filter(|descriptor| selection.enabled(descriptor.name));
    // Every front-end subscribes to the caches at startup, so that a new leader does not have to read everything first.
    let build = |descriptor: &ControllerDescriptor| {
        Ok((descriptor.build)(app.clone())?.map(|controller| (descriptor.name, controller)))
    };
    let controllers: Result<Vec<_>, ApiError> = selected.map(build).collect();
    let controllers: Vec<_> = match controllers {
        Ok(controllers) => controllers.into_iter().flatten().collect(),
        // A required kind is not served, which is a bug in the build.
        Err(error) => return tracing::error!(%error, "failed to start controllers; none will run in this front-end"),
    };
    if controllers.is_empty() {
        return;
    }
    let work = || async {
        join_all(controllers.iter().map(|(name, controller)| supervise(name, || controller.run()))).await;
    };
    if app.config.leader_elect {
        return leader::run(&app, identity, work).await;
    }
    tokio::select! {
        () = work() => {}
        () = app.drain.cancelled() => {}
    }
}

/// Waits until the caches contain every write acknowledged so far, so that a cache miss proves that an object is
/// absent.
async fn catch_up(app: &App) -> Result<(), ControllerError> {
    let caught_up = app.store.fence(Instant::now() + CATCH_UP_TIMEOUT).await;
    caught_up.map(drop).map_err(ControllerError::from)
}

/// Runs `sync` on every namespace, and then on each namespace added to the queue. A failure is logged with
/// `failure_message` and retried after [`RETRY_INTERVAL`].
async fn run_namespace_queue<F>(app: &App, queue: &Arc<Queue>, failure_message: &str, sync: impl Fn(String) -> F)
where
    F: Future<Output = Result<(), ControllerError>>,
{
    let _open = queue.open();
    for_each_namespace(app, |name| queue.add(name));
    loop {
        let namespace = queue.next().await;
        if let Err(error) = sync(namespace.clone()).await {
            tracing::debug!(namespace, %error, "{failure_message}");
            queue.add_after(namespace, RETRY_INTERVAL);
        }
    }
}

/// Calls `each` with the name of every cached namespace.
fn for_each_namespace(app: &App, mut each: impl FnMut(&str)) {
    if let Ok((_, namespaces)) = app.resource_named("", "v1", "namespaces") {
        namespaces.snapshot().iter().for_each(|namespace| each(namespace.name()));
    }
}

/// Whether a namespace exists and is not terminating.
fn is_namespace_active(app: &App, name: &str) -> bool {
    let namespaces = app.resource_named("", "v1", "namespaces");
    namespaces.is_ok_and(|(_, namespaces)| namespaces.get("", name).is_some_and(|n| !n.deleting()))
}

/// Returns the API path of a kind's collection in `namespace`, or at cluster scope if that is empty.
fn collection_path(kind: &Kind, namespace: &str) -> String {
    let base = if kind.descriptor.group.is_empty() { "api" } else { "apis" };
    let (version, plural) = (&kind.api_version, kind.descriptor.plural);
    match namespace {
        "" => format!("/{base}/{version}/{plural}"),
        namespace => format!("/{base}/{version}/namespaces/{}/{plural}", escape_segment(namespace)),
    }
}

/// Treats 404 and 409 as success: the object already exists, or its namespace is gone.
fn ignore_not_found_or_conflict(created: Result<Value, LoopbackError>) -> Result<(), ControllerError> {
    match created {
        Ok(_) => Ok(()),
        Err(error) if matches!(error.code, 404 | 409) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selection_follows_the_flag() {
        let parse = |items: &[&str]| Selection::parse(&items.iter().map(|s| s.to_string()).collect::<Vec<_>>());
        for (items, expected) in [
            (&["*"][..], true),
            (&["-*"], false),
            (&[], false),
            (&["namespace"], true),
            (&["*", "-namespace-controller"], false),
        ] {
            assert_eq!(parse(items).unwrap().enabled("namespace-controller"), expected, "{items:?}");
        }
        assert!(parse(&["nonsense"]).is_err());
    }
}
