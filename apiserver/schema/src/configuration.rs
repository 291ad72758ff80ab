//! Decodes YAML or JSON configuration files into structs, as kube-apiserver does.
//!
//! An empty value (`usernames:`) decodes to the zero value of its type, as in Go. Unknown fields are reported with
//! their paths, and the caller decides whether they are errors. Structs must not use `deny_unknown_fields`.

use std::cell::RefCell;
use std::fmt;

use crate::{Map, Value};
use serde::de::value::StringDeserializer;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, Expected, IntoDeserializer, MapAccess, SeqAccess,
    Unexpected, Visitor,
};

use crate::codec::document;
use crate::{text, yaml};

/// A configuration file that is parsed but not yet decoded into a struct.
#[derive(Debug)]
pub struct File {
    pub value: Value,
    duplicates: Vec<StrictError>,
}

/// A part of a file that only strict decoding rejects.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StrictError {
    #[error("unknown field {0:?}")]
    UnknownField(String),
    #[error("duplicate field {0:?}")]
    DuplicateField(String),
    /// The YAML parser's message about all duplicate keys.
    #[error("{0}")]
    DuplicateKeys(String),
}

impl StrictError {
    /// Returns the path of the field, or an empty string if the parser has not reported it.
    pub fn path(&self) -> &str {
        match self {
            StrictError::UnknownField(path) | StrictError::DuplicateField(path) => path,
            StrictError::DuplicateKeys(_) => "",
        }
    }

    /// Lists the messages of `errors`.
    pub fn join(errors: &[Self]) -> String {
        errors.iter().map(Self::to_string).collect::<Vec<_>>().join(", ")
    }
}

impl File {
    /// # Errors
    /// The text is neither YAML nor JSON.
    pub fn parse(text: &[u8]) -> Result<Self, yaml::YamlError> {
        // JSON is not a strict subset of YAML 1.1 (`"\/"`), so it goes through the JSON parser.
        if let Some(json) = text::decode(text).ok().filter(|text| text.trim_start().starts_with('{'))
            && let Some(document) = document::parse_strictly(json.as_bytes())
        {
            let duplicates = document
                .duplicates
                .iter()
                .map(|path| StrictError::DuplicateField(path.to_owned()))
                .collect();
            return Ok(File { value: document.value, duplicates });
        }

        let document = yaml::to_json(text)?;
        Ok(File {
            duplicates: document.strict_error().map(StrictError::DuplicateKeys).into_iter().collect(),
            value: document.value,
        })
    }

    /// Returns `apiVersion` and `kind`, or empty strings if absent.
    pub fn version_and_kind(&self) -> (&str, &str) {
        let text = |key: &str| self.value[key].as_str().unwrap_or_default();
        (text("apiVersion"), text("kind"))
    }

    /// Decodes the file. Also returns the strict decoding errors: unknown fields and duplicate keys.
    ///
    /// # Errors
    /// A value has the wrong type. The message includes its path.
    pub fn decode<T: DeserializeOwned>(self) -> Result<(T, Vec<StrictError>), ConfigDecodeError> {
        let unknown = RefCell::new(Vec::new());
        let node = ValueDeserializer { value: self.value, path: String::new(), unknown: &unknown };
        let value = T::deserialize(node)?;
        let unknown = unknown.into_inner().into_iter().map(StrictError::UnknownField);
        Ok((value, self.duplicates.into_iter().chain(unknown).collect()))
    }

    /// Like [`File::decode`], but fails on strict decoding errors.
    ///
    /// # Errors
    /// Lists all unknown fields and duplicate keys.
    pub fn decode_strictly<T: DeserializeOwned>(self) -> Result<T, ConfigDecodeError> {
        let (value, errors) = self.decode()?;
        if errors.is_empty() {
            return Ok(value);
        }
        Err(de::Error::custom(format!("strict decoding error: {}", StrictError::join(&errors))))
    }
}

/// Wraps a nested section of a file whose decoding is deferred.
impl From<Value> for File {
    fn from(value: Value) -> Self {
        File { value, duplicates: Vec::new() }
    }
}

/// A decoding error and the path of the offending value.
#[derive(Debug)]
pub struct ConfigDecodeError {
    path: String,
    message: String,
}

impl fmt::Display for ConfigDecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.is_empty() {
            f.write_str(&self.message)
        } else {
            write!(f, "{}: {}", self.path, self.message)
        }
    }
}

impl std::error::Error for ConfigDecodeError {}

impl de::Error for ConfigDecodeError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        ConfigDecodeError { path: String::new(), message: message.to_string() }
    }

    /// Omits string values from the message, because a misplaced value may be a secret key.
    fn invalid_type(unexpected: Unexpected<'_>, expected: &dyn Expected) -> Self {
        match unexpected {
            Unexpected::Str(_) => Self::custom(format_args!("invalid type: string, expected {expected}")),
            other => Self::custom(format_args!("invalid type: {other}, expected {expected}")),
        }
    }
}

