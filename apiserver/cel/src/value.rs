//! Runtime values. Lists and maps from an object borrow its JSON and convert their elements lazily.

pub(crate) mod address;
pub(crate) mod cidr;
mod entries;
pub(crate) mod equality;
mod go;
pub(crate) mod semver;
pub(crate) mod typed;

use std::cmp::Ordering;
use std::net::IpAddr;
use std::ops::Deref;
use std::rc::Rc;

use kuorum_schema::quantity::Quantity;
use kuorum_schema::time::Timestamp;
use kuorum_schema::url::Url;
use kuorum_schema::{Map as JsonMap, Schema as GoType, Value as Json};

use self::cidr::Cidr;
pub(crate) use self::entries::Entries;
use self::semver::Version;
use crate::authorizer::{AuthorizationCheck, Decision};
use crate::budget::Budget;
use crate::error::Error;
use crate::schema::{DYNAMIC, Kind, ListKind, Schema, field_by_cel_name, field_by_json_name};

/// The valid range of timestamps (years 1 to 9999), in Unix seconds.
pub(crate) const TIMESTAMP_RANGE: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;

const BYTES_PER_STEP: u64 = 64;

pub(crate) type EvalResult<'a> = Result<Value<'a>, Error>;

/// A value of any type.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(Text<'a>),
    Bytes(Rc<[u8]>),
    List(List<'a>),
    Map(Map<'a>),
    /// With its offset in seconds east of UTC, which only printing uses.
    Time(Timestamp, i32),
    /// In nanoseconds.
    Duration(i64),
    Type(&'static str),
    Optional(Option<Rc<Value<'a>>>),
    /// With whether Go holds it without decimal places, which an integer must be.
    Quantity(Quantity, bool),
    Url(Rc<Url>),
    Ip(IpAddr),
    Cidr(Cidr),
    Semver(Rc<Version>),
    /// A named format (`format.dns1123Label()`).
    Format(&'static str),
    /// `Object.spec{…}` or `JSONPatch{…}`, with the name of its type.
    Struct(&'a str, Map<'a>),
    /// `variables` of a policy, whose fields are computed when they are first read.
    Variables,
    /// `authorizer`, or an authorization check under construction.
    Authorizer(Rc<AuthorizationCheck>),
    Decision(&'a Decision),
    /// JSON that does not fit its schema. Reading it fails with this message.
    Invalid(Rc<str>),
}

/// A borrowed or shared string.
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
    Go { items: &'a [Json], item_type: &'a GoType },
    Built { items: Rc<[Value<'a>]>, kind: &'a ListKind, depth: usize },
}

#[derive(Clone, Debug)]
pub enum Map<'a> {
    Json {
        members: &'a JsonMap,
        schema: &'a Schema,
    },
    /// A struct or a map of a built-in object.
    Go {
        members: &'a JsonMap,
        go_type: &'a GoType,
    },
    Built(Rc<Entries<'a>>),
}

impl<'a> Value<'a> {
    /// JSON without a schema.
    pub fn dynamic(json: &'a Json) -> Value<'a> {
        Value::from_json(json, &DYNAMIC)
    }

    pub fn text(text: impl Into<Rc<str>>) -> Value<'a> {
        Value::String(Text::Shared(text.into()))
    }

    pub fn list(items: impl IntoIterator<Item = Value<'a>>) -> Value<'a> {
        Value::List(List::built(items.into_iter().collect(), &ListKind::Atomic))
    }

    /// An optional with this value, or `optional.none()`.
    pub fn optional(value: Option<Value<'a>>) -> Value<'a> {
        Value::Optional(value.map(Rc::new))
    }

    /// Returns the name that `type()` reports.
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::Null => "null_type",
            Value::Bool(_) => "bool",
            Value::Int(_) => "int",
            Value::Uint(_) => "uint",
            Value::Double(_) => "double",
            Value::String(_) => "string",
            Value::Bytes(_) => "bytes",
            Value::List(_) => "list",
            Value::Map(_) => "map",
            Value::Time(..) => "google.protobuf.Timestamp",
            Value::Duration(_) => "google.protobuf.Duration",
            Value::Type(_) => "type",
            Value::Optional(_) => "optional_type",
            Value::Quantity(..) => "kubernetes.Quantity",
            Value::Url(_) => "kubernetes.URL",
            Value::Ip(_) => "net.IP",
            Value::Cidr(_) => "net.CIDR",
            Value::Semver(_) => "kubernetes.Semver",
            Value::Format(_) => "kubernetes.NamedFormat",
            Value::Struct(..) => "Object",
            Value::Variables => "kubernetes.variables",
            Value::Authorizer(_) => "kubernetes.authorization.Authorizer",
            Value::Decision(_) => "kubernetes.authorization.Decision",
            Value::Invalid(_) => "error",
        }
    }

    /// Returns the size that a traversal is charged for: the number of bytes, items or entries, or 1 for a value
    /// without a size.
    pub fn size(&self) -> u64 {
        match self {
            // The byte length is close enough and needs no scan.
            Value::String(text) => text.len() as u64,
            Value::Bytes(bytes) => bytes.len() as u64,
            Value::List(list) => list.len() as u64,
            Value::Map(map) => map.len() as u64,
            _ => 1,
        }
    }

    /// Returns the nesting depth of the lists, maps and optionals that the expression constructed.
    pub(crate) fn depth(&self) -> usize {
        match self {
            Value::List(List::Built { depth, .. }) => depth + 1,
            Value::Map(Map::Built(entries)) | Value::Struct(_, Map::Built(entries)) => entries.depth + 1,
            Value::Optional(Some(value)) => value.depth() + 1,
            _ => 0,
        }
    }

    /// Returns the size in bytes of a value without elements.
    pub(crate) fn bytes(&self) -> u64 {
        let bytes = match self {
            Value::String(text) => text.len(),
            Value::Bytes(bytes) => bytes.len(),
            Value::Invalid(reason) => reason.len(),
            Value::Url(url) => url.size(),
            Value::Semver(version) => version.bytes(),
            Value::Authorizer(check) => check.bytes(),
            _ => 0,
        };
        bytes as u64
    }

    /// The work of comparing, counting or copying those bytes.
    pub(crate) fn read_steps(&self) -> u64 {
        1 + self.bytes() / BYTES_PER_STEP
    }

    /// Compares two values. Returns `None` if they are not comparable.
    pub fn compare(&self, other: &Value<'a>) -> Option<Ordering> {
        match (self, other) {
            (Value::Int(a), Value::Int(b)) => Some(a.cmp(b)),
            (Value::Uint(a), Value::Uint(b)) => Some(a.cmp(b)),
            (Value::Int(a), Value::Uint(b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
            (Value::Uint(a), Value::Int(b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
            (Value::Double(a), b) => a.partial_cmp(&b.number()?),
            (a, Value::Double(b)) => a.number()?.partial_cmp(b),
            (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
            (Value::String(a), Value::String(b)) => Some((**a).cmp(&**b)),
            (Value::Bytes(a), Value::Bytes(b)) => Some(a.cmp(b)),
            (Value::Time(a, _), Value::Time(b, _)) => Some(a.cmp(b)),
            (Value::Duration(a), Value::Duration(b)) => Some(a.cmp(b)),
            (Value::Quantity(a, _), Value::Quantity(b, _)) => Some(a.cmp(b)),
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

    /// Turns [`Value::Invalid`] into its error.
    pub(crate) fn valid(self) -> EvalResult<'a> {
        if let Value::Invalid(reason) = &self {
            Err(Error::new(&**reason))
        } else {
            Ok(self)
        }
    }

    pub(crate) fn as_text(&self) -> Result<&str, Error> {
        match self {
            Value::String(text) => Ok(text),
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

impl<'a> List<'a> {
    fn built(items: Rc<[Value<'a>]>, kind: &'a ListKind) -> Self {
        List::Built {
            depth: items.iter().map(Value::depth).max().unwrap_or(0),
            items,
            kind,
        }
    }

    pub fn len(&self) -> usize {
        match self {
            List::Json { items, .. } | List::Go { items, .. } => items.len(),
            List::Built { items, .. } => items.len(),
        }
    }

    pub fn get(&self, index: usize) -> Option<Value<'a>> {
        match self {
            List::Json { items, schema, .. } => items.get(index).map(|item| Value::from_json(item, schema)),
            List::Go { items, item_type } => items.get(index).map(|item| Value::from_go(item, Some(item_type))),
            List::Built { items, .. } => items.get(index).cloned(),
        }
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Value<'a>> + '_ {
        (0..self.len()).filter_map(|index| self.get(index))
    }
}

impl<'a> Map<'a> {
    pub fn len(&self) -> usize {
        match self {
            Map::Json { members, .. } | Map::Go { members, .. } => members.len(),
            Map::Built(entries) => entries.as_slice().len(),
        }
    }

    /// Returns whether this is an object with members that expressions cannot read, because they are `null` or have no
    /// type.
    pub(crate) fn hides_members(&self) -> bool {
        let Map::Json { members, schema: Schema { kind: Kind::Object(fields), .. } } = self else {
            return false;
        };
        members
            .iter()
            .any(|(name, value)| value.is_null() || field_by_json_name(fields, name).is_none())
    }

    /// Looks up a map key, or a field by its CEL name.
    pub(crate) fn get(&self, key: &Value<'a>, budget: &Budget) -> Result<Option<Value<'a>>, Error> {
        let (members, schema, name) = match (self, key) {
            (Map::Built(entries), key) => return Ok(entries.get(key, budget)?.cloned()),
            (Map::Json { members, schema }, Value::String(name)) => (*members, *schema, &**name),
            (Map::Go { members, go_type }, Value::String(name)) => {
                budget.spend_steps(key.read_steps())?;
                return Ok(members
                    .get(&**name)
                    .map(|value| Value::from_go(value, go::member_type(go_type, name))));
            }
            (Map::Json { .. } | Map::Go { .. }, _) => return Ok(None),
        };

        budget.spend_steps(key.read_steps())?;
        Ok(match &schema.kind {
            // A field that is null is not set (upstream's `unstructuredMap.Find`).
            Kind::Object(fields) => field_by_cel_name(fields, name).and_then(|field| {
                members
                    .get(&field.name)
                    .filter(|value| !value.is_null())
                    .map(|value| Value::from_json(value, &field.schema))
            }),
            Kind::Map(values) => members.get(name).map(|value| Value::from_json(value, values)),
            _ => members.get(name).map(Value::dynamic),
        })
    }

    pub fn entries(&self) -> Box<dyn Iterator<Item = (Value<'a>, Value<'a>)> + '_> {
        match self {
            Map::Json { members, schema } => Box::new(members.iter().filter_map(|(name, value)| {
                let key = Value::String(Text::Borrowed(name));
                match &schema.kind {
                    // Undeclared fields are not visible.
                    Kind::Object(fields) => {
                        let (escaped, field) = field_by_json_name(fields, name)?;
                        Some((Value::String(Text::Borrowed(escaped)), Value::from_json(value, &field.schema)))
                    }
                    Kind::Map(values) => Some((key, Value::from_json(value, values))),
                    _ => Some((key, Value::dynamic(value))),
                }
            })),
            Map::Go { members, go_type } => Box::new(members.iter().map(|(name, value)| {
                (Value::String(Text::Borrowed(name)), Value::from_go(value, go::member_type(go_type, name)))
            })),
            Map::Built(entries) => Box::new(entries.as_slice().iter().cloned()),
        }
    }
}
