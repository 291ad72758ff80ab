//! Estimates the worst-case cost of an expression from the size limits of a schema, so that an expensive rule is
//! rejected when the CRD is written rather than at runtime.
//!
//! These numbers decide which CRDs are accepted, so they match kube-apiserver's exactly, quirks included: cel-go's cost
//! model plus Kubernetes' estimates for its own functions and for schemas.

mod calls;
mod size;

use std::collections::HashMap;

use self::size::{EntrySizes, SizeEstimate, ValuePath};
use crate::ast::{Call, Comprehension, Expr, Literal, Node};
use crate::check::infer::CheckedTypes;
use crate::declarations::Cost;
use crate::dialect::Dialect;
use crate::types::Ty;

/// The cost per character of a string traversal.
const TRAVERSAL_COST: f64 = 0.1;
/// The cost per character of a regular expression.
const REGEX_COST: f64 = 0.25;
const LIST_COST: u64 = 10;
const MAP_COST: u64 = 30;
const STRUCT_COST: u64 = 40;

/// Returns the maximum size of the value at a path, which begins with the name of a variable.
pub(crate) type SizeLimits<'a> = &'a dyn Fn(&[&str]) -> Option<u64>;

/// Returns the worst-case cost of one evaluation.
pub(crate) fn estimate(root: &Node, checked: &CheckedTypes, limits: SizeLimits<'_>, dialect: Dialect) -> u64 {
    let node_count = checked.types.len();
    let paths = vec![None; node_count];
    let sizes = vec![None; node_count];
    let entries = vec![None; node_count];
    Estimator {
        checked,
        limits,
        dialect,
        variables: HashMap::new(),
        paths,
        sizes,
        entries,
    }
    .estimate_node(root)
}

/// The path and size estimates of a comprehension variable.
struct LocalVariable<'a> {
    path: Option<ValuePath<'a>>,
    size: Option<SizeEstimate>,
    entry: Option<EntrySizes>,
}

/// An argument or target of a call, with its path and size estimate.
struct Operand<'a> {
    node: &'a Node,
    path: Option<ValuePath<'a>>,
    size: Option<SizeEstimate>,
}

impl Operand<'_> {
    fn size(&self) -> SizeEstimate {
        self.size.unwrap_or(SizeEstimate::UNKNOWN)
    }
}

struct Estimator<'a> {
    checked: &'a CheckedTypes,
    limits: SizeLimits<'a>,
    dialect: Dialect,
    /// By name, the innermost last.
    variables: HashMap<&'a str, Vec<LocalVariable<'a>>>,
    // Indexed by node ID.
    paths: Vec<Option<ValuePath<'a>>>,
    sizes: Vec<Option<SizeEstimate>>,
    entries: Vec<Option<EntrySizes>>,
}

impl<'a> Estimator<'a> {
    /// Returns the cost of a node. The size estimates recorded along the way depend on the traversal order.
    fn estimate_node(&mut self, node: &'a Node) -> u64 {
        match &node.expr {
            Expr::Literal(_) => 0,
            Expr::Ident(name) => {
                let path = self
                    .variable(name)
                    .map_or_else(|| Some(ValuePath::root(name)), |variable| variable.path.clone());
                self.paths[node.id] = path;
                1
            }
            Expr::Select(select) => {
                let cost = self.estimate_node(&select.operand);
                if select.test {
                    return cost;
                }

                let has_fields = match self.type_of(&select.operand) {
                    Ty::Map(_) | Ty::Object(..) | Ty::Fields(..) | Ty::Message(_) => true,
                    Ty::Library(name) => !name.starts_with("net."),
                    _ => false,
                };
                self.paths[node.id] = Some(ValuePath::append(self.path(&select.operand).as_ref(), &select.field));
                cost.saturating_add(u64::from(has_fields))
            }
            Expr::Call(call) => self.estimate_call(node, call),
            Expr::List(items) => {
                let mut cost = LIST_COST;
                let mut value = None;
                for item in items {
                    cost = cost.saturating_add(self.estimate_node(&item.value));
                    let size = self.size_or_unknown(&item.value);
                    value = Some(value.map_or(size, |value: SizeEstimate| value.union(size)));
                }

                let value = value.unwrap_or(SizeEstimate::exactly(0));
                self.entries[node.id] = Some(EntrySizes { in_list: true, key: SizeEstimate::exactly(1), value });
                cost
            }
            Expr::Map(entries) => {
                let mut cost = MAP_COST;
                let mut sizes: Option<(SizeEstimate, SizeEstimate)> = None;
                for entry in entries {
                    cost = cost
                        .saturating_add(self.estimate_node(&entry.key))
                        .saturating_add(self.estimate_node(&entry.value));
                    let key = self.size_or_unknown(&entry.key);
                    let value = self.size_or_unknown(&entry.value);
                    sizes =
                        Some(sizes.map_or((key, value), |previous| (previous.0.union(key), previous.1.union(value))));
                }

                let (key, value) = sizes.unwrap_or((SizeEstimate::exactly(0), SizeEstimate::exactly(0)));
                self.entries[node.id] = Some(EntrySizes { in_list: false, key, value });
                cost
            }
            Expr::Struct(message) => message
                .fields
                .iter()
                .fold(STRUCT_COST, |cost, field| cost.saturating_add(self.estimate_node(field))),
            Expr::Comprehension(comprehension) if comprehension.is_binding() => {
                let cost = self
                    .estimate_node(&comprehension.range)
                    .saturating_add(self.estimate_node(&comprehension.init));
                self.enter_accumulator(comprehension);
                let cost = cost.saturating_add(self.estimate_node(&comprehension.result));

                // Compute the sizes while the name is still in scope.
                let size = self.size(&comprehension.result);
                let entry = self.entry(&comprehension.result);
                self.leave(&comprehension.accumulator);
                self.record_sizes(node, size, entry);
                cost
            }
            Expr::Comprehension(comprehension) => self.estimate_comprehension(node, comprehension),
        }
    }

