//! Parses and type-checks expressions.

pub(crate) mod infer;
mod literals;
mod suggestions;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::infer::{CheckError, CheckedTypes, Checker};
use crate::budget::Budget;
use crate::declarations::Extensions;
use crate::libraries::Libraries;
use crate::parse::{self, Parsed};
use crate::schema::Schema;
use crate::types::Ty;
pub use crate::types::Type;

/// The variables and functions that an expression may reference.
#[derive(Default)]
pub struct Scope<'a> {
    /// Variables of type `dyn`.
    pub names: &'a [&'a str],
    /// Variables of known types.
    pub typed: &'a [(&'a str, Type)],
    /// The fields of `variables`, if it is in scope.
    pub variables: Option<&'a Variables>,
    /// Variables that hold Kubernetes objects: the variable name, the kind and its schema.
    pub kinds: &'a [(&'a str, &'a str, Arc<Schema>)],
    pub libraries: Libraries,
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
        all.extend(self.typed.iter().map(|(name, kind)| (*name, Ty::from_declared(kind))));
        all.extend(
            self.kinds
                .iter()
                .map(|(name, kind, schema)| (*name, Ty::from_schema(schema, &|| (*kind).to_owned()))),
        );
        if let Some(Variables(fields)) = self.variables {
            all.push(("variables", Ty::Fields("kubernetes.variables", fields.clone())));
        }
        all
    }
}

/// Type-checks an expression and returns its result type, or the compilation error.
pub fn check(source: &str, scope: &Scope) -> Result<Type, String> {
    check_type(source, scope, &[])
}

/// Like [`check`], but also requires one of the `expected` result types, unless that list is empty. Only an
/// expression that must return a patch may build one. Upstream: `HasPatchTypes`.
pub fn check_type(source: &str, scope: &Scope, expected: &[Type]) -> Result<Type, String> {
    let extensions = if expected.iter().any(Type::is_mutation) {
        Extensions::Mutations
    } else {
        Extensions::None
    };
    let (parsed, checked) = compile(source, scope.variables(), extensions, scope.libraries)?;
    let inferred = &checked.types[parsed.root.id];
    let actual = inferred.to_public();
    if expected.is_empty() || expected.iter().any(|expected| actual.satisfies(expected)) {
        return Ok(actual);
    }

    let formatted = match expected {
        [one] => one.to_string(),
        many => {
            let names: Vec<String> = many.iter().map(Type::to_string).collect();
            format!("one of [{}]", names.join(" "))
        }
    };

    // These two stand for several inferred types.
    let actual = if matches!(actual, Type::Dyn | Type::Map) {
        inferred.to_string()
    } else {
        actual.to_string()
    };
    Err(format!("must evaluate to {formatted} but got {actual}"))
}

/// Parses an expression and infers the types of all its nodes.
///
/// # Errors
/// All errors, formatted as cel-go does.
pub(crate) fn compile(
    source: &str,
    variables: Vec<(&str, Ty)>,
    extensions: Extensions,
    libraries: Libraries,
) -> Result<(Parsed, CheckedTypes), String> {
    let failed = |reason: String| format!("compilation failed: {reason}");
    let parsed = parse::parse(source, extensions, libraries.dialect).map_err(failed)?;
    let (checked, mut errors) = Checker::new(parsed.node_count, variables, extensions, libraries).run(&parsed.root);
    if errors.is_empty() {
        let units = if extensions.is_for_devices() {
            DEVICE_PATTERNS_COST_MAX
        } else {
            Budget::PER_CALL
        };
        errors = literals::validate(&parsed.root, &checked, &Budget::new(units));
    }

    if errors.is_empty() {
        Ok((parsed, checked))
    } else {
        Err(failed(format_errors(source, errors)))
    }
}

/// The cost limit for compiling a device selector's patterns. Any user may write selectors, and a thousand fit into one
/// request.
const DEVICE_PATTERNS_COST_MAX: u64 = 20_000;

/// Maximum number of errors in a message. Further errors are only counted.
const ERRORS_MAX: usize = 100;

fn format_errors(source: &str, mut errors: Vec<CheckError>) -> String {
    let more = errors.len().saturating_sub(ERRORS_MAX);
    errors.truncate(ERRORS_MAX);
    errors.sort_by_key(|(offset, _)| *offset);

    let mut lines: Vec<String> = errors
        .iter()
        .map(|(offset, message)| parse::format_error(source, *offset, message))
        .collect();
    if more > 0 {
        lines.push(format!("{more} more errors were truncated"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests;
