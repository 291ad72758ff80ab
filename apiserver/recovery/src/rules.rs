//! What a recovery knows about kinds: which objects it leaves out, in which order it creates the others, and how they
//! have to differ from what they were.

pub(crate) mod jobs;
pub(crate) mod permissions;
pub(crate) mod quotas;
pub(crate) mod statuses;
pub(crate) mod volumes;
pub(crate) mod workloads;

use std::collections::HashSet;

use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::apps_v1::{DaemonSet, StatefulSet};
use kuorum_schema::api::batch_v1::Job;
use kuorum_schema::api::core_v1::{Service, ServiceAccount};

use self::jobs::{CRON_JOBS, JOBS};
use self::permissions::{ACCOUNTS, BINDINGS, CLUSTER_BINDINGS, CLUSTER_ROLES, ROLES, Withdrawals};
use self::quotas::QUOTAS;
use self::volumes::{CLAIMS, VOLUMES};
use self::workloads::{DAEMON_SETS, REPLICA_SETS, REVISIONS, STATEFUL_SETS};
use crate::metadata::{controller, uid};
use crate::object_id::{CRDS, NAMESPACES, ObjectId};
use crate::options::Options;
use crate::selection::{Item, Role, Selection};

pub(crate) const PODS: &str = "pods";
pub(crate) const SECRETS: &str = "secrets";
pub(crate) const SERVICES: &str = "services";
pub(crate) const WEBHOOKS: [&str; 2] = [
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
];
/// What constrains the pods of a namespace, and so has to exist before them.
pub(crate) const POD_POLICIES: [&str; 3] = [QUOTAS, "limitranges", "networkpolicies.networking.k8s.io"];

pub(crate) const RECREATED: &str = "a controller recreates it";
pub(crate) const RENEWED: &str = "its holder recreates it";
pub(crate) const NOT_REPEATED: &str = "its CronJob runs again at its next time";

/// Returns whether a resource holds state, as opposed to a log of what happened to objects that are gone.
pub(crate) fn is_state(resource: &str) -> bool {
    resource != "events"
}

/// Returns whether an object is cluster-scoped, and of a kind that does not come and go in normal operation.
pub(crate) fn is_installed(id: &ObjectId) -> bool {
    let transient = [
        "certificatesigningrequests.certificates.k8s.io",
        "csinodes.storage.k8s.io",
        "ipaddresses.networking.k8s.io",
        "nodes",
        "resourceslices.resource.k8s.io",
        "storageversionmigrations.storagemigration.k8s.io",
        "volumeattachments.storage.k8s.io",
    ];
    id.namespace.is_empty() && !transient.contains(&id.resource.as_str())
}

/// Returns why an object is not recovered. Only its controller can keep out an object that the user has named.
///
/// What an operator owns is recovered, except for pods: it would recreate a Secret with another password.
pub(crate) fn reason_to_leave_out(id: &ObjectId, object: &Value, role: Role) -> Option<&'static str> {
    let label = |name: &str| object_meta(object).labels().get(name);
    match (id.resource.as_str(), controller(object).map(|owner| owner.kind())) {
        (PODS | "endpointslices.discovery.k8s.io", Some(_))
        | (REVISIONS, Some("StatefulSet" | "DaemonSet"))
        | (REPLICA_SETS, Some("Deployment")) => Some(RECREATED),
        (JOBS, Some("CronJob")) => Some(NOT_REPEATED),
        _ if role == Role::Target => None,
        _ if jobs::has_finished(id, object) => Some(jobs::FINISHED),
        ("leases.coordination.k8s.io", _) => Some(RENEWED),
        ("configmaps", _) if id.name == "kube-root-ca.crt" => Some(RECREATED),
        ("endpoints", _) if label("endpoints.kubernetes.io/managed-by") == Some("endpoint-controller") => {
            Some(RECREATED)
        }
        ("apiservices.apiregistration.k8s.io", _) => {
            label("kube-aggregator.kubernetes.io/automanaged").map(|_| RECREATED)
        }
        _ => is_blank_default_account(id, object).then_some(RECREATED),
    }
}

/// Returns whether an object is the ServiceAccount `default` as the controller creates it in each namespace.
pub(crate) fn is_blank_default_account(id: &ObjectId, object: &Value) -> bool {
    let account = ServiceAccount::of(object);
    (id.resource.as_str(), id.name.as_str()) == (ACCOUNTS, "default")
        && account.metadata().labels().is_empty()
        && account.metadata().annotations().is_empty()
        && account.secrets().is_empty()
        && account.image_pull_secrets().is_empty()
        && account.automount_service_account_token().is_none()
}

