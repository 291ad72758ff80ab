//! What the evaluator needs to know about an expression, worked out once for all its evaluations.

use std::collections::{HashMap, HashSet};

use crate::ast::{Expr, Node};
use crate::check::infer::CheckedTypes;
use crate::declarations::Cost;
use crate::parse::Parsed;
use crate::patterns::LiteralPatterns;
use crate::types::{Ty, type_named};

/// A syntax tree with its costs, constants and patterns.
pub(crate) struct Plan {
    pub root: Node,
    /// The cost model of each call, indexed by node ID.
    pub costs: Vec<Cost>,
    /// Marks the constant nodes, which cost nothing.
    pub constant: Vec<bool>,
    /// The expression's literal regular expressions.
    pub patterns: LiteralPatterns,
    /// The result type of each call of `sum`, by node ID. An empty list does not show it.
    pub sum_types: HashMap<usize, Ty>,
}

impl Plan {
    pub fn new(parsed: Parsed, checked: &CheckedTypes) -> Self {
        let mut constant = vec![false; parsed.node_count];
        mark_constants(&parsed.root, checked, &comprehension_variables(&parsed.root), &mut constant);
        let patterns = LiteralPatterns::collect(&parsed.root);
        let costs = checked.calls.iter().map(|overloads| Cost::at_runtime(overloads)).collect();
        let mut sum_types = HashMap::new();
        parsed.root.visit(&mut |node| {
            if matches!(&node.expr, Expr::Call(call) if call.function == "sum") {
                sum_types.insert(node.id, checked.types[node.id].clone());
            }
        });
        Plan { root: parsed.root, costs, constant, patterns, sum_types }
    }
}

/// The names that macros bind anywhere in an expression.
fn comprehension_variables(root: &Node) -> HashSet<&String> {
    let mut names = HashSet::new();
    root.visit(&mut |node| {
        if let Expr::Comprehension(comprehension) = &node.expr {
            names.extend(
                [&comprehension.variable, &comprehension.accumulator]
                    .into_iter()
                    .chain(&comprehension.second_variable),
            );
        }
    });
    names
}

/// Conversion functions, which are folded when their argument is constant.
const CONVERSIONS: [&str; 10] =
    ["bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"];

fn mark_constants(node: &Node, checked: &CheckedTypes, bound: &HashSet<&String>, constant: &mut [bool]) {
    node.for_each_child(&mut |child| mark_constants(child, checked, bound, constant));
    constant[node.id] = match &node.expr {
        Expr::Literal(_) => true,
        // A variable may have the name of a type.
        Expr::Ident(name) => {
            type_named(name).is_some() && matches!(checked.types[node.id], Ty::TypeOf(_)) && !bound.contains(name)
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
