//! Computes the fields of a value that only one version of an object has.
//!
//! For a create, these are all fields of the object, and most of their set is stored without being read. It is
//! therefore printed at once, and is parsed only as far as set operations descend into it.

use smallvec::SmallVec;

use super::relation::{
    FieldPosition, Form, Relation, TypeUse, always_printed, deduced, is_omitted_empty_list, item_key, item_type,
    member_type, zero_value,
};
use super::set::SetNode;
use crate::codec::fields_v1::sort_by_element;
use crate::codec::print_text;
use crate::model::Object;
use crate::model::lazy::Source;
use crate::value::{AsKey, Key};
use crate::{Map, Value};

/// How the items of a list are ordered in a printed set.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ItemOrder {
    /// By the values of their keys, as upstream prints a `FieldsV1`.
    ByElement,
    /// By the text of their keys, as upstream prints any map of a custom resource.
    ByText,
}

/// Returns the node with all fields of `value`, and whether every list item has a key. Those without one are omitted.
pub(super) fn all_fields(
    typed: TypeUse<'_>,
    position: FieldPosition,
    value: &Value,
    order: ItemOrder,
    form: Form,
) -> (SetNode, bool) {
    let mut printer = Printer { out: Vec::new(), order, form, every_item_has_a_key: true };
    if value.is_object() || value.is_array() {
        printer.out.reserve(1024);
        printer.print_node(typed, position, value);
    }

    let node = match String::from_utf8(printer.out) {
        // The text has the marker of a member.
        Ok(json) if json.len() > LEAF.len() => SetNode {
            is_member: false,
            children: Map::stored(Source::printed(json)),
        },
        _ => SetNode { is_member: is_member(position), children: Map::new() },
    };
    (node, printer.every_item_has_a_key)
}

const LEAF: &[u8] = b"{}";

fn is_member(position: FieldPosition) -> bool {
    position != FieldPosition::Metadata
}

struct Printer {
    out: Vec<u8>,
    order: ItemOrder,
    form: Form,
    every_item_has_a_key: bool,
}

impl Printer {
    fn print_node(&mut self, typed: TypeUse<'_>, position: FieldPosition, value: &Value) {
        if !value.is_object() && !value.is_array() {
            return self.out.extend_from_slice(LEAF);
        }

        let start = self.out.len();
        self.out
            .extend_from_slice(if is_member(position) { br#"{".":{},"# } else { b"{" });

        let children_start = self.out.len();
        match (typed.relation(), value) {
            (Relation::Struct(object), Value::Object(members)) => self.print_fields(object, position, members),
            (Relation::Map(values), Value::Object(members)) => self.print_entries(TypeUse::new(values), members),
            (Relation::Deduced, Value::Object(members)) => self.print_entries(deduced(), members),
            (relation @ (Relation::Set | Relation::Keyed(_)), Value::Array(items)) => self.print_items(relation, items),
            _ => {}
        }

        if self.out.len() == children_start {
            self.out.truncate(start);
            return self.out.extend_from_slice(LEAF);
        }

        // Each child ends with a comma.
        self.out.pop();
        self.out.push(b'}');
    }

    fn print_fields(&mut self, object: &Object, position: FieldPosition, members: &Map) {
        let mut fields = SmallVec::<(&Key, TypeUse<'_>, &Value), 16>::new();
        let is_decoded = self.form == Form::Decoded;
        for (name, value) in members
            .iter()
            .filter(|(name, value)| !(is_decoded && is_omitted_empty_list(object, name, value)))
        {
            fields.push((name, member_type(object, name), value));
        }

        for field in always_printed(object).filter(|field| is_decoded && !members.contains_key(&field.key)) {
            let at = fields.partition_point(|(name, ..)| **name < field.key);
            fields.insert(at, (&field.key, TypeUse::from_field(field), zero_value(field)));
        }
        for (name, typed, value) in fields.iter().filter(|(name, ..)| position.is_tracked(name)) {
            self.print_member(name, *typed, value);
        }
    }

    fn print_entries(&mut self, typed: TypeUse<'_>, members: &Map) {
        members.iter().for_each(|(name, value)| self.print_member(name, typed, value));
    }

    fn print_member(&mut self, name: &Key, typed: TypeUse<'_>, value: &Value) {
        self.out.extend_from_slice(b"\"f:");
        if name.name().is_some() {
            // The names of the catalog need no escapes.
            self.out.extend_from_slice(name.as_bytes());
            self.out.push(b'"');
        } else {
            let quote = self.out.len();
            print_text(name, &mut self.out);
            self.out.remove(quote);
        }

        self.out.push(b':');
        self.print_node(typed, FieldPosition::Other, value);
        self.out.push(b',');
    }

    fn print_items(&mut self, relation: Relation<'_>, items: &[Value]) {
        let mut keyed: Vec<_> = items
            .iter()
            .filter_map(|item| Some((item_key(relation, item).ok()?, item)))
            .collect();
        self.every_item_has_a_key &= keyed.len() == items.len();
        keyed.sort_by(|(a, _), (b, _)| a.cmp(b));

        // Items with the same key are owned as a unit, through the path element alone.
        let groups = keyed.chunk_by(|(a, _), (b, _)| a == b);
        let mut nodes: Vec<_> = groups
            .map(|group| (group[0].0.as_str(), if let [(_, item)] = group { item } else { &Value::Null }))
            .collect();
        if self.order == ItemOrder::ByElement && nodes.len() > 1 {
            nodes = sort_by_element(nodes.into_iter());
        }

        for (key, item) in nodes {
            print_text(key, &mut self.out);
            self.out.push(b':');
            self.print_node(item_type(relation), FieldPosition::Other, item);
            self.out.push(b',');
        }
    }
}
