//! Built-in objects as Go values. They read like their JSON, but structs are compared as `Semantic.DeepEqual` does.
//! Upstream: `SchemalessTypedToVal`.

use kuorum_schema::quantity::Quantity;
use kuorum_schema::{Node, ScalarKind, Schema as GoType, Value as Json};

use super::equality::all;
use super::{BYTES_PER_STEP, List, Map, Value};
use crate::budget::Budget;
use crate::error::Error;

/// The work of parsing two short quantities.
const QUANTITY_STEPS: u64 = 16;

impl<'a> Value<'a> {
    /// Wraps the JSON that Go serializes for a value of `go_type`. Without a type, it is [`Value::dynamic`].
    pub fn from_go(json: &'a Json, go_type: Option<&'a GoType>) -> Value<'a> {
        match (json, go_type.map(|go_type| (go_type, go_type.node()))) {
            (Json::Object(members), Some((go_type, Node::Object(_) | Node::Map(_)))) => {
                Value::Map(Map::Go { members, go_type })
            }
            (Json::Array(items), Some((_, Node::List(list)))) => {
                Value::List(List::Go { items, item_type: list.items() })
            }
            _ => Value::dynamic(json),
        }
    }

    /// Returns whether `self == other` is an error instead of false, as it is for a Go list or map beside a value of
    /// another kind.
    pub(crate) fn rejects_comparison(&self, other: &Value<'a>) -> bool {
        match self {
            Value::List(List::Go { .. }) => !matches!(other, Value::List(_) | Value::Null),
            Value::Map(Map::Go { .. }) => !matches!(other, Value::Map(_) | Value::Null),
            _ => false,
        }
    }
}

/// Returns the type of a struct's field or of a map's values.
pub(super) fn member_type<'a>(go_type: &'a GoType, name: &str) -> Option<&'a GoType> {
    match go_type.node() {
        Node::Map(map) => Some(&**map.values()),
        _ => go_type.field(name).map(|field| &**field.schema()),
    }
}

/// Compares two Go structs, or returns `None` unless both are structs. Those of different types are never equal.
pub(super) fn structs_equal(a: &Map<'_>, b: &Map<'_>, budget: &Budget) -> Option<Result<bool, Error>> {
    let (Map::Go { members, go_type }, Map::Go { members: others, go_type: other_type }) = (a, b) else {
        return None;
    };
    if go_type.as_object()?.name() != other_type.as_object()?.name() {
        return Some(Ok(false));
    }
    Some(members_equal(go_type, members, others, budget))
}

fn members_equal(
    go_type: &GoType,
    a: &kuorum_schema::Map,
    b: &kuorum_schema::Map,
    budget: &Budget,
) -> Result<bool, Error> {
    Ok(a.len() == b.len()
        && all(a, |(name, value)| {
            budget.spend_steps(1 + name.len() as u64 / BYTES_PER_STEP)?;
            b.get(name)
                .map_or(Ok(false), |other| deep_equal(member_type(go_type, name), value, other, budget))
        })?)
}

/// Quantities are equal by their numeric values, and a nil list or map equals an empty one.
fn deep_equal(go_type: Option<&GoType>, a: &Json, b: &Json, budget: &Budget) -> Result<bool, Error> {
    budget.spend_steps(1)?;
    match (go_type.map(|go_type| (go_type, go_type.node())), a, b) {
        (Some((go_type, Node::Object(_) | Node::Map(_))), Json::Object(a), Json::Object(b)) => {
            members_equal(go_type, a, b, budget)
        }
        (Some((_, Node::List(list))), Json::Array(a), Json::Array(b)) => Ok(a.len() == b.len()
            && all(a.iter().zip(b.iter()), |(a, b)| deep_equal(Some(&**list.items()), a, b, budget))?),
        (Some((_, Node::List(_) | Node::Map(_))), Json::Null, other)
        | (Some((_, Node::List(_) | Node::Map(_))), other, Json::Null) => {
            Ok(other.is_null() || Value::dynamic(other).size() == 0)
        }
        (Some((_, Node::Scalar(ScalarKind::Quantity))), Json::String(a), Json::String(b)) => {
            budget.spend_steps(QUANTITY_STEPS + (a.len() + b.len()) as u64)?;
            Ok(a == b || Quantity::parse(a).is_ok_and(|a| Quantity::parse(b).is_ok_and(|b| a == b)))
        }
        _ => Value::dynamic(a).equals(&Value::dynamic(b), budget),
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::api::Struct;
    use kuorum_schema::api::core_v1::PodSpec;
    use kuorum_schema::json;

    use super::*;
    use crate::functions::format_value;
    use crate::{Dialect, Program};

    fn evaluate(source: &str, spec: &Json, go_type: Option<&GoType>, units: u64) -> String {
        let program = Program::parse(source).unwrap();
        let result = program.evaluate(&[("spec", Value::from_go(spec, go_type))], &Budget::new(units), Dialect::LATEST);
        result.map_or_else(|error| error.to_string(), |value| format_value(&value))
    }

    #[test]
    fn go_values_differ_from_their_json_only_in_comparisons() {
        let container =
            |memory: &str| json!({"name": "c", "resources": {"limits": {"memory": memory}}, "securityContext": {}});
        let spec = json!({
            "containers": [container("1Gi"), container("1073741824"), container("2Gi")],
            "initContainers": [container("1073741824")],
            "securityContext": {},
        });

        for (source, as_json, as_go) in [
            ("spec.containers[0] == spec.containers[1]", "false", "true"),
            ("spec.containers[0] != spec.containers[2]", "true", "true"),
            ("spec.containers.slice(0, 1) == spec.initContainers", "false", "true"),
            ("spec.containers[0] in spec.initContainers", "false", "true"),
            ("spec.containers[0].resources.limits == spec.containers[1].resources.limits", "false", "false"),
            ("spec.containers[0].resources == {'limits': {'memory': '1Gi'}}", "true", "true"),
            ("spec.securityContext == spec.containers[0].securityContext", "true", "false"),
            ("spec.securityContext == {} && spec.securityContext != null", "true", "true"),
            ("spec.securityContext == ''", "false", "no such overload"),
            ("spec.containers == {}", "false", "no such overload"),
            ("spec.containers != ''", "true", "true"),
            ("optional.ofNonZeroValue(spec.securityContext).hasValue()", "false", "true"),
            ("spec.containers[2].resources.limits.transformList(k, v, k + v)", "[memory2Gi]", "[memory2Gi]"),
            ("spec.unknown", "no such key: unknown", "no such key: unknown"),
        ] {
            let actual = [None, Some(PodSpec::catalog_type())].map(|go_type| evaluate(source, &spec, go_type, 1000));
            assert_eq!(actual, [as_json, as_go], "{source}");
        }
    }

    #[test]
    fn a_comparison_of_structs_is_charged_for_its_work() {
        let spec = json!({"containers": vec![json!({"name": "c"}); 10_000]});
        let result = evaluate("spec == spec", &spec, Some(PodSpec::catalog_type()), 100);
        assert_eq!(result, Error::OverBudget.to_string());
    }
}
