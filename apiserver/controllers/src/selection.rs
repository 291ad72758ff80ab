//! The controllers that run on one front-end only, and their selection with `--controllers`.

use std::sync::Arc;

use futures_util::future::join_all;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::status::ApiError;
use kuorum_apiserver_core::tasks::supervise;

use crate::{
    Controller, cluster_role_aggregation, expiry, garbage_collector, leader, namespace, policy_status, protection,
    resource_quota, root_ca, secret_tokens, service_account, service_cidr, storage_migration,
};

type BuildResult = Result<Option<Box<dyn Controller>>, ApiError>;

fn boxed<C: Controller + 'static>(controller: Result<C, ApiError>) -> BuildResult {
    controller.map(|controller| Some(Box::new(controller) as Box<dyn Controller>))
}

/// Differs from kube-controller-manager's Lease, so that one running alongside is not blocked.
const LEASE: &str = "kuorum-controllers";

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
        build: |app| boxed(protection::volumes(app)),
    },
    ControllerDescriptor {
        name: "persistentvolumeclaim-protection-controller",
        alias: "pvc-protection",
        build: |app| boxed(protection::claims(app)),
    },
    ControllerDescriptor {
        name: "podcertificaterequest-cleaner-controller",
        alias: "podcertificaterequest-cleaner-controller",
        build: |app| Ok(expiry::pod_certificate_requests(app)?.map(|cleaner| Box::new(cleaner) as Box<dyn Controller>)),
    },
    ControllerDescriptor {
        name: "podgroup-protection-controller",
        alias: "podgroup-protection-controller",
        build: |app| Ok(protection::pod_groups(app)?.map(|controller| Box::new(controller) as Box<dyn Controller>)),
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
            // The controller does not know the conditions of v1alpha1.
            if app.served_kind(group, plural).is_some_and(|kind| kind.descriptor.version != "v1alpha1") {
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
        build: |app| boxed(protection::classes(app)),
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
        return leader::run(&app, LEASE, identity, work).await;
    }
    tokio::select! {
        () = work() => {}
        () = app.drain.cancelled() => {}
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
