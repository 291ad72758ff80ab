//! A persistent ordered set of objects: a B+ tree, copied on write, that counts its subtrees.
//!
//! A reader clones it in O(1) and keeps it as long as it likes. A writer copies only the nodes that it touches, each at
//! most once per batch. Chosen over a general map because lists walk it in long runs and count what remains, and
//! because a separator key would keep an old object version alive.

use std::sync::Arc;

use crate::object::Object;

/// Maximum entries per node. Copying a node increments one reference count per entry. Small in tests, to get deep
/// trees.
const WIDTH_MAX: usize = if cfg!(test) { 8 } else { 48 };
/// Entries per node after a bulk load, which leaves room for inserts before the first split.
const WIDTH_LOADED: usize = WIDTH_MAX * 3 / 4;

/// Objects in key order. An object's *rank* is the number of objects before it.
#[derive(Clone)]
pub(crate) struct ObjectTree {
    node: Arc<Node>,
    len: usize,
}

/// All leaves are equally deep. Only a root is ever empty.
#[derive(Clone)]
enum Node {
    Leaf(Vec<Arc<Object>>),
    Branch(Vec<ObjectTree>),
}

impl Default for ObjectTree {
    fn default() -> Self {
        Node::Leaf(Vec::new()).into()
    }
}

impl From<Node> for ObjectTree {
    fn from(node: Node) -> Self {
        let len = match &node {
            Node::Leaf(objects) => objects.len(),
            Node::Branch(children) => children.iter().map(ObjectTree::len).sum(),
        };
        ObjectTree { node: Arc::new(node), len }
    }
}

