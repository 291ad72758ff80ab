//! Compiles an expression's regular expressions within a budget.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Mutex, OnceLock, PoisonError};

use kuorum_schema::pattern::{self, Pattern, PatternError};

use crate::ast::{Expr, Literal, Node};
use crate::budget::Budget;
use crate::error::Error;

/// Increasing size limits for a compiled pattern, in bytes. A short pattern can compile to a huge program, so each
/// limit is charged before it is tried.
const SIZES: [usize; 4] = [16 << 10, 256 << 10, 10 << 20, pattern::BYTES_MAX];
/// Steps to parse a byte of a pattern, and to expand a Unicode class.
const BYTE_STEPS: usize = 32;
const CLASS_STEPS: usize = 16_384;

/// Compiles a regular expression; a syntax error has Go's text.
pub(crate) fn compile(source: &str, budget: &Budget) -> Result<Pattern, Error> {
    // `(?i)` folds each character of a range.
    let wide_ranges = source
        .split('-')
        .filter(|end| end.starts_with("\\x{") || end.starts_with(|c: char| !c.is_ascii()));
    let classes = source.matches("\\p").chain(source.matches("\\P")).chain(wide_ranges).count();

    for size in SIZES {
        budget.spend_steps((size / 4 + source.len() * BYTE_STEPS + classes * CLASS_STEPS) as u64)?;
        match pattern::compile_within(source, size) {
            Ok(regex) => return Ok(regex),
            Err(PatternError::TooLarge) => {}
            Err(error) => return check_syntax(source).and(Err(Error::new(error.to_string()))),
        }
    }
    check_syntax(source).and(Err(Error::new(PatternError::TooLarge.to_string())))
}

/// Rejects what only the `regex` crate accepts. The literals of stored expressions are exempt, so that they keep
/// working.
fn check_syntax(source: &str) -> Result<(), Error> {
    pattern::check_syntax(source).map_err(|error| Error::new(error.to_string()))
}

/// The patterns that are literals. Each is compiled on first use, because compiling takes a hundred times as long as
/// parsing the expression and many are never used.
pub(crate) struct LiteralPatterns {
    by_source: HashMap<String, OnceLock<Result<Pattern, Error>>>,
    /// Shared by all literals. Evaluations are not charged, because the first would otherwise cost more than the
    /// others.
    budget: Mutex<Budget>,
}

impl LiteralPatterns {
    pub fn collect(root: &Node) -> Self {
        let mut by_source = HashMap::new();
        root.visit(&mut |node| {
            let Expr::Call(call) = &node.expr else { return };
            // In the global form, the pattern is the second argument.
            let pattern = call.args.get(usize::from(call.target.is_none()));
            if matches!(call.function.as_str(), "matches" | "find" | "findAll")
                && let Some(Expr::Literal(Literal::String(text))) = pattern.map(|pattern| &pattern.expr)
            {
                by_source.insert(text.clone(), OnceLock::new());
            }
        });
        LiteralPatterns { by_source, budget: Mutex::new(Budget::new(Budget::PER_CALL)) }
    }

    /// Compiles all patterns and returns the first error.
    pub fn first_error(&self) -> Option<Error> {
        self.by_source
            .keys()
            .find_map(|source| check_syntax(source).err().or_else(|| self.get(source)?.clone().err()))
    }

    fn get(&self, source: &str) -> Option<&Result<Pattern, Error>> {
        Some(self.by_source.get(source)?.get_or_init(|| {
            let budget = self.budget.lock().unwrap_or_else(PoisonError::into_inner);
            compile(source, &budget).map_err(|error| match error {
                Error::OverBudget => Error::new("the regular expressions of this expression are too large"),
                error => error,
            })
        }))
    }
}

/// The patterns of one evaluation: the literals, and those computed at runtime.
pub(crate) struct Patterns<'p> {
    literals: &'p LiteralPatterns,
    computed: RefCell<HashMap<String, Pattern>>,
}

impl<'p> Patterns<'p> {
    pub fn new(literals: &'p LiteralPatterns) -> Self {
        Patterns { literals, computed: RefCell::default() }
    }

    /// Calls `search` with the compiled pattern.
    pub fn with_regex<T>(&self, source: &str, budget: &Budget, search: impl FnOnce(&Pattern) -> T) -> Result<T, Error> {
        if let Some(literal) = self.literals.get(source) {
            return literal.as_ref().map(search).map_err(Error::clone);
        }

        let mut computed = self.computed.borrow_mut();
        if !computed.contains_key(source) {
            let regex = compile(source, budget)?;
            check_syntax(source)?;
            computed.insert(source.to_owned(), regex);
        }
        Ok(search(&computed[source]))
    }
}
