//! Whether expressions can be read, name only what there is, and have a value of the right type.

pub(crate) mod infer;
mod literals;
pub(crate) mod types;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use self::infer::{Checked, Checker, Complaint};
use self::types::Ty;
use crate::budget::Budget;
use crate::parse::{self, Extras, Parsed};
use crate::schema::Schema;

/// A type, as far as it is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    Bool,
    Int,
    Uint,
    Double,
    Text,
    Bytes,
    Null,
    Timestamp,
    Duration,
    Map,
    /// From texts to values of a type.
    MapOf(Box<Type>),
    /// Fields that are named, and no others.
    Fields(Arc<BTreeMap<String, Type>>),
    /// The object that a policy describes, field by field.
    Object,
    /// A change that a policy makes.
    Patch,
    List(Box<Type>),
    /// Any type: it is known only when the expression has values to work on.
    Any,
    /// Any type, but no loop goes over it before `dyn()` says that it may.
    Anything,
    /// Not looked into: nothing that is done with it is wrong.
    Dynamic,
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Type::Bool => "bool",
            Type::Int => "int",
            Type::Uint => "uint",
            Type::Double => "double",
            Type::Text => "string",
            Type::Bytes => "bytes",
            Type::Null => "null_type",
            Type::Timestamp => "timestamp",
            Type::Duration => "duration",
            Type::Map => "map",
            Type::MapOf(value) => return write!(f, "map(string, {value})"),
            Type::Fields(_) => "object",
            Type::Object => "Object",
            Type::Patch => "JSONPatch",
            Type::List(item) => return write!(f, "list({item})"),
            Type::Any | Type::Dynamic => "dyn",
            Type::Anything => "any",
        })
    }
}

impl Type {
    /// Whether it is the wanted type, as far as it was looked into.
    fn fits(&self, wanted: &Type) -> bool {
        match (self, wanted) {
            (Type::Dynamic, _) => true,
            // The items of an empty list are of any type.
            (Type::List(item), Type::List(wanted)) => matches!(**item, Type::Any) || item.fits(wanted),
            _ => self == wanted,
        }
    }
}

/// What an expression may name.
#[derive(Default)]
pub struct Scope<'a> {
    /// Variables of any type.
    pub names: &'a [&'a str],
    /// Variables of known types.
    pub typed: &'a [(&'a str, Type)],
    /// A variable all of whose fields are known, and they. Expressions about devices have it, and `cel.bind`.
    pub object: Option<(&'a str, &'a [(&'a str, Type)])>,
    /// Fields of `variables`, where there is such a thing.
    pub variables: Option<&'a Variables>,
    /// Variables that are objects of a kind: their names, the kind's, and its schema.
    pub kinds: &'a [(&'a str, &'a str, Arc<Schema>)],
}

/// The types of a policy's variables. Every expression that is checked shares them instead of copying them.
#[derive(Default)]
pub struct Variables(Arc<BTreeMap<String, Type>>);

impl Variables {
    pub fn declare(&mut self, name: &str, kind: Type) {
        Arc::make_mut(&mut self.0).insert(name.to_owned(), kind);
    }
}

impl Scope<'_> {
    fn variables(&self) -> Vec<(&str, Ty)> {
        let mut all: Vec<(&str, Ty)> = self.names.iter().map(|name| (*name, Ty::Dyn)).collect();
        all.extend(self.typed.iter().map(|(name, kind)| (*name, Ty::of(kind))));
        all.extend(
            self.kinds.iter().map(|(name, kind, schema)| (*name, Ty::of_schema(schema, &|| (*kind).to_owned()))),
        );
        if let Some((name, fields)) = self.object {
            let fields = fields.iter().map(|(name, kind)| ((*name).to_owned(), kind.clone()));
            all.push((name, Ty::Fields(Arc::new(fields.collect()))));
        }
        if let Some(Variables(fields)) = self.variables {
            all.push(("variables", Ty::Fields(fields.clone())));
        }
        all
    }
}

/// The type of an expression's value, or what is wrong with it.
pub fn check(source: &str, scope: &Scope) -> Result<Type, String> {
    let extras = if scope.object.is_some() { Extras::Bindings } else { Extras::Mutations };
    let (parsed, checked) = compile(source, scope.variables(), extras)?;
    Ok(checked.types[parsed.root.id].known())
}

/// As [`check`], and the value has one of the types, if any are wanted.
pub fn check_type(source: &str, scope: &Scope, wanted: &[Type]) -> Result<Type, String> {
    let found = check(source, scope)?;
    if wanted.is_empty() || wanted.iter().any(|wanted| found.fits(wanted)) {
        return Ok(found);
    }
    let shown = match wanted {
        [one] => one.to_string(),
        many => {
            let names: Vec<String> = many.iter().map(Type::to_string).collect();
            format!("one of [{}]", names.join(" "))
        }
    };
    Err(format!("must evaluate to {shown} but got {found}"))
}

/// Reads an expression and finds the types of all its parts.
///
/// # Errors
/// All complaints, as cel-go prints them.
pub(crate) fn compile(source: &str, variables: Vec<(&str, Ty)>, extras: Extras) -> Result<(Parsed, Checked), String> {
    let failed = |why: String| format!("compilation failed: {why}");
    let parsed = parse::parse(source, extras).map_err(failed)?;
    let (checked, mut complaints) = Checker::new(parsed.parts, variables, extras).run(&parsed.root);
    if complaints.is_empty() {
        let units = if extras == Extras::Bindings { DEVICE_PATTERNS_COST_MAX } else { Budget::PER_CALL };
        complaints = literals::complaints(&parsed.root, &checked, &Budget::new(units));
    }
    if complaints.is_empty() { Ok((parsed, checked)) } else { Err(failed(shown(source, complaints))) }
}

/// For the patterns of a device selector. Any user may write these, and a thousand fit into one request.
const DEVICE_PATTERNS_COST_MAX: u64 = 20_000;

/// Of more complaints than these, only the number is told.
const COMPLAINTS_MAX: usize = 100;

fn shown(source: &str, mut complaints: Vec<Complaint>) -> String {
    let more = complaints.len().saturating_sub(COMPLAINTS_MAX);
    complaints.truncate(COMPLAINTS_MAX);
    complaints.sort_by_key(|(at, _)| *at);
    let mut lines: Vec<String> = complaints.iter().map(|(at, what)| parse::located(source, *at, what)).collect();
    if more > 0 {
        lines.push(format!("{more} more errors were truncated"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests;
