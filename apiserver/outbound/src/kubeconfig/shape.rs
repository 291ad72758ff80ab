//! Finds the fields that the parser passes over, because it reads a kubeconfig without a struct.

use kuorum_schema::Value;

/// The paths of the fields that are ignored.
#[derive(Debug, Default)]
pub struct Ignored {
    /// With their values, which may be secrets.
    pub unknown: Vec<(String, Value)>,
    pub mistyped: Vec<String>,
}

impl Ignored {
    /// `shape` is a document with every field that the parser reads. Its lists have one item, and null is any value.
    pub fn find(document: &Value, shape: &Value) -> Self {
        let mut ignored = Ignored::default();
        ignored.visit(document, shape, "");
        ignored
    }

    fn visit(&mut self, value: &Value, shape: &Value, path: &str) {
        match (value, shape) {
            (Value::Object(fields), Value::Object(known)) => {
                for (name, value) in fields.iter() {
                    let path = if path.is_empty() {
                        name.to_string()
                    } else {
                        format!("{path}.{name}")
                    };
                    match known.get(name.as_str()) {
                        Some(shape) => self.visit(value, shape, &path),
                        None => self.unknown.push((path, value.clone())),
                    }
                }
            }
            (Value::Array(items), Value::Array(_)) => {
                for (index, item) in items.iter().enumerate() {
                    self.visit(item, &shape[0], &format!("{path}[{index}]"));
                }
            }
            (Value::Null, _) | (_, Value::Null) => {}
            (Value::String(_), Value::String(_)) | (Value::Bool(_), Value::Bool(_)) => {}
            _ => self.mistyped.push(path.to_owned()),
        }
    }
}
