//! The RBAC index, which maps a user and namespace to bindings, and a binding to its role's rules, without scanning.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;

use kuorum_go_syntax::quote;
use kuorum_schema::Value;
use kuorum_schema::api::rbac_v1::{self, RoleBinding};
use kuorum_schema::request::user::User;

use super::RoleMissing;
use super::rule::PolicyRule;

/// A RoleBinding or, if the namespace is empty, a ClusterRoleBinding.
pub(super) struct Binding {
    pub namespace: Box<str>,
    pub name: Box<str>,
    pub role_is_cluster: bool,
    pub role: Box<str>,
    pub subjects: Box<[Subject]>,
}

/// A subject of a binding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    User(Box<str>),
    Group(Box<str>),
    ServiceAccount {
        namespace: Box<str>,
        name: Box<str>,
    },
    /// A subject that matches no user, because its kind is unknown or it lacks a required namespace.
    Nobody,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::User(name) => write!(f, "User {}", quote(name)),
            Subject::Group(name) => write!(f, "Group {}", quote(name)),
            Subject::ServiceAccount { namespace, name } => {
                write!(f, "ServiceAccount {}", quote(&format!("{name}/{namespace}")))
            }
            Subject::Nobody => f.write_str("nobody"),
        }
    }
}

impl Binding {
    /// Parses a stored binding.
    pub fn from_json(namespace: &str, name: &str, binding: &Value) -> Self {
        let binding = RoleBinding::of(binding);
        let subject = |s: &rbac_v1::Subject| match s.kind() {
            "User" => Subject::User(s.name().into()),
            "Group" => Subject::Group(s.name().into()),
            "ServiceAccount" => {
                // In a RoleBinding, the namespace defaults to that of the binding.
                let account_namespace = if s.namespace().is_empty() { namespace } else { s.namespace() };
                if account_namespace.is_empty() {
                    return Subject::Nobody;
                }
                Subject::ServiceAccount { namespace: account_namespace.into(), name: s.name().into() }
            }
            _ => Subject::Nobody,
        };

        Binding {
            namespace: namespace.into(),
            name: name.into(),
            role_is_cluster: binding.role_ref().kind() == "ClusterRole",
            role: binding.role_ref().name().into(),
            subjects: binding.subjects().iter().map(subject).collect(),
        }
    }
}

/// Bindings sorted by name, so that reasons and errors have a stable order.
type Bindings = BTreeMap<Box<str>, (Arc<Binding>, usize)>;

/// The bindings of the cluster or of one namespace, by subject. Service accounts are keyed by user name.
#[derive(Default)]
struct Scope {
    users: BySubject,
    groups: BySubject,
}

/// Bindings by the name of a user or group.
type BySubject = HashMap<Box<str>, Bindings>;

impl Scope {
    fn slot_for(&mut self, subject: &Subject) -> Option<(&mut BySubject, Box<str>)> {
        match subject {
            Subject::User(name) => Some((&mut self.users, name.clone())),
            Subject::Group(name) => Some((&mut self.groups, name.clone())),
            Subject::ServiceAccount { namespace, name } => {
                Some((&mut self.users, format!("system:serviceaccount:{namespace}:{name}").into()))
            }
            Subject::Nobody => None,
        }
    }

    fn insert(&mut self, binding: &Arc<Binding>) {
        // Insert in reverse, so that the reason names the first matching subject.
        for (i, subject) in binding.subjects.iter().enumerate().rev() {
            if let Some((map, key)) = self.slot_for(subject) {
                map.entry(key).or_default().insert(binding.name.clone(), (binding.clone(), i));
            }
        }
    }

