//! Compares the evaluator's optimizations (attributes, constants, collecting comprehensions) with a reference
//! evaluator.

use kuorum_schema::json;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::ast::Comprehension;
use crate::program::Program;

/// Every form of expression, by the type of its value: `B`ool, `I`nt, `L`ist of ints, `M`ap of ints, `O`ptional int.
/// `$B` is a hole for a form of that type, and `x` an int, which macros shadow.
#[rustfmt::skip]
const FORMS: [(char, &[&str]); 5] = [
    ('B', &["true", "false", "self.yes", "self.no", "self.missing", "has(self.m)", "has(self.missing)", "has(self.m.a)",
        "has($M.a)", "has($M.z)", "has(self.?m.z)", "!$B", "$B && $B", "$B || $B", "$B ? $B : $B", "$I == $I", "$L != $L",
        "$M == $M", "$O == $O", "$I < $I", "$I in $L", "$I in [0, 1, 2, 3, 4, 5]", "'a' in $M", "$O.hasValue()",
        "$L.all(x, $B)", "$L.exists(x, $B)", "$L.exists_one(x, $B)", "$L.all(i, x, $B)", "$M.exists(k, x, $B)",
        "$M.existsOne(k, x, $B)", "[$B][0]", "{'b': $B}.b", "dyn($B)", "type($I) == int", "cel.bind(b, $B, b || $B)",
        "[bool, string].exists(int, [int, int, int, int, int][0] == string)"]),
    ('I', &["0", "1", "x", "self.n", "self.m.a", "self.m.z", "int('2')", "int('z')", "-$I", "$I + $I", "1 / $I",
        "$B ? $I : $I", "$L[$I]", "$M.a", "$M['b']", "$M[$B ? 'a' : 'z']", "size($L)", "$O.value()", "$O.orValue($I)",
        "cel.bind(x, $I, $I)"]),
    ('L', &["[]", "[1, 0]", "[0, 1, 2, 1, 0]", "self.l", "[$I, $I]", "[?$O, $I]", "$L + $L", "$B ? $L : $L",
        "$L.map(x, $I)", "$L.map(x, $B, $I)", "$L.filter(x, $B)", "$L.transformList(i, x, $I + i)",
        "$M.transformList(k, x, $B, $I)", "dyn($L).sortBy(x, $I)", "self.?l.orValue($L)"]),
    ('M', &["{}", "{'a': 1, 'b': 0}", "self.m", "{'a': $I, ?'b': $O}", "{'a': 1, ?'a': $O}", "$B ? $M : $M", "[$M][0]",
        "$M.transformMap(k, x, $I)", "$M.transformMap(k, x, $B, $I)", "$L.transformMapEntry(i, x, $M)"]),
    ('O', &["optional.none()", "self.?n", "self.?missing", "self.?m.a", "optional.of($I)", "$M.?a", "$M[?'z']",
        "$L[?$I]", "optional.of($L)[$I]", "$B ? $O : $O", "$O.or($O)", "$O.optMap(x, $I)", "$O.optFlatMap(x, $O)"]),
];

type Scope<'a> = Vec<(&'a str, EvalResult<'a>)>;

/// Evaluates each node from the values of its children, as the language definition describes it.
struct ReferenceEvaluator<'a> {
    budget: Budget,
    patterns: Patterns<'a>,
}

