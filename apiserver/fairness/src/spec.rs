//! Parses FlowSchemas and PriorityLevelConfigurations from JSON into the defaulted, validated types of this crate.

use kuorum_schema::Value;
use serde::Deserialize;

use crate::shuffle::Dealer;

/// The name of the level that has no limit, and of its FlowSchema.
pub const EXEMPT: &str = "exempt";
/// The name of the level for requests that match nothing else, and of its FlowSchema.
pub const CATCH_ALL: &str = "catch-all";

/// Upper bound on a level's queues, which are allocated up front. More queues would not isolate flows any better.
const QUEUES_MAX: u32 = 1 << 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Metadata {
    pub name: String,
    pub uid: String,
}

/// A FlowSchema.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct FlowSchema {
    pub metadata: Metadata,
    pub spec: FlowSchemaSpec,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FlowSchemaSpec {
    /// The matching schema with the lowest value wins. Ties are broken by name.
    #[serde(default = "default_precedence")]
    pub matching_precedence: i64,
    pub priority_level_configuration: LevelReference,
    #[serde(default)]
    pub distinguisher_method: Option<DistinguisherMethod>,
    #[serde(default)]
    pub rules: Vec<PolicyRules>,
}

fn default_precedence() -> i64 {
    1000
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct LevelReference {
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct DistinguisherMethod {
    #[serde(rename = "type")]
    pub kind: Distinguisher,
}

/// The request attribute that separates the flows of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Distinguisher {
    ByUser,
    ByNamespace,
}

/// Rules and the subjects that they apply to. `null` lists, which Go clients send, are read as empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyRules {
    #[serde(deserialize_with = "null_as_empty")]
    pub subjects: Vec<Subject>,
    #[serde(deserialize_with = "null_as_empty")]
    pub resource_rules: Vec<ResourceRule>,
    #[serde(deserialize_with = "null_as_empty")]
    pub non_resource_rules: Vec<NonResourceRule>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Subject {
    pub user: Option<Named>,
    pub group: Option<Named>,
    pub service_account: Option<Named>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Named {
    pub namespace: String,
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResourceRule {
    #[serde(deserialize_with = "null_as_empty")]
    pub verbs: Vec<String>,
    #[serde(deserialize_with = "null_as_empty")]
    pub api_groups: Vec<String>,
    #[serde(deserialize_with = "null_as_empty")]
    pub resources: Vec<String>,
    #[serde(deserialize_with = "null_as_empty")]
    pub namespaces: Vec<String>,
    pub cluster_scope: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NonResourceRule {
    #[serde(deserialize_with = "null_as_empty")]
    pub verbs: Vec<String>,
    #[serde(rename = "nonResourceURLs", deserialize_with = "null_as_empty")]
    pub non_resource_urls: Vec<String>,
}

fn null_as_empty<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Vec<T>, D::Error> {
    Option::<Vec<T>>::deserialize(from).map(Option::unwrap_or_default)
}

/// A PriorityLevelConfiguration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PriorityLevel {
    pub metadata: Metadata,
    pub shares: u32,
    /// The percentage of its seats that the level may lend, 0 to 100.
    pub lendable_percent: u32,
    /// The borrowing limit as a percentage of the level's seats. `None` means unlimited.
    pub borrowing_limit_percent: Option<u32>,
    pub response: LimitResponse,
}

/// How a level handles a request when no seat is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitResponse {
    /// The level has no concurrency limit.
    Exempt,
    Reject,
    /// The request joins a queue of its hand, unless that queue already holds `length_max` requests.
    Queue {
        dealer: Dealer,
        length_max: usize,
    },
}

#[derive(Deserialize)]
struct RawLevel {
    metadata: Metadata,
    spec: RawSpec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawSpec {
    #[serde(rename = "type")]
    kind: String,
    limited: Option<RawLimited>,
    exempt: Option<RawExempt>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawExempt {
    nominal_concurrency_shares: Option<u32>,
    lendable_percent: Option<u32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawLimited {
    nominal_concurrency_shares: Option<u32>,
    lendable_percent: Option<u32>,
    borrowing_limit_percent: Option<u32>,
    limit_response: RawResponse,
}

#[derive(Deserialize)]
struct RawResponse {
    #[serde(rename = "type")]
    kind: String,
    queuing: Option<RawQueuing>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawQueuing {
    queues: u32,
    hand_size: u32,
    queue_length_limit: usize,
}

/// The default `nominalConcurrencyShares` of a limited level.
const SHARES_DEFAULT: u32 = 30;

impl PriorityLevel {
    /// Parses a PriorityLevelConfiguration. It only fails for objects that API validation would reject.
    pub fn from_json(object: &Value) -> Result<Self, String> {
        let RawLevel { metadata, spec } = RawLevel::deserialize(object).map_err(|e| e.to_string())?;
        if (spec.kind == "Exempt") != (metadata.name == EXEMPT) {
            return Err(format!("type must be Exempt if and only if the name is {EXEMPT:?}"));
        }
        match (spec.kind.as_str(), spec.limited, spec.exempt) {
            ("Exempt", None, exempt) => Ok(PriorityLevel {
                metadata,
                shares: exempt.as_ref().and_then(|e| e.nominal_concurrency_shares).unwrap_or(0),
                lendable_percent: exempt.and_then(|e| e.lendable_percent).unwrap_or(0).min(100),
                borrowing_limit_percent: None,
                response: LimitResponse::Exempt,
            }),
            ("Limited", Some(limited), None) => Ok(PriorityLevel {
                metadata,
                shares: limited.nominal_concurrency_shares.unwrap_or(SHARES_DEFAULT),
                lendable_percent: limited.lendable_percent.unwrap_or(0).min(100),
                borrowing_limit_percent: limited.borrowing_limit_percent,
                response: parse_limit_response(limited.limit_response)?,
            }),
            _ => Err("exactly one of limited and exempt must be set, matching type".to_owned()),
        }
    }

    /// Returns whether the level has more than one queue, so that the flow distinguisher matters.
    pub fn has_flows(&self) -> bool {
        matches!(self.response, LimitResponse::Queue { dealer, .. } if dealer.deck() > 1)
    }
}

fn parse_limit_response(raw: RawResponse) -> Result<LimitResponse, String> {
    match (raw.kind.as_str(), raw.queuing) {
        ("Reject", None) => Ok(LimitResponse::Reject),
        ("Queue", Some(queuing)) => {
            let dealer = Dealer::new(queuing.queues.min(QUEUES_MAX), queuing.hand_size)
                .ok_or_else(|| format!("invalid handSize {} for {} queues", queuing.hand_size, queuing.queues))?;
            Ok(LimitResponse::Queue { dealer, length_max: queuing.queue_length_limit.max(1) })
        }
        (kind, _) => Err(format!("queuing does not match limitResponse type {kind:?}")),
    }
}

impl FlowSchema {
    pub fn from_json(object: &Value) -> Result<Self, String> {
        FlowSchema::deserialize(object).map_err(|e| e.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn parses_priority_levels() {
        let limited = |response: Value| json!({"type": "Limited", "limited": {"limitResponse": response}});
        let queuing = |queues: u32, hand: u32| json!({"type": "Queue", "queuing": {"queues": queues, "handSize": hand, "queueLengthLimit": 50}});
        for (name, spec, ok) in [
            ("exempt", json!({"type": "Exempt"}), true),
            ("exempt", json!({"type": "Exempt", "exempt": {"nominalConcurrencyShares": 3}}), true),
            ("other", json!({"type": "Exempt"}), false),
            ("exempt", limited(json!({"type": "Reject"})), false),
            ("a", limited(json!({"type": "Reject"})), true),
            ("a", limited(queuing(64, 6)), true),
            ("a", limited(queuing(4, 6)), false),
            ("a", limited(json!({"type": "Queue"})), false),
            ("a", json!({"type": "Limited"}), false),
        ] {
            let level = PriorityLevel::from_json(&json!({"metadata": {"name": name}, "spec": spec}));
            assert_eq!(level.is_ok(), ok, "{name} {spec}: {level:?}");
        }
        let level = json!({"metadata": {"name": "a"}, "spec": limited(queuing(10_000_000, 2))});
        let level = PriorityLevel::from_json(&level).unwrap();
        assert_eq!((level.shares, level.has_flows()), (30, true));
        assert!(matches!(level.response, LimitResponse::Queue { dealer, .. } if dealer.deck() == QUEUES_MAX));
    }

    #[test]
    fn parses_flow_schemas() {
        let schema = json!({
            "metadata": {"name": "s", "uid": "u"},
            "spec": {
                "priorityLevelConfiguration": {"name": "l"},
                "rules": [{"subjects": [{"kind": "User", "user": {"name": "a"}}], "resourceRules": null}],
            },
        });
        let schema = FlowSchema::from_json(&schema).unwrap();
        assert_eq!((schema.spec.matching_precedence, schema.spec.distinguisher_method), (1000, None));
        assert!(schema.spec.rules[0].resource_rules.is_empty());
        assert!(FlowSchema::from_json(&json!({"metadata": {"name": "s"}})).is_err());
    }
}
