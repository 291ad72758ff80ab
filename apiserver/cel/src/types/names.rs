//! The types that an expression can name, as in `type(x) == int`.

use std::sync::Arc;

use super::Ty;

pub(crate) const TYPES: [&str; 15] = [
    "bool",
    "int",
    "uint",
    "double",
    "string",
    "bytes",
    "list",
    "map",
    "null_type",
    "type",
    "google.protobuf.Timestamp",
    "google.protobuf.Duration",
    "optional_type",
    "net.IP",
    "net.CIDR",
];

/// Returns whether a qualified name is a type.
pub(crate) fn is_type(name: &str) -> bool {
    TYPES.contains(&name)
}

/// Resolves a type name.
pub(crate) fn type_named(name: &str) -> Option<Ty> {
    Some(match name {
        "bool" => Ty::Bool,
        "int" => Ty::Int,
        "uint" => Ty::Uint,
        "double" => Ty::Double,
        "string" => Ty::String,
        "bytes" => Ty::Bytes,
        "list" => Ty::list(Ty::Dyn),
        "map" => Ty::map(Ty::Dyn, Ty::Dyn),
        "null_type" => Ty::Null,
        "type" => Ty::TypeOf(Arc::new(Ty::Dyn)),
        "google.protobuf.Timestamp" => Ty::Timestamp,
        "google.protobuf.Duration" => Ty::Duration,
        "optional_type" => Ty::optional(Ty::Dyn),
        "net.IP" => Ty::Library("net.IP"),
        "net.CIDR" => Ty::Library("net.CIDR"),
        _ => return None,
    })
}