impl<'a> ReferenceEvaluator<'a> {
    fn eval(&self, node: &'a Node, scope: &Scope<'a>) -> EvalResult<'a> {
        let eval = |node| self.eval(node, scope);
        match &node.expr {
            Expr::Literal(value) => Ok(literal(value)),
            Expr::Ident(name) => match scope.iter().rfind(|(known, _)| known == name) {
                Some((_, value)) => value.clone(),
                None => functions::type_value(name).ok_or_else(Error::no_overload),
            },
            Expr::Select(select) if select.test => Ok(Value::Bool(
                operators::lookup(&eval(&select.operand)?, &text(&select.field), &self.budget)?.is_some(),
            )),
            Expr::Select(select) => self.index(&eval(&select.operand)?, &text(&select.field), false),
            Expr::List(items) => {
                let items = items
                    .iter()
                    .map(|item| unwrap_optional_element(eval(&item.value)?, item.optional, None));
                Ok(Value::list(items.collect::<Result<Vec<_>, _>>()?.into_iter().flatten()))
            }
            Expr::Map(entries) => {
                let mut built: Vec<(Value<'a>, Value<'a>)> = Vec::new();
                for entry in entries {
                    let key = eval(&entry.key)?;
                    built.retain(|(known, _)| format_value(known) != format_value(&key));
                    built.extend(
                        unwrap_optional_element(eval(&entry.value)?, entry.optional, None)?.map(|value| (key, value)),
                    );
                }
                self.map(built)
            }
            Expr::Struct(_) => unreachable!("no form has a struct"),
            Expr::Comprehension(comprehension) => self.fold(comprehension, scope),
            Expr::Call(call) => {
                let operands: Vec<_> = call.target.as_deref().into_iter().chain(&call.args).map(eval).collect();
                self.call(call, operands)
            }
        }
    }

    fn index(&self, operand: &Value<'a>, key: &Value<'a>, optional: bool) -> EvalResult<'a> {
        match operators::lookup(operand, key, &self.budget)? {
            found if optional || matches!(operand, Value::Optional(_)) => Ok(Value::optional(found)),
            found => found.ok_or_else(Error::no_overload),
        }
    }

    /// A repeated key is an error.
    fn map(&self, entries: impl IntoIterator<Item = (Value<'a>, Value<'a>)>) -> EvalResult<'a> {
        let mut built = Entries::default();
        for (key, value) in entries {
            built
                .insert(key, value, &self.budget)?
                .then_some(())
                .ok_or_else(Error::no_overload)?;
        }
        Ok(Value::Map(Map::Built(built.into())))
    }

    /// All operands are evaluated; those that a function does not need may be errors.
    fn call(&self, call: &'a Call, operands: Vec<EvalResult<'a>>) -> EvalResult<'a> {
        let function = call.function.as_str();
        let is = |operand: &EvalResult<'a>, value_expected: bool| matches!(operand, Ok(Value::Bool(value)) if *value == value_expected);
        let decisive = function == names::OR;

        match (function, operands.as_slice()) {
            (names::CONDITIONAL, [condition, yes, _]) if is(condition, true) => return yes.clone(),
            (names::CONDITIONAL, [condition, _, no]) if is(condition, false) => return no.clone(),
            (names::AND | names::OR, [a, b]) if is(a, decisive) || is(b, decisive) => return Ok(Value::Bool(decisive)),
            (names::AND | names::OR, [a, b]) if is(a, !decisive) && is(b, !decisive) => return a.clone(),
            (names::NOT_STRICTLY_FALSE, [a]) => return Ok(Value::Bool(!is(a, false))),
            ("or" | "orValue", [Ok(Value::Optional(None)), other]) => return other.clone(),
            ("orValue", [Ok(Value::Optional(Some(value))), _]) => return Ok((**value).clone()),
            ("or" | "orValue", [target, _]) => return target.clone(),
            _ => {}
        }

        let values = operands.into_iter().collect::<Result<Vec<_>, _>>()?;
        match (function, values.as_slice()) {
            (names::INDEX, [operand, key]) => self.index(operand, key, false),
            (names::OPTIONAL_INDEX | names::OPTIONAL_SELECT, [operand, key]) => self.index(operand, key, true),
            (names::NOT, [Value::Bool(value)]) => Ok(Value::Bool(!value)),
            (names::NEGATE, [value]) => operators::negate(value),
            (names::INSERT, [Value::Map(map), key, value]) => {
                self.map(map.entries().chain([(key.clone(), value.clone())]))
            }
            (names::INSERT, [Value::Map(map), Value::Map(more)]) => self.map(map.entries().chain(more.entries())),
            (_, [a, b]) if call.target.is_none() => operators::binary(function, a, b, &self.budget, Dialect::V0_26),
            _ => {
                let (target, arguments) = values.split_at(usize::from(call.target.is_some()));
                let patterns = &self.patterns;
                let budget = &self.budget;
                functions::call(&functions::FunctionCall {
                    function,
                    target: target.first(),
                    arguments,
                    patterns,
                    budget,
                    dialect: Dialect::V0_26,
                })
            }
        }
    }

    fn fold(&self, comprehension: &'a Comprehension, scope: &Scope<'a>) -> EvalResult<'a> {
        let items: Vec<(Value<'a>, Value<'a>)> = match self.eval(&comprehension.range, scope)? {
            Value::List(list) if comprehension.second_variable.is_some() => {
                (0..).map(Value::Int).zip(list.iter()).collect()
            }
            Value::List(list) => list.iter().map(|item| (item, Value::Null)).collect(),
            Value::Map(map) => map.entries().collect(),
            _ => return Err(Error::no_overload()),
        };

        let with = |result: &EvalResult<'a>| {
            [scope.clone(), vec![(comprehension.accumulator.as_str(), result.clone())]].concat()
        };

        let mut result = self.eval(&comprehension.init, scope);
        for (first, second) in items {
            let mut scope = with(&result);
            scope.push((&comprehension.variable, Ok(first)));
            scope.extend(comprehension.second_variable.as_deref().map(|name| (name, Ok(second))));
            if self.eval(&comprehension.condition, &scope)?.as_bool() == Some(false) {
                break;
            }
            result = self.eval(&comprehension.step, &scope);
        }
        self.eval(&comprehension.result, &with(&result))
    }
}

