//! The `FieldsV1` notation of field sets: a tree of maps whose keys are path elements, printed in upstream's order.

pub(crate) mod element;

use super::print::{copy_stored, print_string};
use crate::value::{Key, Map, Value};
use element::PathElement;

/// The key that makes a node with children a member.
pub(crate) const SELF: &str = ".";

/// Returns whether `tree` is meant as a set. The metadata of a template is not validated, and may hold any JSON.
pub(crate) fn is_set(tree: &Map) -> bool {
    tree.keys().any(|key| key == SELF || key.as_bytes().get(1) == Some(&b':'))
}

/// Prints a `fieldsV1` value, which may be arbitrary client input.
pub(crate) fn print_tree(tree: &Map, out: &mut Vec<u8>) {
    out.push(b'{');
    let mut needs_comma = tree.contains_key(SELF);
    if needs_comma {
        out.extend_from_slice(b"\".\":{}");
    }

    let mut print = |key: &str, node: &Value| {
        if std::mem::replace(&mut needs_comma, true) {
            out.push(b',');
        }

        print_string(key, out);
        out.push(b':');
        match node {
            _ if copy_stored(node, out) => {}
            Value::Object(children) if !children.is_empty() => print_tree(children, out),
            _ => out.extend_from_slice(b"{}"),
        }
    };

    if has_only_fields(tree) {
        child_nodes(tree).for_each(|(key, node)| print(key, node));
    } else {
        sorted_children(tree).into_iter().for_each(|(key, node)| print(key, node));
    }
    out.push(b'}');
}

/// Iterates over the children of a node, skipping the `.` marker.
pub(crate) fn child_nodes(tree: &Map) -> impl Iterator<Item = (&Key, &Value)> + Clone {
    tree.iter().filter(|(key, _)| *key != SELF)
}

/// Returns the children of a node in path element order. Field names are already sorted.
pub(crate) fn sorted_children(tree: &Map) -> Vec<(&str, &Value)> {
    let nodes = child_nodes(tree).map(|(key, node)| (key.as_str(), node));
    if has_only_fields(tree) {
        nodes.collect()
    } else {
        sort_by_element(nodes)
    }
}

/// Sorts pairs by their serialized path elements.
pub(crate) fn sort_by_element<'t>(
    nodes: impl Iterator<Item = (&'t str, &'t Value)> + Clone,
) -> Vec<(&'t str, &'t Value)> {
    if let Some(nodes) = sorted_by_name(nodes.clone()) {
        return nodes;
    }

    // Upstream also drops keys that are not path elements.
    let mut parsed: Vec<(PathElement<'_>, &str, &Value)> = nodes
        .filter_map(|(key, node)| Some((PathElement::parse(key).ok()??, key, node)))
        .collect();
    parsed.sort_by(|(a, ..), (b, ..)| a.compare(b));
    parsed.into_iter().map(|(_, key, node)| (key, node)).collect()
}

/// Sorts the items of a list that is keyed by name, the most common kind, without parsing their keys.
fn sorted_by_name<'t>(nodes: impl Iterator<Item = (&'t str, &'t Value)>) -> Option<Vec<(&'t str, &'t Value)>> {
    let name = |key: &'t str| {
        let name = key.strip_circumfix(r#"k:{"name":""#, r#""}"#)?;
        name.bytes()
            .all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\')
            .then_some(name)
    };
    let mut named: Vec<_> = nodes.map(|node| Some((name(node.0)?, node))).collect::<Option<_>>()?;
    named.sort_unstable_by_key(|(name, _)| *name);
    Some(named.into_iter().map(|(_, node)| node).collect())
}

fn has_only_fields(tree: &Map) -> bool {
    tree.keys().all(|key| key.starts_with("f:") || key == SELF)
}
