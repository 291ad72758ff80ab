//! The mandatory and suggested FlowSchemas and PriorityLevelConfigurations of every cluster. Upstream:
//! `k8s.io/apiserver/pkg/apis/flowcontrol/bootstrap`.

use std::sync::LazyLock;

use kuorum_schema::api::flowcontrol_v1::{
    ExemptPriorityLevelConfiguration, FlowSchema, FlowSchemaSpec, GroupSubject, LimitResponse,
    LimitedPriorityLevelConfiguration, NonResourcePolicyRule, PolicyRulesWithSubjects,
    PriorityLevelConfigurationReference, PriorityLevelConfigurationSpec, QueuingConfiguration, ResourcePolicyRule,
    ServiceAccountSubject, Subject, UserSubject,
};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::{Value, json, object};

use crate::spec::{CATCH_ALL, EXEMPT};

/// Annotation that controls whether the server resets the object's spec to the default: `true` or `false`.
pub const AUTO_UPDATE: &str = "apf.kubernetes.io/autoupdate-spec";

const API_VERSION: &str = "flowcontrol.apiserver.k8s.io/v1";

/// A default APF configuration object.
#[derive(Clone, Debug)]
pub struct BootstrapObject {
    pub name: &'static str,
    /// Mandatory objects are restored whenever a user changes or deletes them.
    pub mandatory: bool,
    pub object: Value,
}

fn bootstrap(kind: &str, name: &'static str, spec: Value) -> BootstrapObject {
    // Both kinds have these fields.
    let object = object!(FlowSchema {
        API_VERSION: API_VERSION,
        KIND: kind,
        METADATA: ObjectMeta { NAME: name, ANNOTATIONS: {AUTO_UPDATE: "true"} },
        SPEC: spec,
    });
    BootstrapObject { name, mandatory: name == EXEMPT || name == CATCH_ALL, object }
}

/// All PriorityLevelConfigurations.
pub fn priority_levels() -> &'static [BootstrapObject] {
    static ALL: LazyLock<Vec<BootstrapObject>> = LazyLock::new(build_priority_levels);
    &ALL
}

/// All FlowSchemas, in matching order.
pub fn flow_schemas() -> &'static [BootstrapObject] {
    static ALL: LazyLock<Vec<BootstrapObject>> = LazyLock::new(build_flow_schemas);
    &ALL
}

fn build_priority_levels() -> Vec<BootstrapObject> {
    let exempt = object!(PriorityLevelConfigurationSpec {
        TYPE: "Exempt",
        EXEMPT: ExemptPriorityLevelConfiguration { NOMINAL_CONCURRENCY_SHARES: 0, LENDABLE_PERCENT: 0 },
    });

    let levels = [
        (EXEMPT, exempt),
        ("system", limited(30, 33, queue(64, 6))),
        ("node-high", limited(40, 25, queue(64, 6))),
        ("leader-election", limited(10, 0, queue(16, 4))),
        ("workload-high", limited(40, 50, queue(128, 6))),
        ("workload-low", limited(100, 90, queue(128, 6))),
        ("global-default", limited(20, 50, queue(128, 6))),
        (CATCH_ALL, limited(5, 0, object!(LimitResponse { TYPE: "Reject" }))),
    ];
    levels
        .map(|(name, spec)| bootstrap("PriorityLevelConfiguration", name, spec))
        .into()
}

fn limited(shares: u32, lendable_percent: u32, response: Value) -> Value {
    object!(PriorityLevelConfigurationSpec {
        TYPE: "Limited",
        LIMITED: LimitedPriorityLevelConfiguration {
            NOMINAL_CONCURRENCY_SHARES: shares,
            LENDABLE_PERCENT: lendable_percent,
            LIMIT_RESPONSE: response,
        },
    })
}

fn queue(queues: u32, hand_size: u32) -> Value {
    object!(LimitResponse {
        TYPE: "Queue",
        QUEUING: QueuingConfiguration { QUEUES: queues, HAND_SIZE: hand_size, QUEUE_LENGTH_LIMIT: 50 },
    })
}

