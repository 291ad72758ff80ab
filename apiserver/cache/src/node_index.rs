//! An index of a resource's objects by `spec.nodeName`. Each kubelet lists the Pods of its node, and without the index
//! each would scan those of the whole cluster. Upstream: the watch cache's indexer for that field.

use std::collections::HashMap;
use std::sync::Arc;

use crate::object::{Field, Object};
use crate::object_tree::ObjectTree;

/// Returns the position of `spec.nodeName` among a resource's selectable fields.
pub(crate) fn node_field(fields: &[Field]) -> Option<usize> {
    fields.iter().position(|field| field.name == "spec.nodeName")
}

/// Stays empty for a resource without that field.
pub(crate) struct NodeIndex {
    field: Option<usize>,
    by_node: HashMap<Box<str>, ObjectTree>,
}

impl NodeIndex {
    pub fn new<'a>(fields: &[Field], objects: impl IntoIterator<Item = &'a Arc<Object>>) -> Self {
        let mut index = NodeIndex { field: node_field(fields), by_node: HashMap::new() };
        objects.into_iter().for_each(|object| index.update(None, Some(object)));
        index
    }

    pub fn update(&mut self, before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        let Some(field) = self.field else { return };
        let node = after.map(|object| object.field(field));
        if let Some(before) = before.filter(|before| Some(before.field(field)) != node)
            && let Some(objects) = self.by_node.get_mut(before.field(field))
        {
            objects.remove(before.key());
            if objects.len() == 0 {
                self.by_node.remove(before.field(field));
            }
        }

        if let Some((node, object)) = node.zip(after) {
            self.by_node.entry(node.into()).or_default().insert(object.clone());
        }
    }

    /// Returns whether the index has exactly these versions, each under its node.
    pub fn agrees_with(&self, objects: &ObjectTree) -> bool {
        let Some(field) = self.field else { return self.by_node.is_empty() };
        let is_indexed = |object: &Arc<Object>| {
            let on_node = self.by_node.get(object.field(field));
            let indexed = on_node.and_then(|on_node| on_node.get(object.key()));
            indexed.is_some_and(|indexed| Arc::ptr_eq(indexed, object))
        };

        let count: usize = self.by_node.values().map(ObjectTree::len).sum();
        count == objects.len() && objects.iter().all(is_indexed)
    }

    /// Returns the objects whose `field` has `value`, or `None` if that field is not the node's name.
    pub fn get(&self, field: usize, value: &str) -> Option<ObjectTree> {
        (self.field == Some(field)).then(|| self.by_node.get(value).cloned().unwrap_or_default())
    }
}
