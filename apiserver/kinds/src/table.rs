//! Table printers, and the helpers that they share: common columns, ages and label lists.

use std::borrow::Cow;

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, PodTemplateSpec};
use kuorum_schema::api::meta_v1::LabelSelector;
use kuorum_schema::api::{Entries, Struct};
use kuorum_schema::features::Release;
use kuorum_schema::time::{Timestamp, human_duration};

use crate::metadata::object_meta;

/// One column of a Table.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    pub name: &'static str,
    /// One of `string`, `integer`, `number`, `boolean` or `date`.
    pub kind: &'static str,
    /// `name` for the name column, else usually empty.
    pub format: &'static str,
    pub doc: Doc,
    /// 0 for the default view, 1 for `-o wide` only.
    pub priority: i32,
}

/// The source of a column's description.
#[derive(Clone, Copy, Debug)]
pub enum Doc {
    /// A literal description.
    Text(&'static str),
    /// A literal description that a release changed.
    Reworded { before: &'static str, since: Release, after: &'static str },
    /// The description of a field of a published type: `("io.k8s.api.core.v1.ServiceSpec", "type")`. The empty
    /// field is the type itself.
    Field(&'static str, &'static str),
}

/// Renders objects of a kind as a Table. Upstream: `pkg/printers/internalversion`.
pub struct TablePrinter<T = Value> {
    pub columns: &'static [Column],
    /// Returns an object's cells in column order. Ages are relative to `now_unix`, in seconds.
    pub cells: fn(object: &T, now_unix: i64) -> Vec<Value>,
    /// The `conditions` of a row (finished Pods have one).
    pub conditions: Option<fn(object: &T) -> Option<Value>>,
    /// The primary sort key of a list's rows, before the name. `None` keeps the storage order, by name.
    pub sort_key: Option<fn(object: &T) -> i64>,
    /// Whether every watch event carries the column definitions, not only the first.
    pub repeats_columns: bool,
}

impl<T> TablePrinter<T> {
    /// Creates a printer without row conditions or a sort key.
    pub const fn new(columns: &'static [Column], cells: fn(&T, i64) -> Vec<Value>) -> Self {
        TablePrinter {
            columns,
            cells,
            conditions: None,
            sort_key: None,
            repeats_columns: false,
        }
    }

    /// Returns the printer with `sort_key` as the primary order of its rows.
    pub const fn sorted_by(self, sort_key: fn(&T) -> i64) -> Self {
        TablePrinter { sort_key: Some(sort_key), ..self }
    }
}

impl<T> Clone for TablePrinter<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for TablePrinter<T> {}

/// The OpenAPI definition that describes the common columns.
const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

pub const NAME: Column = Column {
    name: "Name",
    kind: "string",
    format: "name",
    doc: Doc::Field(OBJECT_META, "name"),
    priority: 0,
};
pub const AGE: Column = Column {
    name: "Age",
    kind: "string",
    format: "",
    doc: Doc::Field(OBJECT_META, "creationTimestamp"),
    priority: 0,
};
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

/// Go's zero time, which stands for an unset one.
pub const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// The printer for kinds that define no columns.
pub const DEFAULT: TablePrinter = TablePrinter::new(&[NAME, CREATED_AT], |object, _| {
    let created = object_meta(object).creation_timestamp();
    vec![name(object), if created.is_empty() { ZERO_TIME } else { created }.into()]
});

/// For kinds whose only columns are their name and age.
pub const fn name_and_age<T: Struct>() -> TablePrinter<T> {
    TablePrinter::new(&[NAME, AGE], |object, now| vec![name(object), age(object, now)])
}

/// A column that is described by a field of a published type.
pub const fn field(name: &'static str, kind: &'static str, definition: &'static str, field: &'static str) -> Column {
    Column {
        name,
        kind,
        format: "",
        doc: Doc::Field(definition, field),
        priority: 0,
    }
}

/// A column with a literal description.
pub const fn column(name: &'static str, kind: &'static str, description: &'static str) -> Column {
    Column {
        name,
        kind,
        format: "",
        doc: Doc::Text(description),
        priority: 0,
    }
}

impl Column {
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

/// The name of a class, with a mark if it is the default one.
pub fn class_name(class: &Value, is_default: bool) -> Value {
    if is_default {
        format!("{} (default)", object_meta(class).name()).into()
    } else {
        name(class)
    }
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
    if matches!(timestamp, "" | ZERO_TIME) {
        None
    } else {
        Timestamp::parse(timestamp).ok().map(|t| t.seconds)
    }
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

/// A label selector in kubectl's notation, `<none>` if it selects all or is unset. Upstream: `FormatLabelSelector`.
pub fn label_selector(selector: &LabelSelector) -> String {
    match valid_selector(selector) {
        Some(text) if text.is_empty() => "<none>".to_owned(),
        Some(text) => text,
        None => "<error>".to_owned(),
    }
}

/// A label selector in kubectl's notation, or `None` if it is invalid, as that of an old object may be.
pub fn valid_selector(selector: &LabelSelector) -> Option<String> {
    crate::label_selector::is_valid(selector).then(|| crate::label_selector::to_string(selector))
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
    if all.len() > max {
        format!("{rendered} + {} more...", all.len() - max)
    } else {
        rendered
    }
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
    crate::quantities::quantity(value).map_or_else(|| "0".to_owned(), |q| q.to_string())
}

#[cfg(test)]
mod tests;
