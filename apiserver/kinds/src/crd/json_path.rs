//! JSONPath as used by kubectl and CRDs, such as `.status.conditions[?(@.type=="Ready")].status`.
//!
//! This is the dialect of client-go's `util/jsonpath`. Names may contain escaped dots
//! (`.metadata.annotations.example\.com/x`). Brackets take a name, an index, a slice or a union of them, and `list[]`
//! is the first item. Filters compare a path with a literal or another path of the same type.

mod parse;

use std::cmp::Ordering;

use kuorum_schema::Value;

/// A step with more matches fails. No object has this many values, but each union or `..` can multiply the matches.
const MATCHES_MAX: usize = 1 << 20;

/// A parsed path.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonPath(Vec<PathStep>);

#[derive(Clone, Debug, PartialEq)]
enum PathStep {
    Field(String),
    /// `*`: every value of a map or list.
    All,
    /// `..`: the value and all of its non-leaf descendants.
    Descend,
    Slice(Slice),
    /// The list items that satisfy a test.
    Filter(Vec<PathStep>, FilterTest),
    /// The concatenated results of several paths.
    Union(Vec<Vec<PathStep>>),
    /// A literal, yielded once per current value.
    Literal(Value),
    /// An unrecognized identifier.
    Unknown,
}

/// `[from:to:by]`; negative numbers count from the end.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Slice {
    from: Option<i64>,
    to: Option<i64>,
    by: Option<i64>,
    /// Whether this is a single index, so that `to` is derived from `from`.
    single: bool,
}

/// The test that a filter applies to the result of its left-hand path.
#[derive(Clone, Debug, PartialEq)]
enum FilterTest {
    Exists,
    Compare(Comparison, Vec<PathStep>),
    /// A comparison with an unrecognized operator.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// The values that a path selects. An error (index out of range, incomparable values) ends evaluation and carries the
/// failing step's input, which existence filters treat as a match.
type Matches<'v> = Result<Vec<&'v Value>, Vec<&'v Value>>;

impl JsonPath {
    /// Parses a path that starts with a dot, a bracket or `@`.
    ///
    /// # Errors
    ///
    /// Returns the syntax error's message.
    pub fn parse(text: &str) -> Result<Self, String> {
        parse::parse_steps(text).map(JsonPath)
    }

    /// Returns all matches, or none if a field is missing or a step does not apply.
    pub fn find<'v>(&'v self, root: &'v Value) -> Vec<&'v Value> {
        evaluate(&self.0, vec![root]).unwrap_or_default()
    }

