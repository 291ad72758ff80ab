//! Field sets, kept in their serialized `FieldsV1` form. Upstream: `fieldpath.Set`.
//!
//! A set is a tree of path elements. A member has the value `{}`, or, if it also has members below it, an object with
//! the entry `".": {}`. Sets therefore need no conversion when they are read from or written to an object, and an
//! update never visits the subtrees that it does not change.

use std::borrow::Cow;

use crate::{Map, Value};

use crate::codec::fields_v1::element::{PathElement, field_key};
use crate::codec::fields_v1::{SELF, child_nodes, print_tree, sorted_children};
use crate::value::Key;

/// A set of paths to fields.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct FieldSet(Tree);

/// The children of a node, by serialized path element.
pub(super) type Tree = Map;

/// A node of a set under construction.
#[derive(Debug, Default)]
pub(super) struct SetNode {
    pub is_member: bool,
    /// If these were printed, they include the marker of a member, and `is_member` is `false`.
    pub children: Tree,
}

impl SetNode {
    /// Returns a member without children.
    pub fn leaf() -> SetNode {
        SetNode { is_member: true, children: Tree::new() }
    }

    pub fn is_empty(&self) -> bool {
        !self.is_member && self.children.is_empty()
    }

    /// Returns the children without the marker of a member, which printed ones include.
    pub fn into_children(mut self) -> Tree {
        self.children.remove(SELF);
        self.children
    }

    /// Returns the serialized node, or `None` if it is empty.
    fn into_value(mut self) -> Option<Value> {
        if self.is_empty() {
            return None;
        }
        if self.is_member && !self.children.is_empty() {
            self.children.insert(SELF, Value::Object(Map::new()));
        }
        Some(Value::Object(self.children))
    }

    /// Inserts this node into `tree` unless it is empty. The key is computed lazily.
    pub fn insert_into<K: Into<Key>>(self, tree: &mut Tree, key: impl FnOnce() -> K) {
        if let Some(value) = self.into_value() {
            tree.insert(key(), value);
        }
    }
}

impl FieldSet {
    /// Parses a client-supplied set. Keys are canonicalized and unknown element types are skipped.
    ///
    /// # Errors
    /// The value is not a tree of objects, or a key is not a path element.
    pub fn parse(fields: &Value) -> Result<FieldSet, String> {
        let (_, tree) = parse_node(fields)?;
        Ok(FieldSet(tree))
    }

    /// Wraps a serialized set that is known to be canonical.
    pub(super) fn from_tree(mut tree: Tree) -> FieldSet {
        tree.remove(SELF);
        FieldSet(tree)
    }

    /// Builds a set from paths of field names.
    pub fn from_paths(paths: &[&[&str]]) -> FieldSet {
        let mut set = FieldSet::default();
        for path in paths {
            let mut node = SetNode::leaf();
            for name in path.iter().rev() {
                let mut parent = SetNode::default();
                node.insert_into(&mut parent.children, || field_key(name));
                node = parent;
            }
            union_with(&mut set.0, &node.children);
        }
        set
    }

    /// Returns the serialized form.
    pub fn as_tree(&self) -> &Map {
        &self.0
    }

