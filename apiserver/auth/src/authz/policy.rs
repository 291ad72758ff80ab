//! The RBAC bootstrap policy: the default roles and bindings of every cluster, and their reconciliation.

mod condition;
mod reconcile;

pub use condition::Condition;
pub use reconcile::{Action, inherit, predecessor, reconcile};

use anyhow::Context;
use kuorum_schema::api::meta_v1::{LabelSelector, ObjectMeta, PartialObjectMetadata};
use kuorum_schema::api::rbac_v1::{self, ClusterRole, RoleBinding, RoleRef, Subject};
use kuorum_schema::features::Features;
use kuorum_schema::{Value, object};
use serde::Deserialize;

use super::rbac::rule::PolicyRule;
use super::rbac::{GROUP, Kind};

/// The policy data. The file's header describes its format.
const POLICY: &str = include_str!("policy/policy.yaml");

/// Unless this annotation is `false`, missing rules and subjects are restored at every start.
pub const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
const CONTROLLER_NAMESPACE: &str = "kube-system";
/// The role whose rules are the Node authorizer's static rules.
const NODE_ROLE: &str = "system:node";

/// A role or binding of the bootstrap policy.
#[derive(Clone, Debug)]
pub struct PolicyObject {
    pub kind: Kind,
    pub object: Value,
}

impl PolicyObject {
    pub fn name(&self) -> &str {
        PartialObjectMetadata::of(&self.object).metadata().name()
    }

