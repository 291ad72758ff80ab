//! Label selectors: the model, matching and printing. `parser` reads the text form. Mirrors apimachinery's `labels`.
//!
//! A selector is a conjunction of requirements, sorted by key. Matching does not allocate, and takes a few string
//! comparisons for labels that are sorted by key.

mod index;
mod parser;

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use crate::Value;

use crate::names;
use index::SelectorIndex;

/// Up to this length a linear scan beats a binary search, because most comparisons end at the length or the first
/// bytes.
const LINEAR_SCAN_MAX: usize = 8;

/// Read access to an object's labels.
pub trait Labels {
    /// The value of the label `key`, if the object has it.
    fn get(&self, key: &str) -> Option<&str>;

    /// All labels, each key once.
    fn pairs(&self) -> impl Iterator<Item = (&str, &str)>;
}

/// The relation between a label and the values of a requirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operator {
    /// `key=value`
    Equals,
    /// `key==value`, the same as `=` but printed as it was written
    DoubleEquals,
    /// `key!=value`, also true without the label
    NotEquals,
    /// `key in (a,b)`
    In,
    /// `key notin (a,b)`, also true without the label
    NotIn,
    /// `key`
    Exists,
    /// `!key`
    DoesNotExist,
    /// `key>5`, for labels that are integers
    GreaterThan,
    /// `key<5`, for labels that are integers
    LessThan,
}

/// One condition on one label.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Requirement {
    key: String,
    operator: Operator,
    /// Sorted; exactly one for the comparing operators.
    values: Vec<String>,
    /// The one value of `>` and `<` as a number; 0 for all other operators.
    bound: i64,
}

/// A label selector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Selector {
    /// Every object.
    #[default]
    Everything,
    /// No object. This is the meaning of a nil `LabelSelector`.
    Nothing,
    /// The objects for which every requirement holds. Never empty; sorted by key. Long ones have an index.
    All(Box<[Requirement]>, Option<Box<SelectorIndex>>),
}

/// An error for an invalid selector string or `LabelSelector`, with upstream's message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectorError {
    /// The text violates the grammar.
    #[error("{0}")]
    Syntax(String),
    /// A requirement violates the grammar, or has an invalid key or value.
    #[error("unable to parse requirement: {0}")]
    Requirement(String),
    /// A requirement of a `LabelSelector` has a bad key or bad values.
    #[error("{0}")]
    Invalid(String),
    /// A `LabelSelector` expression has an operator other than `In`, `NotIn`, `Exists` and `DoesNotExist`.
    #[error("{0:?} is not a valid label selector operator")]
    Operator(String),
    /// The JSON does not have the structure of a `LabelSelector`.
    #[error("{0}")]
    InvalidStructure(&'static str),
}

impl Requirement {
    /// Creates a requirement after validating the key, the values and their number. The error lists all violations with
    /// upstream's messages. Upstream: `NewRequirement`.
    pub fn new(key: impl Into<String>, operator: Operator, mut values: Vec<String>) -> Result<Self, String> {
        let key = key.into();
        let mut errors = Vec::new();
        push_invalid(&mut errors, "key", &key, names::validate_label_key(&key));

        let count_error = match operator {
            Operator::In | Operator::NotIn if values.is_empty() => {
                Some("for 'in', 'notin' operators, values set can't be empty")
            }
            Operator::Equals | Operator::DoubleEquals | Operator::NotEquals if values.len() != 1 => {
                Some("exact-match compatibility requires one single value")
            }
            Operator::Exists | Operator::DoesNotExist if !values.is_empty() => {
                Some("values set must be empty for exists and does not exist")
            }
            Operator::GreaterThan | Operator::LessThan if values.len() != 1 => {
                Some("for 'Gt', 'Lt' operators, exactly one value is required")
            }
            _ => None,
        };

        if let Some(message) = count_error {
            errors.push(format!("values: Invalid value: {}: {message}", Value::from(values.as_slice())));
        }

        let mut bound = 0;
        if matches!(operator, Operator::GreaterThan | Operator::LessThan) {
            for (index, value) in values.iter().enumerate() {
                match parse_int(value) {
                    Some(number) => bound = number,
                    None => errors.push(format!(
                        "values[{index}]: Invalid value: {}: for 'Gt', 'Lt' operators, the value must be an integer",
                        go_quote(value)
                    )),
                }
            }
        }

        for (index, value) in values.iter().enumerate() {
            push_invalid(&mut errors, &format!("values[{index}][{key}]"), value, names::validate_label_value(value));
        }

        match errors.len() {
            0 => {
                values.sort_unstable();
                Ok(Requirement { key, operator, values, bound })
            }
            1 => Err(errors.remove(0)),
            _ => Err(format!("[{}]", errors.join(", "))),
        }
    }

