//! The runtime cost limit of an evaluation.
//!
//! An evaluation is charged by cel-go's cost model, because that determines which objects a cluster accepts. The model
//! bounds neither time nor memory: `a + b` on two lists costs one unit, and so does `==` on lists that share their
//! items a billion times. The actual work is therefore counted too, in steps, and the larger of the two counts applies.

use std::cell::Cell;

use crate::error::Error;

/// Ordinary expressions take far fewer steps than this for each unit, so they cost exactly what they cost upstream.
const STEPS_PER_UNIT: u64 = 32;
/// Steps that cost nothing, as literals do in cel-go.
const FREE_STEPS: u64 = 1024;
/// Steps for an item of a new list or map. A byte of a new string is one step.
pub(crate) const ITEM_STEPS: u64 = 16;

/// A cost budget, in units of cel-go's cost model (roughly one per operation).
#[derive(Debug)]
pub struct Budget {
    limit: u64,
    units: Cell<u64>,
    steps: Cell<u64>,
}

impl Budget {
    /// The cost limit of one evaluation. Upstream: `PerCallLimit`.
    pub const PER_CALL: u64 = 1_000_000;

    pub fn new(units: u64) -> Self {
        Budget { limit: units, units: Cell::new(0), steps: Cell::new(0) }
    }

    pub fn remaining(&self) -> u64 {
        self.limit.saturating_sub(self.used())
    }

    pub(crate) fn used(&self) -> u64 {
        self.units
            .get()
            .max(self.steps.get().saturating_sub(FREE_STEPS) / STEPS_PER_UNIT)
    }

    /// Charges units of cel-go's model.
    ///
    /// # Errors
    /// The budget is exceeded. All later charges fail too.
    pub fn spend(&self, units: u64) -> Result<(), Error> {
        self.charge(&self.units, units)
    }

    /// Charges steps of actual work.
    pub(crate) fn spend_steps(&self, steps: u64) -> Result<(), Error> {
        self.charge(&self.steps, steps)
    }

    /// Returns a list length that is sure to exceed the budget, so that callers need not build a longer list.
    pub(crate) fn item_limit(&self) -> usize {
        let steps = self
            .limit
            .saturating_add(1)
            .saturating_mul(STEPS_PER_UNIT)
            .saturating_add(FREE_STEPS);
        usize::try_from(steps / ITEM_STEPS + 1).unwrap_or(usize::MAX)
    }

    fn charge(&self, count: &Cell<u64>, amount: u64) -> Result<(), Error> {
        count.set(count.get().saturating_add(amount));
        if self.used() > self.limit { Err(Error::OverBudget) } else { Ok(()) }
    }
}
