//! The evaluation of expressions, step by step, each paid for.
//!
//! What a step costs is what cel-go takes for it: which objects a rule is too expensive for depends on it. A variable and
//! each field or index behind it cost one; what is behind a value that was made costs one more.

mod cost;
mod loops;
mod operators;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

use crate::activation::Activation;
use crate::ast::{Call, Entry, Expr, Item, Literal, Node, Struct, operators as names};
use crate::budget::{Budget, ITEM_STEPS};
use crate::declarations::Cost;
use crate::functions::{self, shown};
use crate::patterns::Patterns;
use crate::program::{Error, Program};
use crate::value::{Entries, Map, Text, Value};

pub(crate) type Outcome<'a> = Result<Value<'a>, Error>;

const LIST_COST: u64 = 10;
const STRUCT_COST: u64 = 40;
const MAP_COST: u64 = 30;
/// The work of evaluating one node.
const NODE_STEPS: u64 = 4;
/// Deeper values are not built: comparing, printing and dropping them takes stack for each level.
const VALUE_DEPTH_MAX: usize = 256;
/// Constant lists and maps of more items are built once in an evaluation, not in each iteration of a loop.
const REBUILT_ITEMS_MAX: u64 = 4;

/// One evaluation.
pub(crate) struct Evaluator<'a, 'e> {
    program: &'a Program,
    /// The innermost is last. What a loop has so far may be an error: a later item can still decide it.
    variables: Vec<(&'a str, Outcome<'a>)>,
    budget: &'e Budget,
    /// Of a policy or a webhook.
    activation: Option<&'e Activation<'a>>,
    /// Parts under evaluation, those of the expressions that wait for this one included.
    depth: usize,
    /// Within what costs nothing.
    free: bool,
    /// By the numbers of their nodes.
    constants: HashMap<usize, Value<'a>>,
    patterns: Patterns<'a>,
}

impl<'a, 'e> Evaluator<'a, 'e> {
    pub fn new(program: &'a Program, variables: &[(&'a str, Value<'a>)], budget: &'e Budget) -> Self {
        let variables = variables.iter().map(|(name, value)| (*name, Ok(value.clone()))).collect();
        let (constants, patterns) = (HashMap::new(), Patterns::new(&program.patterns));
        Evaluator { program, variables, budget, activation: None, depth: 0, free: false, constants, patterns }
    }

    pub fn within(self, activation: &'e Activation<'a>, depth: usize) -> Self {
        Evaluator { activation: Some(activation), depth, ..self }
    }

    fn spend(&self, units: u64) -> Result<(), Error> {
        if self.free { Ok(()) } else { self.budget.spend(units) }
    }

