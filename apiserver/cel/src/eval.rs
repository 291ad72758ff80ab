//! The evaluation of expressions, step by step, each paid for.
//!
//! What a step costs is what cel-go takes for it: which objects a rule is too expensive for depends on it. A variable and
//! each field or index behind it cost one; what is behind a value that was made costs one more.

mod cost;
mod loops;
mod operators;

use crate::activation::Activation;
use crate::ast::{Call, Expr, Item, Literal, Node, operators as names};
use crate::declarations::Cost;
use crate::functions;
use crate::program::{Budget, Error, Program};
use crate::value::{Map, Text, Value};

pub(crate) type Outcome<'a> = Result<Value<'a>, Error>;

const LIST_COST: u64 = 10;
const STRUCT_COST: u64 = 40;
const MAP_COST: u64 = 30;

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
}

impl<'a, 'e> Evaluator<'a, 'e> {
    pub fn new(program: &'a Program, variables: &[(&'a str, Value<'a>)], budget: &'e Budget) -> Self {
        let variables = variables.iter().map(|(name, value)| (*name, Ok(value.clone()))).collect();
        Evaluator { program, variables, budget, activation: None, depth: 0, free: false }
    }

    pub fn within(self, activation: &'e Activation<'a>, depth: usize) -> Self {
        Evaluator { activation: Some(activation), depth, ..self }
    }

    fn spend(&self, units: u64) -> Result<(), Error> {
        if self.free { Ok(()) } else { self.budget.spend(units) }
    }

