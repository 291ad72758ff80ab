//! Sizes of values, as far as they are known, and paths to what a schema says of them.

use std::cell::RefCell;
use std::rc::Rc;

use crate::schema::{Kind, Schema};

/// How many characters, bytes, items or entries a value has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub min: u64,
    pub max: u64,
}

impl Size {
    pub const UNKNOWN: Size = Size { min: 0, max: u64::MAX };

    pub fn exactly(size: u64) -> Size {
        Size { min: size, max: size }
    }

    pub fn plus(self, other: Size) -> Size {
        Size { min: self.min.saturating_add(other.min), max: self.max.saturating_add(other.max) }
    }

    pub fn times(self, other: Size) -> Size {
        Size { min: self.min.saturating_mul(other.min), max: self.max.saturating_mul(other.max) }
    }

    /// What either may be.
    pub fn or(self, other: Size) -> Size {
        Size { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    /// The most that it costs to go over all of it.
    pub fn cost(self, each: f64) -> u64 {
        scaled(self.max, each)
    }
}

/// Rounded up, and the largest number beyond that.
pub fn scaled(size: u64, factor: f64) -> u64 {
    (size as f64 * factor).ceil() as u64
}

/// Sizes of what is in a list or map.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub in_list: bool,
    pub key: Size,
    pub value: Size,
}

impl Entry {
    pub fn or(self, other: Entry) -> Entry {
        Entry { in_list: self.in_list, key: self.key.or(other.key), value: self.value.or(other.value) }
    }
}

/// Where a value is, from a variable on: names of fields, `@items`, `@keys`, `@values`.
///
/// Which definitions are refused depends on how cel-go keeps paths: in slices that grow in place when there is room, so
/// that of two paths that go on from the same one, the later can change the last step of the earlier. So do these.
#[derive(Clone)]
pub struct Path<'a> {
    steps: Rc<RefCell<Vec<&'a str>>>,
    length: usize,
    capacity: usize,
}

impl<'a> Path<'a> {
    pub fn of(variable: &'a str) -> Path<'a> {
        Path { steps: Rc::new(RefCell::new(vec![variable])), length: 1, capacity: 1 }
    }

    /// The path one step further; only the step, if there is no path so far.
    pub fn then(path: Option<&Path<'a>>, step: &'a str) -> Path<'a> {
        let Some(path) = path else { return Path::of(step) };
        let length = path.length + 1;
        if length <= path.capacity {
            let mut steps = path.steps.borrow_mut();
            match steps.get_mut(path.length) {
                Some(last) => *last = step,
                None => steps.push(step),
            }
            return Path { steps: path.steps.clone(), length, capacity: path.capacity };
        }
        let mut steps = path.steps.borrow()[..path.length].to_vec();
        steps.push(step);
        Path { steps: Rc::new(RefCell::new(steps)), length, capacity: path.capacity * 2 }
    }

    /// Where the items of the list there are.
    pub fn items(&self) -> Path<'a> {
        let mut steps = self.steps.borrow()[..self.length].to_vec();
        steps.push("@items");
        Path { length: steps.len(), capacity: steps.len(), steps: Rc::new(RefCell::new(steps)) }
    }

    /// What the schema says of the size there. All variables are of one schema.
    pub fn size(&self, root: &Schema) -> Option<Size> {
        let steps = self.steps.borrow();
        let mut schema = root;
        for step in &steps[1..self.length] {
            schema = match (&schema.kind, *step) {
                (Kind::List(items, _), "@items" | "@values") => items,
                (Kind::Map(values), "@items" | "@values") => values,
                // Of keys, no limit is known; cel-go's Kubernetes takes them for empty.
                (Kind::Map(_), "@keys") => return Some(Size { min: 0, max: 0 }),
                (Kind::Object(fields), name) => &crate::schema::spelled(fields, name)?.schema,
                _ => return None,
            };
        }
        Some(Size { min: 0, max: schema.size_max })
    }
}
