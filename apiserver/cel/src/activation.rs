//! What the expressions of one policy or webhook share while they judge one request: inputs, variables, and a budget.
//!
//! Evaluation never waits. A question that the authorizer has not answered yet is kept ([`Activation::open_question`]); the
//! caller gets the answer, and evaluates again.

use std::cell::{Cell, OnceCell};

use crate::authorizer::{Decision, Question};
use crate::budget::Budget;
use crate::eval::{Evaluator, Outcome};
use crate::program::{Error, Program};
use crate::value::Value;

/// A variable is not computed further down than this: a long chain of them would overflow the stack.
const DEPTH_MAX: usize = 200;
/// Names of variables that are compared for one step of work.
const NAMES_PER_STEP: u64 = 8;

pub struct Activation<'a> {
    inputs: Vec<(&'a str, Value<'a>)>,
    variables: &'a [(String, Program)],
    computed: Vec<OnceCell<Outcome<'a>>>,
    answers: &'a [(Question, Decision)],
    open_question: OnceCell<Question>,
    /// `None`: overspent.
    units_left: Cell<Option<u64>>,
    /// Spent by the expressions that wait for a variable, and not yet subtracted.
    units_pending: Cell<u64>,
}

impl<'a> Activation<'a> {
    pub fn new(
        inputs: &[(&'a str, &'a serde_json::Value)],
        variables: &'a [(String, Program)],
        answers: &'a [(Question, Decision)],
        units: u64,
    ) -> Self {
        let own = [("variables", Value::Variables), ("authorizer", Value::Question(Default::default()))];
        Activation {
            inputs: inputs.iter().map(|(name, json)| (*name, Value::dynamic(json))).chain(own).collect(),
            variables,
            computed: vec![OnceCell::new(); variables.len()],
            answers,
            open_question: OnceCell::new(),
            units_left: Cell::new(Some(units)),
            units_pending: Cell::new(0),
        }
    }

    pub fn evaluate(&self, program: &'a Program) -> Result<Value<'a>, Error> {
        self.evaluate_at(program, 0)
    }

    /// Whether the expressions have cost more than their budget, all together.
    pub fn is_overspent(&self) -> bool {
        self.units_left.get().is_none()
    }

    /// If there is one, every value that was evaluated is void.
    pub fn open_question(self) -> Option<Question> {
        self.open_question.into_inner()
    }

    fn evaluate_at(&self, program: &'a Program, depth: usize) -> Outcome<'a> {
        self.units_left.update(|left| left.filter(|left| *left >= self.units_pending.get()));
        if self.is_overspent() || self.open_question.get().is_some() {
            return Err(Error::OverBudget);
        }
        let budget = Budget::new(Budget::PER_CALL);
        let outcome = Evaluator::new(program, &self.inputs, &budget).within(self, depth).eval(&program.root);
        self.units_left.update(|left| left?.checked_sub(Budget::PER_CALL - budget.left()));
        outcome
    }

    /// `depth` and `budget` are those of the expression that reads the variable.
    pub(crate) fn variable(&self, name: &str, depth: usize, budget: &Budget) -> Result<Option<Value<'a>>, Error> {
        let at = self.variables.iter().position(|(known, _)| known == name);
        budget.work(at.unwrap_or(self.variables.len()) as u64 / NAMES_PER_STEP)?;
        let Some(at) = at else { return Ok(None) };
        if depth > DEPTH_MAX {
            return Err(Error::new("variables are nested too deeply"));
        }
        let outcome = self.computed[at].get().cloned().unwrap_or_else(|| {
            let pending = self.units_pending.replace(self.units_pending.get() + budget.used());
            let outcome = self.evaluate_at(&self.variables[at].1, depth);
            self.units_pending.set(pending);
            self.computed[at].get_or_init(|| outcome).clone()
        });
        outcome.map(Some).map_err(|why| Error::new(format!("composited variable {name:?} fails to evaluate: {why}")))
    }

    pub(crate) fn check(&self, question: &Question, verb: &str) -> Outcome<'a> {
        let question = Question { verb: verb.to_owned(), ..question.clone() };
        if let Some((_, decision)) = self.answers.iter().find(|(known, _)| *known == question) {
            return Ok(Value::Decision(decision));
        }
        self.open_question.get_or_init(|| question);
        // The one error that no `||` swallows.
        Err(Error::OverBudget)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(source: &str) -> Program {
        Program::parse(source).unwrap()
    }

    #[test]
    fn a_question_stays_open_until_it_is_answered_and_costs_its_price() {
        let asks = program("authorizer.group('apps').resource('deployments').check('get').allowed() || false");
        let first = Activation::new(&[], &[], &[], 500_000);
        assert!(first.evaluate(&asks).is_err());
        let answers = [(first.open_question().unwrap(), Decision { allowed: true, ..Decision::default() })];
        assert_eq!((answers[0].0.verb.as_str(), answers[0].0.group.as_deref()), ("get", Some("apps")));
        let second = Activation::new(&[], &[], &answers, 500_000);
        assert_eq!((second.evaluate(&asks).unwrap().as_bool(), second.is_overspent()), (Some(true), false));
        second.evaluate(&asks).unwrap();
        assert!(second.is_overspent());
    }

    #[test]
    fn variables_are_computed_once_and_only_so_deep() {
        let doubled =
            |i: usize| if i == 0 { "1".to_owned() } else { format!("variables.v{0} + variables.v{0}", i - 1) };
        let variables: Vec<_> = (0..5000).map(|i| (format!("v{i}"), program(&doubled(i)))).collect();
        let (near, far) = (program("variables.v40 == 1099511627776"), program("variables.v4999"));
        let activation = Activation::new(&[], &variables, &[], 10_000);
        assert_eq!(activation.evaluate(&near).unwrap().as_bool(), Some(true));
        assert!(activation.evaluate(&far).unwrap_err().to_string().ends_with("nested too deeply"));
    }

    #[test]
    fn a_chain_of_variables_stops_when_their_sum_exceeds_the_budget() {
        // Each spends 1,000 units before it reads the next, and the last would ask the authorizer.
        let link = |i: usize| match i {
            20 => "authorizer.path('/').check('get').allowed()".to_owned(),
            i => format!("lists.range(1000).size() > 0 && variables.v{}", i + 1),
        };
        let variables: Vec<_> = (0..=20).map(|i| (format!("v{i}"), program(&link(i)))).collect();
        let activation = Activation::new(&[], &variables, &[], 5_000);
        assert!(activation.evaluate(&variables[0].1).is_err() && activation.is_overspent());
        assert_eq!(activation.open_question(), None);
    }

    #[test]
    fn every_form_of_access_finds_a_variable() {
        let variables = [("a".to_owned(), program("true"))];
        for source in ["variables.a", "has(variables.a)", "variables.?a.orValue(false)", "dyn(variables)['a']"] {
            let program = program(source);
            let activation = Activation::new(&[], &variables, &[], 100);
            assert_eq!(activation.evaluate(&program).unwrap().as_bool(), Some(true), "{source}");
        }
    }
}
