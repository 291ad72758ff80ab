//! The controllers that run on one front-end only, and their selection with `--controllers`.

use std::sync::Arc;

use futures_util::future::join_all;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::Term;
use kuorum_apiserver_state::tasks::supervise;

use crate::context::{Built, Context};
use crate::runtime::Runner;
use crate::{
    cluster_role_aggregation, expiry, garbage_collector, leader, namespace, pod_collector, policy_status, protection,
    resource_quota, root_ca, secret_tokens, service_account, service_cidr, storage_migration,
};

/// Differs from kube-controller-manager's Lease, so that one running alongside is not blocked.
pub const LEASE: &str = "kuorum-controllers";

/// A controller, named as in kube-controller-manager.
struct ControllerDescriptor {
    name: &'static str,
    /// The legacy alias that kube-controller-manager still accepts.
    alias: &'static str,
    /// Creates the controller and subscribes it to the caches.
    build: fn(&Context) -> Built,
}

const CONTROLLERS: &[ControllerDescriptor] = &[
    ControllerDescriptor {
        name: "certificatesigningrequest-cleaner-controller",
        alias: "csrcleaner",
        build: expiry::signing_requests,
    },
    ControllerDescriptor {
        name: "clusterrole-aggregation-controller",
        alias: "clusterrole-aggregation",
        build: cluster_role_aggregation::build,
    },
    ControllerDescriptor {
        name: "garbage-collector-controller",
        alias: "garbagecollector",
        build: garbage_collector::build,
    },
    ControllerDescriptor {
        name: "namespace-controller",
        alias: "namespace",
        build: namespace::build,
    },
    ControllerDescriptor {
        name: "persistentvolume-protection-controller",
        alias: "pv-protection",
        build: |context| protection::build(context, &protection::VOLUMES),
    },
    ControllerDescriptor {
        name: "persistentvolumeclaim-protection-controller",
        alias: "pvc-protection",
        build: protection::build_for_claims,
    },
    ControllerDescriptor {
        name: "pod-garbage-collector-controller",
        alias: "podgc",
        build: pod_collector::build,
    },
    ControllerDescriptor {
        name: "podcertificaterequest-cleaner-controller",
        alias: "podcertificaterequest-cleaner-controller",
        build: expiry::pod_certificate_requests,
    },
    ControllerDescriptor {
        name: "podgroup-protection-controller",
        alias: "podgroup-protection-controller",
        build: |context| protection::build(context, &protection::POD_GROUPS),
    },
    ControllerDescriptor {
        name: "resourcequota-controller",
        alias: "resourcequota",
        build: resource_quota::build,
    },
    ControllerDescriptor {
        name: "root-ca-certificate-publisher-controller",
        alias: "root-ca-cert-publisher",
        build: root_ca::build,
    },
    ControllerDescriptor {
        name: "service-cidr-controller",
        alias: "service-cidr-controller",
        build: service_cidr::build,
    },
    ControllerDescriptor {
        name: "serviceaccount-controller",
        alias: "serviceaccount",
        build: service_account::build,
    },
    ControllerDescriptor {
        name: "serviceaccount-token-controller",
        alias: "serviceaccount-token",
        build: secret_tokens::build,
    },
    ControllerDescriptor {
        name: storage_migration::NAME,
        alias: "svm",
        build: storage_migration::build,
    },
    ControllerDescriptor {
        name: "ttl-after-finished-controller",
        alias: "ttl-after-finished",
        build: expiry::finished_jobs,
    },
    ControllerDescriptor {
        name: "validatingadmissionpolicy-status-controller",
        alias: "validatingadmissionpolicy-status-controller",
        build: policy_status::build,
    },
    ControllerDescriptor {
        name: "volumeattributesclass-protection-controller",
        alias: "volumeattributesclass-protection-controller",
        build: |context| protection::build(context, &protection::CLASSES),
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

            let Some(descriptor) = CONTROLLERS
                .iter()
                .find(|descriptor| descriptor.name == name || descriptor.alias == name)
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

/// The selected controllers, with their indexes.
pub struct Controllers {
    app: Arc<App>,
    term: Term,
    runners: Vec<(&'static str, Runner)>,
}

impl Controllers {
    /// Reads all objects that the controllers watch. Every front-end does so before it is ready, so that a new leader
    /// need not.
    pub fn subscribe(app: Arc<App>, selection: &Selection) -> Self {
        let term = Term::default();
        let mut runners = Vec::new();
        for &ControllerDescriptor { name, build, .. } in
            CONTROLLERS.iter().filter(|known| selection.enabled(known.name))
        {
            let context = Context {
                app: app.clone(),
                term: term.clone(),
                is_named: selection.on.contains(&name),
            };
            match build(&context) {
                Ok(built) => runners.extend(built.into_iter().map(|runner| (name, runner))),
                Err(error) => tracing::error!(controller = name, %error, "a controller cannot run in this front-end"),
            }
        }
        Controllers { app, term, runners }
    }

    /// Runs while this front-end is the leader, until it drains. `identity` identifies the front-end and is stable
    /// across restarts.
    pub async fn run(self, identity: &str) {
        let Controllers { app, term, runners } = self;
        if runners.is_empty() {
            return;
        }

        let work = || async {
            join_all(runners.iter().map(|(name, runner)| supervise(name, || runner.run(&app)))).await;
        };
        if app.config.leader_elect {
            leader::run(&app, LEASE, identity, &term, work).await
        } else {
            work().await
        }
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

        let error = parse(&["nonsense"]).err().unwrap();
        assert!(error.contains("is not in the list of known controllers"), "{error}");
    }
}
