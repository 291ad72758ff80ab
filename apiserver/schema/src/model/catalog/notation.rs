//! Parses a type from its lines in the catalog's table, whose notation `generate/catalog.py` documents.

use std::sync::{Arc, LazyLock};

use super::Catalog;
use crate::bug::OrReportBug;
use crate::features::{Gate, Release, Releases};
use crate::model::{
    AnyKind, Field, GroupVersionKind, List, ListType, Map, MapType, Node, Object, Omit, PatchStrategy, ProtoPath,
    ScalarKind, Schema, Text, TypeRef, Union, Versioning,
};
use crate::value::Key;

pub(super) fn parse_type(catalog: &Catalog, source: &'static str, extras: &Extras) -> Schema {
    let mut lines = source.lines();
    let head: Vec<&'static str> = lines.next().unwrap_or_default().split('\t').collect();
    let cell = |index: usize| head.get(index).copied().unwrap_or_default();
    if cell(0) == "N" {
        let (node, _) = parse_node(catalog, cell(3), extras);
        let enum_values = listed(cell(4), '|')
            .map(|(value, releases)| (Text::Borrowed(value.trim_matches('"')), releases))
            .collect();
        return Schema {
            node,
            go_type: Text::Borrowed(cell(2)),
            enum_values,
            keeps_mistyped: false,
        };
    }

    let mut object = Object::new(Text::Borrowed(cell(1)), parse_fields(catalog, lines).into());
    if let Some((_, releases)) = listed(cell(3), ';').next() {
        object.map_type = MapType::Atomic;
        object.atomic_in = releases;
    }

    object.kinds = listed(cell(4), ';').filter_map(parse_kind).collect();
    Schema {
        node: Node::Object(object),
        go_type: Text::Borrowed(cell(2)),
        enum_values: Box::default(),
        keeps_mistyped: false,
    }
}

/// Splits a cell of kinds or enum values, each of which may name its releases after an `@`.
pub(super) fn listed(cell: &'static str, separator: char) -> impl Iterator<Item = (&'static str, Releases)> {
    cell.split(separator).filter(|item| !item.is_empty()).map(|item| {
        let (text, releases) = item.split_once('@').unwrap_or((item, ""));
        (text, Releases::parse(releases))
    })
}