    pub fn eval(&mut self, node: &'a Node) -> Outcome<'a> {
        self.depth += 1;
        let outcome = self.step(node);
        self.depth -= 1;
        outcome
    }

    fn step(&mut self, node: &'a Node) -> Outcome<'a> {
        if self.program.constant[node.id] && !self.free {
            self.free = true;
            let outcome = self.eval(node);
            self.free = false;
            return outcome;
        }
        match &node.expr {
            Expr::Literal(literal) => Ok(self::literal(literal)),
            Expr::Ident(_) => self.place(node, true),
            Expr::Select(select) if !select.test => self.place(node, true),
            Expr::Select(select) => {
                let operand = self.operand(&select.operand, true)?;
                Ok(Value::Bool(self.field(&operand, &select.field)?.is_some()))
            }
            Expr::List(items) => self.list(items),
            Expr::Map(entries) => {
                self.spend(MAP_COST)?;
                let mut made: Vec<(Value<'a>, Value<'a>)> = Vec::with_capacity(entries.len());
                for entry in entries {
                    let key = self.eval(&entry.key)?;
                    let Some(value) = present(self.eval(&entry.value)?, entry.optional) else { continue };
                    made.retain(|(known, _)| !known.equals(&key));
                    made.push((key, value));
                }
                Ok(Value::Map(Map::Made(made.into())))
            }
            Expr::Struct(message) => {
                self.spend(STRUCT_COST)?;
                let mut made = Vec::with_capacity(message.fields.len());
                for ((label, optional), field) in message.labels.iter().zip(&message.fields) {
                    made.extend(
                        present(self.eval(field)?, *optional).map(|value| (Value::Text(Text::Borrowed(label)), value)),
                    );
                }
                Ok(Value::Struct(&message.name, Map::Made(made.into())))
            }
            Expr::Loop(each) => self.each(each),
            Expr::Call(call) if is_place(node) => match call.function.as_str() {
                names::CONDITIONAL => self.conditional(&call.args),
                _ => self.place(node, true),
            },
            Expr::Call(call) => self.call(node, call),
        }
    }

    /// The value of a variable, or of what is in it. `charged`: the variable costs something.
    fn place(&mut self, node: &'a Node, charged: bool) -> Outcome<'a> {
        match &node.expr {
            Expr::Ident(name) => {
                self.spend(u64::from(charged))?;
                self.name(name).unwrap_or_else(|| Err(Error::new(format!("undeclared reference to '{name}'"))))
            }
            Expr::Select(select) => {
                let operand = self.operand(&select.operand, charged)?;
                let value = match operand {
                    Value::Optional(_) => return self.found(operators::optional_field(&operand, &select.field)?, 1),
                    operand => self.field(&operand, &select.field)?,
                };
                self.spend(1)?;
                value.ok_or_else(|| Error::new(format!("no such key: {}", select.field)))
            }
            Expr::Call(Call { function, args, .. }) => match (function.as_str(), args.as_slice()) {
                (names::OPTIONAL_SELECT, [operand, name]) => {
                    let operand = self.operand(operand, charged)?;
                    let Expr::Literal(Literal::Text(name)) = &name.expr else { return Err(Error::no_overload()) };
                    self.found(operators::optional_field(&operand, name)?, 1)
                }
                (names::INDEX | names::OPTIONAL_INDEX, [operand, index]) => {
                    let operand = self.operand(operand, charged)?;
                    // An index that is known beforehand is a step like a field, others cost what they cost.
                    let step = u64::from(self.program.constant[index.id] || !is_place(index));
                    let key = self.eval(index)?;
                    if function == names::OPTIONAL_INDEX || matches!(operand, Value::Optional(_)) {
                        return self.found(operators::optional_index(&operand, &key)?, step);
                    }
                    self.spend(step)?;
                    operators::index(&operand, &key)
                }
                _ => self.eval(node),
            },
            _ => self.eval(node),
        }
    }

    /// What a field or an index is looked up in.
    fn operand(&mut self, node: &'a Node, charged: bool) -> Outcome<'a> {
        if is_place(node) && !self.program.constant[node.id] {
            self.depth += 1;
            let outcome = self.place(node, charged);
            self.depth -= 1;
            return outcome;
        }
        let value = self.eval(node)?;
        self.spend(u64::from(charged))?;
        Ok(value)
    }

    /// An optional that was looked up: a step, if there is something.
    fn found(&self, value: Value<'a>, step: u64) -> Outcome<'a> {
        self.spend(if matches!(value, Value::Optional(Some(_))) { step } else { 0 })?;
        Ok(value)
    }

    fn field(&self, value: &Value<'a>, name: &str) -> Result<Option<Value<'a>>, Error> {
        match (value, self.activation) {
            (Value::Variables, Some(activation)) => activation.variable(name, self.depth),
            (Value::Question(question), _) if name == "requestResource" => Ok(Some(question.about_request())),
            _ => field(value, name),
        }
    }

    fn name(&self, name: &str) -> Option<Outcome<'a>> {
        let variable = self.variables.iter().rev().find(|(known, _)| *known == name);
        let variable = variable.map(|(_, value)| value.clone());
        variable.or_else(|| functions::type_value(name).map(Ok))
    }

    fn list(&mut self, items: &'a [Item]) -> Outcome<'a> {
        self.spend(LIST_COST)?;
        let mut made = Vec::with_capacity(items.len());
        for item in items {
            made.extend(present(self.eval(&item.value)?, item.optional));
        }
        Ok(Value::list(made))
    }

    fn conditional(&mut self, args: &'a [Node]) -> Outcome<'a> {
        let [condition, yes, no] = args else { return Err(Error::no_overload()) };
        let chosen = match self.eval(condition)? {
            Value::Bool(true) => yes,
            Value::Bool(false) => no,
            _ => return Err(Error::no_overload()),
        };
        // The choice is the variable.
        if self.program.constant[chosen.id] { self.eval(chosen) } else { self.place(chosen, false) }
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
                return operators::binary(names::IN, &item, &list);
            }
            _ => {}
        }
        let target = call.target.as_deref().map(|target| self.eval(target)).transpose()?;
        let mut args = Vec::with_capacity(call.args.len());
        for arg in &call.args {
            args.push(self.eval(arg)?);
        }
        let cost = self.program.costs[node.id];
        if let (Cost::Range, [Value::Int(count)]) = (cost, args.as_slice())
            && u64::try_from(*count).is_ok_and(|count| count > self.budget.left())
        {
            // Before the memory is taken.
            return Err(Error::OverBudget);
        }
        let outcome = match (&target, args.as_slice()) {
            (None, [a, b]) if call.function.starts_with(['_', '@']) => operators::binary(&call.function, a, b),
            (None, [a]) if call.function == names::NOT => match a {
                Value::Bool(value) => Ok(Value::Bool(!value)),
                _ => Err(Error::no_overload()),
            },
            (None, [a]) if call.function == names::NEGATE => operators::negate(a),
            (Some(Value::Question(question)), [Value::Text(verb)]) if call.function == "check" => {
                self.activation.ok_or_else(Error::no_overload)?.check(question, verb)
            }
            _ => functions::call(&call.function, target.as_ref(), &args, &self.program.patterns),
        };
        let all: Vec<&Value<'a>> = target.iter().chain(&args).collect();
        self.spend(cost::of_call(cost, &all, outcome.as_ref().ok()))?;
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

/// An item or entry that is written with `?` is there if it has a value.
fn present(value: Value<'_>, optional: bool) -> Option<Value<'_>> {
    match value {
        Value::Optional(value) if optional => value.map(|value| (*value).clone()),
        value => Some(value),
    }
}

fn literal(literal: &Literal) -> Value<'_> {
    match literal {
        Literal::Null => Value::Null,
        Literal::Bool(value) => Value::Bool(*value),
        Literal::Int(value) => Value::Int(*value),
        Literal::Uint(value) => Value::Uint(*value),
        Literal::Double(value) => Value::Double(*value),
        Literal::Text(value) => Value::Text(Text::Borrowed(value)),
        Literal::Bytes(value) => Value::Bytes(value.as_slice().into()),
    }
}

/// A field of a map; `None`: it is not there.
fn field<'a>(value: &Value<'a>, name: &str) -> Result<Option<Value<'a>>, Error> {
    match value {
        Value::Map(map) | Value::Struct(_, map) => Ok(map.field(name)),
        Value::Optional(Some(inner)) => field(inner, name),
        Value::List(_) => Err(operators::unsupported_index("string")),
        // What has no fields lacks this one: `oldObject` of a create is null.
        _ => Ok(None),
    }
}
