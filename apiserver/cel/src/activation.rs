//! The state that the expressions of one policy or webhook share for one request: inputs, variables and a cost budget.
//!
//! Evaluation never blocks. An authorization check without a decision is recorded ([`Activation::pending_check`]); the
//! caller runs the authorizer and evaluates again.

use std::cell::{Cell, OnceCell};

use crate::authorizer::{AuthorizationCheck, Decision};
use crate::budget::Budget;
use crate::dialect::Dialect;
use crate::error::Error;
use crate::eval::{Evaluator, Resolver};
use crate::program::Program;
use crate::value::{EvalResult, Value};

/// Maximum evaluation depth at which a variable is computed. A long chain of variables would overflow the stack.
const DEPTH_MAX: usize = 200;
/// The number of variable name comparisons that count as one step of work.
const NAMES_PER_STEP: u64 = 8;

/// The variable bindings, authorization decisions and remaining budget for a set of evaluations.
pub struct Activation<'a> {
    inputs: Vec<(&'a str, Value<'a>)>,
    variables: &'a [(String, Program)],
    computed: Vec<OnceCell<EvalResult<'a>>>,
    decisions: &'a [(AuthorizationCheck, Decision)],
    dialect: Dialect,
    pending_check: OnceCell<AuthorizationCheck>,
    /// `None` once the budget is exceeded.
    units_left: Cell<Option<u64>>,
    /// Units spent by the expressions that are waiting for a variable, not yet subtracted.
    units_pending: Cell<u64>,
}

impl<'a> Activation<'a> {
    pub fn new(
        inputs: &[(&'a str, Value<'a>)],
        variables: &'a [(String, Program)],
        decisions: &'a [(AuthorizationCheck, Decision)],
        units: u64,
        dialect: Dialect,
    ) -> Self {
        let builtins = [("variables", Value::Variables), ("authorizer", Value::Authorizer(Default::default()))];
        Activation {
            inputs: inputs.iter().cloned().chain(builtins).collect(),
            variables,
            computed: vec![OnceCell::new(); variables.len()],
            decisions,
            dialect,
            pending_check: OnceCell::new(),
            units_left: Cell::new(Some(units)),
            units_pending: Cell::new(0),
        }
    }

    pub fn evaluate(&self, program: &'a Program) -> Result<Value<'a>, Error> {
        self.evaluate_at(program, 0)
    }

    /// Returns whether the expressions together have exceeded the budget.
    pub fn is_over_budget(&self) -> bool {
        self.units_left.get().is_none()
    }

    /// Returns the authorization check that needs a decision. If there is one, all results are invalid.
    pub fn pending_check(self) -> Option<AuthorizationCheck> {
        self.pending_check.into_inner()
    }

    fn evaluate_at(&self, program: &'a Program, depth: usize) -> EvalResult<'a> {
        self.units_left
            .update(|left| left.filter(|left| *left >= self.units_pending.get()));
        if self.is_over_budget() || self.pending_check.get().is_some() {
            return Err(Error::OverBudget);
        }

        let budget = Budget::new(Budget::PER_CALL);
        let result = Evaluator::new(&program.plan, &self.inputs, &budget, self.dialect)
            .with_resolver(self, depth)
            .eval(&program.plan.root);
        self.units_left
            .update(|left| left?.checked_sub(Budget::PER_CALL - budget.remaining()));
        result
    }
}

impl<'a> Resolver<'a> for Activation<'a> {
    fn variable(&self, name: &str, depth: usize, budget: &Budget) -> Result<Option<Value<'a>>, Error> {
        let index = self.variables.iter().position(|(declared, _)| declared == name);
        budget.spend_steps(index.unwrap_or(self.variables.len()) as u64 / NAMES_PER_STEP)?;
        let Some(index) = index else { return Ok(None) };
        if depth > DEPTH_MAX {
            return Err(Error::new("variables are nested too deeply"));
        }

        let result = self.computed[index].get().cloned().unwrap_or_else(|| {
            let pending = self.units_pending.replace(self.units_pending.get() + budget.used());
            let result = self.evaluate_at(&self.variables[index].1, depth);
            self.units_pending.set(pending);
            self.computed[index].get_or_init(|| result).clone()
        });
        result
            .map(Some)
            .map_err(|reason| Error::new(format!("composited variable {name:?} fails to evaluate: {reason}")))
    }