fn parse_kind((text, releases): (&'static str, Releases)) -> Option<GroupVersionKind> {
    let mut parts = text.split('/').map(Text::Borrowed);
    Some(GroupVersionKind {
        group: parts.next()?,
        version: parts.next()?,
        kind: parts.next()?,
        releases,
    })
}

/// The `key=value` cells at the end of a field's line.
#[derive(Default)]
pub(super) struct Extras {
    list_type: Option<ListType>,
    map_keys: Box<[Text]>,
    key_type: Option<&'static str>,
    patch_strategy: PatchStrategy,
    patch_merge_key: Option<Text>,
    default: Option<crate::Value>,
    gates: Box<[Gate]>,
    releases: Option<Releases>,
}

impl Extras {
    fn parse(cells: &[&'static str]) -> Extras {
        let mut extras = Extras::default();
        for (key, value) in cells.iter().filter_map(|cell| cell.split_once('=')) {
            match key {
                "ls" => extras.list_type = ListType::from_name(value),
                "lk" => extras.map_keys = value.split(',').map(Text::Borrowed).collect(),
                "mk" => extras.key_type = Some(value),
                "ps" => extras.patch_strategy = PatchStrategy::from_tag(value),
                "pk" => extras.patch_merge_key = Some(Text::Borrowed(value)),
                "df" => extras.default = serde_json::from_str(value).ok(),
                "gt" => extras.gates = value.split(',').filter_map(|gate| gate.parse().ok()).collect(),
                "in" => extras.releases = Some(Releases::parse(value)),
                _ => {}
            }
        }
        extras
    }
}

fn parse_fields(catalog: &Catalog, lines: std::str::Lines<'static>) -> Vec<Field> {
    let mut fields: Vec<Field> = Vec::new();
    for line in lines {
        let field = parse_field(catalog, line);
        match fields.last_mut() {
            Some(latest) if line.starts_with('E') => {
                let omit = latest.omit;
                let unconditional = || Versioning {
                    releases: Releases::ALL,
                    gates: Box::default(),
                    omit,
                    earlier: Vec::new(),
                };
                latest
                    .versioning
                    .get_or_insert_with(|| Box::new(unconditional()))
                    .earlier
                    .push(field);
            }
            _ => fields.push(field),
        }
    }
    fields
}

fn parse_field(catalog: &Catalog, line: &'static str) -> Field {
    let cells: Vec<&'static str> = line.split('\t').collect();
    let cell = |index: usize| cells.get(index).copied().unwrap_or_default();
    let extras = Extras::parse(cells.get(5..).unwrap_or_default());
    let flags = cell(3);

    // A release that lacks a field must not print its zero value. Those before the baseline lack no stable field that
    // has one to print.
    let is_lacking = |releases: Releases| !(releases.contains(Release::BASELINE) && releases.contains(Release::LATEST));
    let omits_zero = cell(0) == "F" && extras.releases.is_some_and(is_lacking);
    let omit = match (flags.contains('z'), flags.contains('e')) {
        (true, _) => Omit::Zero,
        (_, true) => Omit::Empty,
        _ => Omit::Never,
    };
    Field {
        key: Key::of_field(cell(1)),
        schema: parse_ref(catalog, cell(2), &extras),
        omit: if omits_zero { Omit::Zero } else { omit },
        pointer: flags.contains('p'),
        keeps_null: false,
        distinguishes_empty: flags.contains('n'),
        required: flags.contains('r'),
        map_type: match (flags.contains('A'), flags.contains('G')) {
            (true, _) => Some(MapType::Atomic),
            (_, true) => Some(MapType::Granular),
            _ => None,
        },
        patch_strategy: extras.patch_strategy,
        patch_merge_key: extras.patch_merge_key,
        default: extras.default,
        proto_path: ProtoPath::parse(cell(4)),
        versioning: (extras.releases.is_some() || !extras.gates.is_empty()).then(|| {
            let releases = extras.releases.unwrap_or(Releases::ALL);
            Box::new(Versioning { releases, gates: extras.gates, omit, earlier: Vec::new() })
        }),
    }
}

fn parse_ref(catalog: &Catalog, token: &'static str, extras: &Extras) -> TypeRef {
    if let Some(number) = token.strip_prefix('#') {
        let number: u16 = number.parse().or_report_bug();
        return match extras.list_type {
            // The field, not the named list, declares how the items merge.
            Some(_) => TypeRef::Inline(Arc::new(parse_type(catalog, catalog.sources[usize::from(number)], extras))),
            None => TypeRef::Catalog(number),
        };
    }

    let named = |name| catalog.definition(name).or_else(|| super::catalog().definition(name));
    if let Some(schema) = token.strip_prefix('@').and_then(named) {
        return TypeRef::Inline(schema);
    }
    if let Some(shared) = shared_scalar(token) {
        return TypeRef::Inline(shared);
    }

    let (node, go_type) = parse_node(catalog, token, extras);
    TypeRef::Inline(Arc::new(Schema {
        node,
        go_type,
        enum_values: Box::default(),
        keeps_mistyped: false,
    }))
}

/// Parses a type token into its node and its Go type name.
fn parse_node(catalog: &Catalog, token: &'static str, extras: &Extras) -> (Node, Text) {
    let (first, rest) = token.split_at(1);
    match first {
        "[" | "{" => {
            let (pointer, inner) = rest.strip_prefix('*').map_or((false, rest), |inner| (true, inner));
            let inner_ref = parse_ref(catalog, inner, &Extras::default());
            let inner_name = match &inner_ref {
                TypeRef::Catalog(number) => catalog.go_type(*number),
                TypeRef::Inline(schema) => &schema.go_type,
            };

            let star = if pointer { "*" } else { "" };
            let prefix = if first == "[" {
                "[]"
            } else {
                &format!("map[{}]", extras.key_type.unwrap_or("string"))
            };

            let go_type = Text::Owned(format!("{prefix}{star}{inner_name}"));
            let node = if first == "[" {
                Node::List(List {
                    items: inner_ref,
                    list_type: extras.list_type,
                    map_keys: extras.map_keys.clone(),
                    pointer_items: pointer,
                    null_item: None,
                })
            } else {
                Node::Map(Map {
                    values: inner_ref,
                    map_type: MapType::Granular,
                    pointer_values: pointer,
                    drops_null: false,
                    null_value: None,
                })
            };
            (node, go_type)
        }
        "U" => {
            let (object, other) = rest.split_once(',').unwrap_or((rest, ""));
            let none = Extras::default();
            let list = other.starts_with('[').then(|| parse_ref(catalog, other, &none));
            let union = Union {
                object: parse_ref(catalog, object, &none),
                list,
                bool: other == "b",
            };
            (Node::Union(union), Text::Borrowed(""))
        }
        _ => scalar_node(token),
    }
}

fn scalar_node(token: &str) -> (Node, Text) {
    let (node, go_type) = match token {
        "b" => (Node::Scalar(ScalarKind::Bool), "bool"),
        "i" => (Node::Scalar(ScalarKind::Int32), "int32"),
        "l" => (Node::Scalar(ScalarKind::Int64), "int64"),
        "d" => (Node::Scalar(ScalarKind::Float64), "float64"),
        "y" => (Node::Scalar(ScalarKind::Bytes), "[]uint8"),
        "t" => (Node::Scalar(ScalarKind::Time), "v1.Time"),
        "T" => (Node::Scalar(ScalarKind::MicroTime), "v1.MicroTime"),
        "q" => (Node::Scalar(ScalarKind::Quantity), "resource.Quantity"),
        "o" => (Node::IntOrString, "intstr.IntOrString"),
        "J" => (Node::Any(AnyKind::Json), "v1.JSON"),
        "R" => (Node::Any(AnyKind::RawExtension), "runtime.RawExtension"),
        "F" => (Node::Any(AnyKind::FieldsV1), "v1.FieldsV1"),
        _ => (Node::Scalar(ScalarKind::String), "string"),
    };
    (node, Text::Borrowed(go_type))
}

/// Returns the schema of a scalar type, which all fields of that type share.
fn shared_scalar(token: &str) -> Option<Arc<Schema>> {
    const TOKENS: &str = "sbildytTqoJRF";
    static SHARED: LazyLock<Vec<Arc<Schema>>> = LazyLock::new(|| {
        let tokens = (0..TOKENS.len()).map(|at| &TOKENS[at..=at]);
        tokens
            .map(|token| {
                let (node, go_type) = scalar_node(token);
                Arc::new(Schema {
                    node,
                    go_type,
                    enum_values: Box::default(),
                    keeps_mistyped: false,
                })
            })
            .collect()
    });
    (token.len() == 1).then(|| TOKENS.find(token).map(|at| SHARED[at].clone()))?
}