impl ConfigDecodeError {
    /// Sets the path, unless a more specific one is already set.
    fn with_path(mut self, path: &str) -> Self {
        if self.path.is_empty() {
            path.clone_into(&mut self.path);
        }
        self
    }
}

/// A value and its path in the file.
struct ValueDeserializer<'u> {
    value: Value,
    path: String,
    /// Collects the paths of unknown fields.
    unknown: &'u RefCell<Vec<String>>,
}

impl ValueDeserializer<'_> {
    fn visit_items<'de, V: Visitor<'de>>(self, items: Vec<Value>, visitor: V) -> Result<V::Value, ConfigDecodeError> {
        let ValueDeserializer { path, unknown, .. } = self;
        let items = Items { items: items.into_iter().enumerate(), path: &path, unknown };
        visitor.visit_seq(items).map_err(|error| error.with_path(&path))
    }

    fn visit_fields<'de, V: Visitor<'de>>(self, fields: Map, visitor: V) -> Result<V::Value, ConfigDecodeError> {
        let ValueDeserializer { path, unknown, .. } = self;
        let fields = Fields {
            fields: fields.into_iter(),
            current: None,
            path: &path,
            unknown,
        };
        visitor.visit_map(fields).map_err(|error| error.with_path(&path))
    }
}

/// Passes a scalar to `visitor`.
fn visit_scalar<'de, V: Visitor<'de>>(value: Value, visitor: V) -> Result<V::Value, ConfigDecodeError> {
    match value {
        Value::Null => visitor.visit_unit(),
        Value::Bool(value) => visitor.visit_bool(value),
        Value::String(value) => visitor.visit_str(&value),
        Value::Number(value) => match (value.as_u64(), value.as_i64()) {
            (Some(value), _) => visitor.visit_u64(value),
            (None, Some(value)) => visitor.visit_i64(value),
            (None, None) => visitor.visit_f64(value.as_f64().unwrap_or_default()),
        },
        // Reject lists, because serde would otherwise fill a struct from one positionally.
        Value::Array(_) => Err(de::Error::invalid_type(Unexpected::Seq, &visitor)),
        Value::Object(_) => Err(de::Error::invalid_type(Unexpected::Map, &visitor)),
    }
}

/// Defines the scalar methods, which decode null as Go's zero value.
macro_rules! scalars {
    ($($method:ident: $visit:ident($zero:expr)),* $(,)?) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConfigDecodeError> {
            let outcome = if self.value.is_null() { visitor.$visit($zero) } else { visit_scalar(self.value, visitor) };
            outcome.map_err(|problem: ConfigDecodeError| problem.with_path(&self.path))
        })*
    };
}

