//! The core Event, which is the storage version and table format of both event APIs.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Event, ObjectReference};
use kuorum_schema::api::events_v1;
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::value::Name;

use crate::descriptor::SelectableField;
use crate::equality::equal_field;
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::internal;
use crate::path::Path;
use crate::table::{self, Column, Doc, NAME, TablePrinter};

pub const HOOKS: Hooks<Event> = Hooks {
    validate_create: Some(|event, _| validate(event, "reportingComponent")),
    validate_update: Some(|new, _, _| validate(new, "reportingComponent")),
    table: Some(TABLE),
    // The core API skips metadata validation for backward compatibility.
    validates_create_metadata: false,
    update_passes: &[],
    ..Hooks::NONE
};

const EVENT: &str = "io.k8s.api.core.v1.Event";

const COLUMNS: &[Column] = &[
    table::field("Last Seen", "string", EVENT, "lastTimestamp"),
    table::field("Type", "string", EVENT, "type"),
    table::field("Reason", "string", EVENT, "reason"),
    table::field("Object", "string", EVENT, "involvedObject"),
    table::field("Subobject", "string", "io.k8s.api.core.v1.ObjectReference", "fieldPath").wide(),
    table::field("Source", "string", EVENT, "source").wide(),
    table::field("Message", "string", EVENT, "message"),
    table::field("First Seen", "string", EVENT, "firstTimestamp").wide(),
    table::field("Count", "string", EVENT, "count").wide(),
    Column {
        name: "Name",
        kind: "string",
        format: "name",
        doc: NAME_DOC,
        priority: 1,
    },
];
const NAME_DOC: Doc = NAME.doc;

const TABLE: TablePrinter<Event> = TablePrinter::new(COLUMNS, cells);

/// Returns the table cells of a core Event. Upstream: `printEvent`.
fn cells(event: &Event, now: i64) -> Vec<Value> {
    let first = or(event.first_timestamp(), event.event_time());
    let first = table::since(first, now);
    let mut last = if !event.last_timestamp().is_empty() {
        table::since(event.last_timestamp(), now)
    } else {
        first.clone()
    };

    let mut count = event.count();
    if event.series().is_object() {
        last = table::since(event.series().last_observed_time(), now);
        count = event.series().count();
    } else if count == 0 {
        count = 1;
    }

    let kind = event.involved_object().kind().to_lowercase();
    let target = match event.involved_object().name() {
        "" => kind,
        name => format!("{kind}/{name}"),
    };

    vec![
        last.into(),
        event.r#type().into(),
        event.reason().into(),
        target.into(),
        event.involved_object().field_path().into(),
        format_source(event).into(),
        event.message().trim().into(),
        first.into(),
        count.into(),
        table::name(event),
    ]
}

fn format_source(event: &Event) -> String {
    match (
        or(event.source().component(), event.reporting_component()),
        or(event.source().host(), event.reporting_instance()),
    ) {
        (component, "") => component.to_owned(),
        (component, instance) => format!("{component}, {instance}"),
    }
}

/// Returns the involved object of an event in either API version. The watch cache holds the storage version.
fn involved_object(event: &Value) -> &ObjectReference {
    events_v1::Event::of(event)
        .regarding()
        .present()
        .unwrap_or_else(|| Event::of(event).involved_object())
}

fn reporter(event: &Event) -> &str {
    or(events_v1::Event::of(event).reporting_controller(), event.reporting_component())
}

fn or<'a>(text: &'a str, fallback: &'a str) -> &'a str {
    if text.is_empty() { fallback } else { text }
}

