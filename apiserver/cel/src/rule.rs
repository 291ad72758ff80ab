//! Compiles and cost-estimates CRD validation rules (`x-kubernetes-validations`).

use std::sync::Arc;

use crate::check::{self, Type};
use crate::cost;
use crate::declarations::Extensions;
use crate::libraries::Libraries;
use crate::program::{OLD_SELF, Program, rule_variables};
use crate::schema::{Kind, Schema, field_by_cel_name};

/// The static properties of a valid rule.
#[derive(Debug)]
pub struct Rule {
    pub returns: Type,
    /// The estimated worst-case cost of one evaluation.
    pub cost: u64,
    /// Whether this is a transition rule, which references `oldSelf`.
    pub uses_old_self: bool,
}

impl Rule {
    /// Compiles a rule whose `self` and `oldSelf` have the type `schema`. `old_is_optional` corresponds to
    /// `optionalOldSelf`. Upstream: `compileRule`.
    ///
    /// # Errors
    /// All compilation errors, with kube-apiserver's messages.
    pub fn check(
        source: &str,
        schema: &Arc<Schema>,
        old_is_optional: bool,
        libraries: Libraries,
    ) -> Result<Rule, String> {
        let variables = rule_variables(schema, old_is_optional);
        let (parsed, checked) = check::compile(source, variables, Extensions::None, libraries)?;
        let program = Program::assemble(source, parsed, &checked);
        if let Some(reason) = program.constant_error(libraries.dialect) {
            return Err(format!("program instantiation failed: {reason}"));
        }

        let returns = checked.types[program.plan.root.id].to_public();
        let cost = cost::estimate(&program.plan.root, &checked, &|path| size_max(schema, path), libraries.dialect);
        Ok(Rule { returns, cost, uses_old_self: program.uses(OLD_SELF) })
    }
}

/// Returns the size limit at a path. All variables have the schema `root`.
fn size_max(root: &Schema, path: &[&str]) -> Option<u64> {
    let mut schema = root;
    for step in path.iter().skip(1) {
        schema = match (&schema.kind, *step) {
            (Kind::List(items, _) | Kind::Map(items), "@items" | "@values") => items,
            // Keys have no known limit, and upstream's estimator treats them as empty.
            (Kind::Map(_), "@keys") => return Some(0),
            (Kind::Object(fields), name) => &field_by_cel_name(fields, name)?.schema,
            _ => return None,
        };
    }
    Some(schema.size_max)
}