/// Returns the earliest wave in which an object is created.
pub(crate) fn earliest_wave(id: &ObjectId, item: &Item) -> usize {
    let resource = id.resource.as_str();
    match resource {
        CRDS => 0,
        NAMESPACES => 1,
        // The token controller deletes a token's Secret without its account, and a binding is checked against its role.
        ACCOUNTS | ROLES | CLUSTER_ROLES => 2,
        // Admission looks up the class of a pod or claim.
        "priorityclasses.scheduling.k8s.io" | "runtimeclasses.node.k8s.io" | "storageclasses.storage.k8s.io" => 2,
        VOLUMES => 2,
        // Pods read these when they are admitted or start.
        SECRETS | "configmaps" | CLAIMS | SERVICES | BINDINGS | CLUSTER_BINDINGS => 3,
        _ if POD_POLICIES.contains(&resource) => 4,
        // A webhook without its pods, or a policy without its parameters, may reject all objects.
        "validatingadmissionpolicybindings.admissionregistration.k8s.io"
        | "mutatingadmissionpolicybindings.admissionregistration.k8s.io"
        | "apiservices.apiregistration.k8s.io" => usize::MAX / 2,
        _ if WEBHOOKS.contains(&resource) => usize::MAX / 2,
        // A quota goes to the pods that ask first, so those that ran precede those that it had rejected.
        _ if workloads::was_denied_pods(id, &item.object) => usize::MAX / 4,
        _ if item.is_adopted => 5,
        _ => 6,
    }
}

/// How an object is treated if it has to be created.
#[derive(Clone, Default)]
pub(crate) struct Creation {
    /// Why it is not created after all.
    pub withheld: Option<&'static str>,
    /// Fields of the spec that get other values than they had.
    pub spec: Vec<(&'static str, Value)>,
    /// A merge patch with the part of the status that no controller can work out again.
    pub status: Option<Value>,
    pub notes: Vec<String>,
}

impl Creation {
    fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }
}

/// The rules that depend on more than one object.
pub(crate) struct Rules<'a> {
    selection: &'a Selection,
    /// The namespaces of the objects that a namespaced target or a CRD has led to.
    wanted_namespaces: HashSet<&'a str>,
    options: Options,
    withdrawals: Withdrawals<'a>,
    /// The UIDs of the workloads whose pods are recovered.
    pod_owners: HashSet<&'a str>,
}

impl<'a> Rules<'a> {
    pub fn new(selection: &'a Selection, options: Options) -> Self {
        let items = &selection.items;
        let pods = items.iter().filter(|(id, item)| id.resource == PODS && item.is_adopted);
        let pod_owners = pods.filter_map(|(_, pod)| Some(controller(&pod.object)?.uid())).collect();
        let is_trusted = |target: &ObjectId| !target.namespace.is_empty() || target.resource == CRDS;
        let wanted = selection.origins.iter().filter(|(_, origins)| origins.iter().any(is_trusted));
        Self {
            selection,
            wanted_namespaces: wanted.map(|(id, _)| id.namespace.as_str()).collect(),
            options,
            withdrawals: Withdrawals::new(items),
            pod_owners,
        }
    }

    pub fn creation(&self, id: &ObjectId, item: &Item) -> Creation {
        let mut creation = Creation {
            withheld: self.reason_to_withhold(id, item),
            ..Creation::default()
        };

        let object = &item.object;
        let grants_access = permissions::grants_access(id, object);
        if grants_access && item.later.removed_at.is_some() {
            creation.note("it was deleted on its own, and grants its access again");
        } else if grants_access && !self.selection.shows_accident && !item.later.was_deleted {
            creation
                .note("the history ends before its deletion, so it grants its access again even if that was revoked");
        } else if item.later.removed_at.is_some_and(|at| at <= self.selection.revision) {
            creation.note("it was already being deleted, and returns as it was before that");
        }

        jobs::prepare(id, item, &mut creation);
        volumes::prepare(id, item, &mut creation);
        workloads::prepare(id, object, self.pod_owners.contains(uid(object)), &mut creation);

        match id.resource.as_str() {
            ACCOUNTS if item.later.removed_at.is_some() => {
                creation
                    .note("it was deleted on its own. Bindings that name it apply again, but its tokens stay invalid");
            }
            NAMESPACES | CRDS if matches!(item.role, Role::Content | Role::Survivor) => {
                creation.note("it returns empty. Recover it by name for its contents");
            }
            QUOTAS => quotas::prepare(object, &mut creation),
            SERVICES if !Service::of(object).status().load_balancer().ingress().is_empty() => {
                creation.note("its load balancer may get another address");
            }
            _ => {}
        }
        creation
    }

