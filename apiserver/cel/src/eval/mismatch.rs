//! The errors for values whose runtime type does not fit an operation, in cel-go's words.

use crate::ast::operators::{
    ADD, DIVIDE, EQUALS, GREATER, GREATER_EQUALS, IN, LESS, LESS_EQUALS, MODULO, MULTIPLY, NEGATE, NOT, SUBTRACT,
};
use crate::error::Error;
use crate::value::Value;

/// Returns the error for a call. `args` start with the target, if there is one.
///
/// cel-go checks the signature of most functions and prints it. It dispatches the others on their first operand, and
/// names them only if that operand has no such operation at all.
pub(super) fn no_overload(function: &str, args: &[&Value<'_>]) -> Error {
    let first = args.first().map_or("", |first| first.type_name());
    let supported_by: &[&str] = match function {
        EQUALS | IN | NOT | "contains" | "startsWith" | "endsWith" | "containsIP" | "containsCIDR" => {
            return Error::no_overload();
        }
        LESS | LESS_EQUALS | GREATER | GREATER_EQUALS => &["int", "uint", "double", "bytes", "bool"],
        ADD => &["int", "uint", "double", "bytes", "list"],
        SUBTRACT | MULTIPLY | DIVIDE => &["int", "uint", "double"],
        MODULO => &["int", "uint"],
        NEGATE => &["bool"],
        "size" | "matches" => &[],
        _ => {
            let types: Vec<&str> = args.iter().map(|arg| arg.type_name()).collect();
            return Error::NoOverload(format!("no such overload: {function}({})", types.join(", ")));
        }
    };

    let receives_any_call = matches!(args.first(), Some(Value::String(_) | Value::Time(..) | Value::Duration(_)));
    if receives_any_call || supported_by.contains(&first) {
        return Error::no_overload();
    }
    Error::NoOverload(format!("no such overload: {function}"))
}

/// Returns the error for a comprehension over something that is neither a list nor a map.
pub(super) fn not_iterable(range: &Value<'_>) -> Error {
    let go_type = match range {
        Value::Null => "Null",
        Value::Bool(_) => "Bool",
        Value::Int(_) => "Int",
        Value::Double(_) => "Double",
        Value::String(_) => "String",
        _ => return Error::no_overload(),
    };
    Error::new(format!("got 'types.{go_type}', expected iterable type"))
}
