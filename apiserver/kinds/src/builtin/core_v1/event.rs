//! The core Event, which is the storage version and table format of both event APIs.

use kuorum_schema::Value;

use crate::descriptor::SelectableField;
use crate::field::{Errors, FieldError};
use crate::hooks::{Column, Doc, Hooks, TablePrinter};
use crate::internal;
use crate::table::{self, NAME};
use crate::value::{equal, get, int, is_set, text};

pub const HOOKS: Hooks = Hooks {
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
    Column { name: "Name", kind: "string", format: "name", doc: NAME_DOC, priority: 1 },
];
const NAME_DOC: Doc = NAME.doc;

pub const TABLE: TablePrinter = TablePrinter::new(COLUMNS, cells);

/// Returns the table cells of a core Event. Upstream: `printEvent`.
fn cells(event: &Value, now: i64) -> Vec<Value> {
    let first = if is_set(event, "firstTimestamp") { text(event, "firstTimestamp") } else { text(event, "eventTime") };
    let first = table::since(first, now);
    let mut last =
        if is_set(event, "lastTimestamp") { table::since(text(event, "lastTimestamp"), now) } else { first.clone() };
    let mut count = int(event, "count").unwrap_or(0);
    if event.get("series").is_some_and(Value::is_object) {
        last = table::since(text(event, "series.lastObservedTime"), now);
        count = int(event, "series.count").unwrap_or(0);
    } else if count == 0 {
        count = 1;
    }
    let kind = text(event, "involvedObject.kind").to_lowercase();
    let target = match text(event, "involvedObject.name") {
        "" => kind,
        name => format!("{kind}/{name}"),
    };
    vec![
        last.into(),
        text(event, "type").into(),
        text(event, "reason").into(),
        target.into(),
        text(event, "involvedObject.fieldPath").into(),
        format_source(event).into(),
        text(event, "message").trim().into(),
        first.into(),
        count.into(),
        table::name(event),
    ]
}

fn format_source(event: &Value) -> String {
    let or = |path, other| if is_set(event, path) { text(event, path) } else { text(event, other) };
    match (or("source.component", "reportingComponent"), or("source.host", "reportingInstance")) {
        (component, "") => component.to_owned(),
        ("", instance) => instance.to_owned(),
        (component, instance) => format!("{component}, {instance}"),
    }
}

/// Returns the involved object of an event in either API version. The watch cache holds the storage version.
fn involved_object(event: &Value) -> &Value {
    match event.get("regarding") {
        Some(object) => object,
        None => get(event, "involvedObject"),
    }
}

fn reporter(event: &Value) -> String {
    let name = text(event, "reportingController");
    if name.is_empty() { text(event, "reportingComponent").to_owned() } else { name.to_owned() }
}

fn source_component(event: &Value) -> String {
    let component = text(event, "source.component");
    if component.is_empty() { reporter(event) } else { component.to_owned() }
}

macro_rules! about_fields {
    ($($prefix:literal),* => $more:expr) => {
        &[
            $(
                SelectableField { name: concat!($prefix, ".kind"), value: |e| text(involved_object(e), "kind").to_owned() },
                SelectableField { name: concat!($prefix, ".namespace"), value: |e| text(involved_object(e), "namespace").to_owned() },
                SelectableField { name: concat!($prefix, ".name"), value: |e| text(involved_object(e), "name").to_owned() },
                SelectableField { name: concat!($prefix, ".uid"), value: |e| text(involved_object(e), "uid").to_owned() },
                SelectableField { name: concat!($prefix, ".apiVersion"), value: |e| text(involved_object(e), "apiVersion").to_owned() },
                SelectableField {
                    name: concat!($prefix, ".resourceVersion"),
                    value: |e| text(involved_object(e), "resourceVersion").to_owned(),
                },
                SelectableField { name: concat!($prefix, ".fieldPath"), value: |e| text(involved_object(e), "fieldPath").to_owned() },
            )*
            SelectableField { name: "reason", value: |e| text(e, "reason").to_owned() },
            SelectableField { name: "type", value: |e| text(e, "type").to_owned() },
            $more[0],
            $more[1],
        ]
    };
}

const REPORTERS: [SelectableField; 2] = [
    SelectableField { name: "reportingComponent", value: reporter },
    SelectableField { name: "source", value: source_component },
];
const EVENTS_V1_REPORTERS: [SelectableField; 2] = [
    SelectableField { name: "reportingController", value: reporter },
    SelectableField { name: "reportingComponent", value: reporter },
];

pub const FIELDS: &[SelectableField] = about_fields!("involvedObject" => REPORTERS);
/// The selectable fields of events.k8s.io.
pub const EVENTS_V1_FIELDS: &[SelectableField] = about_fields!("regarding" => EVENTS_V1_REPORTERS);

/// Maximum lengths in bytes of the reporting instance, action and reason, and of the note.
const NAME_BYTES_MAX: usize = 128;
const NOTE_BYTES_MAX: usize = 1024;