    pub fn eval(&mut self, node: &'a Node) -> Outcome<'a> {
        self.budget.work(NODE_STEPS)?;
        self.depth += 1;
        let outcome = if self.program.constant[node.id] && !self.free { self.constant(node) } else { self.step(node) };
        self.depth -= 1;
        match &outcome {
            Ok(value) if value.depth() > VALUE_DEPTH_MAX => return Err(too_deep()),
            // Bytes are decoded or copied when they are read, and errors are copied in each iteration of a loop.
            Ok(bytes @ Value::Bytes(_)) => self.budget.work(bytes.bytes() / 8)?,
            Err(Error::Evaluation(why)) => self.budget.work(why.len() as u64 / 8)?,
            _ => {}
        }
        outcome
    }

    fn constant(&mut self, node: &'a Node) -> Outcome<'a> {
        if let Some(value) = self.constants.get(&node.id) {
            return Ok(value.clone());
        }
        self.free = true;
        let outcome = self.step(node);
        self.free = false;
        if let Ok(value @ (Value::List(_) | Value::Map(_))) = &outcome
            && value.size() > REBUILT_ITEMS_MAX
        {
            self.constants.insert(node.id, value.clone());
        }
        outcome
    }

    fn step(&mut self, node: &'a Node) -> Outcome<'a> {
        match &node.expr {
            Expr::Literal(literal) => Ok(self::literal(literal)),
            Expr::Select(select) if select.test => {
                let operand = self.operand(&select.operand, true)?;
                Ok(Value::Bool(self.lookup(&operand, &text(&select.field))?.is_some()))
            }
            Expr::List(items) => self.list(items),
            Expr::Map(entries) => self.map(entries),
            Expr::Struct(message) => self.message(message),
            Expr::Loop(each) => self.each(each),
            Expr::Call(call) if !is_place(node) => self.call(node, call),
            _ => self.place(node, true),
        }
    }

    /// The value of a node for which [`is_place`] holds. `charged`: the variable costs something.
    fn place(&mut self, node: &'a Node, charged: bool) -> Outcome<'a> {
        match &node.expr {
            Expr::Ident(name) => {
                self.spend(u64::from(charged))?;
                self.name(name).unwrap_or_else(|| Err(Error::new(format!("undeclared reference to '{name}'"))))
            }
            Expr::Select(select) => {
                let operand = self.operand(&select.operand, charged)?;
                self.select(&operand, &text(&select.field), false, 1)
            }
            Expr::Call(Call { function, args, .. }) => match (function.as_str(), args.as_slice()) {
                (names::CONDITIONAL, [condition, yes, no]) => self.conditional(condition, yes, no),
                (_, [operand, index]) => {
                    let operand = self.operand(operand, charged)?;
                    // An index that is known beforehand is a step like a field, others cost what they cost.
                    let step = u64::from(self.program.constant[index.id] || !is_place(index));
                    let key = self.eval(index)?;
                    self.select(&operand, &key, function != names::INDEX, step)
                }
                _ => Err(Error::no_overload()),
            },
            _ => Err(Error::no_overload()),
        }
    }

    /// Whether a node is evaluated by [`Self::place`], which can leave out the cost of its variable.
    fn is_variable_place(&self, node: &Node) -> bool {
        is_place(node) && !self.program.constant[node.id]
    }

    fn nested_place(&mut self, node: &'a Node, charged: bool) -> Outcome<'a> {
        self.depth += 1;
        let outcome = self.place(node, charged);
        self.depth -= 1;
        outcome
    }

    /// What a field or an index is looked up in.
    fn operand(&mut self, node: &'a Node, charged: bool) -> Outcome<'a> {
        if self.is_variable_place(node) {
            return self.nested_place(node, charged);
        }
        let value = self.eval(node)?;
        self.spend(u64::from(charged))?;
        Ok(value)
    }

    /// `operand[key]`, or `operand[?key]` if it is `optional`. What is missing from an optional costs no `step`.
    fn select(&self, operand: &Value<'a>, key: &Value<'a>, optional: bool, step: u64) -> Outcome<'a> {
        let optional = optional || matches!(operand, Value::Optional(_));
        let found = self.lookup(operand, key)?;
        self.spend(if optional && found.is_none() { 0 } else { step })?;
        if optional { Ok(Value::optional(found)) } else { found.ok_or_else(|| operators::missing(operand, key)) }
    }

    fn lookup(&self, value: &Value<'a>, key: &Value<'a>) -> Result<Option<Value<'a>>, Error> {
        match (value, key.as_str(), self.activation) {
            (Value::Variables, Some(name), Some(activation)) => activation.variable(name, self.depth, self.budget),
            (Value::Question(question), Some("requestResource"), _) => {
                self.budget.work(value.bytes())?;
                Ok(Some(question.about_request()))
            }
            _ => operators::lookup(value, key, self.budget),
        }
    }

    fn name(&self, name: &str) -> Option<Outcome<'a>> {
        let variable = self.variables.iter().rev().find(|(known, _)| *known == name);
        let variable = variable.map(|(_, value)| value.clone());
        variable.or_else(|| functions::type_value(name).map(Ok))
    }

    fn list(&mut self, items: &'a [Item]) -> Outcome<'a> {
        self.spend(LIST_COST)?;
        self.budget.work(items.len() as u64 * ITEM_STEPS)?;
        let mut made = Vec::with_capacity(items.len());
        for item in items {
            made.extend(present(self.eval(&item.value)?, item.optional, None)?);
        }
        Ok(Value::list(made))
    }

    fn map(&mut self, entries: &'a [Entry]) -> Outcome<'a> {
        self.spend(MAP_COST)?;
        let mut made = Entries::default();
        for entry in entries {
            let key = self.eval(&entry.key)?;
            self.entry(&mut made, key, &entry.value, entry.optional)?;
        }
        Ok(Value::Map(Map::Made(made.into())))
    }

    fn message(&mut self, message: &'a Struct) -> Outcome<'a> {
        self.spend(STRUCT_COST)?;
        let mut made = Entries::default();
        for ((label, optional), field) in message.labels.iter().zip(&message.fields) {
            self.entry(&mut made, text(label), field, *optional)?;
        }
        Ok(Value::Struct(&message.name, Map::Made(made.into())))
    }

    /// Of entries with the same key the last counts, also if it is an empty optional.
    fn entry(&mut self, made: &mut Entries<'a>, key: Value<'a>, value: &'a Node, optional: bool) -> Result<(), Error> {
        match present(self.eval(value)?, optional, Some(&key))? {
            Some(value) => made.insert(key, value, self.budget).map(drop),
            None => made.remove(&key, self.budget),
        }
    }

    fn conditional(&mut self, condition: &'a Node, yes: &'a Node, no: &'a Node) -> Outcome<'a> {
        let chosen = if self.eval(condition)?.as_bool().ok_or_else(Error::no_overload)? { yes } else { no };
        // The choice is the variable.
        if self.is_variable_place(chosen) { self.nested_place(chosen, false) } else { self.eval(chosen) }
    }

    fn call(&mut self, node: &'a Node, call: &'a Call) -> Outcome<'a> {
        match (call.function.as_str(), &call.target, call.args.as_slice()) {
            (names::AND, _, args) => return self.logical(args, false),
            (names::OR, _, args) => return self.logical(args, true),
            (names::NOT_STRICTLY_FALSE, _, [argument]) => {
                let outcome = self.eval(argument);
                self.spend(1)?;
                return match outcome {
                    Err(Error::OverBudget) => Err(Error::OverBudget),
                    outcome => Ok(Value::Bool(!matches!(outcome, Ok(Value::Bool(false))))),
                };
            }
            ("or" | "orValue", Some(target), [other]) => {
                return match self.eval(target)? {
                    Value::Optional(None) => self.eval(other),
                    Value::Optional(Some(value)) if call.function == "orValue" => Ok((*value).clone()),
                    // Also what is no optional: published policies rely on it.
                    value => Ok(value),
                };
            }
            // Looking something up among what is known beforehand is a step of the whole.
            (names::IN, _, [item, list]) if self.program.constant[list.id] => {
                let item = self.eval(item)?;
                let list = self.eval(list)?;
                return operators::binary(names::IN, &item, &list, self.budget);
            }
            _ => {}
        }
        let target = call.target.as_deref().map(|target| self.eval(target)).transpose()?;
        let mut args = Vec::with_capacity(call.args.len());
        for arg in &call.args {
            args.push(self.eval(arg)?);
        }
        self.apply(&call.function, self.program.costs[node.id], target.as_ref(), &args)
    }

    /// Calls a function or an operator on values. Not inlined, to keep its locals out of the recursive frames.
    #[inline(never)]
    fn apply(&self, function: &str, cost: Cost, target: Option<&Value<'a>>, args: &[Value<'a>]) -> Outcome<'a> {
        let all: Vec<&Value<'a>> = target.into_iter().chain(args).collect();
        self.budget.work(all.iter().map(|value| value.read_steps()).sum())?;
        // Paid in advance where that is possible, so that a call that is too expensive is not made.
        let before = cost::of_arguments(cost, &all, self.budget)?;
        self.spend(before)?;
        let outcome = match (target, args) {
            (None, [a, b]) if function.starts_with(['_', '@']) => operators::binary(function, a, b, self.budget),
            (None, [a]) if function == names::NOT => {
                a.as_bool().map(|a| Value::Bool(!a)).ok_or_else(Error::no_overload)
            }
            (None, [a]) if function == names::NEGATE => operators::negate(a),
            (Some(Value::Question(question)), [Value::Text(verb)]) if function == "check" => {
                self.activation.ok_or_else(Error::no_overload)?.check(question, verb)
            }
            _ => functions::call(&functions::Call {
                function,
                target,
                arguments: args,
                patterns: &self.patterns,
                budget: self.budget,
            }),
        };
        self.spend(outcome.as_ref().map_or(0, |result| cost::of_result(cost, result)))?;
        outcome
    }

    /// `&&` and `||`: whatever decides wins, also over an error on the other side.
    fn logical(&mut self, arguments: &'a [Node], decisive: bool) -> Outcome<'a> {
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

/// Whether a part is a variable, something in one, or a choice.
fn is_place(node: &Node) -> bool {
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

/// An item, or the entry of a `key`, that is written with `?` is there if it has a value.
fn present<'a>(value: Value<'a>, optional: bool, key: Option<&Value<'a>>) -> Result<Option<Value<'a>>, Error> {
    match value {
        _ if !optional => Ok(Some(value)),
        Value::Optional(value) => Ok(value.map(|value| (*value).clone())),
        _ => {
            let what = key.map_or_else(|| "list element".to_owned(), |key| format!("entry '{}'", shown(key)));
            Err(Error::new(format!("cannot initialize optional {what} from non-optional value {}", shown(&value))))
        }
    }
}

fn too_deep() -> Error {
    Error::new(format!("value exceeds the nesting limit: {VALUE_DEPTH_MAX}"))
}

fn text(text: &str) -> Value<'_> {
    Value::Text(Text::Borrowed(text))
}

fn literal(literal: &Literal) -> Value<'_> {
    match literal {
        Literal::Null => Value::Null,
        Literal::Bool(value) => Value::Bool(*value),
        Literal::Int(value) => Value::Int(*value),
        Literal::Uint(value) => Value::Uint(*value),
        Literal::Double(value) => Value::Double(*value),
        Literal::Text(value) => text(value),
        Literal::Bytes(value) => Value::Bytes(value.as_slice().into()),
    }
}