    fn estimate_comprehension(&mut self, node: &'a Node, comprehension: &'a Comprehension) -> u64 {
        let before = self
            .estimate_node(&comprehension.range)
            .saturating_add(self.estimate_node(&comprehension.init));
        self.enter_accumulator(comprehension);
        self.enter_iteration_variables(comprehension);

        let step = self
            .estimate_node(&comprehension.condition)
            .saturating_add(self.estimate_node(&comprehension.step));
        self.leave(&comprehension.variable);
        if let Some(second) = &comprehension.second_variable {
            self.leave(second);
        }

        let result = self.estimate_node(&comprehension.result);
        self.leave(&comprehension.accumulator);
        let count = self.size_or_unknown(&comprehension.range);

        match &comprehension.init.expr {
            Expr::Literal(_) => {
                let size = self.size(&comprehension.init);
                self.record_sizes(node, size, None);
            }
            Expr::List(_) | Expr::Map(_) => {
                let entry = self.entry(&comprehension.step);
                self.record_sizes(node, Some(count), entry);
            }
            _ => {}
        }
        before.saturating_add(result).saturating_add(count.max.saturating_mul(step))
    }

    /// Declares the accumulator variable.
    fn enter_accumulator(&mut self, comprehension: &'a Comprehension) {
        let path = self.path(&comprehension.init);
        let entry = self.entry(&comprehension.init);
        let size = self.size(&comprehension.init);
        self.enter(&comprehension.accumulator, LocalVariable { path, size, entry });
    }

    /// Declares the iteration variables.
    fn enter_iteration_variables(&mut self, comprehension: &'a Comprehension) {
        let entry = self.entry(&comprehension.range);
        let in_list =
            entry.map_or_else(|| matches!(self.type_of(&comprehension.range), Ty::List(_)), |entry| entry.in_list);

        let path = self.path(&comprehension.range);
        let mut enter = |name: &'a str, of_key: bool| {
            let step = match (of_key, in_list) {
                (true, true) => "@indices",
                (true, false) => "@keys",
                (false, true) => "@items",
                (false, false) => "@values",
            };

            let size = entry.map(|entry| if of_key { entry.key } else { entry.value });
            self.enter(
                name,
                LocalVariable {
                    path: Some(ValuePath::append(path.as_ref(), step)),
                    size,
                    entry: None,
                },
            );
        };

