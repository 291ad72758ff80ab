//! Helpers shared by all table printers: common columns, ages and label lists.

use std::borrow::Cow;

use kuorum_schema::Value;
use kuorum_schema::api::Entries;
use kuorum_schema::api::apps_v1::ReplicaSet;
use kuorum_schema::api::core_v1::{Container, PodTemplateSpec};
use kuorum_schema::api::meta_v1::LabelSelector;
use kuorum_schema::time::{Timestamp, human_duration};

use crate::hooks::{Column, Doc, TablePrinter};
use crate::metadata::object_meta;

/// The OpenAPI definition that describes the common columns.
const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

pub const NAME: Column =
    Column { name: "Name", kind: "string", format: "name", doc: Doc::Field(OBJECT_META, "name"), priority: 0 };
pub const AGE: Column =
    Column { name: "Age", kind: "string", format: "", doc: Doc::Field(OBJECT_META, "creationTimestamp"), priority: 0 };
pub const CREATED_AT: Column = Column {
    name: "Created At",
    kind: "date",
    format: "",
    doc: Doc::Field(OBJECT_META, "creationTimestamp"),
    priority: 0,
};

/// An entry of a Table's `columnDefinitions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnDefinition<'a> {
    pub name: &'a str,
    /// One of `string`, `integer`, `number`, `boolean` or `date`.
    pub kind: &'a str,
    pub format: &'a str,
    pub description: Cow<'a, str>,
    pub priority: i32,
}

/// The printer for kinds that define no columns.
pub const DEFAULT: TablePrinter = TablePrinter::new(&[NAME, CREATED_AT], |object, _| {
    vec![name(object), object_meta(object).creation_timestamp().into()]
});

/// For kinds whose only columns are their name and age.
pub const NAME_AND_AGE: TablePrinter =
    TablePrinter::new(&[NAME, AGE], |object, now| vec![name(object), age(object, now)]);

/// A column that is described by a field of a published type.
pub const fn field(name: &'static str, kind: &'static str, definition: &'static str, field: &'static str) -> Column {
    Column { name, kind, format: "", doc: Doc::Field(definition, field), priority: 0 }
}

/// A column with a literal description.
pub const fn column(name: &'static str, kind: &'static str, description: &'static str) -> Column {
    Column { name, kind, format: "", doc: Doc::Text(description), priority: 0 }
}

impl Column {
    pub fn definition(&self) -> ColumnDefinition<'static> {
        ColumnDefinition {
            name: self.name,
            kind: self.kind,
            format: self.format,
            description: self.description(),
            priority: self.priority,
        }
    }

    /// Returns the column restricted to `-o wide`.
    pub const fn wide(self) -> Column {
        Column { priority: 1, ..self }
    }
}

/// The columns that all workloads show with `-o wide`.
pub const CONTAINERS: Column = column("Containers", "string", "Names of each container in the template.").wide();
pub const IMAGES: Column = column("Images", "string", "Images referenced by each container in the template.").wide();

pub fn name(object: &Value) -> Value {
    object_meta(object).name().into()
}

/// The time since the object's creation.
pub fn age(object: &Value, now_unix: i64) -> Value {
    since(object_meta(object).creation_timestamp(), now_unix).into()
}

/// Formats the time since an RFC 3339 timestamp. Upstream: `translateTimestampSince`.
pub fn since(timestamp: &str, now_unix: i64) -> String {
    match unix_seconds(timestamp) {
        Some(then) => human_duration(now_unix - then),
        None => "<unknown>".to_owned(),
    }
}

/// Seconds since 1970 of an RFC 3339 timestamp; `None` where it is unset.
pub fn unix_seconds(timestamp: &str) -> Option<i64> {
    if timestamp.is_empty() { None } else { Timestamp::parse(timestamp).ok().map(|t| t.seconds) }
}

/// Formats a map as `a=1,b=2`, or `<none>` if it is empty.
pub fn labels(labels: Entries<&str>) -> String {
    let list: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    if list.is_empty() { "<none>".to_owned() } else { list.join(",") }
}

/// Names and images of the containers of a pod template.
pub fn containers(template: &PodTemplateSpec) -> [Value; 2] {
    [Container::name, Container::image].map(|field| join(template.spec().containers().iter().map(field)).into())
}

/// Joins the items with commas.
pub fn join<'a>(list: impl Iterator<Item = &'a str>) -> String {
    let mut out = String::new();
    for (i, item) in list.enumerate() {
        if i > 0 {
            out.push(',');
        }
        out.push_str(item);
    }
    out
}

/// A label selector in kubectl's notation, `<none>` if it selects all or is unset.
pub fn label_selector(selector: &LabelSelector) -> String {
    let selector = crate::label_selector::to_string(selector);
    if selector.is_empty() { "<none>".to_owned() } else { selector }
}

/// An int-or-string (or any scalar) as text.
pub fn scalar(value: &Value) -> String {
    match value {
        Value::String(s) => s.to_string(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Returns `value`, or `<none>` if it is empty.
pub fn or_none(value: &str) -> Value {
    if value.is_empty() { "<none>".into() } else { value.into() }
}

/// Returns `value`, or `<unset>` if it is empty.
pub fn or_unset(value: &str) -> Value {
    if value.is_empty() { "<unset>".into() } else { value.into() }
}

/// Joins at most `max` items and counts the rest, as in `a,b,c + 2 more...`.
pub fn abbreviated<'a>(list: impl Iterator<Item = &'a str>, max: usize) -> String {
    let all: Vec<&str> = list.collect();
    let rendered = all[..all.len().min(max)].join(",");
    if all.len() > max { format!("{rendered} + {} more...", all.len() - max) } else { rendered }
}

/// Formats an optional boolean. Upstream: `printBoolPtr`.
pub fn format_bool(value: &Value) -> Value {
    match value {
        Value::Bool(true) => "True".into(),
        Value::Bool(false) => "False".into(),
        _ => "<unset>".into(),
    }
}

/// Formats a quantity in canonical form, or `0` if it is unset.
pub fn quantity(value: &Value) -> String {
    crate::pod_template::resources::quantity(value).map_or_else(|| "0".to_owned(), |q| q.to_string())
}

/// The columns of a ReplicaSet or a ReplicationController, given the OpenAPI definitions of its spec and status.
pub const fn replica_columns(spec: &'static str, status: &'static str) -> [Column; 8] {
    [
        NAME,
        field("Desired", "integer", spec, "replicas"),
        field("Current", "integer", status, "replicas"),
        field("Ready", "integer", status, "readyReplicas"),
        AGE,
        CONTAINERS,
        IMAGES,
        field("Selector", "string", spec, "selector").wide(),
    ]
}

/// The cells for [`replica_columns`]. A ReplicationController has the same fields as a ReplicaSet, except for its
/// selector.
pub fn replica_cells(object: &Value, now: i64, selector: String) -> Vec<Value> {
    let (spec, status) = (ReplicaSet::of(object).spec(), ReplicaSet::of(object).status());
    let [names, images] = containers(spec.template());
    vec![
        name(object),
        spec.replicas().unwrap_or(0).into(),
        status.replicas().into(),
        status.ready_replicas().into(),
        age(object, now),
        names,
        images,
        selector.into(),
    ]
}
