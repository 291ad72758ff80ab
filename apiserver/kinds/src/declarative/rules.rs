//! The rules of each field, parsed from `rules.tsv`. `schema/generate/validation_tags.py` writes that table, and
//! documents its notation.

use std::collections::{BTreeMap, HashMap};
use std::sync::{LazyLock, OnceLock};

use kuorum_schema::Schema;
use kuorum_schema::features::{Features, Gate, Release, Releases};

use super::custom::{self, Custom};
use super::formats::{self, Format};

const TABLE: &str = include_str!("rules.tsv");

#[derive(Debug)]
pub enum Rule {
    Forbidden,
    Immutable,
    /// The most items of a list, or entries of a map.
    MaxItems(usize),
    Optional,
    Required,
    /// An update may not make this change.
    Update(Transition),
    /// Exactly one of the struct's fields with this rule is set.
    UnionMember,
    Mode(Mode),
    /// While the field is set, its sibling must be set too, or must not.
    Dependent {
        sibling: &'static str,
        is_required: bool,
    },
    /// The items of a list have at most one of `values` in their field `key`.
    AtMostOne {
        key: &'static str,
        values: Vec<&'static str>,
    },
    /// The fields that identify an item of a list. If there are none, its whole value does.
    Key(Vec<&'static str>),
    /// Items differ in these fields, or as a whole if there are none.
    Unique(Vec<&'static str>),
    Scalar(ScalarRule),
    EachItem(ScalarRule),
    EachKey(ScalarRule),
    /// Validation fails if it comes to such a rule.
    Unknown(&'static str),
}

/// The field is allowed only while its sibling `discriminator` has `value`.
#[derive(Debug)]
pub struct Mode {
    pub discriminator: &'static str,
    pub value: &'static str,
    pub requires_field: bool,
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
    Custom(Custom),
    Enum(Vec<&'static str>),
    Format(Format),
    MaxBytes(usize),
    MaxLength(usize),
    Maximum(i64),
    Minimum(i64),
    Monotonic,
    NotFalse,
}

/// The position that a gate must have.
#[derive(Clone, Copy)]
struct GateCondition {
    gate: Gate,
    is_on: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Stage {
    Alpha,
    Beta,
    /// Stable, but with a hand-written twin for the releases in which it was beta.
    Promoted,
    Stable,
}

pub struct Tag {
    pub stage: Stage,
    condition: Option<GateCondition>,
    pub rule: Rule,
}

/// A field that has rules, or leads to some.
pub struct FieldRules {
    pub name: &'static str,
    /// Set if the rules are for this field of the struct that `name` holds.
    pub subfield: Option<&'static str>,
    tags: Vec<Tag>,
}

impl FieldRules {
    /// Returns the tags that apply under `features`, in the order in which upstream checks them.
    pub fn tags(&self, features: Features) -> impl Iterator<Item = &Tag> {
        let applies = move |GateCondition { gate, is_on }| features.enabled(gate) == is_on;
        self.tags.iter().filter(move |tag| tag.condition.is_none_or(applies))
    }

    pub fn is_empty(&self) -> bool {
        self.tags.is_empty()
    }

    pub fn keys(&self) -> Option<&[&'static str]> {
        self.tags
            .iter()
            .find_map(|tag| if let Rule::Key(keys) = &tag.rule { Some(&keys[..]) } else { None })
    }
}

/// The fields of each definition.
type Definitions = HashMap<&'static str, Vec<FieldRules>>;

/// A server needs only the release that it serves, so each is parsed on first use.
fn definitions(release: Release) -> Option<&'static Definitions> {
    static PARSED: LazyLock<BTreeMap<Release, OnceLock<Definitions>>> =
        LazyLock::new(|| Release::all().map(|release| (release, OnceLock::new())).collect());
    Some(PARSED.get(&release)?.get_or_init(|| parse_table(Features::defaults(release))))
}

fn parse_table(features: Features) -> Definitions {
    let mut rules: HashMap<_, Vec<_>> = HashMap::new();
    for line in TABLE.lines() {
        let (line, span) = line.split_once("\tin=").unwrap_or((line, ""));
        if !Releases::parse(span).contains(features.release()) {
            continue;
        }

        let mut cells = line.split('\t');
        let definition = cells.next().unwrap_or_default();
        let mut names = cells.next().unwrap_or_default().split('.');
        rules.entry(definition).or_default().push(FieldRules {
            name: names.next().unwrap_or_default(),
            subfield: names.next(),
            tags: cells.map(|text| parse_tag(text, features)).collect(),
        });
    }
    rules
}

/// Returns the fields that validation visits in a value of the type `schema`.
pub fn of(schema: &Schema, release: Release) -> &'static [FieldRules] {
    schema
        .as_object()
        .and_then(|object| definitions(release)?.get(object.name()))
        .map_or(&[], Vec::as_slice)
}

fn parse_tag(text: &'static str, features: Features) -> Tag {
    let (stage, rest) = match text.split_once(':') {
        Some(("alpha", rest)) => (Stage::Alpha, rest),
        Some(("beta", rest)) => (Stage::Beta, rest),
        Some(("promoted", rest)) => (Stage::Promoted, rest),
        _ => (Stage::Stable, text),
    };
    parse_gated(stage, rest, features).unwrap_or(Tag { stage, condition: None, rule: Rule::Unknown(text) })
}

fn parse_gated(stage: Stage, text: &'static str, features: Features) -> Option<Tag> {
    let Some((gate, rule)) = text.split_once('?') else {
        return Some(Tag { stage, condition: None, rule: parse(text, features)? });
    };
    let condition = GateCondition {
        gate: gate.trim_start_matches('!').parse().ok()?,
        is_on: !gate.starts_with('!'),
    };
    Some(Tag {
        stage,
        condition: Some(condition),
        rule: parse(rule, features)?,
    })
}

fn parse(text: &'static str, features: Features) -> Option<Rule> {
    if let Some(rule) = text.strip_prefix("each:") {
        return parse_scalar(rule, features).map(Rule::EachItem);
    }
    if let Some(rule) = text.strip_prefix("eachKey:") {
        return parse_scalar(rule, features).map(Rule::EachKey);
    }

    Some(match text.split_once('=').unwrap_or((text, "")) {
        ("atMostOne", items) => {
            let (key, values) = items.split_once(':')?;
            Rule::AtMostOne { key, values: values.split('|').collect() }
        }
        (name @ ("exactlyIf" | "onlyIf"), condition) => {
            let (discriminator, value) = condition.split_once(':')?;
            Rule::Mode(Mode { discriminator, value, requires_field: name == "exactlyIf" })
        }
        ("forbidden", _) => Rule::Forbidden,
        (name @ ("forbids" | "requires"), sibling) => Rule::Dependent { sibling, is_required: name == "requires" },
        ("immutable", _) => Rule::Immutable,
        ("key", fields) => Rule::Key(fields.split_terminator(',').collect()),
        ("maxItems" | "maxProperties", max) => Rule::MaxItems(max.parse().ok()?),
        ("optional", _) => Rule::Optional,
        ("required", _) | ("custom", "Condition.lastTransitionTime") => Rule::Required,
        ("unionMember", _) => Rule::UnionMember,
        ("unique", fields) => Rule::Unique(fields.split_terminator(',').collect()),
        ("update", "NoAddItem") => Rule::Update(Transition::AddItem),
        ("update", "NoModify") => Rule::Update(Transition::Modify),
        ("update", "NoRemoveItem") => Rule::Update(Transition::RemoveItem),
        ("update", "NoSet") => Rule::Update(Transition::Set),
        ("update", "NoUnset") => Rule::Update(Transition::Unset),
        _ => Rule::Scalar(parse_scalar(text, features)?),
    })
}

fn parse_scalar(text: &'static str, features: Features) -> Option<ScalarRule> {
    Some(match text.split_once('=').unwrap_or((text, "")) {
        ("custom", field) => ScalarRule::Custom(custom::of(field)?),
        ("enum", values) => ScalarRule::Enum(values.split('|').collect()),
        ("format", name) => ScalarRule::Format(formats::named(name, features)?),
        ("maxBytes", max) => ScalarRule::MaxBytes(max.parse().ok()?),
        ("maxLength", max) => ScalarRule::MaxLength(max.parse().ok()?),
        ("maximum", max) => ScalarRule::Maximum(max.parse().ok()?),
        ("minimum", min) => ScalarRule::Minimum(min.parse().ok()?),
        ("monotonic", _) => ScalarRule::Monotonic,
        ("neq", "false") => ScalarRule::NotFalse,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use kuorum_schema::catalog;

    use super::*;

    #[test]
    fn every_rule_of_the_table_is_implemented() {
        let rules = Release::all()
            .filter_map(definitions)
            .flat_map(HashMap::values)
            .flatten()
            .flat_map(|field| &field.tags)
            .map(|tag| &tag.rule);
        let unknown: Vec<_> = rules.filter(|rule| matches!(rule, Rule::Unknown(_))).collect();
        assert!(unknown.is_empty(), "{unknown:?}");
    }

    #[test]
    fn every_field_of_the_table_is_in_the_catalog() {
        for (definition, fields) in Release::all().filter_map(definitions).flatten() {
            let schema = catalog().definition(definition).unwrap();
            for field in fields {
                let path: Vec<&str> = [field.name].into_iter().chain(field.subfield).collect();
                assert!(schema.at_path(&path).is_some(), "{definition}: {path:?}");
            }
        }
    }
}