/// Fills the holes of a form with random forms of their types, `depth` levels deep; `fixed` goes into the hole of that
/// number.
fn fill(form: &str, fixed: Option<(usize, &str)>, depth: usize, rng: &mut StdRng) -> String {
    let mut parts = form.split('$');
    let mut source = parts.next().unwrap().to_owned();
    for (hole, part) in parts.enumerate() {
        let (_, forms) = FORMS.iter().find(|(kind, _)| part.starts_with(*kind)).unwrap();
        let forms: Vec<&str> = forms.iter().copied().filter(|form| depth > 0 || !form.contains('$')).collect();
        let inner = fixed
            .filter(|(at, _)| *at == hole)
            .map_or_else(|| *forms.choose(rng).unwrap(), |(_, form)| form);
        source += &format!("({}){}", fill(inner, None, depth.saturating_sub(1), rng), &part[1..]);
    }
    source
}

/// Asserts that both evaluations have the same value or both fail, and returns whether there is a value.
fn assert_agreement(source: &str) -> bool {
    let object = json!({"yes": true, "no": false, "n": 1, "l": [2, 0, 1], "m": {"a": 0, "b": 1}});
    let program = Program::parse(source).unwrap_or_else(|reason| panic!("{source}: {reason}"));
    let variables = [("self", Value::dynamic(&object)), ("x", Value::Int(2))];
    let reference = ReferenceEvaluator {
        budget: Budget::new(u64::MAX),
        patterns: Patterns::new(&program.plan.patterns),
    };
    let expected =
        reference.eval(&program.plan.root, &variables.iter().map(|(name, value)| (*name, Ok(value.clone()))).collect());
    let actual = program.evaluate(&variables, &Budget::new(Budget::PER_CALL), Dialect::V0_26);
    let printed = |result: &EvalResult<'_>| result.as_ref().ok().map(|value| (value.type_name(), format_value(value)));
    assert_eq!(printed(&actual), printed(&expected), "{source}");
    actual.is_ok()
}

fn all_forms() -> impl Iterator<Item = &'static str> {
    FORMS.iter().flat_map(|(_, forms)| forms.iter().copied())
}

#[test]
fn every_pair_of_forms_matches_the_reference() {
    let mut rng = StdRng::seed_from_u64(1);
    for outer in all_forms() {
        for (hole, part) in outer.split('$').skip(1).enumerate() {
            let mut values = 0;
            for (kind, forms) in FORMS {
                // Most forms of another type are errors, whatever the other holes hold.
                let samples = if part.starts_with(kind) { 6 } else { 1 };
                for inner in forms.iter().flat_map(|inner| std::iter::repeat_n(*inner, samples)) {
                    values += usize::from(assert_agreement(&fill(outer, Some((hole, inner)), 0, &mut rng)));
                }
            }
            assert!(values >= 5, "hole {hole} of {outer} is hardly tested: {values} values");
        }
    }
}

#[test]
fn random_expressions_match_the_reference() {
    let mut rng = StdRng::seed_from_u64(2);
    let sources = all_forms()
        .filter(|form| form.contains('$'))
        .flat_map(|form| std::iter::repeat_n(form, 40));
    let values = sources
        .filter(|form| assert_agreement(&fill(form, None, rng.random_range(1..4), &mut rng)))
        .count();
    assert!(values > 500, "{values} values");
}
