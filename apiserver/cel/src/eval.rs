//! The tree-walking evaluator, which charges every step to a budget.
//!
//! Costs match cel-go's, because they decide for which objects a rule is too expensive. A variable and each field or
//! index after it cost one unit. Selecting from a computed value costs one more.

mod comprehension;
mod cost;
mod mismatch;
mod operators;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

pub(crate) use self::plan::Plan;
use crate::ast::{Call, Expr, ListItem, Literal, MapEntry, Node, Struct, operators as names};
use crate::authorizer::AuthorizationCheck;
use crate::budget::{Budget, ITEM_STEPS};
use crate::dialect::Dialect;
use crate::error::Error;
use crate::functions::{self, format_value};
use crate::patterns::Patterns;
use crate::types::Ty;
use crate::value::{Entries, EvalResult, Map, Text, Value};

const LIST_COST: u64 = 10;
const STRUCT_COST: u64 = 40;
const MAP_COST: u64 = 30;
/// The work of evaluating one node.
const NODE_STEPS: u64 = 4;
/// Maximum depth of a constructed value. Comparing, printing and dropping values recurse once per level.
const VALUE_DEPTH_MAX: usize = 256;
/// Constant lists and maps with more items are built once per evaluation, not once per iteration.
const REBUILT_ITEMS_MAX: u64 = 4;

/// Resolves what the expression of a policy or webhook reads only on demand.
pub(crate) trait Resolver<'a> {
    /// Returns a field of `variables`. `depth` and `budget` are those of the expression that reads it.
    fn variable(&self, name: &str, depth: usize, budget: &Budget) -> Result<Option<Value<'a>>, Error>;

    /// Returns the decision of an authorization check.
    fn check(&self, check: &AuthorizationCheck, verb: &str) -> EvalResult<'a>;
}

/// The state of one evaluation.
pub(crate) struct Evaluator<'a, 'e> {
    plan: &'a Plan,
    /// Variables in scope, innermost last. An accumulator may hold an error, because a later item can still decide the
    /// result.
    variables: Vec<(&'a str, EvalResult<'a>)>,
    budget: &'e Budget,
    dialect: Dialect,
    /// Set when evaluating for a policy or a webhook.
    resolver: Option<&'e dyn Resolver<'a>>,
    /// The number of nodes under evaluation, including those of expressions that are waiting for this one.
    depth: usize,
    /// Set while evaluating a constant, which costs nothing.
    in_constant: bool,
    /// Cached constants, by node ID.
    constants: HashMap<usize, Value<'a>>,
    patterns: Patterns<'a>,
}

/// How a field or an index is selected.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    /// `operand[key]`
    Required,
    /// `operand[?key]`
    Optional,
}

/// `&&` or `||`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LogicalOperator {
    And,
    Or,
}

/// Whether the variable at the root of an attribute costs a unit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RootCost {
    Charged,
    Free,
}

impl<'a, 'e> Evaluator<'a, 'e> {
    pub fn new(plan: &'a Plan, variables: &[(&'a str, Value<'a>)], budget: &'e Budget, dialect: Dialect) -> Self {
        let variables = variables.iter().map(|(name, value)| (*name, Ok(value.clone()))).collect();
        Evaluator {
            plan,
            variables,
            budget,
            dialect,
            resolver: None,
            depth: 0,
            in_constant: false,
            constants: HashMap::new(),
            patterns: Patterns::new(&plan.patterns),
        }
    }

    pub fn with_resolver(self, resolver: &'e dyn Resolver<'a>, depth: usize) -> Self {
        Evaluator { resolver: Some(resolver), depth, ..self }
    }

    fn spend(&self, units: u64) -> Result<(), Error> {
        if self.in_constant { Ok(()) } else { self.budget.spend(units) }
    }

