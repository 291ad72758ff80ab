//! Derives the granularity of ownership from the schema: per field, per list item, or atomic.

use std::sync::LazyLock;

use crate::{Map, Value};

use crate::codec;
use crate::codec::fields_v1::element;
use crate::model::{AnyKind, Field, List, ListType, MapType, Node, Object, ScalarKind, Schema};
use crate::value::{AsKey, Str};

/// A schema at its point of use, because a field can mark its struct or map type as atomic.
#[derive(Clone, Copy)]
pub(super) struct TypeUse<'s> {
    pub schema: &'s Schema,
    pub atomic: bool,
}

/// The granularity at which a value is owned. Upstream: `ElementRelationship`.
#[derive(Clone, Copy)]
pub(super) enum Relation<'s> {
    /// Owned as a whole: scalars and atomic lists, maps and structs.
    Leaf,
    /// Each field is owned separately.
    Struct(&'s Object),
    /// Each entry is owned separately.
    Map(&'s Schema),
    /// Each scalar item is owned separately.
    Set,
    /// Each item is owned separately and identified by its key fields.
    Keyed(&'s List),
    /// Schemaless: maps are granular and all other values are atomic.
    Deduced,
}

impl<'s> TypeUse<'s> {
    pub fn new(schema: &'s Schema) -> Self {
        let atomic = match schema.node() {
            Node::Object(object) => object.map_type() == MapType::Atomic,
            Node::Map(map) => map.map_type() == MapType::Atomic,
            Node::List(list) => list.list_type() == ListType::Atomic,
            _ => false,
        };
        TypeUse { schema, atomic }
    }

    pub fn from_field(field: &'s Field) -> Self {
        let schema: &'s Schema = field.schema();
        let atomic = match schema.node() {
            Node::Object(_) | Node::Map(_) => field.map_type() == MapType::Atomic,
            _ => TypeUse::new(schema).atomic,
        };
        TypeUse { schema, atomic }
    }

    pub fn relation(&self) -> Relation<'s> {
        match self.schema.node() {
            _ if self.atomic => Relation::Leaf,
            Node::Object(object) => Relation::Struct(object),
            Node::Map(map) => Relation::Map(map.values()),
            Node::List(list) => match list.list_type() {
                ListType::Atomic => Relation::Leaf,
                ListType::Set => Relation::Set,
                ListType::Map => Relation::Keyed(list),
            },
            Node::Any(AnyKind::Json | AnyKind::FieldsV1) | Node::Union(_) => Relation::Deduced,
            // An embedded object is opaque to the object that contains it.
            Node::Any(AnyKind::RawExtension) | Node::Scalar(_) | Node::IntOrString => Relation::Leaf,
        }
    }
}

/// The type of a value that no schema describes.
pub(super) fn deduced() -> TypeUse<'static> {
    static ANY: LazyLock<Schema> = LazyLock::new(|| Schema {
        node: Node::Any(AnyKind::Json),
        go_type: "interface {}".into(),
        enum_values: Box::default(),
        keeps_mistyped: false,
    });
    TypeUse { schema: &ANY, atomic: false }
}

/// Returns the type of a struct member, or the deduced type if the struct does not declare it.
pub(super) fn member_type<'s>(object: &'s Object, name: impl AsKey) -> TypeUse<'s> {
    match object.field(name) {
        Some(field) => TypeUse::from_field(field),
        None => deduced(),
    }
}

/// Returns the type of the items of a set or a keyed list.
pub(super) fn item_type(relation: Relation<'_>) -> TypeUse<'_> {
    match relation {
        Relation::Keyed(list) => TypeUse::new(list.items()),
        _ => deduced(),
    }
}

/// How a value represents the unset fields of its structs.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    /// They are absent, and those that Go serializes count as present with their zero values.
    Decoded,
    /// The value has exactly the members that count, as an apply configuration and [`codec::serialized`] do.
    Serialized,
}

/// Returns the zero value that Go serializes for an unset field.
pub(super) fn zero_value(field: &Field) -> &'static Value {
    static NULL: Value = Value::Null;
    static FALSE: Value = Value::Bool(false);
    static TEXT: Value = Value::String(Str::const_new(""));
    static NUMBER: LazyLock<Value> = LazyLock::new(|| Value::Number(0.into()));
    static QUANTITY: Value = Value::String(Str::const_new("0"));
    static STRUCT: Value = Value::Object(Map::new());

    match field.schema().node() {
        _ if field.pointer() => &NULL,
        Node::Object(_) => &STRUCT,
        Node::Scalar(ScalarKind::String) => &TEXT,
        Node::Scalar(ScalarKind::Bool) => &FALSE,
        Node::Scalar(ScalarKind::Int32 | ScalarKind::Int64 | ScalarKind::Float64) | Node::IntOrString => &NUMBER,
        Node::Scalar(ScalarKind::Quantity) => &QUANTITY,
        _ => &NULL,
    }
}