fn build_flow_schemas() -> Vec<BootstrapObject> {
    let controller_manager = user("system:kube-controller-manager");
    let scheduler = user("system:kube-scheduler");
    let system_accounts = service_accounts("kube-system");
    let nodes = group("system:nodes");
    let everybody = json!([group("system:unauthenticated"), group("system:authenticated")]);
    let probes = object!(PolicyRulesWithSubjects {
        SUBJECTS: everybody,
        NON_RESOURCE_RULES: [NonResourcePolicyRule {
            VERBS: ["get"],
            NON_RESOURCE_URLS: ["/healthz", "/readyz", "/livez"],
        }],
    });

    let leader_election = object!(PolicyRulesWithSubjects {
        SUBJECTS: [controller_manager, scheduler, system_accounts],
        RESOURCE_RULES: [leases(json!(["get", "create", "update"]))],
    });
    let heartbeats = object!(PolicyRulesWithSubjects {
        SUBJECTS: [nodes],
        RESOURCE_RULES: [all_verbs("", json!(["nodes", "nodes/status"])), leases(json!(["*"]))],
    });

    let by_user = Some("ByUser");
    let by_namespace = Some("ByNamespace");
    // Name, matching precedence, priority level, distinguisher method, rule.
    [
        (EXEMPT, 1, EXEMPT, None, everything(json!([group("system:masters")]))),
        ("probes", 2, EXEMPT, None, probes),
        ("system-leader-election", 100, "leader-election", by_user, leader_election),
        ("system-node-high", 400, "node-high", by_user, heartbeats),
        ("system-nodes", 500, "system", by_user, everything(json!([nodes]))),
        ("kube-controller-manager", 800, "workload-high", by_namespace, everything(json!([controller_manager]))),
        ("kube-scheduler", 800, "workload-high", by_namespace, everything(json!([scheduler]))),
        ("kube-system-service-accounts", 900, "workload-high", by_namespace, everything(json!([system_accounts]))),
        ("service-accounts", 9000, "workload-low", by_user, everything(json!([group("system:serviceaccounts")]))),
        ("global-default", 9900, "global-default", by_user, everything(everybody.clone())),
        (CATCH_ALL, 10_000, CATCH_ALL, by_user, everything(everybody)),
    ]
    .map(|(name, precedence, level, method, rule)| {
        let mut spec = object!(FlowSchemaSpec {
            MATCHING_PRECEDENCE: precedence,
            PRIORITY_LEVEL_CONFIGURATION: PriorityLevelConfigurationReference { NAME: level },
            RULES: [rule],
        });
        if let Some(method) = method {
            FlowSchemaSpec::of_mut(&mut spec)
                .distinguisher_method_mut()
                .or_insert()
                .type_mut()
                .set(method);
        }
        bootstrap("FlowSchema", name, spec)
    })
    .into()
}

fn user(name: &str) -> Value {
    object!(Subject { KIND: "User", USER: UserSubject { NAME: name } })
}

fn group(name: &str) -> Value {
    object!(Subject { KIND: "Group", GROUP: GroupSubject { NAME: name } })
}

fn service_accounts(namespace: &str) -> Value {
    object!(Subject {
        KIND: "ServiceAccount",
        SERVICE_ACCOUNT: ServiceAccountSubject { NAME: "*", NAMESPACE: namespace },
    })
}

fn everything(subjects: Value) -> Value {
    object!(PolicyRulesWithSubjects {
        SUBJECTS: subjects,
        RESOURCE_RULES: [all_verbs("*", json!(["*"]))],
        NON_RESOURCE_RULES: [NonResourcePolicyRule { VERBS: ["*"], NON_RESOURCE_URLS: ["*"] }],
    })
}

fn all_verbs(group: &str, resources: Value) -> Value {
    object!(ResourcePolicyRule {
        VERBS: ["*"],
        API_GROUPS: [group],
        RESOURCES: resources,
        NAMESPACES: ["*"],
        CLUSTER_SCOPE: true,
    })
}

fn leases(verbs: Value) -> Value {
    object!(ResourcePolicyRule {
        VERBS: verbs,
        API_GROUPS: ["coordination.k8s.io"],
        RESOURCES: ["leases"],
        NAMESPACES: ["*"],
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{FlowSchema, PriorityLevel};

    #[test]
    fn every_flow_schema_references_an_existing_level() {
        let levels: Vec<PriorityLevel> = priority_levels()
            .iter()
            .map(|level| PriorityLevel::from_json(&level.object).unwrap())
            .collect();
        assert_eq!(levels.len(), 8);
        let schemas = flow_schemas();
        assert_eq!(schemas.len(), 11);

        for schema in schemas {
            let schema = FlowSchema::from_json(&schema.object).unwrap();
            let level = &schema.level;
            assert!(levels.iter().any(|l| l.name == *level), "{level}");
        }
        let mandatory: Vec<&str> = schemas.iter().filter(|s| s.mandatory).map(|s| s.name).collect();
        assert_eq!(mandatory, [EXEMPT, CATCH_ALL]);
    }
}