/// Validates a core-form event for both APIs. An event with `eventTime` needs more fields. `reporter` is this API's
/// name for the reporting controller field. Upstream: `legacyValidateEvent`.
pub fn validate(event: &Value, reporter: &'static str) -> Errors {
    let mut errors = Errors::new();
    // An event must be in its object's namespace, or in a system namespace if the object is cluster-scoped.
    let (namespace, object_namespace) = (text(event, "metadata.namespace"), text(event, "involvedObject.namespace"));
    let new_style = is_set(event, "eventTime");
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

fn validate_reporting_fields(event: &Value, reporter: &'static str, errors: &mut Errors) {
    let controller = text(event, "reportingComponent");
    if controller.is_empty() {
        errors.push(FieldError::required(reporter, ""));
    }
    let messages = kuorum_schema::names::validate_qualified_name(controller);
    crate::validators::invalid_each(crate::path::Path::new(reporter), controller, messages, errors);
    for key in ["reportingInstance", "action", "reason"] {
        let value = text(event, key);
        if value.is_empty() {
            errors.push(FieldError::required(key, ""));
        } else if value.len() > NAME_BYTES_MAX {
            errors.push(too_many_characters(key, NAME_BYTES_MAX));
        }
    }
    if text(event, "message").len() > NOTE_BYTES_MAX {
        errors.push(too_many_characters("message", NOTE_BYTES_MAX));
    }
}

fn too_many_characters(field: &str, max: usize) -> FieldError {
    FieldError::invalid(field, &"".into(), &format!("can have at most {max} characters"))
}

/// The additional create validation of events.k8s.io. Errors use the core field names. Upstream: `ValidateEventCreate`.
pub fn validate_events_v1_create(event: &Value) -> Errors {
    let mut errors = Errors::new();
    validate_series(event, &mut errors);
    if !is_set(event, "eventTime") {
        errors.push(FieldError::required("eventTime", ""));
    }
    if !matches!(text(event, "type"), "Normal" | "Warning") {
        let detail = format!("has invalid value: {}", text(event, "type"));
        errors.push(FieldError::invalid("type", &"".into(), &detail));
    }
    for key in ["firstTimestamp", "lastTimestamp", "count", "source"] {
        if !equal(get(event, key), &Value::Null) && int(event, key) != Some(0) {
            errors.push(FieldError::invalid(key, &"".into(), "needs to be unset"));
        }
    }
    errors
}

/// Upstream: `validateV1EventSeries`.
fn validate_series(event: &Value, errors: &mut Errors) {
    if !get(event, "series").is_object() {
        return;
    }
    if int(event, "series.count").unwrap_or(0) < 2 {
        errors.push(FieldError::invalid("series.count", &"".into(), "should be at least 2"));
    }
    if !is_set(event, "series.lastObservedTime") {
        errors.push(FieldError::required("series.lastObservedTime", ""));
    }
}

/// The fields that an update through events.k8s.io may not change: all except `series` and `metadata`.
const IMMUTABLE_FIELDS: [&str; 14] = [
    "involvedObject",
    "reason",
    "message",
    "source",
    "firstTimestamp",
    "lastTimestamp",
    "count",
    // kube-apiserver checks `reason` twice.
    "reason",
    "type",
    "eventTime",
    "action",
    "related",
    "reportingComponent",
    "reportingInstance",
];

/// The additional update validation of events.k8s.io, on the core form. Upstream: `ValidateEventUpdate`.
pub fn validate_events_v1_update(new: &Value, old: &Value) -> Errors {
    let mut errors = Errors::new();
    if !equal(get(new, "series"), get(old, "series")) {
        validate_series(new, &mut errors);
    }
    for key in IMMUTABLE_FIELDS {
        let (after, before) = (get(new, key), get(old, key));
        if equal(after, before) {
            continue;
        }
        let reported_field = if key == "reportingComponent" { "reportingController" } else { key };
        errors.push(match key {
            "involvedObject" | "related" => {
                let object = internal::render("ObjectReference", after);
                FieldError::invalid_rendered(reported_field, &object, "field is immutable")
            }
            "source" => {
                let source = internal::render("EventSource", after);
                FieldError::invalid_rendered(reported_field, &source, "field is immutable")
            }
            "count" => FieldError::invalid(reported_field, &int(new, key).unwrap_or(0).into(), "field is immutable"),
            _ => FieldError::invalid(reported_field, after, "field is immutable"),
        });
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
        assert!(validate_events_v1_create(&event()).is_empty());
        let mut old = event();
        old["source"]["host"] = "h".into();
        old["count"] = 1.into();
        let fields: Vec<String> = validate_events_v1_create(&old).into_iter().map(|error| error.field).collect();
        assert_eq!(fields, ["count", "source"]);
    }

    #[test]
    fn changed_reason_is_reported_twice() {
        let mut new = event();
        new["reason"] = "S".into();
        new["type"] = "Warning".into();
        let fields: Vec<String> =
            validate_events_v1_update(&new, &event()).into_iter().map(|error| error.field).collect();
        assert_eq!(fields, ["reason", "reason", "type"]);
    }
}