    pub fn eval(&mut self, node: &'a Node) -> EvalResult<'a> {
        self.budget.spend_steps(NODE_STEPS)?;
        self.depth += 1;
        let result = if self.plan.constant[node.id] && !self.in_constant {
            self.eval_constant(node)
        } else {
            self.eval_node(node)
        };

        self.depth -= 1;
        match &result {
            Ok(value) if value.depth() > VALUE_DEPTH_MAX => return Err(too_deep()),
            // Bytes are decoded or copied when they are read, and errors are copied in each iteration of a loop.
            Ok(bytes @ Value::Bytes(_)) => self.budget.spend_steps(bytes.bytes() / 8)?,
            Ok(Value::Invalid(reason)) => {
                return self.budget.spend_steps(reason.len() as u64).and(Err(Error::new(&**reason)));
            }
            Err(Error::Evaluation(reason) | Error::NoOverload(reason)) => {
                self.budget.spend_steps(reason.len() as u64 / 8)?
            }
            _ => {}
        }
        result
    }

    fn eval_constant(&mut self, node: &'a Node) -> EvalResult<'a> {
        if let Some(value) = self.constants.get(&node.id) {
            return Ok(value.clone());
        }

        self.in_constant = true;
        let result = self.eval_node(node);
        self.in_constant = false;
        if let Ok(value @ (Value::List(_) | Value::Map(_))) = &result
            && value.size() > REBUILT_ITEMS_MAX
        {
            self.constants.insert(node.id, value.clone());
        }
        result
    }

    /// Each level of an expression has this frame. The cases with many locals are therefore not inlined into it.
    fn eval_node(&mut self, node: &'a Node) -> EvalResult<'a> {
        match &node.expr {
            Expr::Literal(literal) => Ok(self::literal(literal)),
            Expr::Select(select) if select.test => {
                let operand = self.eval_operand(&select.operand, RootCost::Charged)?;
                Ok(Value::Bool(self.lookup(&operand, &text(&select.field))?.is_some()))
            }
            Expr::List(items) => self.eval_list(items),
            Expr::Map(entries) => self.eval_map(entries),
            Expr::Struct(message) => self.eval_message(message),
            Expr::Comprehension(comprehension) => self.eval_comprehension(comprehension),
            Expr::Call(call) if !is_attribute(node) => self.eval_call(node, call),
            _ => self.eval_attribute(node, RootCost::Charged),
        }
    }

    /// Evaluates a node for which [`is_attribute`] holds.
    fn eval_attribute(&mut self, node: &'a Node, root_cost: RootCost) -> EvalResult<'a> {
        match &node.expr {
            Expr::Ident(name) => {
                self.spend(u64::from(root_cost == RootCost::Charged))?;
                self.resolve_name(name)
                    .unwrap_or_else(|| Err(Error::new(format!("undeclared reference to '{name}'"))))
            }
            Expr::Select(select) => {
                let operand = self.eval_operand(&select.operand, root_cost)?;
                self.select(&operand, &text(&select.field), Access::Required, 1)
            }
            Expr::Call(Call { function, args, .. }) => match (function.as_str(), args.as_slice()) {
                (names::CONDITIONAL, [condition, yes, no]) => self.eval_conditional(condition, yes, no),
                (_, [operand, index]) => {
                    let operand = self.eval_operand(operand, root_cost)?;
                    // A constant or computed index costs one unit like a field. An attribute index costs only its own
                    // evaluation.
                    let step = u64::from(self.plan.constant[index.id] || !is_attribute(index));
                    let key = self.eval(index)?;
                    let access = if function == names::INDEX {
                        Access::Required
                    } else {
                        Access::Optional
                    };
                    self.select(&operand, &key, access, step)
                }
                _ => Err(Error::no_overload()),
            },
            _ => Err(Error::no_overload()),
        }
    }

    /// Returns whether a node is evaluated by [`Self::eval_attribute`], which can omit the cost of its variable.
    fn is_dynamic_attribute(&self, node: &Node) -> bool {
        is_attribute(node) && !self.plan.constant[node.id]
    }

    fn eval_nested_attribute(&mut self, node: &'a Node, root_cost: RootCost) -> EvalResult<'a> {
        self.depth += 1;
        let result = self.eval_attribute(node, root_cost);
        self.depth -= 1;
        result
    }

    /// Evaluates the operand of a field selection or an index.
    fn eval_operand(&mut self, node: &'a Node, root_cost: RootCost) -> EvalResult<'a> {
        if self.is_dynamic_attribute(node) {
            return self.eval_nested_attribute(node, root_cost);
        }
        let value = self.eval(node)?;
        self.spend(u64::from(root_cost == RootCost::Charged))?;
        Ok(value)
    }

    /// Evaluates `operand[key]` or `operand[?key]`. A missing optional key is not charged `step`.
    fn select(&self, operand: &Value<'a>, key: &Value<'a>, access: Access, step: u64) -> EvalResult<'a> {
        let optional = access == Access::Optional || matches!(operand, Value::Optional(_));
        let found = self.lookup(operand, key)?;
        self.spend(if optional && found.is_none() { 0 } else { step })?;
        if optional {
            Ok(Value::optional(found))
        } else {
            found.ok_or_else(|| operators::missing_key_error(operand, key))
        }
    }

    fn lookup(&self, value: &Value<'a>, key: &Value<'a>) -> Result<Option<Value<'a>>, Error> {
        match (value, key.as_str(), self.resolver) {
            (Value::Variables, Some(name), Some(resolver)) => resolver.variable(name, self.depth, self.budget),
            (Value::Authorizer(check), Some("requestResource"), _) => {
                self.budget.spend_steps(value.bytes())?;
                Ok(Some(Value::Authorizer(check.request_resource().into())))
            }
            _ => operators::lookup(value, key, self.budget),
        }
    }

    fn resolve_name(&self, name: &str) -> Option<EvalResult<'a>> {
        let variable = self.variables.iter().rev().find(|(variable_name, _)| *variable_name == name);
        let variable = variable.map(|(_, value)| value.clone());
        variable.or_else(|| functions::type_value(name).map(Ok))
    }

    #[inline(never)]
    fn eval_list(&mut self, items: &'a [ListItem]) -> EvalResult<'a> {
        self.spend(LIST_COST)?;
        self.budget.spend_steps(items.len() as u64 * ITEM_STEPS)?;
        let mut built = Vec::with_capacity(items.len());
        for item in items {
            built.extend(unwrap_optional_element(self.eval(&item.value)?, item.optional, None)?);
        }
        Ok(Value::list(built))
    }

    #[inline(never)]
    fn eval_map(&mut self, entries: &'a [MapEntry]) -> EvalResult<'a> {
        self.spend(MAP_COST)?;
        let mut built = Entries::default();
        for entry in entries {
            let key = self.eval(&entry.key)?;
            self.add_entry(&mut built, key, &entry.value, entry.optional)?;
        }
        Ok(Value::Map(Map::Built(built.into())))
    }

    #[inline(never)]
    fn eval_message(&mut self, message: &'a Struct) -> EvalResult<'a> {
        self.spend(STRUCT_COST)?;
        let mut built = Entries::default();
        for ((label, optional), field) in message.labels.iter().zip(&message.fields) {
            self.add_entry(&mut built, text(label), field, *optional)?;
        }
        Ok(Value::Struct(&message.name, Map::Built(built.into())))
    }

    /// Adds a map entry. The last entry with a given key wins, even if it is an empty optional.
    fn add_entry(
        &mut self,
        built: &mut Entries<'a>,
        key: Value<'a>,
        value: &'a Node,
        optional: bool,
    ) -> Result<(), Error> {
        match unwrap_optional_element(self.eval(value)?, optional, Some(&key))? {
            Some(value) => built.insert(key, value, self.budget).map(drop),
            None => built.remove(&key, self.budget),
        }
    }

    fn eval_conditional(&mut self, condition: &'a Node, yes: &'a Node, no: &'a Node) -> EvalResult<'a> {
        let chosen = if self.eval(condition)?.as_bool().ok_or_else(Error::no_overload)? {
            yes
        } else {
            no
        };
        // The conditional counts as the attribute's root, so the chosen variable is not charged.
        if self.is_dynamic_attribute(chosen) {
            self.eval_nested_attribute(chosen, RootCost::Free)
        } else {
            self.eval(chosen)
        }
    }

    fn eval_call(&mut self, node: &'a Node, call: &'a Call) -> EvalResult<'a> {
        match (call.function.as_str(), &call.target, call.args.as_slice()) {
            (names::AND, _, args) => return self.eval_logical(args, LogicalOperator::And),
            (names::OR, _, args) => return self.eval_logical(args, LogicalOperator::Or),
            (names::NOT_STRICTLY_FALSE, _, [argument]) => {
                let result = self.eval(argument);
                self.spend(1)?;
                return match result {
                    Err(Error::OverBudget) => Err(Error::OverBudget),
                    result => Ok(Value::Bool(!matches!(result, Ok(Value::Bool(false))))),
                };
            }
            ("or" | "orValue", Some(target), [other]) => {
                return match self.eval(target)? {
                    Value::Optional(None) => self.eval(other),
                    Value::Optional(Some(value)) if call.function == "orValue" => Ok((*value).clone()),
                    value @ Value::Optional(_) => Ok(value),
                    // Published policies rely on other values passing through, which ends with cel-go 0.29.
                    value if self.dialect < Dialect::V0_29 => Ok(value),
                    _ => Err(Error::no_overload()),
                };
            }
            // Membership in a constant list has no cost of its own.
            (names::IN, _, [item, list]) if self.plan.constant[list.id] => {
                let item = self.eval(item)?;
                let list = self.eval(list)?;
                return operators::binary(names::IN, &item, &list, self.budget, self.dialect);
            }
            _ => {}
        }

        let target = call.target.as_deref().map(|target| self.eval(target)).transpose()?;
        let mut args = Vec::with_capacity(call.args.len());
        for arg in &call.args {
            args.push(self.eval(arg)?);
        }
        self.apply(&call.function, node.id, target.as_ref(), &args)
    }

    /// Calls a function or an operator on values. Not inlined, to keep its locals out of the recursive frames.
    #[inline(never)]
    fn apply(&self, function: &str, id: usize, target: Option<&Value<'a>>, args: &[Value<'a>]) -> EvalResult<'a> {
        let cost = self.plan.costs[id];
        let all: Vec<&Value<'a>> = target.into_iter().chain(args).collect();
        self.budget.spend_steps(all.iter().map(|value| value.read_steps()).sum())?;

        // Charge in advance where possible, so that a call that is too expensive is never made.
        let before = cost::argument_cost(cost, &all, self.budget, self.dialect)?;
        self.spend(before)?;

        let result = match (target, args) {
            (None, [a, b]) if function.starts_with(['_', '@']) => {
                operators::binary(function, a, b, self.budget, self.dialect)
            }
            (None, [a]) if function == names::NOT => {
                a.as_bool().map(|a| Value::Bool(!a)).ok_or_else(Error::no_overload)
            }
            (None, [a]) if function == names::NEGATE => operators::negate(a),
            (Some(Value::Authorizer(check)), [Value::String(verb)]) if function == "check" => {
                self.resolver.ok_or_else(Error::no_overload)?.check(check, verb)
            }
            (Some(Value::List(list)), []) if function == "sum" && list.len() == 0 => {
                Ok(zero(self.plan.sum_types.get(&id)))
            }
            _ => functions::call(&functions::FunctionCall {
                function,
                target,
                arguments: args,
                patterns: &self.patterns,
                budget: self.budget,
                dialect: self.dialect,
            }),
        };

        self.spend(result.as_ref().map_or(0, |result| cost::result_cost(cost, result)))?;
        result.map_err(|error| {
            if error == Error::no_overload() {
                mismatch::no_overload(function, &all)
            } else {
                error
            }
        })
    }

    /// Evaluates `&&` or `||`. A decisive operand wins, even over an error in the other.
    fn eval_logical(&mut self, arguments: &'a [Node], operator: LogicalOperator) -> EvalResult<'a> {
        let decisive = operator == LogicalOperator::Or;
        let mut failed = None;
        for argument in arguments {
            match self.eval(argument) {
                Ok(Value::Bool(value)) if value == decisive => return Ok(Value::Bool(value)),
                Ok(Value::Bool(_)) => {}
                Err(Error::OverBudget) => return Err(Error::OverBudget),
                Ok(_) => failed = failed.or_else(|| Some(Error::no_overload())),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        failed.map_or(Ok(Value::Bool(!decisive)), Err)
    }
}

/// Returns whether a node is an attribute in cel-go's sense: a variable, a selection, an index or a conditional.
fn is_attribute(node: &Node) -> bool {
    match &node.expr {
        Expr::Ident(_) => true,
        Expr::Select(select) => !select.test,
        Expr::Call(call) => matches!(
            call.function.as_str(),
            names::CONDITIONAL | names::INDEX | names::OPTIONAL_INDEX | names::OPTIONAL_SELECT
        ),
        _ => false,
    }
}

/// Unwraps a list item, or the map value of `key`, if it is marked with `?`. Returns `None` for an empty optional.
fn unwrap_optional_element<'a>(
    value: Value<'a>,
    optional: bool,
    key: Option<&Value<'a>>,
) -> Result<Option<Value<'a>>, Error> {
    match value {
        _ if !optional => Ok(Some(value)),
        Value::Optional(value) => Ok(value.map(|value| (*value).clone())),
        _ => {
            let element = key.map_or_else(|| "list element".to_owned(), |key| format!("entry '{}'", format_value(key)));
            Err(Error::new(format!(
                "cannot initialize optional {element} from non-optional value {}",
                format_value(&value)
            )))
        }
    }
}

/// Returns the sum of no items of a type.
fn zero<'a>(ty: Option<&Ty>) -> Value<'a> {
    match ty {
        Some(Ty::Uint) => Value::Uint(0),
        Some(Ty::Double) => Value::Double(0.0),
        Some(Ty::Duration) => Value::Duration(0),
        _ => Value::Int(0),
    }
}

fn too_deep() -> Error {
    Error::new(format!("value exceeds the nesting limit: {VALUE_DEPTH_MAX}"))
}

fn text(text: &str) -> Value<'_> {
    Value::String(Text::Borrowed(text))
}

fn literal(literal: &Literal) -> Value<'_> {
    match literal {
        Literal::Null => Value::Null,
        Literal::Bool(value) => Value::Bool(*value),
        Literal::Int(value) => Value::Int(*value),
        Literal::Uint(value) => Value::Uint(*value),
        Literal::Double(value) => Value::Double(*value),
        Literal::String(value) => text(value),
        Literal::Bytes(value) => Value::Bytes(value.as_slice().into()),
    }
}
