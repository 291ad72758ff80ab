//! The RBAC authorizer, backed by an index of roles and bindings that is updated from cache events.

pub mod escalation;
mod index;
pub mod rule;

use std::fmt;
use std::sync::Arc;

use kuorum_go_syntax::quote;
use kuorum_schema::Value;
use kuorum_schema::messages::aggregate;
use kuorum_schema::request::Attributes;
use kuorum_schema::request::user::User;
use parking_lot::RwLock;

use super::decision::{Authorizer, Decision, MaybeDecision, Reason, RuleList};
use index::{Binding, Index};
use rule::PolicyRule;

pub const GROUP: &str = "rbac.authorization.k8s.io";

/// The four RBAC kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Role,
    ClusterRole,
    RoleBinding,
    ClusterRoleBinding,
}

impl Kind {
    pub const ALL: [Kind; 4] = [Kind::Role, Kind::ClusterRole, Kind::RoleBinding, Kind::ClusterRoleBinding];

    pub fn plural(self) -> &'static str {
        match self {
            Kind::Role => "roles",
            Kind::ClusterRole => "clusterroles",
            Kind::RoleBinding => "rolebindings",
            Kind::ClusterRoleBinding => "clusterrolebindings",
        }
    }
}

/// The RBAC authorizer. Lookups and updates are cheap, and it is shared by reference.
#[derive(Default)]
pub struct Rbac {
    index: RwLock<Index>,
}

/// A binding references a role that does not exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind}.{GROUP} {} not found", quote(.name))]
pub struct RoleMissing {
    /// Either `role` or `clusterrole`.
    pub kind: &'static str,
    pub name: String,
}

impl Rbac {
    /// Adds or replaces an object. `namespace` is empty for cluster-scoped kinds.
    pub fn put(&self, kind: Kind, namespace: &str, name: &str, object: &Value) {
        let mut index = self.index.write();
        match kind {
            Kind::Role | Kind::ClusterRole => index.put_role(namespace, name, PolicyRule::from_role(object)),
            Kind::RoleBinding | Kind::ClusterRoleBinding => {
                index.put_binding(Binding::from_json(namespace, name, object));
            }
        }
    }

    /// Removes an object.
    pub fn remove(&self, kind: Kind, namespace: &str, name: &str) {
        let mut index = self.index.write();
        match kind {
            Kind::Role | Kind::ClusterRole => index.remove_role(namespace, name),
            Kind::RoleBinding | Kind::ClusterRoleBinding => index.remove_binding(namespace, name),
        }
    }

    /// Replaces all objects of a kind with those in `fresh`, which holds no other kind. Concurrent requests see either
    /// the old objects or the new ones.
    pub fn replace(&self, kind: Kind, fresh: &Rbac) {
        let fresh = std::mem::take(&mut *fresh.index.write());
        let cluster = matches!(kind, Kind::ClusterRole | Kind::ClusterRoleBinding);
        let mut index = self.index.write();
        match kind {
            Kind::Role | Kind::ClusterRole => index.replace_roles(cluster, fresh),
            Kind::RoleBinding | Kind::ClusterRoleBinding => index.replace_bindings(cluster, fresh),
        }
    }

    /// Returns the rules that apply to a user in a namespace (cluster-wide if empty), and the roles that are missing.
    /// Upstream: `RulesFor`.
    pub fn rules_for(&self, user: &User, namespace: &str) -> (Vec<Arc<PolicyRule>>, Vec<RoleMissing>) {
        let mut user_rules = Vec::new();
        let mut missing_roles = Vec::new();
        self.index.read().visit(user, namespace, &mut |_, _, rules| {
            match rules {
                Ok(rules) => user_rules.extend(rules.iter().cloned()),
                Err(missing) => missing_roles.push(missing),
            }
            true
        });
        (user_rules, missing_roles)
    }

    /// Returns the rules of the role that a binding references. `namespace` is empty for a ClusterRoleBinding.
    /// Upstream: `GetRoleReferenceRules`.
    pub fn role_rules(
        &self,
        role_kind: &str,
        role: &str,
        namespace: &str,
    ) -> Result<Vec<Arc<PolicyRule>>, RoleMissing> {
        self.index
            .read()
            .role(role_kind == "ClusterRole", namespace, role)
            .map(<[_]>::to_vec)
    }
}

impl Authorizer for Rbac {
    fn authorize<'a>(&'a self, attributes: &'a Attributes<'a>) -> MaybeDecision<'a> {
        let mut granted = None;
        let mut errors: Vec<String> = Vec::new();
        let index = self.index.read();
        index.visit(attributes.user, attributes.namespace, &mut |binding, subject, rules| {
            match rules {
                Ok(rules) if rules.iter().any(|rule| rule.allows(attributes)) => {
                    let subject = index.earlier_group(binding, attributes.user, subject).unwrap_or(subject);
                    granted = Some(Grant { binding: binding.clone(), subject });
                }
                Ok(_) => {}
                Err(missing) => errors.push(missing.to_string()),
            }
            granted.is_none()
        });

        MaybeDecision::Ready(match granted {
            Some(grant) => Decision::Allow(Reason::Grant(grant)),
            None if errors.is_empty() => Decision::none(),
            None => Decision::no_opinion(format!("RBAC: {}", aggregate(&errors))),
        })
    }

    fn rules(&self, user: &User, namespace: &str, list: &mut RuleList) {
        let (user_rules, missing_roles) = self.rules_for(user, namespace);
        list.rules.extend(user_rules);
        if !missing_roles.is_empty() {
            let errors: Vec<String> = missing_roles.iter().map(RoleMissing::to_string).collect();
            list.errors.push(aggregate(&errors));
        }
    }
}

/// The binding that allowed a request, and the index of the subject that matched the user.
#[derive(Clone)]
pub struct Grant {
    binding: Arc<Binding>,
    subject: usize,
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let b = &self.binding;
        let (kind, name) = if b.namespace.is_empty() {
            ("ClusterRoleBinding", quote(&b.name))
        } else {
            ("RoleBinding", quote(&format!("{}/{}", b.name, b.namespace)))
        };

        let role = if b.role_is_cluster { "ClusterRole" } else { "Role" };
        write!(f, "RBAC: allowed by {kind} {name} of {role} {}", quote(&b.role))?;
        match b.subjects.get(self.subject) {
            Some(subject) => write!(f, " to {subject}"),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

#[cfg(test)]
mod tests;
