//! Keeps a recovery from granting a permission that had been withdrawn.
//!
//! A role, binding or token that was deleted with the target is part of the accident. One that was deleted on its own,
//! or reduced, counts as withdrawn. The exception is an application that was uninstalled with its service account.

use std::collections::{BTreeMap, HashMap, HashSet};

use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::Secret;
use kuorum_schema::api::rbac_v1::{ClusterRole, PolicyRule, RoleBinding, Subject};

use super::PODS;
use super::jobs::JOBS;
use super::workloads::pod_spec;
use crate::object_id::{NAMESPACES, ObjectId};
use crate::selection::{Item, Role};

pub(super) const ROLES: &str = "roles.rbac.authorization.k8s.io";
pub(super) const CLUSTER_ROLES: &str = "clusterroles.rbac.authorization.k8s.io";
pub(super) const BINDINGS: &str = "rolebindings.rbac.authorization.k8s.io";
pub(super) const CLUSTER_BINDINGS: &str = "clusterrolebindings.rbac.authorization.k8s.io";
pub(super) const ACCOUNTS: &str = "serviceaccounts";
pub(crate) const WITHDRAWN: &str = "it was deleted on its own, so it counts as revoked; see --restore-permissions";
const POD_SECURITY_LABEL: &str = "pod-security.kubernetes.io/enforce";

/// Returns whether an object gives somebody access to the API.
pub(crate) fn grants_access(id: &ObjectId, object: &Value) -> bool {
    match id.resource.as_str() {
        "secrets" => {
            matches!(
                Secret::of(object).r#type(),
                "kubernetes.io/service-account-token" | "bootstrap.kubernetes.io/token"
            )
        }
        resource => matches!(resource, ROLES | CLUSTER_ROLES | BINDINGS | CLUSTER_BINDINGS),
    }
}

/// Tells the withdrawn permissions among the selected objects.
pub(super) struct Withdrawals<'a> {
    /// For each ServiceAccount that was deleted with a workload that used it, the revision of the first deletion.
    uninstalled: HashMap<ObjectId, u64>,
    /// For each target namespace, the names of the Roles that a binding would put into effect.
    bound_roles: HashMap<&'a str, HashSet<&'a str>>,
}

impl<'a> Withdrawals<'a> {
    pub fn new(items: &'a BTreeMap<ObjectId, Item>) -> Self {
        let mut uninstalled = HashMap::<ObjectId, u64>::new();
        // Jobs and pods also go when their work is done.
        let workloads = items
            .iter()
            .filter(|(id, _)| !matches!(id.resource.as_str(), JOBS | PODS))
            .filter_map(|(id, item)| {
                let account =
                    ObjectId::new(ACCOUNTS, &id.namespace, pod_spec(id, &item.object)?.service_account_name());
                let first = item.later.removed_at?.min(items.get(&account)?.later.removed_at?);
                Some((account, first))
            });

        for (account, at) in workloads {
            uninstalled
                .entry(account)
                .and_modify(|first| *first = at.min(*first))
                .or_insert(at);
        }

        let bindings = items
            .iter()
            .filter(|(id, item)| id.resource == BINDINGS && item.later.removed_at.is_none());
        let namespaces = items
            .iter()
            .filter(|(id, item)| id.resource == NAMESPACES && item.role == Role::Target);
        let mut bound_roles: HashMap<_, _> = namespaces.map(|(id, _)| (id.name.as_str(), HashSet::new())).collect();
        for (id, binding) in bindings {
            let role = RoleBinding::of(&binding.object).role_ref();
            if role.kind() == "Role"
                && let Some(bound) = bound_roles.get_mut(id.namespace.as_str())
            {
                bound.insert(role.name());
            }
        }
        Self { uninstalled, bound_roles }
    }

    pub fn contains(&self, id: &ObjectId, item: &Item) -> bool {
        let Some(removed_at) = item.later.removed_at else { return false };
        if !grants_access(id, &item.object) {
            return false;
        }

        let was_uninstalled = |namespace: &str, name: &str| {
            self.uninstalled
                .get(&ObjectId::new(ACCOUNTS, namespace, name))
                .is_some_and(|first| *first < removed_at)
        };
        let is_uninstalled_account = |subject: &Subject| {
            let namespace = if subject.namespace().is_empty() {
                id.namespace.as_str()
            } else {
                subject.namespace()
            };
            subject.kind() == "ServiceAccount" && was_uninstalled(namespace, subject.name())
        };

        match id.resource.as_str() {
            BINDINGS | CLUSTER_BINDINGS => !RoleBinding::of(&item.object).subjects().iter().all(is_uninstalled_account),
            ROLES => self
                .bound_roles
                .get(id.namespace.as_str())
                .is_none_or(|bound| bound.contains(id.name.as_str())),
            CLUSTER_ROLES => true,
            _ => {
                let account = object_meta(&item.object)
                    .annotations()
                    .get("kubernetes.io/service-account.name");
                !account.is_some_and(|account| was_uninstalled(&id.namespace, account))
            }
        }
    }
}

