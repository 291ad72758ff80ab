//! Evaluates comprehensions, to which macros expand.

use super::{EvalResult, Evaluator, LIST_COST};
use crate::ast::{Comprehension, Expr, Node, operators};
use crate::budget::ITEM_STEPS;
use crate::error::Error;
use crate::value::{Entries, Map, Value};

/// The step of a comprehension that only builds a list or map, with its optional filter.
struct CollectStep<'a> {
    filter: Option<&'a Node>,
    added: Addition<'a>,
}

enum Addition<'a> {
    Item(&'a Node),
    Entry(&'a Node, &'a Node),
    /// All entries of a map.
    Entries(&'a Node),
}

impl<'a> Evaluator<'a, '_> {
    #[inline(never)]
    pub(super) fn eval_comprehension(&mut self, comprehension: &'a Comprehension) -> EvalResult<'a> {
        if comprehension.is_binding() {
            let value = self.eval(&comprehension.init);
            if matches!(value, Err(Error::OverBudget)) {
                return value;
            }
            return self.with_bound([(comprehension.accumulator.as_str(), value)], &comprehension.result);
        }

        let range = self.eval(&comprehension.range)?;
        if let Some(collect_step) = as_collect_step(comprehension) {
            return self.eval_collect(comprehension, &range, &collect_step);
        }

        let mut result = self.eval(&comprehension.init);
        for (first, second) in items(comprehension, &range)? {
            self.budget.spend_steps(read_steps(&first, second.as_ref()))?;
            let depth = self.variables.len();
            self.variables.push((&comprehension.accumulator, result));
            self.variables.push((&comprehension.variable, Ok(first)));
            self.variables
                .extend(comprehension.second_variable.as_deref().zip(second.map(Ok)));

            let condition = self.eval(&comprehension.condition);
            let step = match &condition {
                Ok(Value::Bool(false)) | Err(_) => None,
                Ok(_) => Some(self.eval(&comprehension.step)),
            };
            self.variables.truncate(depth + 1);

            let before = self.variables.pop().map(|(_, value)| value);
            condition?;
            match step {
                Some(Err(Error::OverBudget)) => return Err(Error::OverBudget),
                Some(step) => result = step,
                None => {
                    result = before.unwrap_or_else(|| Err(Error::no_overload()));
                    break;
                }
            }
        }
        self.with_bound([(comprehension.accumulator.as_str(), result)], &comprehension.result)
    }

    /// Evaluates `node` with additional variables in scope.
    fn with_bound(
        &mut self,
        more: impl IntoIterator<Item = (&'a str, EvalResult<'a>)>,
        node: &'a Node,
    ) -> EvalResult<'a> {
        let depth = self.variables.len();
        self.variables.extend(more);
        let result = self.eval(node);
        self.variables.truncate(depth);
        result
    }

    /// Evaluates a comprehension that builds a list or map in place, instead of copying it for each item.
    fn eval_collect(
        &mut self,
        comprehension: &'a Comprehension,
        range: &Value<'a>,
        collect_step: &CollectStep<'a>,
    ) -> EvalResult<'a> {
        let mut list = Vec::new();
        let mut entries = Entries::default();
        for (first, second) in items(comprehension, range)? {
            self.budget.spend_steps(read_steps(&first, second.as_ref()))?;
            let depth = self.variables.len();
            self.variables.push((&comprehension.variable, Ok(first)));
            self.variables
                .extend(comprehension.second_variable.as_deref().zip(second.map(Ok)));
            let result = self.add(collect_step, &mut list, &mut entries);
            self.variables.truncate(depth);
            result?;
        }

        self.spend(1)?;
        let is_list = matches!(collect_step.added, Addition::Item(_));
        Ok(if is_list {
            Value::list(list)
        } else {
            Value::Map(Map::Built(entries.into()))
        })
    }

    fn add(
        &mut self,
        collect_step: &CollectStep<'a>,
        list: &mut Vec<Value<'a>>,
        entries: &mut Entries<'a>,
    ) -> Result<(), Error> {
        if let Some(filter) = collect_step.filter {
            match self.eval(filter)? {
                Value::Bool(true) => {}
                Value::Bool(false) => return Ok(()),
                _ => return Err(Error::no_overload()),
            }
        }

        // One unit for reading the accumulator and one for the call that extends it.
        self.spend(2)?;
        let budget = self.budget;
        let mut insert = |key: Value<'a>, value: Value<'a>| match entries.insert(key.clone(), value, budget)? {
            true => Ok(()),
            false => {
                Err(Error::new(format!("insert failed: key {} already exists", crate::functions::format_value(&key))))
            }
        };

        match collect_step.added {
            Addition::Item(item) => {
                if !self.plan.constant[item.id] {
                    self.spend(LIST_COST)?;
                }
                budget.spend_steps(ITEM_STEPS)?;
                list.push(self.eval(item)?);
            }
            Addition::Entry(key, value) => {
                let key = self.eval(key)?;
                insert(key, self.eval(value)?)?;
            }
            Addition::Entries(map) => {
                let Value::Map(map) = self.eval(map)? else {
                    return Err(Error::no_overload());
                };
                for (key, value) in map.entries() {
                    insert(key, value)?;
                }
            }
        }
        Ok(())
    }
}

