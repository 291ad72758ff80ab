//! JSONPath as kubectl and CustomResourceDefinitions write it: `.status.conditions[?(@.type=="Ready")].status`.
//!
//! The dialect is Kubernetes' own (client-go's `util/jsonpath`), with what its users rely on: names may have escaped dots
//! (`.metadata.annotations.example\.com/x`), brackets take a name, an index, a slice or several of them, `list[]` is the
//! first item, and filters compare a path with a literal or with another path, which must be of one type.

mod parse;

use std::cmp::Ordering;

use serde_json::Value;

/// A parsed path.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonPath(Vec<Step>);

#[derive(Clone, Debug, PartialEq)]
enum Step {
    Field(String),
    /// `*`: every value of a map or list.
    All,
    /// `..`: the value, and every one below it that has parts.
    Descend,
    Slice(Slice),
    /// The items of a list of which something holds.
    Filter(Vec<Step>, Test),
    /// The results of several paths, one after the other.
    Union(Vec<Vec<Step>>),
    /// A literal: one for each value so far.
    Literal(Value),
    /// A word that means nothing here.
    Unknown,
}

/// `[from:to:by]`; negative numbers count from the end.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Slice {
    from: Option<i64>,
    to: Option<i64>,
    by: Option<i64>,
    /// It is a single index: `to` follows from `from`.
    single: bool,
}

/// What a filter asks of the left path's result.
#[derive(Clone, Debug, PartialEq)]
enum Test {
    Exists,
    Compare(Comparison, Vec<Step>),
    /// Compares with an operator that there is not.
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

/// What a path leads to. An error (an index out of range, values that cannot be compared) ends the search; its values
/// are those that the step with the error began with, for the sake of filters, which take these for an existence.
type Found<'v> = Result<Vec<&'v Value>, Vec<&'v Value>>;

impl JsonPath {
    /// Parses a path that begins with a dot, a bracket or `@`.
    ///
    /// # Errors
    /// What is wrong with the path.
    pub fn parse(text: &str) -> Result<Self, String> {
        parse::steps(text).map(JsonPath)
    }

    /// Everything that the path leads to: nothing where a field is not there, or a step does not fit the value.
    pub fn find<'v>(&'v self, root: &'v Value) -> Vec<&'v Value> {
        walk(&self.0, vec![root]).unwrap_or_default()
    }

    /// The first value that the path leads to.
    pub fn first<'v>(&'v self, root: &'v Value) -> Option<&'v Value> {
        self.find(root).into_iter().next()
    }
}

fn walk<'v>(steps: &'v [Step], from: Vec<&'v Value>) -> Found<'v> {
    steps.iter().try_fold(from, |values, step| step.take(values))
}

impl Step {
    fn take<'v>(&'v self, values: Vec<&'v Value>) -> Found<'v> {
        let mut out = Vec::new();
        match self {
            Step::Field(name) => out.extend(values.iter().filter_map(|value| value.as_object()?.get(name))),
            Step::All => values.iter().for_each(|value| out.extend(parts(value))),
            Step::Descend => values.iter().for_each(|value| descend(value, &mut out)),
            Step::Slice(slice) => {
                for value in values.iter().filter(|value| !value.is_null()) {
                    match value.as_array().and_then(|items| slice.of(items)) {
                        Some(items) => out.extend(items),
                        None => return Err(values),
                    }
                }
            }
            Step::Filter(left, test) => {
                for value in &values {
                    let Some(items) = value.as_array() else { return Err(values) };
                    for item in items {
                        match test.is_satisfied_by(left, item) {
                            Some(true) => out.push(item),
                            Some(false) => {}
                            None => return Err(values),
                        }
                    }
                }
            }
            Step::Union(paths) => {
                for path in paths {
                    match walk(path, values.clone()) {
                        Ok(found) => out.extend(found),
                        Err(_) => return Err(values),
                    }
                }
            }
            Step::Literal(literal) => out.extend(values.iter().map(|_| literal)),
            Step::Unknown => return Err(values),
        }
        Ok(out)
    }
}

impl Slice {
    /// The items that are meant; `None` where the list has them not.
    fn of<'v>(&self, items: &'v [Value]) -> Option<impl Iterator<Item = &'v Value> + use<'v>> {
        let len = i64::try_from(items.len()).ok()?;
        let from_end = |at: i64| if at < 0 { at + len } else { at };
        let from = from_end(self.from.unwrap_or(0));
        let to = match self.to {
            None => len,
            // The last item: one behind `-1` is the end.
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
fn parts(value: &Value) -> Box<dyn Iterator<Item = &Value> + '_> {
    match value {
        Value::Object(members) => Box::new(members.values()),
        Value::Array(items) => Box::new(items.iter()),
        _ => Box::new(std::iter::empty()),
    }
}

fn descend<'v>(value: &'v Value, out: &mut Vec<&'v Value>) {
    let has_parts = match value {
        // Go takes a text for a list of characters here.
        Value::String(text) => !text.is_empty(),
        value => parts(value).next().is_some(),
    };
    if has_parts {
        out.push(value);
        parts(value).for_each(|part| descend(part, out));
    }
}

impl Test {
    /// `None`: the question makes no sense.
    fn is_satisfied_by<'v>(&'v self, left: &'v [Step], item: &'v Value) -> Option<bool> {
        let found = walk(left, vec![item]);
        let (comparison, right) = match self {
            Test::Exists => return Some(!found.unwrap_or_else(|values| values).is_empty()),
            Test::Compare(comparison, right) => (comparison, right),
            Test::Unknown => return None,
        };
        let one = |found: Found<'v>| match found.ok()?.as_slice() {
            [] => Some(None),
            [one] => Some(Some(*one)),
            _ => None,
        };
        let Some(left) = one(found)? else { return Some(false) };
        let Some(right) = one(walk(right, vec![item]))? else { return Some(false) };
        comparison.is_satisfied_by(left, right)
    }
}

impl Comparison {
    /// `None`: values of these types are not compared. A whole number is of another type than a broken one.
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