    fn remove(&mut self, binding: &Binding) {
        for subject in &binding.subjects {
            let Some((map, key)) = self.slot_for(subject) else { continue };
            if let Some(bindings) = map.get_mut(&key) {
                bindings.remove(&binding.name);
                if bindings.is_empty() {
                    map.remove(&key);
                }
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.users.is_empty() && self.groups.is_empty()
    }

    /// Visits each binding of a user once: first those that name the user, then those of the user's groups.
    fn visit(&self, user: &User, visitor: &mut dyn FnMut(&Arc<Binding>, usize) -> bool) -> bool {
        let named = self.users.get(&*user.name);
        for (binding, subject) in named.into_iter().flat_map(BTreeMap::values) {
            if !visitor(binding, *subject) {
                return false;
            }
        }

        for (i, group) in user.groups.iter().enumerate() {
            let Some(bindings) = self.groups.get(&**group) else { continue };
            for (name, (binding, subject)) in bindings {
                let seen = named.is_some_and(|bindings| bindings.contains_key(name))
                    || user.groups[..i]
                        .iter()
                        .any(|g| self.groups.get(&**g).is_some_and(|b| b.contains_key(name)));
                if !seen && !visitor(binding, *subject) {
                    return false;
                }
            }
        }
        true
    }
}

type Rules = Box<[Arc<PolicyRule>]>;

/// Roles and bindings of the whole cluster.
#[derive(Default)]
pub(super) struct Index {
    /// Keyed by namespace (empty for ClusterRoles), then name.
    roles: HashMap<Box<str>, HashMap<Box<str>, Rules>>,
    /// Kept so that a binding can be removed from `scopes`. Keyed by namespace (empty for ClusterRoleBindings), then
    /// name.
    bindings: HashMap<Box<str>, HashMap<Box<str>, Arc<Binding>>>,
    /// Keyed by namespace; the empty key is the cluster scope.
    scopes: HashMap<Box<str>, Scope>,
}

/// Receives a binding, the index of the matching subject and the role's rules. Returning `false` stops the visit.
pub(super) type Visitor<'v> = dyn FnMut(&Arc<Binding>, usize, Result<&[Arc<PolicyRule>], RoleMissing>) -> bool + 'v;

impl Index {
    pub fn put_role(&mut self, namespace: &str, name: &str, rules: Vec<PolicyRule>) {
        let rules: Rules = rules.into_iter().map(Arc::new).collect();
        self.roles.entry(namespace.into()).or_default().insert(name.into(), rules);
    }

    pub fn remove_role(&mut self, namespace: &str, name: &str) {
        if let Some(roles) = self.roles.get_mut(namespace) {
            roles.remove(name);
            if roles.is_empty() {
                self.roles.remove(namespace);
            }
        }
    }

    pub fn put_binding(&mut self, binding: Binding) {
        self.remove_binding(&binding.namespace.clone(), &binding.name.clone());
        let binding = Arc::new(binding);
        self.scopes.entry(binding.namespace.clone()).or_default().insert(&binding);
        self.bindings
            .entry(binding.namespace.clone())
            .or_default()
            .insert(binding.name.clone(), binding);
    }

    pub fn remove_binding(&mut self, namespace: &str, name: &str) {
        let Some(bindings) = self.bindings.get_mut(namespace) else { return };
        let Some(binding) = bindings.remove(name) else { return };
        if bindings.is_empty() {
            self.bindings.remove(namespace);
        }

        if let Some(scope) = self.scopes.get_mut(namespace) {
            scope.remove(&binding);
            if scope.is_empty() {
                self.scopes.remove(namespace);
            }
        }
    }

    /// Replaces the ClusterRoles (`cluster`), or the Roles of all namespaces, with the roles in `fresh`.
    pub fn replace_roles(&mut self, cluster: bool, fresh: Index) {
        replace_scopes(&mut self.roles, cluster, fresh.roles);
    }

    /// Replaces the ClusterRoleBindings (`cluster`), or the RoleBindings of all namespaces, with the bindings in
    /// `fresh`.
    pub fn replace_bindings(&mut self, cluster: bool, fresh: Index) {
        replace_scopes(&mut self.bindings, cluster, fresh.bindings);
        replace_scopes(&mut self.scopes, cluster, fresh.scopes);
    }

    /// Returns the rules of a ClusterRole, or of a Role in a namespace.
    pub fn role(&self, cluster: bool, namespace: &str, name: &str) -> Result<&[Arc<PolicyRule>], RoleMissing> {
        let roles = self.roles.get(if cluster { "" } else { namespace });
        let kind = if cluster { "clusterrole" } else { "role" };

        // A Role always has a namespace, so a ClusterRoleBinding cannot reference one.
        if (cluster || !namespace.is_empty())
            && let Some(roles) = roles
            && let Some(rules) = roles.get(name)
        {
            return Ok(&**rules);
        }
        Err(RoleMissing { kind, name: name.to_owned() })
    }

    /// Returns the binding's first subject that is one of the user's groups, if that comes before `subject`.
    pub fn earlier_group(&self, binding: &Binding, user: &User, subject: usize) -> Option<usize> {
        if subject == 0 {
            return None;
        }
        let groups = &self.scopes.get(&binding.namespace)?.groups;
        let matching = user.groups.iter().filter_map(|group| groups.get(&**group)?.get(&binding.name));
        matching.map(|(_, index)| *index).min().filter(|index| *index < subject)
    }

    /// Visits the bindings that apply to a user: those of the cluster, then those of the namespace.
    pub fn visit(&self, user: &User, namespace: &str, visitor: &mut Visitor<'_>) {
        let scopes = ["", namespace];
        let scopes = if namespace.is_empty() { &scopes[..1] } else { &scopes[..] };
        for scope in scopes.iter().filter_map(|scope| self.scopes.get(*scope)) {
            let more = scope.visit(user, &mut |binding, subject| {
                let rules = self.role(binding.role_is_cluster, &binding.namespace, &binding.role);
                visitor(binding, subject, rules)
            });
            if !more {
                return;
            }
        }
    }
}

fn replace_scopes<T>(by_namespace: &mut HashMap<Box<str>, T>, cluster: bool, fresh: HashMap<Box<str>, T>) {
    by_namespace.retain(|namespace, _| namespace.is_empty() != cluster);
    by_namespace.extend(fresh);
}