    /// Returns the namespace, which is empty for cluster-scoped kinds.
    pub fn namespace(&self) -> &str {
        PartialObjectMetadata::of(&self.object).metadata().namespace()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Policy {
    cluster_roles: Vec<Role>,
    controller_roles: Vec<Role>,
    roles: Vec<Role>,
    role_bindings: Vec<Binding>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Role {
    name: String,
    namespace: Option<String>,
    #[serde(default)]
    aggregates: bool,
    #[serde(default)]
    aggregate_to: Vec<String>,
    subjects: Option<Vec<String>>,
    rules: Option<Vec<Rule>>,
    #[serde(default)]
    when: Condition,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    verbs: Vec<String>,
    groups: Option<Vec<String>>,
    resources: Option<Vec<String>>,
    names: Option<Vec<String>>,
    urls: Option<Vec<String>>,
    #[serde(default)]
    when: Condition,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Binding {
    name: String,
    namespace: String,
    role: String,
    subjects: Vec<String>,
}

/// The embedded policy cannot be parsed, which is a bug in the build.
#[derive(Debug, thiserror::Error)]
#[error("invalid RBAC bootstrap policy: {0}")]
pub struct BootstrapPolicyError(#[from] anyhow::Error);

fn parse_policy() -> anyhow::Result<Policy> {
    let document = kuorum_schema::yaml::to_json(POLICY.as_bytes())?;
    Ok(kuorum_schema::value::from_value(&document.value)?)
}

/// Returns the objects of a release and its gates, with roles before the bindings that reference them.
pub fn objects(features: Features) -> Result<Vec<PolicyObject>, BootstrapPolicyError> {
    let mut policy = parse_policy()?;
    for roles in [&mut policy.cluster_roles, &mut policy.controller_roles, &mut policy.roles] {
        roles.retain(|role| role.when.holds(features));
        for rules in roles.iter_mut().filter_map(|role| role.rules.as_mut()) {
            rules.retain(|rule| rule.when.holds(features));
        }
    }

    let mut objects = Vec::with_capacity(160);
    let mut bindings = Vec::with_capacity(64);
    for role in &policy.cluster_roles {
        objects.push(PolicyObject {
            kind: Kind::ClusterRole,
            object: role_object(&role.name, role),
        });
        if let Some(subjects) = &role.subjects {
            bindings.push(cluster_binding(&role.name, subjects));
        }
    }

    for role in &policy.controller_roles {
        let name = format!("system:controller:{}", role.name);
        let account = format!("ServiceAccount/{CONTROLLER_NAMESPACE}/{}", role.name);
        objects.push(PolicyObject { kind: Kind::ClusterRole, object: role_object(&name, role) });
        bindings.push(cluster_binding(&name, &[account]));
    }

    for role in &policy.roles {
        objects.push(PolicyObject { kind: Kind::Role, object: role_object(&role.name, role) });
    }

    objects.append(&mut bindings);
    for b in &policy.role_bindings {
        let object = binding_object("RoleBinding", &b.name, Some(&b.namespace), ("Role", &b.role), &b.subjects);
        objects.push(PolicyObject { kind: Kind::RoleBinding, object });
    }
    Ok(objects)
}

/// Returns the static rules for all nodes, each with the condition under which it applies.
pub fn node_rules() -> Result<Vec<(Condition, PolicyRule)>, BootstrapPolicyError> {
    let policy = parse_policy()?;
    let role = policy.cluster_roles.iter().find(|role| role.name == NODE_ROLE);
    let role = role.with_context(|| format!("there is no role {NODE_ROLE}"))?;
    let conditions = role.rules.iter().flatten().map(|rule| rule.when);
    Ok(conditions.zip(PolicyRule::from_role(&role_object(NODE_ROLE, role))).collect())
}

fn metadata(name: &str, namespace: Option<&str>) -> Value {
    let mut metadata = object!(ObjectMeta {
        NAME: name,
        LABELS: {"kubernetes.io/bootstrapping": "rbac-defaults"},
        ANNOTATIONS: {AUTOUPDATE: "true"},
    });
    ObjectMeta::of_mut(&mut metadata).namespace_mut().set(namespace);
    metadata
}

fn role_object(name: &str, role: &Role) -> Value {
    let mut metadata = metadata(name, role.namespace.as_deref());
    for to in &role.aggregate_to {
        ObjectMeta::of_mut(&mut metadata)
            .labels_mut()
            .insert(aggregate_label(to), "true");
    }

    let kind = if role.namespace.is_some() { "Role" } else { "ClusterRole" };
    let mut object = object!(ClusterRole {
        API_VERSION: format!("{GROUP}/v1"),
        KIND: kind,
        METADATA: metadata
    });

    if role.aggregates {
        let selector = object!(LabelSelector { MATCH_LABELS: {(aggregate_label(name)): "true"} });
        ClusterRole::of_mut(&mut object)
            .aggregation_rule_mut()
            .or_insert()
            .cluster_role_selectors_mut()
            .push(selector);
    }

    object[ClusterRole::RULES] = match &role.rules {
        Some(rules) => rules.iter().map(rule_object).collect(),
        None => Value::Null,
    };
    object
}

fn aggregate_label(to: &str) -> String {
    format!("{GROUP}/aggregate-to-{to}")
}

fn rule_object(rule: &Rule) -> Value {
    use rbac_v1::PolicyRule;

    let mut object = object!(PolicyRule { VERBS: rule.verbs });
    let fields = PolicyRule::of_mut(&mut object);
    fields.api_groups_mut().set(rule.groups.as_deref());
    fields.resources_mut().set(rule.resources.as_deref());
    fields.resource_names_mut().set(rule.names.as_deref());
    fields.non_resource_urls_mut().set(rule.urls.as_deref());
    object
}

fn cluster_binding(name: &str, subjects: &[String]) -> PolicyObject {
    let object = binding_object("ClusterRoleBinding", name, None, ("ClusterRole", name), subjects);
    PolicyObject { kind: Kind::ClusterRoleBinding, object }
}

fn binding_object(kind: &str, name: &str, namespace: Option<&str>, role: (&str, &str), subjects: &[String]) -> Value {
    let mut object = object!(RoleBinding {
        API_VERSION: format!("{GROUP}/v1"),
        KIND: kind,
        METADATA: metadata(name, namespace),
        ROLE_REF: RoleRef { API_GROUP: GROUP, KIND: role.0, NAME: role.1 },
    });
    if !subjects.is_empty() {
        object[RoleBinding::SUBJECTS] = subjects.iter().map(|s| subject_object(s)).collect();
    }
    object
}

/// Parses `User/<name>`, `Group/<name>` or `ServiceAccount/<namespace>/<name>`.
fn subject_object(text: &str) -> Value {
    let (kind, rest) = text.split_once('/').unwrap_or((text, ""));
    if kind == "ServiceAccount"
        && let Some((namespace, name)) = rest.split_once('/')
    {
        return object!(Subject { KIND: kind, NAME: name, NAMESPACE: namespace });
    }
    object!(Subject { API_GROUP: GROUP, KIND: kind, NAME: rest })
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use kuorum_schema::features::{Gate, Release};

    use super::*;

    /// Returns the roles with the resources of each rule, and the bindings, that only `features` have and `base` lack.
    fn added(base: Features, features: Features) -> Vec<String> {
        let entries = |features| -> Vec<String> {
            let describe = |o: &PolicyObject| match o.object["rules"].as_array() {
                Some(rules) => rules.iter().map(|rule| format!("{} {}", o.name(), rule["resources"])).collect(),
                None => vec![o.name().to_owned()],
            };
            objects(features).unwrap().iter().flat_map(describe).collect()
        };
        let base = entries(base);
        entries(features).into_iter().filter(|entry| !base.contains(entry)).collect()
    }

    #[test]
    fn gates_and_releases_add_their_rules() {
        let old = Features::defaults(Release::new(36));
        let expected = [
            r#"system:node ["podcertificaterequests"]"#,
            r#"system:controller:podcertificaterequestcleaner ["podcertificaterequests"]"#,
            "system:controller:podcertificaterequestcleaner",
        ];
        assert_eq!(added(old, old.with(Gate::PodCertificateRequest, true)), expected);

        let gates = [
            Gate::ClusterTrustBundle,
            Gate::DRADeviceTaintRules,
            Gate::PodCertificateRequest,
            Gate::StorageVersionMigrator,
        ];
        let with_gates = gates.into_iter().fold(old, |features, gate| features.with(gate, true));
        let new = Features::defaults(Release::new(37));
        assert_eq!(added(with_gates, new), [r#"system:controller:node-controller ["leases"]"#]);
        assert_eq!(added(new, with_gates), [""; 0]);
    }

    #[test]
    fn device_taint_rules_need_no_gate_of_their_own_before_1_35() {
        let readers = |minor| {
            let base = Features::defaults(Release::new(minor));
            let mut rules = added(base, base.with(Gate::DRADeviceTaints, true));
            rules.retain(|rule| rule.contains("devicetaintrules"));
            rules
        };

        let expected = [
            r#"system:kube-scheduler ["devicetaintrules"]"#,
            r#"system:controller:device-taint-eviction-controller ["devicetaintrules"]"#,
        ];
        assert_eq!(readers(34), expected);
        assert_eq!(readers(35), [""; 0]);
    }

    #[test]
    fn the_policy_matches_kube_apiserver() {
        let objects = objects(Features::defaults(Release::new(36))).unwrap();
        let count = |kind: Kind| objects.iter().filter(|o| o.kind == kind).count();
        assert_eq!(Kind::ALL.map(count), [7, 69, 7, 50]);

        let find =
            |kind: Kind, name: &str| &objects.iter().find(|o| o.kind == kind && o.name() == name).unwrap().object;
        let edit = find(Kind::ClusterRole, "edit");
        assert_eq!(edit["metadata"]["labels"]["rbac.authorization.k8s.io/aggregate-to-admin"], "true");
        assert_eq!(
            edit["aggregationRule"]["clusterRoleSelectors"][0]["matchLabels"],
            json!({"rbac.authorization.k8s.io/aggregate-to-edit": "true"})
        );

        let bound = find(Kind::ClusterRoleBinding, "system:controller:job-controller");
        let account = json!([{"kind": "ServiceAccount", "name": "job-controller", "namespace": "kube-system"}]);
        assert_eq!(bound["subjects"], account);
        assert!(find(Kind::ClusterRoleBinding, "system:node").get("subjects").is_none());

        // Every binding references a role of the policy, and every role has rules or an aggregation rule.
        for o in &objects {
            match o.kind {
                Kind::Role | Kind::ClusterRole => {
                    assert!(o.object["rules"].is_array() || o.object["aggregationRule"].is_object(), "{}", o.name());
                }
                Kind::RoleBinding | Kind::ClusterRoleBinding => {
                    let role = &o.object["roleRef"];
                    let of_kind = if role["kind"] == "Role" { Kind::Role } else { Kind::ClusterRole };
                    let named = |r: &&PolicyObject| r.kind == of_kind && role["name"] == r.name();
                    let role_exists = objects
                        .iter()
                        .filter(named)
                        .any(|r| r.namespace().is_empty() || r.namespace() == o.namespace());
                    assert!(role_exists, "{}", o.name());
                }
            }
        }
        assert!(node_rules().unwrap().len() > 20);
    }
}
