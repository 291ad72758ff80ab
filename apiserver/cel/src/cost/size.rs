//! Size estimates, and the paths that look them up.

use std::cell::RefCell;
use std::rc::Rc;

use super::SizeLimits;

/// The range of a value's size, in characters, bytes, items or entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeEstimate {
    pub min: u64,
    pub max: u64,
}

impl SizeEstimate {
    pub const UNKNOWN: SizeEstimate = SizeEstimate { min: 0, max: u64::MAX };

    pub fn exactly(size: u64) -> SizeEstimate {
        SizeEstimate { min: size, max: size }
    }

    pub fn plus(self, other: SizeEstimate) -> SizeEstimate {
        SizeEstimate {
            min: self.min.saturating_add(other.min),
            max: self.max.saturating_add(other.max),
        }
    }

    pub fn times(self, other: SizeEstimate) -> SizeEstimate {
        SizeEstimate {
            min: self.min.saturating_mul(other.min),
            max: self.max.saturating_mul(other.max),
        }
    }

    /// Returns the smallest range that covers both.
    pub fn union(self, other: SizeEstimate) -> SizeEstimate {
        SizeEstimate { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    /// Returns the worst-case cost of a traversal.
    pub fn cost(self, per_item: f64) -> u64 {
        scaled(self.max, per_item)
    }
}

/// Multiplies and rounds up, saturating at `u64::MAX`.
pub fn scaled(size: u64, factor: f64) -> u64 {
    (size as f64 * factor).ceil() as u64
}

/// The sizes of the keys and values of a list or map.
#[derive(Clone, Copy, Debug)]
pub struct EntrySizes {
    pub in_list: bool,
    pub key: SizeEstimate,
    pub value: SizeEstimate,
}

impl EntrySizes {
    pub fn union(self, other: EntrySizes) -> EntrySizes {
        EntrySizes {
            in_list: self.in_list,
            key: self.key.union(other.key),
            value: self.value.union(other.value),
        }
    }
}

/// The path from a variable to a value: field names, `@items`, `@keys`, `@values`.
///
/// cel-go keeps paths in Go slices that grow in place, so of two paths appended to the same parent, the later can
/// overwrite the last step of the earlier. That affects which CRDs are rejected, so this type reproduces it.
#[derive(Clone)]
pub struct ValuePath<'a> {
    steps: Rc<RefCell<Vec<&'a str>>>,
    length: usize,
    capacity: usize,
}

impl<'a> ValuePath<'a> {
    pub fn root(variable: &'a str) -> ValuePath<'a> {
        ValuePath {
            steps: Rc::new(RefCell::new(vec![variable])),
            length: 1,
            capacity: 1,
        }
    }

    /// Appends a step like Go's `append`. Without a parent, the step is the whole path.
    pub fn append(path: Option<&ValuePath<'a>>, step: &'a str) -> ValuePath<'a> {
        let Some(path) = path else { return ValuePath::root(step) };
        let length = path.length + 1;
        if length <= path.capacity {
            let mut steps = path.steps.borrow_mut();
            match steps.get_mut(path.length) {
                Some(last) => *last = step,
                None => steps.push(step),
            }
            return ValuePath { steps: path.steps.clone(), length, capacity: path.capacity };
        }

        let mut steps = path.steps.borrow()[..path.length].to_vec();
        steps.push(step);
        ValuePath {
            steps: Rc::new(RefCell::new(steps)),
            length,
            capacity: path.capacity * 2,
        }
    }

    /// Returns the path of this list's items.
    pub fn items(&self) -> ValuePath<'a> {
        let mut steps = self.steps.borrow()[..self.length].to_vec();
        steps.push("@items");
        ValuePath {
            length: steps.len(),
            capacity: steps.len(),
            steps: Rc::new(RefCell::new(steps)),
        }
    }

    /// Looks up the size limit at this path.
    pub fn size(&self, limits: SizeLimits<'_>) -> Option<SizeEstimate> {
        limits(&self.steps.borrow()[..self.length]).map(|max| SizeEstimate { min: 0, max })
    }
}
