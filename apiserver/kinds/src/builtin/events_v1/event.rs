//! The events.k8s.io view of core Events: the same objects with different field names.

use kuorum_schema::Value;

use crate::builtin::core_v1::event;
use crate::hooks::Hooks;

pub const HOOKS: Hooks = Hooks {
    from_storage: Some(from_core),
    to_storage: Some(to_core),
    validate_first: Some(|object, _, _| event::validate(&as_core(object), "reportingController")),
    validate_create: Some(|object, _| event::validate_events_v1_create(&as_core(object))),
    validate_update: Some(|new, old, _| event::validate_events_v1_update(&as_core(new), &as_core(old))),
    table: Some(event::TABLE),
    ..Hooks::NONE
};

/// Renamed fields as `(core, events.k8s.io)`. All other fields have the same name in both.
const NAMES: [(&str, &str); 7] = [
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
];

fn from_core(object: &mut Value) {
    rename(object, "events.k8s.io/v1", |(core, new)| (core, new));
}

fn as_core(object: &Value) -> Value {
    let mut core = object.clone();
    to_core(&mut core);
    core
}

fn to_core(object: &mut Value) {
    rename(object, "v1", |(core, new)| (new, core));
}

fn rename(
    object: &mut Value,
    api_version: &str,
    direction: fn((&'static str, &'static str)) -> (&'static str, &'static str),
) {
    let Some(map) = object.as_object_mut() else { return };
    map.insert("apiVersion".to_owned(), api_version.into());
    for pair in NAMES {
        let (from, to) = direction(pair);
        if let Some(value) = map.remove(from) {
            map.insert(to.to_owned(), value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn conversion_round_trips() {
        let core = json!({"apiVersion": "v1", "kind": "Event", "involvedObject": {"name": "p"}, "message": "m",
                          "count": 2, "source": {"component": "c"}, "reason": "R"});
        let mut event = core.clone();
        from_core(&mut event);
        assert_eq!(event["note"], "m");
        assert_eq!(event["deprecatedCount"], 2);
        assert!(event.get("message").is_none());
        to_core(&mut event);
        assert_eq!(event, core);
    }
}
