//! The markers that tell server-side apply and strategic merge patches how to merge a list, a map or a field.

/// `x-kubernetes-list-type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ListType {
    #[default]
    Atomic,
    /// Unique scalars.
    Set,
    /// Objects keyed by [`map_keys`](super::List::map_keys).
    Map,
}

/// `x-kubernetes-map-type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MapType {
    #[default]
    Granular,
    /// Replaced as a whole by server-side apply.
    Atomic,
}

/// How a strategic merge patch treats a field: the Go tag `patchStrategy`, a set of words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PatchStrategy {
    /// Lists merge by [`patch_merge_key`](super::Field::patch_merge_key) (scalars: as a set) instead of being replaced.
    pub merge: bool,
    /// The patch lists in `$retainKeys` all keys that stay.
    pub retain_keys: bool,
    /// A map or struct is replaced as a whole.
    pub replace: bool,
}

impl ListType {
    /// Parses `atomic`, `set` or `map`.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        match name {
            "atomic" => Some(ListType::Atomic),
            "set" => Some(ListType::Set),
            "map" => Some(ListType::Map),
            _ => None,
        }
    }

    /// The value of `x-kubernetes-list-type`.
    pub fn as_str(self) -> &'static str {
        match self {
            ListType::Atomic => "atomic",
            ListType::Set => "set",
            ListType::Map => "map",
        }
    }
}

impl MapType {
    /// The value of `x-kubernetes-map-type`.
    pub fn as_str(self) -> &'static str {
        match self {
            MapType::Granular => "granular",
            MapType::Atomic => "atomic",
        }
    }
}

impl PatchStrategy {
    /// Parses the words of the Go tag: `merge,retainKeys`.
    pub(crate) fn from_tag(words: &str) -> Self {
        let has = |name| words.split(',').any(|word| word == name);
        PatchStrategy {
            merge: has("merge"),
            retain_keys: has("retainKeys"),
            replace: has("replace"),
        }
    }

    /// The value of `x-kubernetes-patch-strategy`; empty when there is none.
    pub fn as_str(self) -> &'static str {
        match (self.merge, self.retain_keys, self.replace) {
            (true, true, _) => "merge,retainKeys",
            (true, false, _) => "merge",
            (false, true, _) => "retainKeys",
            (false, false, true) => "replace",
            _ => "",
        }
    }
}
