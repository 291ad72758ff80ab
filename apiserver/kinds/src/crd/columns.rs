//! A CRD's `additionalPrinterColumns`. Upstream: `customresource/tableconvertor`.

use std::cell::LazyCell;

use kuorum_schema::api::apiextensions_v1::{CustomResourceColumnDefinition, CustomResourceDefinitionVersion};
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::patch::gofmt;
use kuorum_schema::time::{Timestamp, human_duration};
use kuorum_schema::{Value, codec, object};

use super::json_path::JsonPath;
use crate::table::{self, ColumnDefinition};

/// The text of a row may take this much, plus [`ROW_OBJECT_FACTOR`] times the JSON of its object. Without a limit, each
/// of thousands of columns could repeat the whole object.
const ROW_BYTES_MIN: usize = 16 << 10;
const ROW_OBJECT_FACTOR: usize = 4;
/// The cell of a text column that is beyond the limit.
const TOO_LARGE: &str = "<too large>";

/// A compiled printer column.
pub struct PrinterColumn {
    name: String,
    /// One of `string`, `integer`, `number`, `boolean` or `date`.
    kind: String,
    format: String,
    /// `None` for the default column, the age.
    description: Option<String>,
    priority: i32,
    path: JsonPath,
}

/// Compiles the columns of a CRD version that follow the name column.
pub fn compile(version: &CustomResourceDefinitionVersion) -> Vec<PrinterColumn> {
    let declared = version.additional_printer_columns();
    if !declared.is_empty() {
        // An invalid JSONPath drops that column and all later ones.
        return declared.iter().map_while(PrinterColumn::compile).collect();
    }

    let age = object!(CustomResourceColumnDefinition {
        NAME: "Age",
        TYPE: "date",
        JSON_PATH: ".metadata.creationTimestamp"
    });
    let age = PrinterColumn::compile(CustomResourceColumnDefinition::of(&age));
    age.into_iter().map(|age| PrinterColumn { description: None, ..age }).collect()
}

/// Returns the cells of `object`. Ages are relative to `now_unix`, in seconds.
pub fn cells(columns: &[PrinterColumn], object: &Value, now_unix: i64) -> impl Iterator<Item = Value> {
    let object_bytes = LazyCell::new(move || {
        let mut json = Vec::new();
        codec::print_verbatim(object, &mut json);
        json.len()
    });

    let fits = move |bytes| bytes <= ROW_BYTES_MIN || bytes <= ROW_BYTES_MIN + ROW_OBJECT_FACTOR * *object_bytes;
    let mut bytes = 0;
    columns.iter().map(move |column| {
        if column.kind != "string" {
            return column.cell(object, now_unix);
        }
        if !fits(bytes) {
            return TOO_LARGE.into();
        }

        let cell = column.cell(object, now_unix);
        bytes += cell.as_str().map_or(0, str::len);
        if fits(bytes) { cell } else { TOO_LARGE.into() }
    })
}

impl PrinterColumn {
    /// Returns `None` if the JSONPath is invalid.
    fn compile(column: &CustomResourceColumnDefinition) -> Option<PrinterColumn> {
        let path = column.json_path();
        let description = match column.description() {
            "" => format!("Custom resource definition column (in JSONPath format): {path}"),
            given => given.to_owned(),
        };
        Some(PrinterColumn {
            path: JsonPath::parse(path).ok()?,
            name: column.name().to_owned(),
            kind: column.r#type().to_owned(),
            format: column.format().to_owned(),
            description: Some(description),
            priority: i32::try_from(column.priority()).unwrap_or(0),
        })
    }

