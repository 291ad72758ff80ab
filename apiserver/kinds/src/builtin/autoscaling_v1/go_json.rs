//! Decodes and encodes the JSON in annotations like Go's `encoding/json`: field names are case-insensitive, unknown
//! fields are ignored, and one value of the wrong type fails the whole document.

use kuorum_schema::bug::OrReportBug;
use kuorum_schema::codec;
use kuorum_schema::quantity::Quantity;
use kuorum_schema::time::Timestamp;
use kuorum_schema::{Map, Value};

/// The Go type of a value.
pub enum GoType {
    Text,
    Int32,
    Int64,
    Quantity,
    Time,
    List(&'static GoType),
    /// A `map[string]string`.
    Labels,
    Struct(&'static [Field]),
}

/// A struct field.
pub struct Field {
    name: &'static str,
    go_type: GoType,
    /// Whether the field is serialized even if it is unset, as the zero value.
    always: bool,
}

const fn always(name: &'static str, go_type: GoType) -> Field {
    Field { name, go_type, always: true }
}

const fn optional(name: &'static str, go_type: GoType) -> Field {
    Field { name, go_type, always: false }
}

/// `metav1.LabelSelector`
const SELECTOR: GoType = GoType::Struct(&[
    optional("matchLabels", GoType::Labels),
    optional(
        "matchExpressions",
        GoType::List(&GoType::Struct(&[
            always("key", GoType::Text),
            always("operator", GoType::Text),
            optional("values", GoType::List(&GoType::Text)),
        ])),
    ),
]);

const REFERENCE: GoType =
    GoType::Struct(&[always("kind", GoType::Text), always("name", GoType::Text), optional("apiVersion", GoType::Text)]);

/// The type of a list of metrics. Specs and statuses differ in the names of three fields, and in whether the
/// `$measured` ones are optional.
macro_rules! metrics {
    ($value:literal, $average:literal, $utilization:literal, $measured:ident) => {
        GoType::List(&GoType::Struct(&[
            always("type", GoType::Text),
            optional(
                "object",
                GoType::Struct(&[
                    always("target", REFERENCE),
                    always("metricName", GoType::Text),
                    always($value, GoType::Quantity),
                    optional("selector", SELECTOR),
                    optional("averageValue", GoType::Quantity),
                ]),
            ),
            optional(
                "pods",
                GoType::Struct(&[
                    always("metricName", GoType::Text),
                    always($average, GoType::Quantity),
                    optional("selector", SELECTOR),
                ]),
            ),
            optional(
                "resource",
                GoType::Struct(&[
                    always("name", GoType::Text),
                    optional($utilization, GoType::Int32),
                    $measured($average, GoType::Quantity),
                ]),
            ),
            optional(
                "containerResource",
                GoType::Struct(&[
                    always("name", GoType::Text),
                    optional($utilization, GoType::Int32),
                    $measured($average, GoType::Quantity),
                    always("container", GoType::Text),
                ]),
            ),
            optional(
                "external",
                GoType::Struct(&[
                    always("metricName", GoType::Text),
                    optional("metricSelector", SELECTOR),
                    $measured($value, GoType::Quantity),
                    optional($average, GoType::Quantity),
                ]),
            ),
        ]))
    };
}

/// `[]autoscaling/v1.MetricSpec`
pub const METRIC_SPECS: GoType = metrics!("targetValue", "targetAverageValue", "targetAverageUtilization", optional);

/// `[]autoscaling/v1.MetricStatus`
pub const METRIC_STATUSES: GoType =
    metrics!("currentValue", "currentAverageValue", "currentAverageUtilization", always);

/// `[]autoscaling/v1.HorizontalPodAutoscalerCondition`
pub const CONDITIONS: GoType = GoType::List(&GoType::Struct(&[
    always("type", GoType::Text),
    always("status", GoType::Text),
    always("lastTransitionTime", GoType::Time),
    optional("reason", GoType::Text),
    optional("message", GoType::Text),
    optional("observedGeneration", GoType::Int64),
]));

const SCALING_RULES: GoType = GoType::Struct(&[
    optional("stabilizationWindowSeconds", GoType::Int32),
    optional("selectPolicy", GoType::Text),
    optional(
        "policies",
        GoType::List(&GoType::Struct(&[
            always("type", GoType::Text),
            always("value", GoType::Int32),
            always("periodSeconds", GoType::Int32),
        ])),
    ),
    optional("tolerance", GoType::Quantity),
]);

/// The internal `HorizontalPodAutoscalerBehavior`, with v2 field names.
pub const BEHAVIOR: GoType =
    GoType::Struct(&[optional("scaleUp", SCALING_RULES), optional("scaleDown", SCALING_RULES)]);

/// Decodes `json` as `go_type`. Returns `None` for `null` and for input that Go rejects.
pub fn decode(json: &str, go_type: &GoType) -> Option<Value> {
    decode_value(&serde_json::from_str(json).ok()?, go_type)?
}

/// Normalizes `value` to `go_type`. Returns `Some(None)` for `null` and `None` for a type mismatch.
fn decode_value(value: &Value, go_type: &GoType) -> Option<Option<Value>> {
    Some(Some(match (go_type, value) {
        (_, Value::Null) => return Some(None),
        (GoType::Text, Value::String(_)) => value.clone(),
        (GoType::Int32, Value::Number(number)) => i32::try_from(number.as_i64()?).ok()?.into(),
        (GoType::Int64, Value::Number(number)) => number.as_i64()?.into(),
        (GoType::Quantity, Value::String(text)) => Quantity::print(text.trim()).ok()?.into(),
        (GoType::Quantity, Value::Number(number)) => Quantity::print(&number.to_string()).ok()?.into(),
        (GoType::Time, Value::String(text)) => Timestamp::parse(text).ok()?.to_rfc3339().into(),
        (GoType::List(items), Value::Array(list)) => {
            let items = list
                .iter()
                .map(|item| Some(decode_value(item, items)?.unwrap_or_else(|| zero(items))));
            Value::Array(items.collect::<Option<_>>()?)
        }
        (GoType::Labels, Value::Object(labels)) => {
            let label = |(name, value): (&kuorum_schema::value::Key, &Value)| {
                Some((name.clone(), decode_value(value, &GoType::Text)?.unwrap_or_else(|| "".into())))
            };
            Value::Object(labels.iter().map(label).collect::<Option<_>>()?)
        }
        (GoType::Struct(fields), Value::Object(members)) => Value::Object(decode_fields(fields, members)?),
        _ => return None,
    }))
}

fn decode_fields(fields: &[Field], members: &Map) -> Option<Map> {
    let mut decoded = Map::new();
    for Field { name, go_type, always } in fields {
        // If several keys differ only in case, the last one wins.
        let given = members.iter().filter(|(given, _)| given.eq_ignore_ascii_case(name));
        let values: Option<Vec<_>> = given.map(|(_, value)| decode_value(value, go_type)).collect();
        let value = values?.into_iter().flatten().next_back();
        if let Some(value) = value.or_else(|| always.then(|| zero(go_type)).filter(|zero| !zero.is_null())) {
            decoded.insert((*name).to_owned(), value);
        }
    }
    Some(decoded)
}

fn zero(go_type: &GoType) -> Value {
    match go_type {
        GoType::Text => "".into(),
        GoType::Int32 | GoType::Int64 => 0.into(),
        GoType::Quantity => "0".into(),
        GoType::Struct(fields) => Value::Object(decode_fields(fields, &Map::new()).or_report_bug()),
        GoType::Time | GoType::List(_) | GoType::Labels => Value::Null,
    }
}

/// Encodes `value` with its fields in the order of the Go type.
pub fn encode(value: &Value, go_type: &GoType) -> String {
    let mut out = Vec::new();
    write(value, go_type, &mut out);
    String::from_utf8(out).or_report_bug()
}

fn write(value: &Value, go_type: &GoType, out: &mut Vec<u8>) {
    match (go_type, value) {
        (GoType::Struct(fields), Value::Object(members)) => {
            out.push(b'{');
            let start = out.len();
            for Field { name, go_type, always } in *fields {
                let value = members.get(*name).unwrap_or(&Value::Null);
                if !always && is_unset(value) {
                    continue;
                }
                if out.len() > start {
                    out.push(b',');
                }

                codec::print(&(*name).into(), out);
                out.push(b':');
                if value.is_null() {
                    write(&zero(go_type), go_type, out)
                } else {
                    write(value, go_type, out)
                }
            }
            out.push(b'}');
        }
        (GoType::List(go_type), Value::Array(items)) => {
            out.push(b'[');
            for (i, item) in items.iter().enumerate() {
                if i > 0 {
                    out.push(b',');
                }
                write(item, go_type, out);
            }
            out.push(b']');
        }
        _ => codec::print(value, out),
    }
}

fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn decoding_ignores_case_and_checks_types() {
        let metric = json!([{"type": "Resource", "resource": {"name": "memory", "targetAverageValue": "1Gi"}}]);
        for text in [
            r#"[{"type":"Resource","resource":{"name":"memory","targetAverageValue":"1024Mi"}}]"#,
            r#"[{"Type":"Resource","Resource":{"Name":"memory","TargetAverageValue":"1Gi","more":[]}}]"#,
            r#"[{"TYPE":"Resource","resource":{"name":"memory","targetaveragevalue":"1Gi"}}]"#,
        ] {
            assert_eq!(decode(text, &METRIC_SPECS).as_ref(), Some(&metric), "{text}");
        }

        for wrong in [
            "",
            "null",
            "{}",
            r#"[{"type":5}]"#,
            r#"[{"type":"Resource","resource":{"targetAverageUtilization":2.5}}]"#,
            r#"[{"type":"Resource","resource":{"targetAverageValue":"much"}}]"#,
        ] {
            assert_eq!(decode(wrong, &METRIC_SPECS), None, "{wrong}");
        }

        assert_eq!(
            decode(r#"{"ScaleDown":{"policies":[{"type":"Pods"}]},"scaleup":null}"#, &BEHAVIOR),
            Some(json!({"scaleDown": {"policies": [{"type": "Pods", "value": 0, "periodSeconds": 0}]}}))
        );
    }

    #[test]
    fn encoding_matches_go() {
        let selector = json!({"matchExpressions": [{"key": "a", "operator": "Exists"}], "matchLabels": {"b": "c"}});
        let metric = json!([{"type": "Pods", "pods": {"metricName": "m", "selector": selector}}]);
        assert_eq!(
            encode(&metric, &METRIC_SPECS),
            r#"[{"type":"Pods","pods":{"metricName":"m","targetAverageValue":"0","selector":{"matchLabels":{"b":"c"},"matchExpressions":[{"key":"a","operator":"Exists"}]}}}]"#
        );

        let condition = json!([{"type": "AbleToScale", "status": "True", "reason": "", "message": "a < b"}]);
        assert_eq!(
            encode(&condition, &CONDITIONS),
            r#"[{"type":"AbleToScale","status":"True","lastTransitionTime":null,"message":"a \u003c b"}]"#
        );
    }
}
