//! The types that callers declare and expect.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub(crate) const AUTHORIZER: &str = "kubernetes.authorization.Authorizer";

/// The static type of a variable or of an expression's result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    Bool,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    Null,
    Timestamp,
    Duration,
    Quantity,
    Authorizer,
    Map,
    /// A map from strings to values of one type.
    MapOf(Box<Type>),
    /// An object with a fixed set of fields, and the name of its type.
    Fields(&'static str, Arc<BTreeMap<String, Type>>),
    /// The `Object` type of a mutating policy's apply configuration.
    Object,
    /// The `JSONPatch` type of a mutating policy.
    Patch,
    List(Box<Type>),
    /// CEL's `dyn`: the type is known only at runtime.
    Dyn,
    /// `google.protobuf.Any`: like `dyn`, but a comprehension needs an explicit `dyn()` conversion.
    ProtobufAny,
    /// Not type-checked: every operation is accepted.
    Unchecked,
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Type::Bool => "bool",
            Type::Int => "int",
            Type::Uint => "uint",
            Type::Double => "double",
            Type::String => "string",
            Type::Bytes => "bytes",
            Type::Null => "null_type",
            Type::Timestamp => "google.protobuf.Timestamp",
            Type::Duration => "google.protobuf.Duration",
            Type::Quantity => "kubernetes.Quantity",
            Type::Map => "map",
            Type::MapOf(value) => return write!(f, "map(string, {value})"),
            Type::Fields(name, _) => name,
            Type::Authorizer => AUTHORIZER,
            Type::Object => "Object",
            Type::Patch => "JSONPatch",
            Type::List(item) => return write!(f, "list({item})"),
            Type::Dyn | Type::Unchecked => "dyn",
            Type::ProtobufAny => "any",
        })
    }
}

impl Type {
    /// Returns whether this is the type of an apply configuration or of a JSON patch.
    pub(crate) fn is_mutation(&self) -> bool {
        match self {
            Type::List(item) => **item == Type::Patch,
            other => *other == Type::Object,
        }
    }

    /// Returns whether this type satisfies `expected`. Unchecked types always do, and `dyn` does not, so
    /// `[]` is no list of patches. Upstream: `IsExactType`.
    pub(crate) fn satisfies(&self, expected: &Type) -> bool {
        match (self, expected) {
            (Type::Unchecked, _) => true,
            (Type::List(item), Type::List(expected)) => item.satisfies(expected),
            _ => self == expected,
        }
    }
}
