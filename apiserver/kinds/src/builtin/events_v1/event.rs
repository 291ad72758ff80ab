//! The events.k8s.io view of core Events: the same objects with different field names.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1;
use kuorum_schema::api::events_v1::Event;
use kuorum_schema::value::Name;

use crate::builtin::core_v1::event;
use crate::hooks::{Hooks, untyped};

pub const HOOKS: Hooks = Hooks {
    from_storage: Some(from_core),
    to_storage: Some(to_core),
    validate_first: Some(|object, _, _| event::validate(core_v1::Event::of(&as_core(object)), "reportingController")),
    validate_create: Some(|object, _| event::validate_events_v1_create(core_v1::Event::of(&as_core(object)))),
    validate_update: Some(|new, old, _| {
        event::validate_events_v1_update(core_v1::Event::of(&as_core(new)), core_v1::Event::of(&as_core(old)))
    }),
    table: untyped!(event::HOOKS).table,
    ..Hooks::NONE
};

/// Renamed fields as `(core, events.k8s.io)`. All other fields have the same name in both.
const NAMES: [(Name, Name); 7] = [
    (core_v1::Event::INVOLVED_OBJECT, Event::REGARDING),
    (core_v1::Event::MESSAGE, Event::NOTE),
    (core_v1::Event::REPORTING_COMPONENT, Event::REPORTING_CONTROLLER),
    (core_v1::Event::SOURCE, Event::DEPRECATED_SOURCE),
    (core_v1::Event::FIRST_TIMESTAMP, Event::DEPRECATED_FIRST_TIMESTAMP),
    (core_v1::Event::LAST_TIMESTAMP, Event::DEPRECATED_LAST_TIMESTAMP),
    (core_v1::Event::COUNT, Event::DEPRECATED_COUNT),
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

fn rename(object: &mut Value, api_version: &str, direction: fn((Name, Name)) -> (Name, Name)) {
    let Some(map) = object.as_object_mut() else { return };
    map.insert(Event::API_VERSION, api_version.into());
    for pair in NAMES {
        let (from, to) = direction(pair);
        if let Some(value) = map.remove(from) {
            map.insert(to, value);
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
