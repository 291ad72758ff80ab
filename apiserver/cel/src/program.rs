//! Compiled expressions that are ready for evaluation.

use std::sync::Arc;

use crate::ast::{Expr, Literal, Node, operators};
use crate::budget::Budget;
use crate::check::infer::{CheckedTypes, Checker};
use crate::declarations::Extensions;
use crate::dialect::Dialect;
use crate::error::Error;
use crate::eval::{Evaluator, Plan};
use crate::parse::{self, Parsed};
use crate::schema::Schema;
use crate::types::Ty;
use crate::value::Value;

pub(crate) const OLD_SELF: &str = "oldSelf";

/// A parsed expression.
pub struct Program {
    source: String,
    pub(crate) plan: Plan,
}

impl std::fmt::Debug for Program {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Program").field(&self.source).finish()
    }
}

impl Program {
    /// Parses an expression. Undeclared references are reported only by [`check`](crate::check).
    ///
    /// # Errors
    /// The syntax error, with the source line and a caret under its position.
    pub fn parse(source: &str) -> Result<Self, String> {
        Self::with_variables(source, Vec::new())
    }

    /// Parses a CRD validation rule whose `self` and `oldSelf` have the type `schema`.
    ///
    /// # Errors
    /// The syntax error, with the source line and a caret under its position.
    pub fn parse_rule(source: &str, schema: &Arc<Schema>, old_is_optional: bool) -> Result<Self, String> {
        Self::with_variables(source, rule_variables(schema, old_is_optional))
    }

    fn with_variables(source: &str, variables: Vec<(&str, Ty)>) -> Result<Self, String> {
        let parsed = parse::parse(source, Extensions::Stored, Dialect::LATEST)
            .map_err(|reason| format!("compilation failed: {reason}"))?;
        // The expression was type-checked when it was stored. Only overload resolution is needed here.
        let (checked, _) = Checker::lenient(parsed.node_count, variables, Extensions::Stored).run(&parsed.root);
        Ok(Self::assemble(source, parsed, &checked))
    }

    pub(crate) fn assemble(source: &str, parsed: Parsed, checked: &CheckedTypes) -> Self {
        Program { source: source.to_owned(), plan: Plan::new(parsed, checked) }
    }

    pub fn source(&self) -> &str {
        &self.source
    }

    /// Returns the error of a constant subexpression or pattern that would fail in every evaluation.
    pub(crate) fn constant_error(&self, dialect: Dialect) -> Option<Error> {
        let budget = Budget::new(Budget::PER_CALL);
        let mut failed = None;
        self.plan.root.visit(&mut |node| {
            if failed.is_none() && matches!(node.expr, Expr::Call(_)) && self.plan.constant[node.id] {
                failed = Evaluator::new(&self.plan, &[], &budget, dialect).eval(node).err();
            }
        });
        failed.or_else(|| self.plan.patterns.first_error())
    }

    /// Returns whether the expression references the variable `name`.
    pub fn uses(&self, name: &str) -> bool {
        let mut found = false;
        self.plan
            .root
            .visit(&mut |node| found |= matches!(&node.expr, Expr::Ident(ident) if ident == name));
        found
    }

    /// Returns whether the expression has `variable.field` or `variable.?field`. Upstream: `hasSelectExp`.
    pub(crate) fn selects(&self, variable: &str, field: &str) -> bool {
        let is_variable = |node: &Node| matches!(&node.expr, Expr::Ident(name) if name == variable);
        let is_field = |node: &Node| matches!(&node.expr, Expr::Literal(Literal::String(name)) if name == field);
        let mut found = false;
        self.plan.root.visit(&mut |node| {
            found |= match &node.expr {
                Expr::Select(select) => is_variable(&select.operand) && select.field == field,
                Expr::Call(call) if call.function == operators::OPTIONAL_SELECT => {
                    matches!(&call.args[..], [operand, name] if is_variable(operand) && is_field(name))
                }
                _ => false,
            };
        });
        found
    }

    /// Evaluates the expression.
    ///
    /// # Errors
    /// An operation failed on these values, or the budget was exceeded.
    pub fn evaluate<'a>(
        &'a self,
        variables: &[(&'a str, Value<'a>)],
        budget: &Budget,
        dialect: Dialect,
    ) -> Result<Value<'a>, Error> {
        Evaluator::new(&self.plan, variables, budget, dialect).eval(&self.plan.root)
    }
}

/// Returns the variables that are in scope in a CRD validation rule.
pub(crate) fn rule_variables(schema: &Arc<Schema>, old_is_optional: bool) -> Vec<(&'static str, Ty)> {
    let value = Ty::from_schema(schema, &|| "selfType".to_owned());
    let old = if old_is_optional {
        Ty::optional(value.clone())
    } else {
        value.clone()
    };
    vec![("self", value), (OLD_SELF, old)]
}

#[cfg(test)]
mod tests;