    pub fn definition(&self, age_description: &'static str) -> ColumnDefinition<'_> {
        ColumnDefinition {
            name: &self.name,
            kind: &self.kind,
            format: &self.format,
            description: self.description.as_deref().unwrap_or(age_description).into(),
            priority: self.priority,
        }
    }

    fn cell(&self, object: &Value, now_unix: i64) -> Value {
        let Some(value) = self.path.first(object) else { return Value::Null };
        match (self.kind.as_str(), value) {
            ("string", value) => format_value(value).into(),
            ("integer", Value::Number(number)) => match number.as_i64() {
                Some(integer) => integer.into(),
                None => (number.as_f64().unwrap_or_default() as i64).into(),
            },
            ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => value.clone(),
            ("date", Value::String(text)) if matches!(text.as_str(), "" | "null" | table::ZERO_TIME) => {
                "<unknown>".into()
            }
            ("date", Value::String(text)) => match Timestamp::parse(text) {
                Ok(then) => human_duration(now_unix - then.seconds).into(),
                Err(_) => "<invalid>".into(),
            },
            _ => Value::Null,
        }
    }
}

/// Formats a value as Go does. Only lists and maps are JSON.
fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "<no value>".to_owned(),
        Value::Array(_) | Value::Object(_) => {
            let mut json = Vec::new();
            codec::print(value, &mut json);
            String::from_utf8(json).or_report_bug()
        }
        other => gofmt::format_value(other),
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn cells_by_type() {
        let object = json!({"s": "x", "i": 3, "f": 2.5, "b": true, "l": [1, "a"], "t": "1970-01-01T00:00:10Z", "n": null,
                "h": {"a": "<b>"}, "z": table::ZERO_TIME});
        for (kind, path, cell) in [
            ("string", ".s", json!("x")),
            ("string", ".i", json!("3")),
            ("string", ".b", json!("true")),
            ("string", ".l", json!("[1,\"a\"]")),
            ("string", ".f", json!("2.5")),
            ("string", ".h", json!("{\"a\":\"\\u003cb\\u003e\"}")),
            ("string", ".n", json!("<no value>")),
            ("integer", ".n", json!(null)),
            ("date", ".n", json!(null)),
            ("integer", ".i", json!(3)),
            ("integer", ".f", json!(2)),
            ("integer", ".s", json!(null)),
            ("number", ".f", json!(2.5)),
            ("boolean", ".b", json!(true)),
            ("date", ".t", json!("30s")),
            ("date", ".z", json!("<unknown>")),
            ("date", ".s", json!("<invalid>")),
            ("string", ".none", json!(null)),
        ] {
            let column = PrinterColumn::compile(CustomResourceColumnDefinition::of(
                &json!({"name": "X", "type": kind, "jsonPath": path}),
            ))
            .unwrap();
            assert_eq!(column.cell(&object, 40), cell, "{kind} {path}");
        }
    }

    #[test]
    fn invalid_path_drops_the_remaining_columns() {
        let column = |name: &str, path: &str| json!({"name": name, "type": "string", "jsonPath": path});
        let columns = compile(CustomResourceDefinitionVersion::of(
            &json!({"additionalPrinterColumns": [column("a", ".a"), column("b", ".b[x]"), column("c", ".c")]}),
        ));
        assert_eq!(columns.iter().map(|column| column.name.as_str()).collect::<Vec<_>>(), ["a"]);
    }

    #[test]
    fn default_column_is_age() {
        let columns = compile(CustomResourceDefinitionVersion::of(&json!({"name": "v1"})));
        let head = columns[0].definition("since its creation");
        assert_eq!((columns.len(), head.name, head.kind), (1, "Age", "date"));
        assert_eq!(head.description, "since its creation");
    }

    #[test]
    fn a_row_is_limited_in_proportion_to_its_object() {
        let mut declared = vec![json!({"name": "s", "type": "string", "jsonPath": ".s"}); 1000];
        declared.push(json!({"name": "i", "type": "integer", "jsonPath": ".i"}));
        let columns = compile(CustomResourceDefinitionVersion::of(&json!({"additionalPrinterColumns": declared})));
        for (len, complete) in [(10, 1000), (100_000, ROW_OBJECT_FACTOR)] {
            let object = json!({"s": "x".repeat(len), "i": 7});
            let row: Vec<Value> = cells(&columns, &object, 0).collect();
            assert!(row[..complete].iter().all(|cell| *cell == object["s"]));
            assert!(row[complete..1000].iter().all(|cell| *cell == TOO_LARGE));
            assert_eq!(row[1000], 7);
        }
    }
}
