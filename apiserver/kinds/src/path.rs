//! Field paths, kept as a linked list on the stack and formatted only when an error is reported. Upstream:
//! `field.Path`.

use std::fmt;

use kuorum_schema::messages::abbreviate;
use kuorum_schema::value::{AsKey, Name};

/// A path to a field: `spec.containers[0].resources.limits[cpu]`.
#[derive(Clone, Copy)]
pub struct Path<'a> {
    parent: Option<&'a Path<'a>>,
    segment: Segment<'a>,
}

#[derive(Clone, Copy)]
enum Segment<'a> {
    Field(&'a str),
    Index(usize),
    Key(&'a str),
}

/// A field in a path. It is a generated name, such as `PodSpec::CONTAINERS`, wherever one exists. Text is for dotted
/// paths, for the fields of custom resources, and for names that upstream's messages spell differently.
pub trait FieldName<'a> {
    fn text(self) -> &'a str;
}

impl<'a> FieldName<'a> for Name {
    fn text(self) -> &'a str {
        Name::as_str(self)
    }
}

impl<'a, T: AsKey + ?Sized> FieldName<'a> for &'a T {
    fn text(self) -> &'a str {
        T::text(self)
    }
}

impl Path<'static> {
    pub const METADATA: Self = Path::new("metadata");
    pub const SPEC: Self = Path::new("spec");
    pub const STATUS: Self = Path::new("status");

    /// The path of a field at the object's root.
    pub fn root(field: Name) -> Self {
        Path::new(field.as_str())
    }
}

impl<'a> Path<'a> {
    /// A path from the object's root; `field` may be dotted.
    pub const fn new(field: &'a str) -> Path<'a> {
        Path { parent: None, segment: Segment::Field(field) }
    }

    /// Returns the path of a child field.
    pub fn child<'b>(&'b self, field: impl FieldName<'b>) -> Path<'b> {
        Path { parent: Some(self), segment: Segment::Field(field.text()) }
    }

    /// An item of a list.
    pub const fn index<'b>(&'b self, index: usize) -> Path<'b> {
        Path { parent: Some(self), segment: Segment::Index(index) }
    }

    /// An entry of a map.
    pub const fn key<'b>(&'b self, key: &'b str) -> Path<'b> {
        Path { parent: Some(self), segment: Segment::Key(key) }
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            parent.fmt(f)?;
        }

        match self.segment {
            Segment::Field(name) if self.parent.is_some() => write!(f, ".{}", abbreviate(name)),
            Segment::Field(name) => f.write_str(&abbreviate(name)),
            Segment::Index(index) => write!(f, "[{index}]"),
            Segment::Key(key) => write!(f, "[{}]", abbreviate(key)),
        }
    }
}

impl From<Path<'_>> for String {
    fn from(path: Path<'_>) -> String {
        path.to_string()
    }
}

impl From<&Path<'_>> for String {
    fn from(path: &Path<'_>) -> String {
        path.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_print_as_in_causes() {
        let spec = Path::new("spec");
        let containers = spec.child("containers");
        let first = containers.index(0);
        let limits = first.child("resources.limits");
        assert_eq!(limits.key("cpu").to_string(), "spec.containers[0].resources.limits[cpu]");
    }
}
