//! The rules of each field, parsed from `rules.tsv`. `schema/generate/validation_tags.py` writes that table, and
//! documents its notation.

use std::collections::HashMap;
use std::sync::LazyLock;

use kuorum_schema::features::{Features, Gate};

use super::formats::{self, Format};

const TABLE: &str = include_str!("rules.tsv");

#[derive(Debug)]
pub enum Rule {
    Forbidden,
    Immutable,
    MaxItems(usize),
    Optional,
    Required,
    /// An update may not make this change.
    Update(Transition),
    /// Exactly one of the struct's fields with this rule is set.
    UnionMember,
    /// The fields that identify an item of a list.
    Key(Vec<&'static str>),
    /// Items differ in these fields, or as a whole if there are none.
    Unique(Vec<&'static str>),
    Scalar(ScalarRule),
    EachItem(ScalarRule),
    /// Validation fails if it comes to such a rule.
    Unknown(&'static str),
}

#[derive(Clone, Copy, Debug)]
pub enum Transition {
    Set,
    Unset,
    Modify,
    AddItem,
    RemoveItem,
}

#[derive(Debug)]
pub enum ScalarRule {
    Enum(Vec<&'static str>),
    Format(Format),
    MaxBytes(usize),
    MaxLength(usize),
    Maximum(i64),
    Minimum(i64),
    Monotonic,
}

/// The position that a gate must have.
#[derive(Clone, Copy)]
struct GateCondition {
    gate: Gate,
    is_on: bool,
}

struct GatedRule {
    condition: Option<GateCondition>,
    rule: Rule,
}

/// Returns the rules of a field that apply under `features`.
pub fn of(definition: &str, field: &str, features: Features) -> Vec<&'static Rule> {
    type Rules = HashMap<&'static str, HashMap<&'static str, Vec<GatedRule>>>;
    static RULES: LazyLock<Rules> = LazyLock::new(|| {
        let mut rules = Rules::new();
        for mut cells in TABLE.lines().map(|line| line.split('\t')) {
            let definition = cells.next().unwrap_or_default();
            let field = cells.next().unwrap_or_default();
            let mut of_field: Vec<_> = cells.map(parse_gated).collect();
            of_field.sort_by_key(|gated| gated.rule.rank());
            rules.entry(definition).or_default().insert(field, of_field);
        }
        rules
    });

    let all = RULES.get(definition).and_then(|fields| fields.get(field)).into_iter().flatten();
    let applies = |gated: &&GatedRule| {
        gated
            .condition
            .is_none_or(|GateCondition { gate, is_on }| features.enabled(gate) == is_on)
    };
    all.filter(applies).map(|gated| &gated.rule).collect()
}

impl Rule {
    /// The order in which upstream checks the rules of a field.
    fn rank(&self) -> u8 {
        match self {
            Rule::Forbidden => 0,
            Rule::Immutable => 1,
            Rule::MaxItems(_) => 2,
            Rule::Optional | Rule::Required => 3,
            Rule::Update(_) => 4,
            _ => 5,
        }
    }
}

fn parse_gated(text: &'static str) -> GatedRule {
    let parsed = || match text.split_once('?') {
        None => Some(GatedRule { condition: None, rule: parse(text)? }),
        Some((gate, rule)) => {
            let condition = GateCondition {
                gate: gate.trim_start_matches('!').parse().ok()?,
                is_on: !gate.starts_with('!'),
            };
            Some(GatedRule { condition: Some(condition), rule: parse(rule)? })
        }
    };
    parsed().unwrap_or(GatedRule { condition: None, rule: Rule::Unknown(text) })
}

fn parse(text: &'static str) -> Option<Rule> {
    if let Some(rule) = text.strip_prefix("each:") {
        return parse_scalar(rule).map(Rule::EachItem);
    }

    Some(match text.split_once('=').unwrap_or((text, "")) {
        ("forbidden", _) => Rule::Forbidden,
        ("immutable", _) => Rule::Immutable,
        ("key", fields) => Rule::Key(fields.split(',').collect()),
        ("maxItems", max) => Rule::MaxItems(max.parse().ok()?),
        ("optional", _) => Rule::Optional,
        ("required", _) => Rule::Required,
        ("unionMember", _) => Rule::UnionMember,
        ("unique", fields) => Rule::Unique(fields.split_terminator(',').collect()),
        ("update", "NoAddItem") => Rule::Update(Transition::AddItem),
        ("update", "NoModify") => Rule::Update(Transition::Modify),
        ("update", "NoRemoveItem") => Rule::Update(Transition::RemoveItem),
        ("update", "NoSet") => Rule::Update(Transition::Set),
        ("update", "NoUnset") => Rule::Update(Transition::Unset),
        _ => Rule::Scalar(parse_scalar(text)?),
    })
}

fn parse_scalar(text: &'static str) -> Option<ScalarRule> {
    Some(match text.split_once('=').unwrap_or((text, "")) {
        ("enum", values) => ScalarRule::Enum(values.split('|').collect()),
        ("format", name) => ScalarRule::Format(formats::named(name)?),
        ("maxBytes", max) => ScalarRule::MaxBytes(max.parse().ok()?),
        ("maxLength", max) => ScalarRule::MaxLength(max.parse().ok()?),
        ("maximum", max) => ScalarRule::Maximum(max.parse().ok()?),
        ("minimum", min) => ScalarRule::Minimum(min.parse().ok()?),
        ("monotonic", _) => ScalarRule::Monotonic,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_of_the_table_is_implemented() {
        let rules = TABLE.lines().flat_map(|line| line.split('\t').skip(2));
        let unknown: Vec<_> = rules
            .filter(|text| matches!(parse_gated(text).rule, Rule::Unknown(_)))
            .collect();
        assert_eq!(unknown, [""; 0]);
    }
}