macro_rules! selectable_fields {
    ($prefix:literal, $($more:expr),*) => {
        &[
            SelectableField { name: concat!($prefix, ".kind"), value: |e| involved_object(e).kind().into() },
            SelectableField { name: concat!($prefix, ".namespace"), value: |e| involved_object(e).namespace().into() },
            SelectableField { name: concat!($prefix, ".name"), value: |e| involved_object(e).name().into() },
            SelectableField { name: concat!($prefix, ".uid"), value: |e| involved_object(e).uid().into() },
            SelectableField { name: concat!($prefix, ".apiVersion"), value: |e| involved_object(e).api_version().into() },
            SelectableField {
                name: concat!($prefix, ".resourceVersion"),
                value: |e| involved_object(e).resource_version().into(),
            },
            SelectableField { name: concat!($prefix, ".fieldPath"), value: |e| involved_object(e).field_path().into() },
            SelectableField { name: "reason", value: |e| Event::of(e).reason().into() },
            SelectableField { name: "type", value: |e| Event::of(e).r#type().into() },
            $($more),*
        ]
    };
}

const REPORTER: SelectableField = SelectableField {
    name: "reportingComponent",
    value: |e| reporter(Event::of(e)).into(),
};
const SOURCE: SelectableField = SelectableField {
    name: "source",
    value: |e| or(Event::of(e).source().component(), reporter(Event::of(e))).into(),
};

pub const FIELDS: &[SelectableField] = selectable_fields!("involvedObject", REPORTER, SOURCE);
/// The selectable fields of events.k8s.io.
pub const EVENTS_V1_FIELDS: &[SelectableField] =
    selectable_fields!("regarding", SelectableField { name: "reportingController", ..REPORTER }, REPORTER);

/// Maximum lengths in bytes of the reporting instance, action and reason, and of the note.
const NAME_BYTES_MAX: usize = 128;
const NOTE_BYTES_MAX: usize = 1024;

/// Validates a core-form event for both APIs. An event with `eventTime` needs more fields. `reporter` is this API's
/// name for the reporting controller field. Upstream: `legacyValidateEvent`.
pub fn validate(event: &Event, reporter: &'static str) -> Errors {
    let mut errors = Errors::new();
    // An event must be in its object's namespace, or in a system namespace if the object is cluster-scoped.
    let namespace = event.metadata().namespace();
    let object_namespace = event.involved_object().namespace();
    let new_style = !event.event_time().is_empty();
    let valid = match (object_namespace.is_empty(), new_style) {
        (true, true) => matches!(namespace, "default" | "kube-system"),
        (true, false) => matches!(namespace, "" | "default"),
        (false, true) => true,
        (false, false) => namespace == object_namespace,
    };

    if !valid {
        let detail = "does not match event.namespace";
        errors.push(FieldError::invalid("involvedObject.namespace", &object_namespace.into(), detail));
    }

    if new_style {
        validate_reporting_fields(event, reporter, &mut errors);
    }
    errors
}

fn validate_reporting_fields(event: &Event, reporter: &'static str, errors: &mut Errors) {
    let controller = event.reporting_component();
    if controller.is_empty() {
        errors.push(FieldError::required(reporter, ""));
    }

    let messages = kuorum_schema::names::validate_qualified_name(controller);
    crate::validators::invalid_each(crate::path::Path::new(reporter), controller, messages, errors);
    for (key, value) in
        [("reportingInstance", event.reporting_instance()), ("action", event.action()), ("reason", event.reason())]
    {
        if value.is_empty() {
            errors.push(FieldError::required(key, ""));
        } else if value.len() > NAME_BYTES_MAX {
            errors.push(too_many_characters(key, NAME_BYTES_MAX));
        }
    }

    if event.message().len() > NOTE_BYTES_MAX {
        errors.push(too_many_characters("message", NOTE_BYTES_MAX));
    }
}

fn too_many_characters(field: &str, max: usize) -> FieldError {
    FieldError::invalid(field, &"".into(), &format!("can have at most {max} characters"))
}

/// The additional create validation of events.k8s.io. Errors use the core field names. Upstream: `ValidateEventCreate`.
pub fn validate_events_v1_create(event: &Event) -> Errors {
    let mut errors = Errors::new();
    validate_series(event, &mut errors);
    if event.event_time().is_empty() {
        errors.push(FieldError::required(Path::root(Event::EVENT_TIME), ""));
    }
    if !matches!(event.r#type(), "Normal" | "Warning") {
        let detail = format!("has invalid value: {}", event.r#type());
        errors.push(FieldError::invalid(Path::root(Event::TYPE), &"".into(), &detail));
    }

    for key in [Event::FIRST_TIMESTAMP, Event::LAST_TIMESTAMP, Event::COUNT, Event::SOURCE] {
        if !equal_field(event, Event::of(&Value::Null), key) {
            errors.push(FieldError::invalid(key.as_str(), &"".into(), "needs to be unset"));
        }
    }
    errors
}

/// Upstream: `validateV1EventSeries`.
fn validate_series(event: &Event, errors: &mut Errors) {
    if !event.series().is_object() {
        return;
    }

    if event.series().count() < 2 {
        errors.push(FieldError::invalid("series.count", &"".into(), "should be at least 2"));
    }
    if event.series().last_observed_time().is_empty() {
        errors.push(FieldError::required("series.lastObservedTime", ""));
    }
}

/// The fields that an update through events.k8s.io may not change: all except `series` and `metadata`.
const IMMUTABLE_FIELDS: [Name; 14] = [
    Event::INVOLVED_OBJECT,
    Event::REASON,
    Event::MESSAGE,
    Event::SOURCE,
    Event::FIRST_TIMESTAMP,
    Event::LAST_TIMESTAMP,
    Event::COUNT,
    // kube-apiserver checks `reason` twice.
    Event::REASON,
    Event::TYPE,
    Event::EVENT_TIME,
    Event::ACTION,
    Event::RELATED,
    Event::REPORTING_COMPONENT,
    Event::REPORTING_INSTANCE,
];

/// The additional update validation of events.k8s.io, on the core form. Upstream: `ValidateEventUpdate`.
pub fn validate_events_v1_update(new: &Event, old: &Event) -> Errors {
    let mut errors = Errors::new();
    if !equal_field(new, old, Event::SERIES) {
        validate_series(new, &mut errors);
    }

    for key in IMMUTABLE_FIELDS {
        if equal_field(new, old, key) {
            continue;
        }

        let after = &new[key];
        let reported_field = if key == Event::REPORTING_COMPONENT {
            "reportingController"
        } else {
            key.as_str()
        };

        let rendered = match key {
            // These two are no pointers, so Go prints their zero values.
            Event::INVOLVED_OBJECT => internal::render_struct("ObjectReference", after),
            Event::SOURCE => internal::render_struct("EventSource", after),
            Event::RELATED => internal::render("ObjectReference", after),
            Event::COUNT => new.count().to_string(),
            Event::FIRST_TIMESTAMP | Event::LAST_TIMESTAMP | Event::EVENT_TIME => after.to_string(),
            _ => quote(after.as_str().unwrap_or_default()),
        };
        errors.push(FieldError::invalid_rendered(reported_field, &rendered, "field is immutable"));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    fn event() -> Value {
        json!({
            "metadata": {"namespace": "n"}, "involvedObject": {"namespace": "n"}, "eventTime": "2024-01-01T00:00:00.000000Z",
            "reportingComponent": "a.io/b", "reportingInstance": "i", "action": "A", "reason": "R", "type": "Normal",
            "source": {}, "count": 0,
        })
    }

    #[test]
    fn events_v1_rejects_deprecated_fields() {
        assert!(validate_events_v1_create(Event::of(&event())).is_empty());
        let mut old = event();
        old["source"]["host"] = "h".into();
        old["count"] = 1.into();

        let fields: Vec<String> = validate_events_v1_create(Event::of(&old))
            .into_iter()
            .map(|error| error.field)
            .collect();
        assert_eq!(fields, ["count", "source"]);
    }

    #[test]
    fn changed_reason_is_reported_twice() {
        let mut new = event();
        new["reason"] = "S".into();
        new["type"] = "Warning".into();
        let fields: Vec<String> = validate_events_v1_update(Event::of(&new), Event::of(&event()))
            .into_iter()
            .map(|error| error.field)
            .collect();
        assert_eq!(fields, ["reason", "reason", "type"]);
    }
}
