//! The field and label selectors of a request, as authorizers receive them.

use std::borrow::Cow;

use crate::selector;

/// A selector that narrows a list, a watch or a deletecollection.
#[derive(Clone, Copy, Debug, Default)]
pub enum Selector<'a> {
    #[default]
    None,
    /// The raw query parameter, parsed only by authorizers that need it.
    Raw(&'a str),
    /// Already parsed, as in a SubjectAccessReview.
    Parsed(&'a [Requirement]),
}

/// One requirement of a selector. Requirements that these operators cannot express are dropped, which is safe because
/// selectors only narrow a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requirement {
    pub key: String,
    pub operator: Operator,
    pub values: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    In,
    NotIn,
    Exists,
    DoesNotExist,
}

impl Operator {
    /// Returns the name used in a SubjectAccessReview.
    pub fn as_str(self) -> &'static str {
        match self {
            Operator::In => "In",
            Operator::NotIn => "NotIn",
            Operator::Exists => "Exists",
            Operator::DoesNotExist => "DoesNotExist",
        }
    }
}

impl<'a> Selector<'a> {
    /// Returns the requirements of a field selector, or none if it cannot be parsed.
    pub fn field_requirements(&self) -> Cow<'a, [Requirement]> {
        match self {
            Selector::None => Cow::Borrowed(&[]),
            Selector::Parsed(requirements) => Cow::Borrowed(requirements),
            Selector::Raw(text) => Cow::Owned(parse_field_selector(text)),
        }
    }

    /// Returns the requirements of a label selector, or none if it cannot be parsed.
    pub fn label_requirements(&self) -> Cow<'a, [Requirement]> {
        match self {
            Selector::None => Cow::Borrowed(&[]),
            Selector::Parsed(requirements) => Cow::Borrowed(requirements),
            Selector::Raw(text) => Cow::Owned(parse_label_selector(text)),
        }
    }

    /// Whether a field selector selects only objects whose `field` is `value`.
    pub fn requires_field(&self, field: &str, value: &str) -> bool {
        self.field_requirements()
            .iter()
            .any(|r| r.operator == Operator::In && r.key == field && matches!(&r.values[..], [one] if one == value))
    }
}

/// Parses a field selector into requirements.
pub fn parse_field_selector(text: &str) -> Vec<Requirement> {
    let terms = selector::FieldSelector::parse(text);
    let terms = terms.as_ref().map(|s| s.terms()).unwrap_or_default();
    let requirement = |t: &selector::field::Term| Requirement {
        key: t.field.clone(),
        operator: if t.equal { Operator::In } else { Operator::NotIn },
        values: vec![t.value.clone()],
    };
    terms.iter().map(requirement).collect()
}

/// Parses a label selector into requirements, dropping numeric comparisons.
pub fn parse_label_selector(text: &str) -> Vec<Requirement> {
    let parsed = selector::Selector::parse(text);
    let requirements = parsed.as_ref().map(|s| s.requirements()).unwrap_or_default();
    let requirement = |r: &selector::Requirement| {
        let operator = match r.operator() {
            selector::Operator::In | selector::Operator::Equals | selector::Operator::DoubleEquals => Operator::In,
            selector::Operator::NotIn | selector::Operator::NotEquals => Operator::NotIn,
            selector::Operator::Exists => Operator::Exists,
            selector::Operator::DoesNotExist => Operator::DoesNotExist,
            _ => return None,
        };
        Some(Requirement {
            key: r.key().to_owned(),
            operator,
            values: r.values().to_vec(),
        })
    };
    requirements.iter().filter_map(requirement).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raw_selectors_are_parsed_on_demand() {
        let fields = Selector::Raw("spec.nodeName=n1,status.phase!=Failed");
        assert!(fields.requires_field("spec.nodeName", "n1"));
        assert!(!fields.requires_field("spec.nodeName", "n2"));
        assert!(!fields.requires_field("status.phase", "Failed"));
        assert!(!Selector::Raw("spec.nodeName=n1,,=,").requires_field("x", ""));

        let labels = Selector::Raw("a in (b,c),!d,e").label_requirements().into_owned();
        let formatted: Vec<String> = labels
            .iter()
            .map(|r| format!("{} {} {:?}", r.key, r.operator.as_str(), r.values))
            .collect();
        assert_eq!(formatted, ["a In [\"b\", \"c\"]", "d DoesNotExist []", "e Exists []"]);
        assert!(Selector::Raw("a in (").label_requirements().is_empty());
    }
}
