//! Loops, which macros are.

use super::{Evaluator, LIST_COST, Outcome};
use crate::ast::{Expr, Loop, Node, operators};
use crate::budget::ITEM_STEPS;
use crate::program::Error;
use crate::value::{Entries, Map, Value};

/// What a step adds to a list or map, where the filter holds.
struct Gathered<'a> {
    filter: Option<&'a Node>,
    added: Added<'a>,
}

enum Added<'a> {
    Item(&'a Node),
    Entry(&'a Node, &'a Node),
    /// All entries of a map.
    Entries(&'a Node),
}

impl<'a> Evaluator<'a, '_> {
    pub(super) fn each(&mut self, each: &'a Loop) -> Outcome<'a> {
        if each.is_binding() {
            let value = self.eval(&each.start);
            if matches!(value, Err(Error::OverBudget)) {
                return value;
            }
            return self.with_bound([(each.accumulator.as_str(), value)], &each.result);
        }
        let range = self.eval(&each.range)?;
        if let Some(gathered) = gathered(each) {
            return self.gather(each, &range, &gathered);
        }
        let mut result = self.eval(&each.start);
        for (first, second) in items(each, &range)? {
            self.budget.work(read_steps(&first, second.as_ref()))?;
            let depth = self.variables.len();
            self.variables.push((&each.accumulator, result));
            self.variables.push((&each.variable, Ok(first)));
            self.variables.extend(each.second.as_deref().zip(second.map(Ok)));
            let goes_on = self.eval(&each.condition);
            let step = match &goes_on {
                Ok(Value::Bool(false)) | Err(_) => None,
                Ok(_) => Some(self.eval(&each.step)),
            };
            self.variables.truncate(depth + 1);
            let before = self.variables.pop().map(|(_, value)| value);
            goes_on?;
            match step {
                Some(Err(Error::OverBudget)) => return Err(Error::OverBudget),
                Some(step) => result = step,
                None => {
                    result = before.unwrap_or_else(|| Err(Error::no_overload()));
                    break;
                }
            }
        }
        self.with_bound([(each.accumulator.as_str(), result)], &each.result)
    }

    /// Evaluates with more variables, which are gone afterwards.
    fn with_bound(&mut self, more: impl IntoIterator<Item = (&'a str, Outcome<'a>)>, node: &'a Node) -> Outcome<'a> {
        let depth = self.variables.len();
        self.variables.extend(more);
        let outcome = self.eval(node);
        self.variables.truncate(depth);
        outcome
    }

    /// A loop that makes a list or map, in one go instead of a new one for each item.
    fn gather(&mut self, each: &'a Loop, range: &Value<'a>, gathered: &Gathered<'a>) -> Outcome<'a> {
        let (mut list, mut entries) = (Vec::new(), Entries::default());
        for (first, second) in items(each, range)? {
            self.budget.work(read_steps(&first, second.as_ref()))?;
            let depth = self.variables.len();
            self.variables.push((&each.variable, Ok(first)));
            self.variables.extend(each.second.as_deref().zip(second.map(Ok)));
            let outcome = self.add(gathered, &mut list, &mut entries);
            self.variables.truncate(depth);
            outcome?;
        }
        self.spend(1)?;
        let is_list = matches!(gathered.added, Added::Item(_));
        Ok(if is_list { Value::list(list) } else { Value::Map(Map::Made(entries.into())) })
    }

    fn add(
        &mut self,
        gathered: &Gathered<'a>,
        list: &mut Vec<Value<'a>>,
        entries: &mut Entries<'a>,
    ) -> Result<(), Error> {
        if let Some(filter) = gathered.filter {
            match self.eval(filter)? {
                Value::Bool(true) => {}
                Value::Bool(false) => return Ok(()),
                _ => return Err(Error::no_overload()),
            }
        }
        // A look at what there is, and the call that adds to it.
        self.spend(2)?;
        let budget = self.budget;
        let mut insert = |key: Value<'a>, value: Value<'a>| match entries.insert(key.clone(), value, budget)? {
            true => Ok(()),
            false => Err(Error::new(format!("insert failed: key {} already exists", crate::functions::shown(&key)))),
        };
        match gathered.added {
            Added::Item(item) => {
                if !self.program.constant[item.id] {
                    self.spend(LIST_COST)?;
                }
                budget.work(ITEM_STEPS)?;
                list.push(self.eval(item)?);
            }
            Added::Entry(key, value) => {
                let key = self.eval(key)?;
                insert(key, self.eval(value)?)?;
            }
            Added::Entries(map) => {
                let Value::Map(map) = self.eval(map)? else { return Err(Error::no_overload()) };
                for (key, value) in map.entries() {
                    insert(key, value)?;
                }
            }
        }
        Ok(())
    }
}

/// The values of a loop's one or two variables.
type Bound<'a> = (Value<'a>, Option<Value<'a>>);

/// What the variables of a loop are, one after the other: items of a list or keys of a map, or both with what tells them
/// apart.
fn items<'a, 'r>(each: &Loop, range: &'r Value<'a>) -> Result<Box<dyn Iterator<Item = Bound<'a>> + 'r>, Error> {
    let both = each.second.is_some();
    match range {
        Value::List(list) if both => Ok(Box::new((0..).map(Value::Int).zip(list.iter().map(Some)))),
        Value::List(list) => Ok(Box::new(list.iter().map(|item| (item, None)))),
        Value::Map(map) => Ok(Box::new(map.entries().map(move |(key, value)| (key, both.then_some(value))))),
        _ => Err(Error::no_overload()),
    }
}

/// Bytes are decoded for each iteration, whether it reads them or not.
fn read_steps(first: &Value<'_>, second: Option<&Value<'_>>) -> u64 {
    first.read_steps() + second.map_or(0, Value::read_steps)
}

/// What a loop adds to in each step, if that is all that it does.
fn gathered(each: &Loop) -> Option<Gathered<'_>> {
    let is_empty = match &each.start.expr {
        Expr::List(items) => items.is_empty(),
        Expr::Map(entries) => entries.is_empty(),
        _ => false,
    };
    let so_far = |node: &Node| matches!(&node.expr, Expr::Ident(name) if *name == each.accumulator);
    if !is_empty || !so_far(&each.result) {
        return None;
    }
    let (filter, step) = match &each.step.expr {
        Expr::Call(call) if call.function == operators::CONDITIONAL => (call.args.first(), call.args.get(1)?),
        _ => (None, &each.step),
    };
    let Expr::Call(call) = &step.expr else { return None };
    let added = match (call.function.as_str(), call.args.as_slice()) {
        (operators::ADD, [before, item]) if so_far(before) => match &item.expr {
            Expr::List(items) => Added::Item(&items.first()?.value),
            _ => return None,
        },
        (operators::INSERT, [before, key, value]) if so_far(before) => Added::Entry(key, value),
        (operators::INSERT, [before, map]) if so_far(before) => Added::Entries(map),
        _ => return None,
    };
    Some(Gathered { filter, added })
}
