//! Compile-time validation of literals that are well-typed but would fail at runtime. Mirrors cel-go's AST validators.

use kuorum_schema::formats::parse_go_duration;
use kuorum_schema::pattern::check_syntax;
use kuorum_schema::time::Timestamp;

use super::infer::{CheckError, CheckedTypes};
use crate::ast::{Call, Expr, Literal, Node};
use crate::budget::Budget;
use crate::functions::format::{self, Clause};
use crate::patterns;
use crate::types::Ty;
use crate::value::TIMESTAMP_RANGE;

/// Validates the literals of a well-typed expression. `budget` limits the compilation of its regular expressions.
pub fn validate(root: &Node, checked: &CheckedTypes, budget: &Budget) -> Vec<CheckError> {
    let mut errors = Vec::new();
    root.visit(&mut |node| {
        let Expr::Call(call) = &node.expr else { return };
        if let Some(argument) = call.args.first()
            && !is_valid(&call.function, argument, budget)
        {
            errors.push((argument.offset, format!("invalid {} argument", call.function)));
        }
        errors.extend(validate_format_call(node, call, checked));
    });
    validate_homogeneous(root, checked, &mut errors);
    errors
}

fn is_valid(function: &str, argument: &Node, budget: &Budget) -> bool {
    let text = match &argument.expr {
        Expr::Literal(Literal::String(text)) => text,
        Expr::Literal(Literal::Int(seconds)) => return function != "timestamp" || TIMESTAMP_RANGE.contains(seconds),
        _ => return true,
    };
    match function {
        "duration" => parse_go_duration(text).is_some(),
        "timestamp" => Timestamp::parse(text).is_ok_and(|time| TIMESTAMP_RANGE.contains(&time.seconds)),
        "matches" => check_syntax(text).is_ok() && patterns::compile(text, budget).is_ok(),
        _ => true,
    }
}

/// Rejects list and map literals with mixed types, except in the arguments of `format`.
fn validate_homogeneous(node: &Node, checked: &CheckedTypes, errors: &mut Vec<CheckError>) {
    let ty = |child: &Node, optional: bool| match &checked.types[child.id] {
        Ty::Optional(value) if optional => (**value).clone(),
        ty => ty.clone(),
    };

    match &node.expr {
        Expr::Call(call) if call.function == "format" => return,
        Expr::List(items) => {
            let types = items.iter().map(|item| (item.value.offset, ty(&item.value, item.optional)));
            errors.extend(type_mismatches(types).next());
        }
        Expr::Map(entries) => {
            errors.extend(type_mismatches(entries.iter().map(|entry| (entry.key.offset, ty(&entry.key, false)))));
            errors.extend(type_mismatches(
                entries
                    .iter()
                    .map(|entry| (entry.value.offset, ty(&entry.value, entry.optional))),
            ));
        }
        _ => {}
    }
    node.for_each_child(&mut |child| validate_homogeneous(child, checked, errors));
}

/// Returns an error for each type that differs from the first.
fn type_mismatches(mut types: impl Iterator<Item = (usize, Ty)>) -> impl Iterator<Item = CheckError> {
    let first = types.next().map(|(_, ty)| ty);
    types.filter_map(move |(offset, ty)| {
        let first = first.as_ref()?;
        (!first.is_exactly(&ty)).then(|| (offset, format!("expected type '{first}' but found '{ty}'")))
    })
}

/// Validates a `'…'.format([…])` call.
fn validate_format_call(node: &Node, call: &Call, checked: &CheckedTypes) -> Option<CheckError> {
    let (Some(target), [arguments]) = (&call.target, call.args.as_slice()) else {
        return None;
    };
    let (Expr::Literal(Literal::String(text)), Expr::List(items)) = (&target.expr, &arguments.expr) else {
        return None;
    };
    if call.function != "format" {
        return None;
    }

    let mut count = 0;
    for clause in format::clauses(text) {
        match clause {
            Ok(Clause::Text(_)) => continue,
            // cel-go checks for a missing argument before it parses the clause.
            _ if count >= items.len() => return Some((node.offset, format!("index {count} out of range"))),
            Ok(Clause::Value(style)) => {
                if let Err((offset, reason)) = validate_format_argument(style.verb, &items[count].value, checked) {
                    return Some((offset, format!("error during formatting: {reason}")));
                }
            }
            Err(reason) => return Some((node.offset, reason)),
        }
        count += 1;
    }

    let given = items.len();
    let reason = || format!("too many arguments supplied to string.format (expected {count}, got {given})");
    (given > count).then(|| (node.offset, reason()))
}

fn validate_format_argument(verb: char, value: &Node, checked: &CheckedTypes) -> Result<(), CheckError> {
    let ty = &checked.types[value.id];
    let fits = match (verb, ty) {
        (_, Ty::Dyn) => true,
        ('s', Ty::Optional(_) | Ty::Library(_) | Ty::Object(..) | Ty::Fields(..) | Ty::Message(_) | Ty::Any) => false,
        ('s', _) => {
            let mut result = Ok(());
            if matches!(value.expr, Expr::List(_) | Expr::Map(_)) {
                value.for_each_child(&mut |child| {
                    if result.is_ok() {
                        result = validate_format_argument(verb, child, checked);
                    }
                });
            }
            return result;
        }
        ('d' | 'o' | 'b' | 'x' | 'X', Ty::Int | Ty::Uint) | ('b', Ty::Bool) => true,
        ('x' | 'X', Ty::String | Ty::Bytes) | ('f' | 'e', Ty::Double | Ty::String) => true,
        _ => false,
    };

    if fits {
        Ok(())
    } else {
        Err((value.offset, format::verb_mismatch(verb, type_name(ty))))
    }
}

/// Returns the name of a type without its parameters.
fn type_name(ty: &Ty) -> &str {
    match ty {
        Ty::Dyn => "dyn",
        Ty::Any => "google.protobuf.Any",
        Ty::Error | Ty::Param(_) => "",
        Ty::Null => "null_type",
        Ty::Bool => "bool",
        Ty::Int => "int",
        Ty::Uint => "uint",
        Ty::Double => "double",
        Ty::String => "string",
        Ty::Bytes => "bytes",
        Ty::Timestamp => "google.protobuf.Timestamp",
        Ty::Duration => "google.protobuf.Duration",
        Ty::List(_) => "list",
        Ty::Map(_) => "map",
        Ty::Optional(_) => "optional_type",
        Ty::TypeOf(_) => "type",
        Ty::Library(name) | Ty::Message(name) => name,
        Ty::Object(_, name) => name,
        Ty::Fields(..) => "object",
    }
}
