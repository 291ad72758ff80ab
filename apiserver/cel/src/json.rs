//! Values as JSON: what a mutation or a claim mapping has made.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;

use crate::budget::Budget;
use crate::value::Value;

/// Values share their parts, so a cheap expression can describe an enormous or a very deep document.
const BYTES_MAX: u64 = 3 << 20;
const DEPTH_MAX: usize = 128;

impl Value<'_> {
    /// # Errors
    /// It has no JSON form, is too large, or has an `Object.x{}` at a place that is not `x`.
    pub fn to_json(&self) -> Result<Json, String> {
        self.json_at(None, &Budget::new(BYTES_MAX), 0)
    }

    /// `place`: the type that an object here must have.
    fn json_at(&self, place: Option<&str>, bytes: &Budget, depth: usize) -> Result<Json, String> {
        if bytes.spend(self.size() + 1).is_err() || depth > DEPTH_MAX {
            return Err("the value is too large".to_owned());
        }
        let no_json = || format!("a {} is no JSON value", self.type_name());
        Ok(match self {
            Value::Null => Json::Null,
            Value::Bool(value) => (*value).into(),
            Value::Int(value) => (*value).into(),
            Value::Uint(value) => (*value).into(),
            // Go prints no fraction, so it can stand for an integer.
            Value::Double(value) if value.fract() == 0.0 && value.abs() < i64::MAX as f64 => (*value as i64).into(),
            Value::Double(value) => serde_json::Number::from_f64(*value).ok_or_else(no_json)?.into(),
            Value::Text(text) => (**text).into(),
            Value::Bytes(bytes) => STANDARD.encode(bytes).into(),
            Value::Time(_) | Value::Duration(_) => crate::functions::shown(self).into(),
            Value::Optional(Some(value)) => value.json_at(place, bytes, depth + 1)?,
            Value::List(items) => {
                items.iter().map(|item| item.json_at(place, bytes, depth + 1)).collect::<Result<_, _>>()?
            }
            Value::Struct(name, _) if place.is_some_and(|place| place != *name) => {
                let place = place.unwrap_or_default();
                return Err(format!(
                    "type mismatch: unexpected type name {name:?}, expected {place:?}, which matches field name path from root Object type"
                ));
            }
            Value::Map(map) | Value::Struct(_, map) => {
                let mut members = serde_json::Map::new();
                for (key, value) in map.entries() {
                    let Json::String(key) = key.json_at(None, bytes, depth + 1)? else { return Err(no_json()) };
                    let inner = match self {
                        Value::Struct("JSONPatch", _) => None,
                        Value::Struct(name, _) => Some(format!("{name}.{key}")),
                        _ => place.map(str::to_owned),
                    };
                    members.insert(key, value.json_at(inner.as_deref(), bytes, depth + 1)?);
                }
                Json::Object(members)
            }
            _ => return Err(no_json()),
        })
    }
}