    /// The label key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The relation that must hold.
    pub fn operator(&self) -> Operator {
        self.operator
    }

    /// The values on the right-hand side; none for `Exists` and `DoesNotExist`.
    pub fn values(&self) -> &[String] {
        &self.values
    }

    /// Returns whether the requirement holds for a label's value (`None` if the label is absent).
    pub fn matches_value(&self, actual: Option<&str>) -> bool {
        let Some(actual) = actual else {
            return matches!(self.operator, Operator::NotIn | Operator::NotEquals | Operator::DoesNotExist);
        };

        match self.operator {
            Operator::Exists => true,
            Operator::DoesNotExist => false,
            Operator::In | Operator::Equals | Operator::DoubleEquals => self.has_value(actual),
            Operator::NotIn | Operator::NotEquals => !self.has_value(actual),
            Operator::GreaterThan => parse_int(actual).is_some_and(|number| number > self.bound),
            Operator::LessThan => parse_int(actual).is_some_and(|number| number < self.bound),
        }
    }

    fn has_value(&self, actual: &str) -> bool {
        if self.values.len() <= LINEAR_SCAN_MAX {
            return self.values.iter().any(|value| value == actual);
        }
        self.values.binary_search_by(|value| value.as_str().cmp(actual)).is_ok()
    }
}

impl Selector {
    /// Reads a selector such as `app=web,tier in (a,b),!old`. The empty text selects everything.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        parser::parse(text).map(Selector::from_requirements)
    }

    /// The conjunction of `requirements`; everything if there are none.
    pub fn from_requirements(mut requirements: Vec<Requirement>) -> Self {
        if requirements.is_empty() {
            return Selector::Everything;
        }
        requirements.sort_by(|a, b| a.key.cmp(&b.key));
        let index = (requirements.len() > LINEAR_SCAN_MAX).then(|| Box::new(SelectorIndex::new(&requirements)));
        Selector::All(requirements.into_boxed_slice(), index)
    }

    /// Converts a `metav1.LabelSelector` from JSON. `null` selects nothing and `{}` everything. Upstream:
    /// `LabelSelectorAsSelector`.
    pub fn from_label_selector(json: &Value) -> Result<Self, SelectorError> {
        let object = match json {
            Value::Null => return Ok(Selector::Nothing),
            Value::Object(object) => object,
            _ => return Err(SelectorError::InvalidStructure("a label selector must be an object")),
        };

        let mut requirements = Vec::new();
        match object.get("matchLabels") {
            None | Some(Value::Null) => {}
            Some(Value::Object(labels)) => {
                for (key, value) in labels {
                    let value = value
                        .as_str()
                        .ok_or(SelectorError::InvalidStructure("matchLabels values must be strings"))?;
                    let requirement = Requirement::new(key.as_str(), Operator::Equals, vec![value.to_owned()]);
                    requirements.push(requirement.map_err(SelectorError::Invalid)?);
                }
            }
            Some(_) => return Err(SelectorError::InvalidStructure("matchLabels must be an object")),
        }

        match object.get("matchExpressions") {
            None | Some(Value::Null) => {}
            Some(Value::Array(expressions)) => {
                for expression in expressions {
                    requirements.push(expression_requirement(expression)?);
                }
            }
            Some(_) => return Err(SelectorError::InvalidStructure("matchExpressions must be a list")),
        }
        Ok(Selector::from_requirements(requirements))
    }

    /// The conditions, all of which must hold. Empty for [`Selector::Everything`] and for [`Selector::Nothing`].
    pub fn requirements(&self) -> &[Requirement] {
        match self {
            Selector::All(requirements, _) => requirements,
            Selector::Everything | Selector::Nothing => &[],
        }
    }

    /// Whether this selects every object.
    pub fn is_everything(&self) -> bool {
        matches!(self, Selector::Everything)
    }

    /// Returns whether `labels` match the selector.
    pub fn matches<L: Labels + ?Sized>(&self, labels: &L) -> bool {
        match self {
            Selector::Everything => true,
            Selector::Nothing => false,
            Selector::All(_, Some(index)) => index.matches(labels),
            Selector::All(requirements, None) => requirements
                .iter()
                .all(|requirement| requirement.matches_value(labels.get(&requirement.key))),
        }
    }

    /// Returns the single value that `key` must have, if any, for index lookups. Upstream: `RequiresExactMatch`.
    pub fn requires_exact_match(&self, key: &str) -> Option<&str> {
        let requirement = self.requirements().iter().find(|requirement| requirement.key == key)?;
        match (requirement.operator, requirement.values.as_slice()) {
            (Operator::Equals | Operator::DoubleEquals | Operator::In, [value]) => Some(value),
            _ => None,
        }
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (before, between, after) = match self.operator {
            Operator::Equals => ("", "=", ""),
            Operator::DoubleEquals => ("", "==", ""),
            Operator::NotEquals => ("", "!=", ""),
            Operator::In => ("", " in (", ")"),
            Operator::NotIn => ("", " notin (", ")"),
            Operator::GreaterThan => ("", ">", ""),
            Operator::LessThan => ("", "<", ""),
            Operator::Exists => ("", "", ""),
            Operator::DoesNotExist => ("!", "", ""),
        };
        write!(f, "{before}{}{between}{}{after}", self.key, self.values.join(","))
    }
}