impl<'de> Deserializer<'de> for ValueDeserializer<'_> {
    type Error = ConfigDecodeError;

    scalars! {
        deserialize_bool: visit_bool(false),
        deserialize_i8: visit_i64(0), deserialize_i16: visit_i64(0),
        deserialize_i32: visit_i64(0), deserialize_i64: visit_i64(0),
        deserialize_u8: visit_u64(0), deserialize_u16: visit_u64(0),
        deserialize_u32: visit_u64(0), deserialize_u64: visit_u64(0),
        deserialize_f32: visit_f64(0.0), deserialize_f64: visit_f64(0.0),
        deserialize_str: visit_str(""), deserialize_string: visit_str(""),
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConfigDecodeError> {
        match self.value {
            Value::Array(_) => self.deserialize_seq(visitor),
            Value::Object(_) => self.deserialize_map(visitor),
            value => visit_scalar(value, visitor).map_err(|error| error.with_path(&self.path)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConfigDecodeError> {
        if self.value.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, ConfigDecodeError> {
        match self.value.take() {
            Value::Null => self.visit_items(Vec::new(), visitor),
            Value::Array(items) => self.visit_items(items.into_vec(), visitor),
            value => visit_scalar(value, visitor).map_err(|error| error.with_path(&self.path)),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, ConfigDecodeError> {
        match self.value.take() {
            Value::Null => self.visit_fields(Map::new(), visitor),
            Value::Object(fields) => self.visit_fields(fields, visitor),
            value => visit_scalar(value, visitor).map_err(|error| error.with_path(&self.path)),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ConfigDecodeError> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ConfigDecodeError> {
        let Value::String(text) = self.value else {
            return visit_scalar(self.value, visitor).map_err(|p| p.with_path(&self.path));
        };
        let text: StringDeserializer<ConfigDecodeError> = text.into_string().into_deserializer();
        text.deserialize_enum(name, variants, visitor)
            .map_err(|error| error.with_path(&self.path))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ConfigDecodeError> {
        visitor.visit_newtype_struct(self)
    }

    /// serde calls this method for unknown struct fields.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ConfigDecodeError> {
        self.unknown.borrow_mut().push(self.path);
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

struct Items<'a> {
    items: std::iter::Enumerate<std::vec::IntoIter<Value>>,
    path: &'a str,
    unknown: &'a RefCell<Vec<String>>,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = ConfigDecodeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, ConfigDecodeError> {
        let Some((at, value)) = self.items.next() else { return Ok(None) };
        let path = format!("{}[{at}]", self.path);
        seed.deserialize(ValueDeserializer { value, path, unknown: self.unknown })
            .map(Some)
    }
}

struct Fields<'a> {
    fields: crate::value::IntoIter,
    /// The field whose value is next.
    current: Option<(String, Value)>,
    path: &'a str,
    unknown: &'a RefCell<Vec<String>>,
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = ConfigDecodeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, ConfigDecodeError> {
        let Some((name, value)) = self.fields.next() else { return Ok(None) };
        let key: StringDeserializer<ConfigDecodeError> = name.to_string().into_deserializer();
        self.current = Some((name.into(), value));
        seed.deserialize(key).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, ConfigDecodeError> {
        let (name, value) = self.current.take().unwrap_or_default();
        let path = if self.path.is_empty() {
            name
        } else {
            format!("{}.{name}", self.path)
        };
        seed.deserialize(ValueDeserializer { value, path, unknown: self.unknown })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::PathBuf;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, Deserialize, PartialEq)]
    #[serde(default, rename_all = "camelCase")]
    struct Settings {
        names: Vec<String>,
        labels: BTreeMap<String, String>,
        is_on: bool,
        limit: u32,
        share: f64,
        file: PathBuf,
        timeout: Option<String>,
        inner: Inner,
        inners: Vec<Inner>,
        anything: Value,
    }

    #[derive(Debug, Default, Deserialize, PartialEq)]
    #[serde(default)]
    struct Inner {
        name: String,
    }

    fn read(text: &str) -> Result<Settings, String> {
        File::parse(text.as_bytes())
            .unwrap()
            .decode_strictly()
            .map_err(|error| error.to_string())
    }

    #[test]
    fn empty_values_decode_to_zero_values() {
        let empty = "names:\nlabels:\nisOn:\nlimit:\nshare:\nfile:\ntimeout:\ninner:\ninners:\nanything:\n";
        assert_eq!(read(empty), Ok(Settings::default()));
        assert_eq!(read(""), Ok(Settings::default()));

        let items = read("names: [a, ~]\nlabels: {a: }\ninner: {name: }\ninners:\n-\n- name: b\n").unwrap();
        assert_eq!(
            (items.names, items.labels),
            (vec!["a".to_owned(), String::new()], [("a".to_owned(), String::new())].into())
        );
        assert_eq!(items.inners, [Inner::default(), Inner { name: "b".to_owned() }]);
    }

    #[test]
    fn values_are_read() {
        let all =
            read("{names: [a], isOn: yes, limit: 3, share: 1, file: /f, timeout: 1s, anything: {x: [1, {z: ~}]}}")
                .unwrap();

        let expected = Settings {
            names: vec!["a".to_owned()],
            is_on: true,
            limit: 3,
            share: 1.0,
            file: "/f".into(),
            timeout: Some("1s".to_owned()),
            anything: crate::json!({"x": [1, {"z": null}]}),
            ..Settings::default()
        };
        assert_eq!(all, expected);
        assert_eq!(read(r#" {"file": "\/f", "names": ["\ud83d\ude00"]}"#).unwrap().names, ["\u{1f600}"]);
    }

    #[test]
    fn errors_include_the_field_path() {
        for (text, message) in [
            ("nmes: []", r#"strict decoding error: unknown field "nmes""#),
            (
                "inners: [{}, {nam: a}]\nx: {y: 1}",
                r#"strict decoding error: unknown field "inners[1].nam", unknown field "x""#,
            ),
            (
                "limit: 1\nlimit: 2",
                "strict decoding error: yaml: unmarshal errors:\n  line 2: key \"limit\" already set in map",
            ),
            ("{\"limit\": 1, \"limit\": 2}", r#"strict decoding error: duplicate field "limit""#),
            ("names: a", "names: invalid type: string, expected a sequence"),
            ("names: [a, [b]]", "names[1]: invalid type: sequence, expected a string"),
            ("inners: [{name: 1}]", "inners[0].name: invalid type: integer `1`, expected a string"),
            ("inner: []", "inner: invalid type: sequence, expected struct Inner"),
            ("- 1", "invalid type: sequence, expected struct Settings"),
            ("limit: -1", "limit: invalid value: integer `-1`, expected u32"),
        ] {
            assert_eq!(read(text), Err(message.to_owned()), "{text}");
        }

        let (settings, errors) = File::parse(b"limit: 1\nx: 1").unwrap().decode::<Settings>().unwrap();
        assert_eq!((settings.limit, errors), (1, vec![StrictError::UnknownField("x".to_owned())]));
    }
}
