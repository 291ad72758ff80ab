//! Values of expressions. What comes from an object stays where it is: lists and maps are looked into when asked.

mod entries;
pub(crate) mod equality;

use std::cmp::Ordering;
use std::net::IpAddr;
use std::ops::Deref;
use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_schema::quantity::Quantity;
use kuorum_schema::time::{Timestamp, duration};
use kuorum_schema::url::Url;
use serde_json::{Map as JsonMap, Value as Json};

pub(crate) use self::entries::Entries;
use crate::authorizer::{Decision, Question};
use crate::budget::Budget;
use crate::functions::cidr::Cidr;
use crate::functions::semver::Version;
use crate::program::Error;
use crate::schema::{DYNAMIC, Kind, ListKind, Schema, field_of, spelled};

/// Seconds since 1970 of the years 1 to 9999.
pub(crate) const TIMES: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;

const BYTES_PER_STEP: u64 = 64;

/// A value of any type.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Text(Text<'a>),
    Bytes(Rc<[u8]>),
    List(List<'a>),
    Map(Map<'a>),
    Time(Timestamp),
    /// In nanoseconds.
    Duration(i64),
    Type(&'static str),
    Optional(Option<Rc<Value<'a>>>),
    Quantity(Quantity),
    Url(Rc<Url>),
    Ip(IpAddr),
    Cidr(Cidr),
    Semver(Rc<Version>),
    /// A format of names (`format.dns1123Label()`).
    Format(&'static str),
    /// `Object.spec{…}` or `JSONPatch{…}`, with the name of its type.
    Struct(&'a str, Map<'a>),
    /// `variables` of a policy, whose fields are computed when they are first read.
    Variables,
    /// `authorizer`, and a question to it while it is put together.
    Question(Rc<Question>),
    Decision(&'a Decision),
}

/// A text, borrowed or made.
#[derive(Clone, Debug)]
pub enum Text<'a> {
    Borrowed(&'a str),
    Shared(Rc<str>),
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Text::Borrowed(text) => text,
            Text::Shared(text) => text,
        }
    }
}

#[derive(Clone, Debug)]
pub enum List<'a> {
    Json { items: &'a [Json], schema: &'a Schema, kind: &'a ListKind },
    Made { items: Rc<[Value<'a>]>, kind: &'a ListKind, depth: usize },
}

#[derive(Clone, Debug)]
pub enum Map<'a> {
    Json { members: &'a JsonMap<String, Json>, schema: &'a Schema },
    Made(Rc<Entries<'a>>),
}

impl<'a> Value<'a> {
    /// JSON as a value of a type. What does not fit the type is what it is.
    pub fn of(json: &'a Json, schema: &'a Schema) -> Value<'a> {
        match (json, &schema.kind) {
            (Json::Null, _) => Value::Null,
            (Json::Bool(value), _) => Value::Bool(*value),
            (Json::Number(number), Kind::Double) => Value::Double(number.as_f64().unwrap_or_default()),
            (Json::Number(number), kind) => match (number.as_i64(), number.as_f64().unwrap_or_default()) {
                (Some(number), _) => Value::Int(number),
                // `1.0` is a whole number, too.
                (None, number) if *kind == Kind::Int && number.fract() == 0.0 => Value::Int(number as i64),
                (None, number) => Value::Double(number),
            },
            (Json::String(text), kind) => typed_text(text, kind).unwrap_or(Value::Text(Text::Borrowed(text))),
            (Json::Array(items), kind) => {
                let (schema, kind) = match kind {
                    Kind::List(items, kind) => (&**items, kind),
                    _ => (&DYNAMIC, &ListKind::Atomic),
                };
                Value::List(List::Json { items, schema, kind })
            }
            (Json::Object(members), Kind::Object(_) | Kind::Map(_)) => Value::Map(Map::Json { members, schema }),
            (Json::Object(members), _) => Value::Map(Map::Json { members, schema: &DYNAMIC }),
        }
    }

    /// JSON without a schema.
    pub fn dynamic(json: &'a Json) -> Value<'a> {
        Value::of(json, &DYNAMIC)
    }

    pub fn text(text: impl Into<Rc<str>>) -> Value<'a> {
        Value::Text(Text::Shared(text.into()))
    }

    pub fn list(items: impl IntoIterator<Item = Value<'a>>) -> Value<'a> {
        Value::List(List::made(items.into_iter().collect(), &ListKind::Atomic))
    }

    /// An optional with this value, or `optional.none()`.
    pub fn optional(value: Option<Value<'a>>) -> Value<'a> {
        Value::Optional(value.map(Rc::new))
    }

    /// What `type()` says.
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::Null => "null_type",
            Value::Bool(_) => "bool",
            Value::Int(_) => "int",
            Value::Uint(_) => "uint",
            Value::Double(_) => "double",
            Value::Text(_) => "string",
            Value::Bytes(_) => "bytes",
            Value::List(_) => "list",
            Value::Map(_) => "map",
            Value::Time(_) => "google.protobuf.Timestamp",
            Value::Duration(_) => "google.protobuf.Duration",
            Value::Type(_) => "type",
            Value::Optional(_) => "optional_type",
            Value::Quantity(_) => "kubernetes.Quantity",
            Value::Url(_) => "kubernetes.URL",
            Value::Ip(_) => "net.IP",
            Value::Cidr(_) => "net.CIDR",
            Value::Semver(_) => "kubernetes.Semver",
            Value::Format(_) => "kubernetes.NamedFormat",
            Value::Struct(..) => "Object",
            Value::Variables => "kubernetes.variables",
            Value::Question(_) => "kubernetes.authorization.Authorizer",
            Value::Decision(_) => "kubernetes.authorization.Decision",
        }
    }

    /// Number of characters, bytes, items or entries; 1 for what has no size. What a traversal costs.
    pub fn size(&self) -> u64 {
        match self {
            // Bytes are near enough, and known without a look at the text.
            Value::Text(text) => text.len() as u64,
            Value::Bytes(bytes) => bytes.len() as u64,
            Value::List(list) => list.len() as u64,
            Value::Map(map) => map.len() as u64,
            _ => 1,
        }
    }

    /// How deeply the lists, maps and optionals that an expression has built are nested in it.
    pub(crate) fn depth(&self) -> usize {
        match self {
            Value::List(List::Made { depth, .. }) => depth + 1,
            Value::Map(Map::Made(entries)) | Value::Struct(_, Map::Made(entries)) => entries.depth + 1,
            Value::Optional(Some(value)) => value.depth() + 1,
            _ => 0,
        }
    }

    /// The bytes of a value that has no items.
    pub(crate) fn bytes(&self) -> u64 {
        let bytes = match self {
            Value::Text(text) => text.len(),
            Value::Bytes(bytes) => bytes.len(),
            Value::Url(url) => url.scheme.len() + url.host.len() + url.raw_path.len() + url.query.len(),
            Value::Semver(version) => version.bytes(),
            Value::Question(question) => question.bytes(),
            _ => 0,
        };
        bytes as u64
    }

    /// The work of comparing, counting or copying those bytes.
    pub(crate) fn read_steps(&self) -> u64 {
        1 + self.bytes() / BYTES_PER_STEP
    }

    /// How two values compare; `None`: they do not.
    pub fn order(&self, other: &Value<'a>) -> Option<Ordering> {
        match (self, other) {
            (Value::Int(a), Value::Int(b)) => Some(a.cmp(b)),
            (Value::Uint(a), Value::Uint(b)) => Some(a.cmp(b)),
            (Value::Int(a), Value::Uint(b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
            (Value::Uint(a), Value::Int(b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
            (Value::Double(a), b) => a.partial_cmp(&b.number()?),
            (a, Value::Double(b)) => a.number()?.partial_cmp(b),
            (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
            (Value::Text(a), Value::Text(b)) => Some((**a).cmp(&**b)),
            (Value::Bytes(a), Value::Bytes(b)) => Some(a.cmp(b)),
            (Value::Time(a), Value::Time(b)) => Some(a.cmp(b)),
            (Value::Duration(a), Value::Duration(b)) => Some(a.cmp(b)),
            (Value::Quantity(a), Value::Quantity(b)) => Some(a.cmp(b)),
            (Value::Ip(a), Value::Ip(b)) => Some(a.cmp(b)),
            (Value::Semver(a), Value::Semver(b)) => Some(a.cmp(b)),
            _ => None,
        }
    }

    fn number(&self) -> Option<f64> {
        match self {
            Value::Int(value) => Some(*value as f64),
            Value::Uint(value) => Some(*value as f64),
            Value::Double(value) => Some(*value),
            _ => None,
        }
    }

    pub(crate) fn as_text(&self) -> Result<&str, Error> {
        match self {
            Value::Text(text) => Ok(text),
            _ => Err(Error::no_overload()),
        }
    }

    pub(crate) fn as_int(&self) -> Result<i64, Error> {
        match self {
            Value::Int(value) => Ok(*value),
            _ => Err(Error::no_overload()),
        }
    }

    pub fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(value) = self { Some(*value) } else { None }
    }

    pub fn as_str(&self) -> Option<&str> {
        self.as_text().ok()
    }
}

/// A text whose format makes it something else.
fn typed_text<'a>(text: &str, kind: &Kind) -> Option<Value<'a>> {
    Some(match kind {
        Kind::Bytes => Value::Bytes(STANDARD.decode(text).ok()?.into()),
        Kind::Time => Value::Time(Timestamp::parse(text).ok()?),
        Kind::Date => Value::Time(Timestamp::parse(&format!("{text}T00:00:00Z")).ok()?),
        Kind::Duration => Value::Duration(nanoseconds(text)?),
        _ => return None,
    })
}

/// A Go duration, which may be negative.
pub(crate) fn nanoseconds(text: &str) -> Option<i64> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    i64::try_from(duration(digits).ok()?.as_nanos()).ok().map(|nanos| sign * nanos)
}

impl<'a> List<'a> {
    fn made(items: Rc<[Value<'a>]>, kind: &'a ListKind) -> Self {
        List::Made { depth: items.iter().map(Value::depth).max().unwrap_or(0), items, kind }
    }

    pub fn len(&self) -> usize {
        match self {
            List::Json { items, .. } => items.len(),
            List::Made { items, .. } => items.len(),
        }
    }

    pub fn get(&self, index: usize) -> Option<Value<'a>> {
        match self {
            List::Json { items, schema, .. } => items.get(index).map(|item| Value::of(item, schema)),
            List::Made { items, .. } => items.get(index).cloned(),
        }
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Value<'a>> + '_ {
        (0..self.len()).filter_map(|index| self.get(index))
    }
}

impl<'a> Map<'a> {
    pub fn len(&self) -> usize {
        match self {
            Map::Json { members, .. } => members.len(),
            Map::Made(entries) => entries.as_slice().len(),
        }
    }

    /// The value of a key, or of a field by the name that expressions have for it.
    pub(crate) fn get(&self, key: &Value<'a>, budget: &Budget) -> Result<Option<Value<'a>>, Error> {
        let (members, schema, name) = match (self, key) {
            (Map::Made(entries), key) => return Ok(entries.get(key, budget)?.cloned()),
            (Map::Json { members, schema }, Value::Text(name)) => (*members, *schema, &**name),
            (Map::Json { .. }, _) => return Ok(None),
        };
        budget.work(key.read_steps())?;
        Ok(match &schema.kind {
            // A field that is null is not set (upstream's `unstructuredMap.Find`).
            Kind::Object(fields) => spelled(fields, name).and_then(|field| {
                members.get(&field.name).filter(|value| !value.is_null()).map(|value| Value::of(value, &field.schema))
            }),
            Kind::Map(values) => members.get(name).map(|value| Value::of(value, values)),
            _ => members.get(name).map(Value::dynamic),
        })
    }

    pub fn entries(&self) -> Box<dyn Iterator<Item = (Value<'a>, Value<'a>)> + '_> {
        match self {
            Map::Json { members, schema } => Box::new(members.iter().filter_map(|(name, value)| {
                let key = Value::Text(Text::Borrowed(name));
                match &schema.kind {
                    // What the schema does not name is not there.
                    Kind::Object(fields) => {
                        let (escaped, field) = field_of(fields, name)?;
                        Some((Value::Text(Text::Borrowed(escaped)), Value::of(value, &field.schema)))
                    }
                    Kind::Map(values) => Some((key, Value::of(value, values))),
                    _ => Some((key, Value::dynamic(value))),
                }
            })),
            Map::Made(entries) => Box::new(entries.as_slice().iter().cloned()),
        }
    }
}