/// The canonical text: requirements by key, values sorted. Both `Everything` and `Nothing` print as the empty text.
impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, requirement) in self.requirements().iter().enumerate() {
            if index > 0 {
                f.write_str(",")?;
            }
            write!(f, "{requirement}")?;
        }
        Ok(())
    }
}

/// Pairs sorted by key, as in the cache. Short slices are scanned and long ones use binary search.
impl<K: AsRef<str>, V: AsRef<str>> Labels for [(K, V)] {
    fn get(&self, key: &str) -> Option<&str> {
        if self.len() <= LINEAR_SCAN_MAX {
            return self.iter().find(|(k, _)| k.as_ref() == key).map(|(_, v)| v.as_ref());
        }
        let index = self.binary_search_by(|(k, _)| k.as_ref().cmp(key)).ok()?;
        Some(self[index].1.as_ref())
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter().map(|(key, value)| (key.as_ref(), value.as_ref()))
    }
}

impl Labels for crate::Map {
    fn get(&self, key: &str) -> Option<&str> {
        crate::Map::get(self, key)?.as_str()
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter().filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
    }
}

/// `metadata.labels` of an object; anything but an object has no labels.
impl Labels for Value {
    fn get(&self, key: &str) -> Option<&str> {
        self.as_object()?.get(key)?.as_str()
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.as_object().into_iter().flat_map(Labels::pairs)
    }
}

impl Labels for BTreeMap<String, String> {
    fn get(&self, key: &str) -> Option<&str> {
        BTreeMap::get(self, key).map(String::as_str)
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

impl Labels for HashMap<String, String> {
    fn get(&self, key: &str) -> Option<&str> {
        HashMap::get(self, key).map(String::as_str)
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

/// One entry of `matchExpressions`.
fn expression_requirement(json: &Value) -> Result<Requirement, SelectorError> {
    let object = json
        .as_object()
        .ok_or(SelectorError::InvalidStructure("a match expression must be an object"))?;
    let text = |name| object.get(name).and_then(Value::as_str).unwrap_or_default();
    let operator = match text("operator") {
        "In" => Operator::In,
        "NotIn" => Operator::NotIn,
        "Exists" => Operator::Exists,
        "DoesNotExist" => Operator::DoesNotExist,
        other => return Err(SelectorError::Operator(other.to_owned())),
    };

    let values = match object.get("values") {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(values)) => values
            .iter()
            .map(|value| value.as_str().map(str::to_owned))
            .collect::<Option<Vec<_>>>()
            .ok_or(SelectorError::InvalidStructure("values of a match expression must be strings"))?,
        Some(_) => return Err(SelectorError::InvalidStructure("values of a match expression must be a list")),
    };
    Requirement::new(text("key"), operator, values).map_err(SelectorError::Invalid)
}

/// Appends one error for `value` at `path`, unless `messages` is empty.
fn push_invalid(errors: &mut Vec<String>, path: &str, value: &str, messages: Vec<String>) {
    if !messages.is_empty() {
        errors.push(format!("{path}: Invalid value: {}: {}", go_quote(value), messages.join("; ")));
    }
}

/// As Go's `strconv.ParseInt(s, 10, 64)`.
fn parse_int(text: &str) -> Option<i64> {
    text.parse().ok()
}

/// A string as Go's `%q` prints it: printable characters stay, others are escaped.
fn go_quote(text: &str) -> String {
    crate::gofmt::quote(text)
}

#[cfg(test)]
mod tests;
