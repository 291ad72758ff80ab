//! Expressions that are ready to be evaluated.

use std::collections::HashSet;
use std::sync::Arc;

use crate::ast::{Expr, Node};
use crate::budget::Budget;
use crate::check::infer::{Checked, Checker};
use crate::check::types::Ty;
use crate::declarations::Cost;
use crate::eval::Evaluator;
use crate::functions;
use crate::parse::{self, Extras, Parsed};
use crate::patterns::Literals;
use crate::rule;
use crate::schema::Schema;
use crate::value::Value;

/// Why an expression has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// In the words of cel-go.
    #[error("{0}")]
    Evaluation(String),
    #[error("operation cancelled: actual cost limit exceeded")]
    OverBudget,
}

impl Error {
    pub(crate) fn new(why: impl Into<String>) -> Self {
        Error::Evaluation(why.into())
    }

    pub(crate) fn no_overload() -> Self {
        Error::new("no such overload")
    }
}

/// A parsed expression.
pub struct Program {
    source: String,
    pub(crate) root: Node,
    /// What calls cost, by the numbers of the parts.
    pub(crate) costs: Vec<Cost>,
    /// Which parts are the same in every evaluation, and cost nothing.
    pub(crate) constant: Vec<bool>,
    /// The patterns that stand in the expression as literals.
    pub(crate) patterns: Literals,
}

impl std::fmt::Debug for Program {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Program").field(&self.source).finish()
    }
}

impl Program {
    /// Parses an expression. Whether what it names is there is for [`check`](crate::check) to say.
    ///
    /// # Errors
    /// What cannot be read, with the line and a mark under the place.
    pub fn parse(source: &str) -> Result<Self, String> {
        Self::with_variables(source, Vec::new())
    }

    /// Parses a rule about values of a schema, which are `self` and `oldSelf`.
    ///
    /// # Errors
    /// What cannot be read, with the line and a mark under the place.
    pub fn of_rule(source: &str, schema: &Arc<Schema>, old_is_optional: bool) -> Result<Self, String> {
        Self::with_variables(source, rule::variables(schema, old_is_optional))
    }

    fn with_variables(source: &str, variables: Vec<(&str, Ty)>) -> Result<Self, String> {
        let parsed = parse::parse(source, Extras::Stored).map_err(|why| format!("compilation failed: {why}"))?;
        // It was checked when it was written; only what calls mean is of interest.
        let (checked, _) = Checker::lenient(parsed.parts, variables, Extras::Stored).run(&parsed.root);
        Ok(Self::assemble(source, parsed, &checked))
    }

    pub(crate) fn assemble(source: &str, parsed: Parsed, checked: &Checked) -> Self {
        let mut constant = vec![false; parsed.parts];
        mark_constants(&parsed.root, checked, &loop_variables(&parsed.root), &mut constant);
        let patterns = Literals::of(&parsed.root);
        let costs = checked.calls.iter().map(|overloads| Cost::at_runtime(overloads)).collect();
        Program { source: source.to_owned(), root: parsed.root, costs, constant, patterns }
    }

    pub fn source(&self) -> &str {
        &self.source
    }

    /// Why a part fails in every evaluation, if one does: the sooner this is known, the better.
    pub(crate) fn failing_constant(&self) -> Option<Error> {
        let budget = Budget::new(Budget::PER_CALL);
        let mut failed = None;
        self.root.visit(&mut |node| {
            if failed.is_none() && matches!(node.expr, Expr::Call(_)) && self.constant[node.id] {
                failed = Evaluator::new(self, &[], &budget).eval(node).err();
            }
        });
        failed.or_else(|| self.patterns.first_error())
    }

    /// Whether the expression names a variable.
    pub fn uses(&self, name: &str) -> bool {
        let mut found = false;
        self.root.visit(&mut |node| found |= matches!(&node.expr, Expr::Ident(ident) if ident == name));
        found
    }

    /// The value of the expression.
    ///
    /// # Errors
    /// What cannot be done with these values, or that it would cost too much.
    pub fn evaluate<'a>(&'a self, variables: &[(&'a str, Value<'a>)], budget: &Budget) -> Result<Value<'a>, Error> {
        Evaluator::new(self, variables, budget).eval(&self.root)
    }
}

/// The names that macros bind anywhere in an expression.
fn loop_variables(root: &Node) -> HashSet<&String> {
    let mut names = HashSet::new();
    root.visit(&mut |node| {
        if let Expr::Loop(each) = &node.expr {
            names.extend([&each.variable, &each.accumulator].into_iter().chain(&each.second));
        }
    });
    names
}

/// Functions of one constant that have a constant result.
const CONVERSIONS: [&str; 10] =
    ["bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"];

fn mark_constants(node: &Node, checked: &Checked, bound: &HashSet<&String>, constant: &mut [bool]) {
    node.children(&mut |child| mark_constants(child, checked, bound, constant));
    constant[node.id] = match &node.expr {
        Expr::Literal(_) => true,
        // A variable may have the name of a type.
        Expr::Ident(name) => {
            functions::type_named(name).is_some()
                && matches!(checked.types[node.id], Ty::Of(_))
                && !bound.contains(name)
        }
        Expr::List(items) => items.iter().all(|item| constant[item.value.id]),
        Expr::Map(entries) => entries.iter().all(|entry| constant[entry.key.id] && constant[entry.value.id]),
        Expr::Call(call) => {
            let is_conversion = CONVERSIONS.contains(&call.function.as_str()) && call.target.is_none();
            is_conversion && matches!(call.args.as_slice(), [only] if constant[only.id])
        }
        _ => false,
    };
}

#[cfg(test)]
mod tests;