    fn check(&self, check: &AuthorizationCheck, verb: &str) -> EvalResult<'a> {
        let check = AuthorizationCheck { verb: verb.to_owned(), ..check.clone() };
        if let Some((_, decision)) = self.decisions.iter().find(|(decided, _)| *decided == check) {
            return Ok(Value::Decision(decision));
        }
        self.pending_check.get_or_init(|| check);
        // This is the only error that `||` does not absorb.
        Err(Error::OverBudget)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn program(source: &str) -> Program {
        Program::parse(source).unwrap()
    }

    #[test]
    fn authorization_check_is_pending_until_decided_and_is_charged() {
        let expression = program("authorizer.group('apps').resource('deployments').check('get').allowed() || false");
        let first = Activation::new(&[], &[], &[], 500_000, Dialect::LATEST);
        assert_matches!(first.evaluate(&expression), Err(Error::OverBudget));
        let decisions = [(first.pending_check().unwrap(), Decision { allowed: true, ..Decision::default() })];
        assert_eq!((decisions[0].0.verb.as_str(), decisions[0].0.group.as_deref()), ("get", Some("apps")));

        let second = Activation::new(&[], &[], &decisions, 500_000, Dialect::LATEST);
        assert_eq!((second.evaluate(&expression).unwrap().as_bool(), second.is_over_budget()), (Some(true), false));
        second.evaluate(&expression).unwrap();
        assert!(second.is_over_budget());
    }

    #[test]
    fn variables_are_memoized_and_depth_limited() {
        let doubled = |i: usize| {
            if i == 0 {
                "1".to_owned()
            } else {
                format!("variables.v{0} + variables.v{0}", i - 1)
            }
        };

        let variables: Vec<_> = (0..5000).map(|i| (format!("v{i}"), program(&doubled(i)))).collect();
        let near = program("variables.v40 == 1099511627776");
        let far = program("variables.v4999");
        let activation = Activation::new(&[], &variables, &[], 10_000, Dialect::LATEST);
        assert_eq!(activation.evaluate(&near).unwrap().as_bool(), Some(true));
        assert!(
            activation
                .evaluate(&far)
                .unwrap_err()
                .to_string()
                .ends_with("nested too deeply")
        );
    }

    #[test]
    fn a_chain_of_variables_stops_when_their_sum_exceeds_the_budget() {
        // Each variable spends 1,000 units before it reads the next, and the last would call the authorizer.
        let link = |i: usize| match i {
            20 => "authorizer.path('/').check('get').allowed()".to_owned(),
            i => format!("lists.range(1000).size() > 0 && variables.v{}", i + 1),
        };
        let variables: Vec<_> = (0..=20).map(|i| (format!("v{i}"), program(&link(i)))).collect();
        let activation = Activation::new(&[], &variables, &[], 5_000, Dialect::LATEST);
        let error = activation.evaluate(&variables[0].1).map(drop).unwrap_err().to_string();
        assert!(error.contains("cost limit exceeded"), "{error}");
        assert!(activation.is_over_budget());
        assert_eq!(activation.pending_check(), None);
    }

    #[test]
    fn every_form_of_access_finds_a_variable() {
        let variables = [("a".to_owned(), program("true"))];
        for source in ["variables.a", "has(variables.a)", "variables.?a.orValue(false)", "dyn(variables)['a']"] {
            let program = program(source);
            let activation = Activation::new(&[], &variables, &[], 100, Dialect::LATEST);
            assert_eq!(activation.evaluate(&program).unwrap().as_bool(), Some(true), "{source}");
        }
    }
}