/// The values of a comprehension's one or two variables.
type IterationValues<'a> = (Value<'a>, Option<Value<'a>>);

/// Iterates over list items or map keys, or over index-item and key-value pairs if there are two variables.
fn items<'a, 'r>(
    comprehension: &Comprehension,
    range: &'r Value<'a>,
) -> Result<Box<dyn Iterator<Item = IterationValues<'a>> + 'r>, Error> {
    let both = comprehension.second_variable.is_some();
    match range {
        Value::List(list) if both => Ok(Box::new((0..).map(Value::Int).zip(list.iter().map(Some)))),
        Value::List(list) => Ok(Box::new(list.iter().map(|item| (item, None)))),
        Value::Map(map) => Ok(Box::new(map.entries().map(move |(key, value)| (key, both.then_some(value))))),
        _ => Err(super::mismatch::not_iterable(range)),
    }
}

/// Bytes are decoded for each iteration, whether it reads them or not.
fn read_steps(first: &Value<'_>, second: Option<&Value<'_>>) -> u64 {
    first.read_steps() + second.map_or(0, Value::read_steps)
}

/// Recognizes a comprehension whose step only appends to a list or map.
fn as_collect_step(comprehension: &Comprehension) -> Option<CollectStep<'_>> {
    let is_empty = match &comprehension.init.expr {
        Expr::List(items) => items.is_empty(),
        Expr::Map(entries) => entries.is_empty(),
        _ => false,
    };
    let is_accumulator = |node: &Node| matches!(&node.expr, Expr::Ident(name) if *name == comprehension.accumulator);
    if !is_empty || !is_accumulator(&comprehension.result) {
        return None;
    }

    let (filter, step) = match &comprehension.step.expr {
        Expr::Call(call) if call.function == operators::CONDITIONAL => (call.args.first(), call.args.get(1)?),
        _ => (None, &comprehension.step),
    };
    let Expr::Call(call) = &step.expr else { return None };

    let added = match (call.function.as_str(), call.args.as_slice()) {
        (operators::ADD, [before, item]) if is_accumulator(before) => match &item.expr {
            Expr::List(items) => Addition::Item(&items.first()?.value),
            _ => return None,
        },
        (operators::INSERT, [before, key, value]) if is_accumulator(before) => Addition::Entry(key, value),
        (operators::INSERT, [before, map]) if is_accumulator(before) => Addition::Entries(map),
        _ => return None,
    };
    Some(CollectStep { filter, added })
}
