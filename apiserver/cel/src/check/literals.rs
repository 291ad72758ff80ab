//! Literals that are of the right type, but will fail: found when an expression is written, not when it is used.

use kuorum_schema::time::Timestamp;

use super::infer::{Checked, Complaint};
use super::types::Ty;
use crate::ast::{Call, Expr, Literal, Node};
use crate::budget::Budget;
use crate::functions::format::{self, Clause};
use crate::patterns;
use crate::value::{TIMES, nanoseconds};

/// All complaints about the literals of an expression whose types are right. `budget`: for its patterns.
pub fn complaints(root: &Node, checked: &Checked, budget: &Budget) -> Vec<Complaint> {
    let mut found = Vec::new();
    root.visit(&mut |node| {
        let Expr::Call(call) = &node.expr else { return };
        if let Some(argument) = call.args.first()
            && !is_valid(&call.function, argument, budget)
        {
            found.push((argument.at, format!("invalid {} argument", call.function)));
        }
        found.extend(formatted(node, call, checked));
    });
    mixed(root, checked, &mut found);
    found
}

fn is_valid(function: &str, argument: &Node, budget: &Budget) -> bool {
    let text = match &argument.expr {
        Expr::Literal(Literal::Text(text)) => text,
        Expr::Literal(Literal::Int(seconds)) => return function != "timestamp" || TIMES.contains(seconds),
        _ => return true,
    };
    match function {
        "duration" => nanoseconds(text).is_some(),
        "timestamp" => Timestamp::parse(text).is_ok_and(|time| TIMES.contains(&time.seconds)),
        "matches" => patterns::compile(text, budget).is_ok(),
        _ => true,
    }
}

/// Lists and maps whose parts are of several types; `format` takes them.
fn mixed(node: &Node, checked: &Checked, found: &mut Vec<Complaint>) {
    let kind = |part: &Node, optional: bool| match &checked.types[part.id] {
        Ty::Optional(value) if optional => (**value).clone(),
        kind => kind.clone(),
    };
    match &node.expr {
        Expr::Call(call) if call.function == "format" => return,
        Expr::List(items) => {
            let kinds = items.iter().map(|item| (item.value.at, kind(&item.value, item.optional)));
            found.extend(different(kinds).next());
        }
        Expr::Map(entries) => {
            found.extend(different(entries.iter().map(|entry| (entry.key.at, kind(&entry.key, false)))));
            found.extend(different(entries.iter().map(|entry| (entry.value.at, kind(&entry.value, entry.optional)))));
        }
        _ => {}
    }
    node.children(&mut |child| mixed(child, checked, found));
}

/// Complaints about all that are not of the first one's type.
fn different(mut kinds: impl Iterator<Item = (usize, Ty)>) -> impl Iterator<Item = Complaint> {
    let first = kinds.next().map(|(_, kind)| kind);
    kinds.filter_map(move |(at, kind)| {
        let first = first.as_ref()?;
        (!first.is_exactly(&kind)).then(|| (at, format!("expected type '{first}' but found '{kind}'")))
    })
}

/// What is wrong with `'…'.format([…])`.
fn formatted(node: &Node, call: &Call, checked: &Checked) -> Option<Complaint> {
    let (Some(target), [arguments]) = (&call.target, call.args.as_slice()) else { return None };
    let (Expr::Literal(Literal::Text(text)), Expr::List(items)) = (&target.expr, &arguments.expr) else { return None };
    if call.function != "format" {
        return None;
    }
    let mut count = 0;
    for clause in format::clauses(text) {
        match clause {
            Ok(Clause::Text(_)) => continue,
            // An argument is asked for before the clause is read.
            _ if count >= items.len() => return Some((node.at, format!("index {count} out of range"))),
            Ok(Clause::Value(style)) => {
                if let Err((at, why)) = fits(style.verb, &items[count].value, checked) {
                    return Some((at, format!("error during formatting: {why}")));
                }
            }
            Err(why) => return Some((node.at, why)),
        }
        count += 1;
    }
    let given = items.len();
    let why = || format!("too many arguments supplied to string.format (expected {count}, got {given})");
    (given > count).then(|| (node.at, why()))
}

fn fits(verb: char, value: &Node, checked: &Checked) -> Result<(), Complaint> {
    let kind = &checked.types[value.id];
    let fits = match (verb, kind) {
        (_, Ty::Dyn) => true,
        ('s', Ty::Optional(_) | Ty::Library(_) | Ty::Object(..) | Ty::Fields(_) | Ty::Message(_) | Ty::Any) => false,
        ('s', _) => {
            let mut outcome = Ok(());
            if matches!(value.expr, Expr::List(_) | Expr::Map(_)) {
                value.children(&mut |part| {
                    if outcome.is_ok() {
                        outcome = fits(verb, part, checked);
                    }
                });
            }
            return outcome;
        }
        ('d' | 'o' | 'b' | 'x' | 'X', Ty::Int | Ty::Uint) | ('b', Ty::Bool) => true,
        ('x' | 'X', Ty::Text | Ty::Bytes) | ('f' | 'e', Ty::Double | Ty::Text) => true,
        _ => false,
    };
    if fits { Ok(()) } else { Err((value.at, format::misfit(verb, type_name(kind)))) }
}

/// The name of a type without its parts.
fn type_name(kind: &Ty) -> &str {
    match kind {
        Ty::Dyn => "dyn",
        Ty::Any => "google.protobuf.Any",
        Ty::Error | Ty::Param(_) => "",
        Ty::Null => "null_type",
        Ty::Bool => "bool",
        Ty::Int => "int",
        Ty::Uint => "uint",
        Ty::Double => "double",
        Ty::Text => "string",
        Ty::Bytes => "bytes",
        Ty::Timestamp => "google.protobuf.Timestamp",
        Ty::Duration => "google.protobuf.Duration",
        Ty::List(_) => "list",
        Ty::Map(_) => "map",
        Ty::Optional(_) => "optional_type",
        Ty::Of(_) => "type",
        Ty::Library(name) | Ty::Message(name) => name,
        Ty::Object(_, place) => place,
        Ty::Fields(_) => "object",
    }
}
