//! Formats a patched document for error messages as upstream's library does. That library parses only the objects and
//! lists that a patch touches. It prints those with sorted keys and everything else unchanged.

use std::collections::BTreeMap;

use crate::Value;

use super::numbers::NumberLiterals;
use crate::codec;
use crate::model::{Node, Schema};

/// The tree of containers that a patch touches.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TouchedPaths {
    children: BTreeMap<String, TouchedPaths>,
    /// The patch's number literals. Set only at the root.
    numbers: NumberLiterals,
}

impl TouchedPaths {
    pub(super) fn with_numbers(numbers: &NumberLiterals) -> Self {
        TouchedPaths { children: BTreeMap::new(), numbers: numbers.clone() }
    }

    /// Marks all containers on the way to the last segment of a path.
    pub(super) fn add_path<'s>(&mut self, steps: impl Iterator<Item = &'s str>) {
        let mut node = self;
        // No document is deeper than this, and dropping the tree recurses. A path that its operation ignores can have
        // any length.
        let mut steps = steps.take(super::PATCH_DEPTH_MAX + 1).peekable();
        while let Some(step) = steps.next() {
            if steps.peek().is_none() {
                return;
            }
            node = node.children.entry(step.to_owned()).or_default();
        }
    }

    /// Marks one member as touched and returns its subtree.
    pub(super) fn member(&mut self, name: &str) -> &mut TouchedPaths {
        self.children.entry(name.to_owned()).or_default()
    }
}

/// Formats `patched`, the result of patching `before`, an object of type `schema`.
pub fn format_patched(before: &Value, patched: &Value, schema: &Schema, touched: &TouchedPaths) -> String {
    let mut out = Vec::new();
    Writer { numbers: &touched.numbers }.write(Some(before), patched, Some(schema), Some(touched), &mut out);
    String::from_utf8(out).unwrap_or_default()
}

struct Writer<'p> {
    numbers: &'p NumberLiterals,
}

impl Writer<'_> {
    fn write(
        &self,
        before: Option<&Value>,
        value: &Value,
        schema: Option<&Schema>,
        touched: Option<&TouchedPaths>,
        out: &mut Vec<u8>,
    ) {
        match (touched, value) {
            (Some(touched), Value::Object(members)) => {
                out.push(b'{');
                for (at, (name, value)) in members.iter().enumerate() {
                    if at > 0 {
                        out.push(b',');
                    }
                    codec::print_text(name, out);
                    out.push(b':');
                    let before = before.and_then(|before| before.get(name));
                    self.write(before, value, child_schema(schema, name), touched.children.get(name.as_str()), out);
                }
                out.push(b'}');
            }
            (Some(touched), Value::Array(items)) => {
                out.push(b'[');
                for (at, item) in items.iter().enumerate() {
                    if at > 0 {
                        out.push(b',');
                    }
                    let before = before.and_then(|before| before.as_array()?.get(at));
                    self.write(before, item, child_schema(schema, ""), touched.children.get(&at.to_string()), out);
                }
                out.push(b']');
            }
            _ => match schema {
                // Values from the patch are printed as they were sent.
                Some(schema) if before == Some(value) => codec::encode(value, schema, out),
                _ => self.numbers.print(value, out),
            },
        }
    }
}

fn child_schema<'s>(schema: Option<&'s Schema>, name: &str) -> Option<&'s Schema> {
    match schema?.node() {
        Node::Object(object) => object.field(name).map(|field| &**field.schema()),
        Node::Map(map) => Some(map.values()),
        Node::List(list) => Some(list.items()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::json;

    use super::*;
    use crate::patch::{JsonPatch, MergePatch};

    #[test]
    fn only_touched_objects_are_sorted() {
        let schema = crate::catalog().kind("", "v1", "ConfigMap").unwrap();
        let before = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "labels": {"x": "y"}, "uid": "u"}, "data": {"k": "v"}});
        let patch = JsonPatch::decode(br#"[{"op": "add", "path": "/data/k", "value": 5}]"#).unwrap();
        let patched = patch.apply(before.clone()).unwrap();
        assert_eq!(
            format_patched(&before, &patched, &schema, &patch.touched_paths()),
            r#"{"apiVersion":"v1","data":{"k":5},"kind":"ConfigMap","metadata":{"name":"a","uid":"u","labels":{"x":"y"}}}"#
        );
        let patch = MergePatch::decode(br#"{"metadata": {"labels": {"x": {"b": 1}}}}"#).unwrap();
        let patched = patch.apply(before.clone()).unwrap();
        assert_eq!(
            format_patched(&before, &patched, &schema, &patch.touched_paths()),
            r#"{"apiVersion":"v1","data":{"k":"v"},"kind":"ConfigMap","metadata":{"labels":{"x":{"b":1}},"name":"a","uid":"u"}}"#
        );
    }
}