    /// Returns the first match.
    pub fn first<'v>(&'v self, root: &'v Value) -> Option<&'v Value> {
        self.find(root).into_iter().next()
    }
}

fn evaluate<'v>(steps: &'v [PathStep], from: Vec<&'v Value>) -> Matches<'v> {
    steps.iter().try_fold(from, |values, step| step.apply(values))
}

impl PathStep {
    fn apply<'v>(&'v self, values: Vec<&'v Value>) -> Matches<'v> {
        let mut out = Vec::new();
        let mut is_within_limit =
            |append: &dyn Fn(&mut Vec<&'v Value>) -> Option<()>| append(&mut out).is_some() && out.len() <= MATCHES_MAX;
        let succeeded = match self {
            PathStep::Union(paths) => paths.iter().all(|path| {
                is_within_limit(&|out| evaluate(path, values.clone()).ok().map(|matches| out.extend(matches)))
            }),
            PathStep::Unknown => false,
            _ => values
                .iter()
                .all(|value| is_within_limit(&|out| self.append_matches(value, out))),
        };
        if succeeded { Ok(out) } else { Err(values) }
    }

    /// Returns `None` if the step does not apply to `value`.
    fn append_matches<'v>(&'v self, value: &'v Value, out: &mut Vec<&'v Value>) -> Option<()> {
        match self {
            PathStep::Field(name) => out.extend(value.as_object().and_then(|members| members.get(name))),
            PathStep::All => out.extend(children(value)),
            PathStep::Descend => descend(value, out),
            PathStep::Slice(_) if value.is_null() => {}
            PathStep::Slice(slice) => out.extend(slice.select(value.as_array()?)?),
            PathStep::Filter(left, test) => {
                for item in value.as_array()? {
                    out.extend(test.is_satisfied_by(left, item)?.then_some(item));
                }
            }
            PathStep::Literal(literal) => out.push(literal),
            PathStep::Union(_) | PathStep::Unknown => return None,
        }
        Some(())
    }
}

impl Slice {
    /// Returns the selected items, or `None` if the slice is out of range.
    fn select<'v>(&self, items: &'v [Value]) -> Option<impl Iterator<Item = &'v Value> + use<'v>> {
        let len = i64::try_from(items.len()).ok()?;
        let from_end = |index: i64| if index < 0 { index + len } else { index };
        let from = from_end(self.from.unwrap_or(0));
        let to = match self.to {
            None => len,
            // For index `-1`, the exclusive end is the length of the list.
            Some(0) if self.single => len,
            Some(to) => from_end(to),
        };

        let range = if from == to {
            0..0
        } else if (0..len).contains(&from) && (from..=len).contains(&to) {
            usize::try_from(from).ok()?..usize::try_from(to).ok()?
        } else {
            return None;
        };
        let by = usize::try_from(self.by.unwrap_or(1)).ok().filter(|by| *by > 0)?;
        Some(items.get(range)?.iter().step_by(by))
    }
}

/// The values of a map or list.
fn children(value: &Value) -> Box<dyn Iterator<Item = &Value> + '_> {
    match value {
        Value::Object(members) => Box::new(members.values()),
        Value::Array(items) => Box::new(items.iter()),
        _ => Box::new(std::iter::empty()),
    }
}

fn descend<'v>(value: &'v Value, out: &mut Vec<&'v Value>) {
    let has_children = match value {
        // Go treats a string as a list of characters here.
        Value::String(text) => !text.is_empty(),
        value => children(value).next().is_some(),
    };
    if has_children {
        out.push(value);
        children(value).for_each(|part| descend(part, out));
    }
}

impl FilterTest {
    /// Returns `None` if the test cannot be evaluated.
    fn is_satisfied_by<'v>(&'v self, left: &'v [PathStep], item: &'v Value) -> Option<bool> {
        let matches = evaluate(left, vec![item]);
        let (comparison, right) = match self {
            FilterTest::Exists => return Some(!matches.unwrap_or_else(|values| values).is_empty()),
            FilterTest::Compare(comparison, right) => (comparison, right),
            FilterTest::Unknown => return None,
        };

        let single_match = |matches: Matches<'v>| match matches.ok()?.as_slice() {
            [] => Some(None),
            [single_match] => Some(Some(*single_match)),
            _ => None,
        };
        let Some(left) = single_match(matches)? else { return Some(false) };
        let Some(right) = single_match(evaluate(right, vec![item]))? else {
            return Some(false);
        };
        comparison.is_satisfied_by(left, right)
    }
}

impl Comparison {
    /// Returns `None` for incomparable types. Integers and floats are different types.
    fn is_satisfied_by(self, left: &Value, right: &Value) -> Option<bool> {
        let is_equality = matches!(self, Comparison::Equal | Comparison::NotEqual);
        let order = match (left, right) {
            (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
            (Value::Bool(a), Value::Bool(b)) if is_equality => Some(a.cmp(b)),
            (Value::Number(a), Value::Number(b)) => match (a.as_i64(), b.as_i64()) {
                (Some(a), Some(b)) => Some(a.cmp(&b)),
                (None, None) => a.as_f64()?.partial_cmp(&b.as_f64()?),
                _ => None,
            },
            _ => None,
        }?;

        Some(match self {
            Comparison::Equal => order == Ordering::Equal,
            Comparison::NotEqual => order != Ordering::Equal,
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        })
    }
}

#[cfg(test)]
mod tests;