impl ObjectTree {
    /// Builds the set from objects in strictly ascending key order.
    pub fn from_sorted(objects: Vec<Arc<Object>>) -> Self {
        let mut level = build_level(objects, Node::Leaf);
        while level.len() > 1 {
            level = build_level(level, Node::Branch);
        }
        level.pop().unwrap_or_default()
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn get(&self, key: &str) -> Option<&Arc<Object>> {
        self.at(self.rank(key)).filter(|object| object.key() == key)
    }

    /// How many objects have a smaller key.
    pub fn rank(&self, key: &str) -> usize {
        match &*self.node {
            Node::Leaf(objects) => objects.partition_point(|object| object.key() < key),
            Node::Branch(children) => {
                let index = child_for(children, key);
                children[..index].iter().map(ObjectTree::len).sum::<usize>() + children[index].rank(key)
            }
        }
    }

    pub fn at(&self, rank: usize) -> Option<&Arc<Object>> {
        self.run(rank).first()
    }

    /// The leaf that holds a rank, and the rank within that leaf.
    pub fn leaf(&self, mut rank: usize) -> (&ObjectTree, usize) {
        if let Node::Branch(children) = &*self.node {
            for child in children {
                if rank < child.len {
                    return child.leaf(rank);
                }
                rank -= child.len;
            }
        }
        (self, rank)
    }

    /// The objects from a rank to the end of its leaf.
    fn run(&self, rank: usize) -> &[Arc<Object>] {
        let (leaf, rank) = self.leaf(rank);
        match &*leaf.node {
            Node::Leaf(objects) => objects.get(rank..).unwrap_or_default(),
            Node::Branch(_) => &[],
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Object>> + Clone {
        let mut rank = 0;
        std::iter::from_fn(move || (rank < self.len).then(|| self.run(rank)).inspect(|run| rank += run.len())).flatten()
    }

    /// Returns up to `max` objects, evenly spread over the set.
    pub fn sample(&self, max: usize) -> impl Iterator<Item = &Arc<Object>> {
        let count = max.min(self.len);
        (0..count).filter_map(move |nth| self.at(nth * self.len / count))
    }

    /// The memory of the object versions that `other` does not hold. Leaves that both share are skipped.
    pub fn bytes_not_in(&self, other: &ObjectTree) -> usize {
        if Arc::ptr_eq(&self.node, &other.node) {
            return 0;
        }

        match &*self.node {
            Node::Branch(children) => children.iter().map(|child| child.bytes_not_in(other)).sum(),
            Node::Leaf(objects) => {
                let Some(first) = objects.first() else { return 0 };
                let (counterpart, _) = other.leaf(other.rank(first.key()));
                if Arc::ptr_eq(&counterpart.node, &self.node) {
                    return 0;
                }

                let is_shared =
                    |object: &Arc<Object>| other.get(object.key()).is_some_and(|held| Arc::ptr_eq(held, object));
                objects
                    .iter()
                    .filter(|object| !is_shared(object))
                    .map(|object| object.memory_bytes())
                    .sum()
            }
        }
    }

    /// Inserts or replaces an object, and returns the previous version.
    pub fn insert(&mut self, object: Arc<Object>) -> Option<Arc<Object>> {
        let before = self.insert_below(object);
        if let Some(right) = self.split_if_wide() {
            *self = Node::Branch(vec![self.clone(), right]).into();
        }
        before
    }

    fn insert_below(&mut self, object: Arc<Object>) -> Option<Arc<Object>> {
        let before = match Arc::make_mut(&mut self.node) {
            Node::Leaf(objects) => match objects.binary_search_by(|other| other.key().cmp(object.key())) {
                Ok(existing) => Some(std::mem::replace(&mut objects[existing], object)),
                Err(position) => {
                    objects.reserve_exact(1);
                    objects.insert(position, object);
                    None
                }
            },
            Node::Branch(children) => {
                let index = child_for(children, object.key());
                let before = children[index].insert_below(object);
                if let Some(right) = children[index].split_if_wide() {
                    children.insert(index + 1, right);
                }
                before
            }
        };
        self.len += usize::from(before.is_none());
        before
    }

    pub fn remove(&mut self, key: &str) -> Option<Arc<Object>> {
        let removed = self.remove_below(key);
        while let Node::Branch(children) = &*self.node
            && children.len() <= 1
        {
            *self = children.first().cloned().unwrap_or_default();
        }
        removed
    }

    fn remove_below(&mut self, key: &str) -> Option<Arc<Object>> {
        let removed = match Arc::make_mut(&mut self.node) {
            Node::Leaf(objects) => objects.remove(objects.binary_search_by(|object| object.key().cmp(key)).ok()?),
            Node::Branch(children) => {
                let index = child_for(children, key);
                let removed = children[index].remove_below(key)?;
                if children[index].len == 0 {
                    children.remove(index);
                } else if let Some(merged) =
                    children.get(index + 1).and_then(|next| children[index].merge_if_narrow(next))
                {
                    children.splice(index..=index + 1, [merged]);
                }
                removed
            }
        };
        self.len -= 1;
        Some(removed)
    }

    fn width(&self) -> usize {
        match &*self.node {
            Node::Leaf(objects) => objects.len(),
            Node::Branch(children) => children.len(),
        }
    }

    /// Splits off and returns the right half if the node is too wide.
    fn split_if_wide(&mut self) -> Option<ObjectTree> {
        if self.width() <= WIDTH_MAX {
            return None;
        }

        let right = ObjectTree::from(match Arc::make_mut(&mut self.node) {
            Node::Leaf(objects) => Node::Leaf(objects.split_off(WIDTH_MAX / 2)),
            Node::Branch(children) => Node::Branch(children.split_off(WIDTH_MAX / 2)),
        });
        self.len -= right.len;
        Some(right)
    }

    fn merge_if_narrow(&self, next: &ObjectTree) -> Option<ObjectTree> {
        let narrow = self.width() + next.width() <= WIDTH_MAX / 2;
        match (&*self.node, &*next.node) {
            (Node::Leaf(left), Node::Leaf(right)) if narrow => Some(Node::Leaf([&left[..], right].concat()).into()),
            (Node::Branch(left), Node::Branch(right)) if narrow => {
                Some(Node::Branch([&left[..], right].concat()).into())
            }
            _ => None,
        }
    }
}

/// Returns the child that contains or should contain `key`: the last one whose first key is not greater.
fn child_for(children: &[ObjectTree], key: &str) -> usize {
    children
        .partition_point(|child| child.at(0).is_some_and(|first| first.key() <= key))
        .saturating_sub(1)
}

/// Groups `entries` into the nodes of the next higher level, for a bulk load.
fn build_level<T>(entries: Vec<T>, node: fn(Vec<T>) -> Node) -> Vec<ObjectTree> {
    let count = entries.len().div_ceil(WIDTH_LOADED);
    let mut entries = entries.into_iter();
    (0..count)
        .map(|_| node(entries.by_ref().take(WIDTH_LOADED).collect()).into())
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::value;

    fn object(key: &str, revision: u64) -> Arc<Object> {
        Arc::new(Object::decode(key, &value::pack(b"{}", 1), revision, revision, &[]).unwrap())
    }

    fn versions(set: &ObjectTree) -> Vec<(String, u64)> {
        set.iter().map(|o| (o.key().to_owned(), o.revision())).collect()
    }

    /// Asserts the invariants, and returns the height.
    fn check(set: &ObjectTree) -> usize {
        assert!(set.width() <= WIDTH_MAX);
        assert_eq!(set.len, ObjectTree::from(Node::clone(&set.node)).len);
        let Node::Branch(children) = &*set.node else { return 0 };
        let heights: Vec<_> = children.iter().inspect(|child| assert_ne!(child.len, 0)).map(check).collect();
        assert!(heights.iter().all(|height| *height == heights[0]));
        heights[0] + 1
    }

    proptest! {
        /// Compares the tree with a `BTreeMap`, and checks that a clone taken midway does not change.
        #[test]
        fn behaves_like_a_map(ops in proptest::collection::vec((any::<bool>(), 0u32..700), 0..2500), cut in 0usize..2500) {
            let mut set = ObjectTree::default();
            let mut model = BTreeMap::new();
            let mut kept = None;
            for (revision, (put, key)) in ops.into_iter().enumerate() {
                if revision == cut {
                    kept = Some((set.clone(), versions(&set)));
                }
                let key = format!("ns/{key:04}");
                let revision = revision as u64;
                let (before, expected) = match put {
                    true => (set.insert(object(&key, revision)), model.insert(key, revision)),
                    false => (set.remove(&key), model.remove(&key)),
                };
                prop_assert_eq!(before.map(|o| o.revision()), expected);
                prop_assert_eq!(set.len(), model.len());
            }
            check(&set);
            prop_assert_eq!(versions(&set), model.clone().into_iter().collect::<Vec<_>>());
            if let Some((set, expected)) = kept {
                prop_assert_eq!(versions(&set), expected);
            }
            for probe in ["", "ns/", "ns/0000", "ns/0350", "ns/0350\0", "ns/0699", "ns0"] {
                let rank = set.rank(probe);
                let expected: Vec<_> = model.range(probe.to_owned()..).collect();
                prop_assert_eq!(set.len() - rank, expected.len());
                prop_assert_eq!(set.at(rank).map(|o| o.key()), expected.first().map(|(k, _)| k.as_str()));
                prop_assert_eq!(set.get(probe).map(|o| o.revision()), model.get(probe).copied());
            }
        }

        #[test]
        fn bulk_loaded_objects_can_be_removed_in_any_order(order in (0usize..600).prop_flat_map(|len| Just(Vec::from_iter(0..len)).prop_shuffle())) {
            let key = |i| format!("{i:05}");
            let loaded = ObjectTree::from_sorted((0..order.len()).map(|i| object(&key(i), i as u64)).collect());
            prop_assert_eq!(loaded.sample(32).count(), order.len().min(32));
            let mut set = loaded.clone();
            for i in order {
                check(&set);
                prop_assert_eq!(set.remove(&key(i)).map(|o| o.revision()), Some(i as u64));
                prop_assert_eq!((loaded.rank(&key(i)), loaded.at(i).map(|o| o.revision())), (i, Some(i as u64)));
            }
            prop_assert_eq!((set.len(), check(&set)), (0, 0));
        }
    }
}
