//! Reads FlowSchemas and PriorityLevelConfigurations into the defaulted, validated types of this crate.

use kuorum_schema::Value;
use kuorum_schema::api::{Items, flowcontrol_v1 as v1};

use crate::shuffle::Dealer;

/// The name of the level that has no limit, and of its FlowSchema.
pub const EXEMPT: &str = "exempt";
/// The name of the level for requests that match nothing else, and of its FlowSchema.
pub const CATCH_ALL: &str = "catch-all";

/// Upper bound on a level's queues, which are allocated up front. More queues would not isolate flows any better.
const QUEUES_MAX: u32 = 1 << 16;
/// The default `nominalConcurrencyShares` of a limited level.
const SHARES_DEFAULT: u32 = 30;
/// The default `matchingPrecedence`.
const PRECEDENCE_DEFAULT: i64 = 1000;

/// A FlowSchema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlowSchema {
    pub name: String,
    pub uid: String,
    /// The matching schema with the lowest value wins. Ties are broken by name.
    pub precedence: i64,
    /// The name of its priority level.
    pub level: String,
    pub distinguisher: Option<Distinguisher>,
    rules: Value,
}

/// The request attribute that separates the flows of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distinguisher {
    ByUser,
    ByNamespace,
}

/// A PriorityLevelConfiguration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PriorityLevel {
    pub name: String,
    pub uid: String,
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

impl FlowSchema {
    /// Reads a FlowSchema. It only fails for objects that API validation would reject.
    pub fn from_json(object: &Value) -> Result<Self, String> {
        let schema = v1::FlowSchema::of(object);
        let spec = schema.spec();
        let level = spec
            .priority_level_configuration()
            .present()
            .ok_or("priorityLevelConfiguration is missing")?;

        let distinguisher = match spec.distinguisher_method().present().map(v1::FlowDistinguisherMethod::r#type) {
            None => None,
            Some("ByUser") => Some(Distinguisher::ByUser),
            Some("ByNamespace") => Some(Distinguisher::ByNamespace),
            Some(other) => return Err(format!("unknown distinguisherMethod type {other:?}")),
        };

        Ok(FlowSchema {
            name: schema.metadata().name().to_owned(),
            uid: schema.metadata().uid().to_owned(),
            precedence: if spec.matching_precedence() == 0 {
                PRECEDENCE_DEFAULT
            } else {
                spec.matching_precedence()
            },
            level: level.name().to_owned(),
            distinguisher,
            rules: spec.rules().raw().clone(),
        })
    }

    pub fn rules(&self) -> Items<'_, &v1::PolicyRulesWithSubjects> {
        Items::of(&self.rules)
    }
}

impl PriorityLevel {
    /// Reads a PriorityLevelConfiguration. It only fails for objects that API validation would reject.
    pub fn from_json(object: &Value) -> Result<Self, String> {
        let level = v1::PriorityLevelConfiguration::of(object);
        let name = level.metadata().name().to_owned();
        let spec = level.spec();
        if (spec.r#type() == "Exempt") != (name == EXEMPT) {
            return Err(format!("type must be Exempt if and only if the name is {EXEMPT:?}"));
        }

        let uid = level.metadata().uid().to_owned();
        match (spec.r#type(), spec.limited().present(), spec.exempt().present()) {
            ("Exempt", None, _) => Ok(PriorityLevel {
                name,
                uid,
                shares: spec.exempt().nominal_concurrency_shares().map_or(Ok(0), unsigned)?,
                lendable_percent: spec.exempt().lendable_percent().map_or(Ok(0), unsigned)?.min(100),
                borrowing_limit_percent: None,
                response: LimitResponse::Exempt,
            }),
            ("Limited", Some(limited), None) => Ok(PriorityLevel {
                name,
                uid,
                shares: limited.nominal_concurrency_shares().map_or(Ok(SHARES_DEFAULT), unsigned)?,
                lendable_percent: limited.lendable_percent().map_or(Ok(0), unsigned)?.min(100),
                borrowing_limit_percent: limited.borrowing_limit_percent().map(unsigned).transpose()?,
                response: limit_response(limited.limit_response())?,
            }),
            _ => Err("exactly one of limited and exempt must be set, matching type".to_owned()),
        }
    }

    /// Returns whether the level has more than one queue, so that the flow distinguisher matters.
    pub fn has_flows(&self) -> bool {
        matches!(self.response, LimitResponse::Queue { dealer, .. } if dealer.deck() > 1)
    }
}

fn limit_response(response: &v1::LimitResponse) -> Result<LimitResponse, String> {
    match (response.r#type(), response.queuing().present()) {
        ("Reject", None) => Ok(LimitResponse::Reject),
        ("Queue", Some(queuing)) => {
            let queues = unsigned(queuing.queues())?;
            let hand_size = unsigned(queuing.hand_size())?;
            let dealer = Dealer::new(queues.min(QUEUES_MAX), hand_size)
                .ok_or_else(|| format!("invalid handSize {hand_size} for {queues} queues"))?;
            Ok(LimitResponse::Queue {
                dealer,
                length_max: unsigned(queuing.queue_length_limit())?.max(1) as usize,
            })
        }
        (kind, _) => Err(format!("queuing does not match limitResponse type {kind:?}")),
    }
}

fn unsigned(number: i64) -> Result<u32, String> {
    u32::try_from(number).map_err(|_| format!("{number} is out of range"))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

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
        assert_matches!(level.response, LimitResponse::Queue { dealer, .. } if dealer.deck() == QUEUES_MAX);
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
        assert_eq!((schema.precedence, schema.distinguisher), (1000, None));
        assert!(schema.rules().first().unwrap().resource_rules().is_empty());

        let error = FlowSchema::from_json(&json!({"metadata": {"name": "s"}})).unwrap_err();
        assert!(error.contains("priorityLevelConfiguration is missing"), "{error}");
    }
}