/// Removes from an object what a `later` version does not allow any more. Returns what it has removed.
pub(super) fn reduce(id: &ObjectId, object: &mut Value, later: &Value) -> Option<String> {
    match id.resource.as_str() {
        BINDINGS | CLUSTER_BINDINGS => reduce_binding(RoleBinding::of_mut(object), RoleBinding::of(later)),
        ROLES | CLUSTER_ROLES => reduce_role(ClusterRole::of_mut(object), ClusterRole::of(later)),
        NAMESPACES => {
            let level = |namespace: &Value| {
                let label = object_meta(namespace).labels().get(POD_SECURITY_LABEL);
                ["privileged", "baseline", "restricted"]
                    .iter()
                    .position(|level| Some(*level) == label)
                    .unwrap_or(0)
            };
            if level(later) <= level(object) {
                return None;
            }

            let stricter = object_meta(later).labels().get(POD_SECURITY_LABEL)?;
            object_meta_mut(object).labels_mut().insert(POD_SECURITY_LABEL, stricter);
            Some(format!("what the Pod Security level {stricter} forbids"))
        }
        // A token is valid for as long as its Secret holds it.
        _ if grants_access(id, object) && object["data"] != later["data"] => {
            Secret::of_mut(object).data_mut().copy_from(later);
            Some("its former token".to_owned())
        }
        _ => None,
    }
}

fn reduce_binding(binding: &mut RoleBinding, later: &RoleBinding) -> Option<String> {
    if binding.role_ref() != later.role_ref() {
        let former = format!("the role {}", binding.role_ref().name());
        binding.role_ref_mut().copy_from(later);
        binding.subjects_mut().copy_from(later);
        return Some(former);
    }

    let remains = |subject: &Subject| later.subjects().iter().any(|other| other == subject);
    let removed = binding.subjects().iter().filter(|subject| !remains(subject));
    let removed = Vec::from_iter(removed.map(|subject| format!("{} {}", subject.kind(), subject.name())));
    binding.subjects_mut().retain(remains);
    (!removed.is_empty()).then(|| format!("the access of {}", removed.join(", ")))
}

fn reduce_role(role: &mut ClusterRole, later: &ClusterRole) -> Option<String> {
    let mut rules = Vec::new();
    let mut is_reduced = role.aggregation_rule() != later.aggregation_rule();
    for rule in role.rules() {
        let shared = Vec::from_iter(later.rules().iter().filter_map(|other| intersect(rule, other)));
        if intersect(rule, rule).is_none_or(|whole| shared.contains(&whole)) {
            rules.push(Value::clone(rule));
        } else {
            rules.extend(shared);
            is_reduced = true;
        }
    }

    is_reduced.then(|| {
        role.rules_mut().set(rules);
        role.aggregation_rule_mut().copy_from(later);
        "some of its rules".to_owned()
    })
}

/// Returns a rule that allows only what both rules allow, unless that is nothing.
fn intersect(a: &PolicyRule, b: &PolicyRule) -> Option<Value> {
    let mut shared = Value::Null;
    for field in ["verbs", "apiGroups", "resources", "resourceNames", "nonResourceURLs"] {
        let [a, b] = [a, b].map(|rule| Items::<&str>::of(&rule[field]));
        let is_all = |values: Items<&str>| {
            if field == "resourceNames" {
                values.is_empty()
            } else {
                values.contains("*")
            }
        };

        let values = match (is_all(a), is_all(b)) {
            (true, false) => Vec::from_iter(b),
            (_, true) => Vec::from_iter(a),
            _ => Vec::from_iter(a.iter().filter(|value| b.contains(value))),
        };
        if !values.is_empty() {
            shared[field] = values.into();
        } else if !a.is_empty() {
            return None;
        }
    }
    Some(shared)
}