    /// Anybody may name a cluster-scoped target as an owner. That brings back neither their namespace, nor what was
    /// deleted on its own outside a target namespace.
    fn is_foreign(&self, id: &ObjectId, item: &Item) -> bool {
        let is_other_namespace = |target: &ObjectId| target.resource == NAMESPACES && !target.contains(id);
        match item.role {
            Role::Container => id.resource == NAMESPACES && !self.wanted_namespaces.contains(id.name.as_str()),
            Role::Content => {
                item.later.removed_at.is_some() && self.selection.origins_of(id).iter().all(is_other_namespace)
            }
            _ => false,
        }
    }

    fn reason_to_withhold(&self, id: &ObjectId, item: &Item) -> Option<&'static str> {
        let is_owner = item.role == Role::Owner;
        if is_owner && permissions::grants_access(id, &item.object) {
            Some("it grants access, and only an owner reference names it")
        } else if is_owner && id.namespace.is_empty() && !self.options.cluster_scoped_owners {
            Some("only an owner reference names it; see --cluster-scoped-owners")
        } else if is_owner && workloads::is_in_rollout(id, &item.object) {
            Some("it was in a rollout: recover it by name, so that its revisions return too")
        } else if self.is_foreign(id, item) {
            Some("it was deleted on its own, and only an owner reference leads to it")
        } else if !may_grant(id, item.role, self.options) && self.withdrawals.contains(id, item) {
            Some(permissions::WITHDRAWN)
        } else {
            jobs::reason_to_withhold(id, item, self.selection.revision)
        }
    }
}

/// Naming a role, binding or token is a request to grant it. Naming a namespace is not.
pub(crate) fn may_grant(id: &ObjectId, role: Role, options: Options) -> bool {
    options.restore_permissions || (role == Role::Target && id.resource != NAMESPACES)
}

/// Carries over from a `later` version each policy `Retain`, and describes it.
pub(crate) fn keep_retain(id: &ObjectId, object: &mut Value, later: &Value) -> Vec<String> {
    let mut notes = Vec::new();
    let policies = match volumes::storage(id) {
        Some(storage) => vec![storage.policy],
        None if id.resource == STATEFUL_SETS => workloads::CLAIM_POLICIES.to_vec(),
        None => return notes,
    };

    for policy in policies {
        let pointer = format!("/spec/{policy}");
        let is_retained = later.pointer(&pointer).is_some_and(|value| *value == "Retain");
        if let Some(value) = object.pointer_mut(&pointer).filter(|value| is_retained && **value != "Retain") {
            *value = "Retain".into();
            notes.push(format!("it keeps the {} Retain, which was set since", policy.replace('/', ".")));
        }
    }
    notes
}

/// Carries over from a `later` version what a recovery must not undo, and describes it.
pub(crate) fn respect_later(
    id: &ObjectId,
    object: &mut Value,
    later: &Value,
    role: Role,
    options: Options,
) -> Vec<String> {
    let mut notes = keep_retain(id, object, later);
    notes.extend(volumes::keep_volume(id, object, later));
    if may_grant(id, role, options) {
        let withdrawn = permissions::reduce(id, &mut object.clone(), later);
        notes.extend(withdrawn.map(|what| format!("it grants again what was withdrawn since: {what}")));
    } else {
        let withdrawn = permissions::reduce(id, object, later);
        notes.extend(
            withdrawn
                .map(|what| format!("it does not grant what was withdrawn since: {what}; see --restore-permissions")),
        );
    }

    if matches!(id.resource.as_str(), JOBS | CRON_JOBS) && role != Role::Target {
        notes.extend(jobs::stay_suspended(object, later));
    } else if id.resource == STATEFUL_SETS {
        notes.extend(workloads::keep_claims(StatefulSet::of_mut(object), StatefulSet::of(later)));
    }
    notes
}

/// Like [`respect_later`], for the `live` object that an overwrite replaces.
pub(crate) fn respect_live(
    id: &ObjectId,
    object: &mut Value,
    live: &Value,
    role: Role,
    options: Options,
) -> Vec<String> {
    let mut notes = Vec::new();
    volumes::keep_binding(id, object, live);
    match id.resource.as_str() {
        JOBS => Job::of_mut(object)
            .spec_mut()
            .or_insert()
            .suspend_mut()
            .copy_from(Job::of(live).spec()),
        DAEMON_SETS => notes.extend(workloads::stay_halted(DaemonSet::of_mut(object), DaemonSet::of(live))),
        CRDS if object["spec"]["versions"] != live["spec"]["versions"] && options.overwrite && role == Role::Target => {
            notes.push("its custom resources lose the fields that its former schema lacks".to_owned());
        }
        _ => {}
    }

    notes.extend(respect_later(id, object, live, role, options));
    notes
}
