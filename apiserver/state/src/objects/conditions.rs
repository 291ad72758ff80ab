//! Conditions in the status of an object.

use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::value::name::CONDITIONS;

use crate::clock::now;

/// Replaces or adds a condition. `lastTransitionTime` only changes if the condition's status does.
pub fn set_condition(status: &mut Value, mut condition: Value) {
    let mut conditions = status[CONDITIONS].as_array().cloned().unwrap_or_default();
    let new = Condition::of_mut(&mut condition);
    new.last_transition_time_mut().set(now());

    match conditions.iter_mut().find(|old| Condition::of(old).r#type() == new.r#type()) {
        Some(old) => {
            if Condition::of(old).status() == new.status() {
                new.last_transition_time_mut().copy_from(old);
            }
            *old = condition;
        }
        None => conditions.push(condition),
    }
    status[CONDITIONS] = conditions.into();
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn condition_keeps_its_position_and_transition_time() {
        let time = "2024-05-01T10:00:00Z";
        let mut status = json!({"conditions": [
            {"type": "A", "status": "True", "reason": "Old", "lastTransitionTime": time}, {"type": "B", "status": "True"},
        ]});
        set_condition(&mut status, json!({"type": "A", "status": "True"}));
        assert_eq!(status["conditions"][0], json!({"type": "A", "status": "True", "lastTransitionTime": time}));

        set_condition(&mut status, json!({"type": "A", "status": "False"}));
        assert_ne!(status["conditions"][0]["lastTransitionTime"], time);

        set_condition(&mut status, json!({"type": "C", "status": "True"}));
        let types: Vec<&Value> = status["conditions"]
            .as_array()
            .map_or(&[][..], Vec::as_slice)
            .iter()
            .map(|c| &c["type"])
            .collect();
        assert_eq!(types, ["A", "B", "C"]);
    }
}