/// Returns the fields that Go serializes even when they are unset.
pub(super) fn always_printed(object: &Object) -> impl Iterator<Item = &Field> {
    let positions = object.always_printed.get_or_init(|| {
        (0..)
            .zip(object.fields())
            .filter(|(_, field)| !codec::is_omitted_when_unset(field))
            .map(|(at, _)| at)
            .collect()
    });
    positions.iter().map(|at| &object.fields()[usize::from(*at)])
}

/// Returns a struct member as Go would serialize it: its value, or the zero value if the field is never omitted.
pub(super) fn member_or_zero<'v>(object: &Object, members: &'v Map, name: &str) -> Option<&'v Value> {
    if let Some(value) = members.get(name) {
        return Some(value);
    }
    let field = object.field(name).filter(|field| !codec::is_omitted_when_unset(field))?;
    Some(zero_value(field))
}

/// Returns whether a member is an explicit empty list that Go omits and that therefore has no owner.
pub(super) fn is_omitted_empty_list(object: &Object, name: &str, value: &Value) -> bool {
    matches!(value, Value::Array(items) if items.is_empty())
        && object.field(name).is_some_and(|field| field.is_omitted_empty_list(value))
}

/// Upstream's error message for an item of a set or keyed list that has no path element.
pub(super) type ItemKeyError = String;

/// Returns the serialized path element of a list item. Upstream: `listItemToPathElement`.
pub(super) fn item_key(relation: Relation<'_>, item: &Value) -> Result<String, ItemKeyError> {
    match (relation, item) {
        (Relation::Set, Value::Object(_)) => {
            Err("associative list without keys has an element that's a map type".into())
        }
        (Relation::Set, Value::Array(_)) => Err("not supported: associative list with lists as elements".into()),
        (Relation::Set, Value::Null) => {
            Err("associative list without keys has an element that's an explicit null".into())
        }
        (Relation::Set, item) => Ok(element::value_key(item)),
        (Relation::Keyed(_), Value::Null) => Err("associative list with keys may not have a null element".into()),
        (Relation::Keyed(list), Value::Object(members)) => keyed_item(list, members),
        (Relation::Keyed(_), _) => Err("associative list with keys may not have non-map elements".into()),
        _ => Err("invalid indexing of non-associative list".into()),
    }
}

fn keyed_item(list: &List, members: &Map) -> Result<String, ItemKeyError> {
    let names = list.map_keys();
    let mut fields: smallvec::SmallVec<(&str, &Value), 4> = names
        .iter()
        .filter_map(|name| Some((&**name, key_value(list, members, name)?)))
        .collect();
    if fields.is_empty() && !names.is_empty() {
        let names: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
        return Err(format!(
            "associative list with keys has an element that omits all key fields [{}] (and doesn't have default values \
             for any key fields)",
            names.join(" ")
        ));
    }

    fields.sort_by_key(|(name, _)| *name);
    Ok(element::item_key_from_fields(fields.into_iter()))
}

/// Returns the value of a key field: the explicit value, the default, or the zero value.
fn key_value<'v>(list: &'v List, members: &'v Map, name: &str) -> Option<&'v Value> {
    if let Some(value) = members.get(name) {
        return Some(value);
    }
    let field = list.items().field(name);
    if let Some(default) = field.and_then(Field::default) {
        return Some(default);
    }

    // In the published schema, a non-pointer field without `omitempty` defaults to its zero value.
    field
        .filter(|field| !codec::is_omitted_when_unset(field) && !field.pointer())
        .map(zero_value)
        .filter(|zero_value| !zero_value.is_null())
}

/// A position in an object. The object's identity and system metadata are not tracked.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum FieldPosition {
    Root,
    Metadata,
    Other,
}

/// Metadata that is never owned.
const UNOWNED_METADATA: [&str; 9] = [
    "clusterName",
    "creationTimestamp",
    "generation",
    "managedFields",
    "name",
    "namespace",
    "resourceVersion",
    "selfLink",
    "uid",
];

impl FieldPosition {
    /// Returns whether the field `name` at this position can have an owner.
    pub fn is_tracked(self, name: &str) -> bool {
        match self {
            FieldPosition::Root => !matches!(name, "apiVersion" | "kind"),
            FieldPosition::Metadata => !UNOWNED_METADATA.contains(&name),
            FieldPosition::Other => true,
        }
    }

    /// Returns the position of the field `name`.
    pub fn child(self, name: &str) -> FieldPosition {
        if self == FieldPosition::Root && name == "metadata" {
            FieldPosition::Metadata
        } else {
            FieldPosition::Other
        }
    }
}