        match &comprehension.second_variable {
            Some(second) => {
                enter(&comprehension.variable, true);
                enter(second, false);
            }
            None => enter(&comprehension.variable, !in_list),
        }
    }

    fn enter(&mut self, name: &'a str, variable: LocalVariable<'a>) {
        self.variables.entry(name).or_default().push(variable);
    }

    fn leave(&mut self, name: &str) {
        self.variables.get_mut(name).and_then(Vec::pop);
    }

    fn variable(&self, name: &str) -> Option<&LocalVariable<'a>> {
        self.variables.get(name)?.last()
    }

    fn variable_of(&self, node: &Node) -> Option<&LocalVariable<'a>> {
        if let Expr::Ident(name) = &node.expr {
            self.variable(name)
        } else {
            None
        }
    }

    fn type_of(&self, node: &Node) -> &'a Ty {
        &self.checked.types[node.id]
    }

    fn path(&self, node: &Node) -> Option<ValuePath<'a>> {
        match self.variable_of(node) {
            Some(variable) => variable.path.clone(),
            None => self.paths[node.id].clone(),
        }
    }

    fn entry(&self, node: &Node) -> Option<EntrySizes> {
        self.entries[node.id].or_else(|| self.variable_of(node)?.entry)
    }

    fn record_sizes(&mut self, node: &Node, size: Option<SizeEstimate>, entry: Option<EntrySizes>) {
        self.sizes[node.id] = size.or(self.sizes[node.id]);
        self.entries[node.id] = entry.or(self.entries[node.id]);
    }

    fn size_or_unknown(&mut self, node: &Node) -> SizeEstimate {
        self.size(node).unwrap_or(SizeEstimate::UNKNOWN)
    }

    /// Estimates the size of a node's value from the first source that has one: the expression, the limits, the type,
    /// the variable.
    fn size(&mut self, node: &Node) -> Option<SizeEstimate> {
        if let Some(size) = self.sizes[node.id].or_else(|| literal_size(&node.expr)) {
            return Some(size);
        }
        if let Some(size) = self.path(node).and_then(|path| path.size(self.limits)) {
            self.sizes[node.id] = Some(size);
            return Some(size);
        }

        if is_scalar(self.type_of(node), self.dialect) {
            Some(SizeEstimate::exactly(1))
        } else {
            self.variable_of(node)?.size
        }
    }

    fn operand(&mut self, node: &'a Node) -> Operand<'a> {
        Operand { node, path: self.path(node), size: self.size(node) }
    }

    fn estimate_call(&mut self, node: &'a Node, call: &'a Call) -> u64 {
        if let ("dyn", [value]) = (call.function.as_str(), call.args.as_slice()) {
            let cost = self.estimate_node(value);
            let size = self.size(value);
            let entry = self.entry(value);
            self.record_sizes(node, size, entry);
            return cost.saturating_add(1);
        }

        let mut costs = Vec::with_capacity(call.args.len());
        let mut args = Vec::with_capacity(call.args.len());
        for arg in &call.args {
            costs.push(self.estimate_node(arg));
            args.push(self.operand(arg));
        }

        let before = call.target.as_deref().map_or(0, |target| self.estimate_node(target));
        let target = call.target.as_deref().map(|target| self.operand(target));
        let mut max_cost = 0;
        let mut size = None;
        let checked = self.checked;

        for overload in &checked.calls[node.id] {
            let (cost, result) = self.estimate_overload(node, overload.cost, target.as_ref(), &args, &costs);
            max_cost = max_cost.max(cost);
            size = match (size, result) {
                (Some(previous), Some(result)) => Some(SizeEstimate::union(previous, result)),
                (previous, result) => previous.or(result),
            };

            let step = match overload.cost {
                Cost::IndexList => "@items",
                Cost::IndexMap => "@values",
                _ => {
                    size = size.or_else(|| self.size(node));
                    continue;
                }
            };

            size = self.entry(args[0].node).map(|entry| entry.value);
            self.paths[node.id] = Some(ValuePath::append(self.path(args[0].node).as_ref(), step));
            size = size.or_else(|| self.size(node));
        }

        self.record_sizes(node, size, None);
        before.saturating_add(max_cost)
    }
}

/// Returns the size of a literal.
fn literal_size(expr: &Expr) -> Option<SizeEstimate> {
    let size = match expr {
        Expr::Literal(Literal::String(text)) => text.chars().count(),
        Expr::Literal(Literal::Bytes(bytes)) => bytes.len(),
        Expr::Literal(_) => 1,
        Expr::List(items) => items.len(),
        Expr::Map(entries) => entries.len(),
        _ => return None,
    };
    Some(SizeEstimate::exactly(size as u64))
}

/// Returns whether all values of a type have the same size.
fn is_scalar(kind: &Ty, dialect: Dialect) -> bool {
    match kind {
        Ty::Bool | Ty::Int | Ty::Uint | Ty::Double | Ty::Duration | Ty::Timestamp => true,
        Ty::TypeOf(_) => dialect >= Dialect::V0_33,
        Ty::Optional(value) => is_scalar(value, dialect),
        _ => false,
    }
}

#[cfg(test)]
mod tests;