    /// Returns the value for `fieldsV1`.
    pub fn into_value(self) -> Value {
        Value::Object(self.0)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the field at a path of field names is a member.
    pub fn has_field(&self, path: &[&str]) -> bool {
        let Some((last, parents)) = path.split_last() else { return false };
        let mut tree = &self.0;
        for name in parents {
            match tree.get(field_key(name)) {
                Some(Value::Object(children)) => tree = children,
                _ => return false,
            }
        }
        tree.get(field_key(last)).is_some_and(is_member)
    }

    /// Adds the members of `other`.
    pub fn union_with(&mut self, other: &FieldSet) {
        if !self.is_superset(other) {
            union_with(&mut self.0, &other.0);
        }
    }

    /// Removes the members of `other`, keeping their ancestors and descendants. Returns whether the set changed.
    pub fn subtract(&mut self, other: &FieldSet) -> bool {
        subtract(&mut self.0, &other.0)
    }

    /// Removes the members of `other` and all their descendants.
    pub fn subtract_deep(&mut self, other: &FieldSet) {
        subtract_deep(&mut self.0, &other.0);
    }

    /// Whether every member of `other` is a member.
    pub fn is_superset(&self, other: &FieldSet) -> bool {
        is_superset(&self.0, &other.0)
    }

    /// Returns the members of both sets.
    pub fn intersection(&self, other: &FieldSet) -> FieldSet {
        FieldSet(intersection(&self.0, &other.0))
    }

    /// Keeps the members at or below one of `paths` (`*` matches any element), and their ancestors.
    pub fn retain_below(&mut self, paths: &[&[&str]]) {
        let paths: Vec<&[&str]> = paths.to_vec();
        retain_below(&mut self.0, &paths);
    }

    /// Visits every member as a path of serialized elements. Shallower members of a node come before deeper ones.
    pub fn for_each_member<'s>(&'s self, visit: &mut impl FnMut(&[&'s str])) {
        visit_members(&self.0, &mut Vec::new(), visit);
    }

    /// The paths that [`FieldSet::for_each_member`] visits.
    #[cfg(test)]
    pub fn members(&self) -> Vec<Vec<&str>> {
        let mut paths = Vec::new();
        self.for_each_member(&mut |path| paths.push(path.to_vec()));
        paths
    }

    /// Prints the set in upstream's order: `.` first, then the children ordered by [`PathElement::compare`].
    pub fn print(&self, out: &mut Vec<u8>) {
        print_tree(&self.0, out);
    }
}

/// Formats a path of serialized elements for error messages.
pub(super) fn format_path(path: &[&str]) -> String {
    path.iter()
        .filter_map(|key| PathElement::parse(key).ok().flatten())
        .map(|element| element.to_string())
        .collect()
}

/// Whether the node is itself a member.
pub(super) fn is_member(node: &Value) -> bool {
    node.as_object().is_some_and(|tree| tree.is_empty() || tree.contains_key(SELF))
}

/// Sets whether a node is a member. The caller must remove a non-member without children.
pub(super) fn set_member(tree: &mut Tree, member: bool) {
    let marked = tree.contains_key(SELF);
    let needed = member && tree.len() > usize::from(marked);
    if marked && !needed {
        tree.remove(SELF);
    } else if needed && !marked {
        tree.insert(SELF, Value::Object(Map::new()));
    }
}

fn parse_node(node: &Value) -> Result<(bool, Tree), String> {
    let fields = match node {
        Value::Object(fields) => fields,
        Value::Null => return Ok((true, Tree::new())),
        _ => return Err("a field set must be a JSON object".to_owned()),
    };
    let mut member = fields.contains_key(SELF);
    let mut tree = Tree::new();
    for (key, child) in child_nodes(fields) {
        let Some(element) = PathElement::parse(key)? else { continue };
        let (node_is_member, children) = parse_node(child)?;
        SetNode { is_member: node_is_member, children }.insert_into(&mut tree, || element.serialize());
    }

    member |= tree.is_empty();
    Ok((member, tree))
}

fn union_with(into: &mut Tree, other: &Tree) {
    for (key, theirs) in child_nodes(other) {
        let (Some(Value::Object(ours)), Value::Object(theirs_below)) = (into.get_mut(key), theirs) else {
            into.insert(key.clone(), theirs.clone());
            continue;
        };
        let member = ours.is_empty() || ours.contains_key(SELF) || is_member(theirs);
        union_with(ours, theirs_below);
        set_member(ours, member);
    }
}

fn is_superset(tree: &Tree, other: &Tree) -> bool {
    child_nodes(other).all(|(key, theirs)| match (tree.get(key), theirs) {
        (Some(ours @ Value::Object(ours_below)), Value::Object(theirs_below)) => {
            (is_member(ours) || !is_member(theirs)) && is_superset(ours_below, theirs_below)
        }
        _ => false,
    })
}

fn subtract(from: &mut Tree, other: &Tree) -> bool {
    // Iterate over the smaller set, because one large change is subtracted from the sets of arbitrarily many managers.
    let shared: Vec<_> = if from.len() < other.len() {
        child_nodes(from).filter_map(|(key, _)| other.get_key_value(key)).collect()
    } else {
        child_nodes(other).filter(|(key, _)| from.contains_key(*key)).collect()
    };

    let mut changed = false;
    for (key, theirs) in shared {
        let (Some(Value::Object(ours)), Value::Object(theirs_below)) = (from.get_mut(key), theirs) else {
            continue;
        };

        let was_member = ours.is_empty() || ours.contains_key(SELF);
        let member = was_member && !is_member(theirs);
        let mut node_changed = was_member != member;
        node_changed |= subtract(ours, theirs_below);
        if !node_changed {
            continue;
        }

        changed = true;
        set_member(ours, member);
        if !member && ours.is_empty() {
            from.remove(key);
        }
    }
    changed
}

fn subtract_deep(from: &mut Tree, other: &Tree) {
    for (key, theirs) in child_nodes(other) {
        if is_member(theirs) {
            from.remove(key);
            continue;
        }
        let (Some(Value::Object(ours)), Value::Object(theirs_below)) = (from.get_mut(key), theirs) else {
            continue;
        };

        let member = ours.is_empty() || ours.contains_key(SELF);
        subtract_deep(ours, theirs_below);
        set_member(ours, member);
        if !member && ours.is_empty() {
            from.remove(key);
        }
    }
}

fn intersection(a: &Tree, b: &Tree) -> Tree {
    let mut both = Tree::new();
    for (key, ours) in child_nodes(a) {
        if let (Value::Object(ours_below), Some(theirs @ Value::Object(theirs_below))) = (ours, b.get(key)) {
            let node_is_member = is_member(ours) && is_member(theirs);
            SetNode {
                is_member: node_is_member,
                children: intersection(ours_below, theirs_below),
            }
            .insert_into(&mut both, || key.clone());
        }
    }
    both
}

fn retain_below(tree: &mut Tree, paths: &[&[&str]]) {
    let old = std::mem::take(tree);
    for (key, node) in old {
        if key == SELF {
            continue;
        }

        let field = match PathElement::parse(&key) {
            Ok(Some(PathElement::Field(name))) => Cow::Borrowed(name),
            _ => Cow::Borrowed(""),
        };

        let next: Vec<&[&str]> = paths
            .iter()
            .filter_map(|path| path.split_first())
            .filter(|(step, _)| **step == "*" || **step == field)
            .map(|(_, rest)| rest)
            .collect();
        if next.is_empty() {
            continue;
        }
        if next.iter().any(|rest| rest.is_empty()) {
            tree.insert(key, node);
            continue;
        }

        let node_is_member = is_member(&node);
        if let Value::Object(mut children) = node {
            retain_below(&mut children, &next);
            SetNode { is_member: node_is_member, children }.insert_into(tree, || key);
        }
    }
}

fn visit_members<'s>(tree: &'s Tree, path: &mut Vec<&'s str>, visit: &mut impl FnMut(&[&'s str])) {
    let nodes = sorted_children(tree);
    for (key, _) in nodes.iter().filter(|(_, node)| is_member(node)) {
        path.push(key);
        visit(path);
        path.pop();
    }

    for (key, node) in nodes {
        if let Value::Object(children) = node {
            path.push(key);
            visit_members(children, path, visit);
            path.pop();
        }
    }
}
