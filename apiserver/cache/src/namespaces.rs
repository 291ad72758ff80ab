//! Which namespaces a read covers. No string stands for all of them, because a client can send any string: a script
//! with an unset variable sends the empty one, and may delete whatever it gets.

use crate::object::Object;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Namespaces<'a> {
    /// All objects of the resource, whether it is namespaced or cluster-scoped.
    All,
    /// The objects in the namespace with this name. A cluster-scoped resource has none, whatever the name.
    Only(&'a str),
}

impl<'a> Namespaces<'a> {
    /// Returns the namespaces whose objects can refer to `object`: its own, or all if it is cluster-scoped.
    pub fn referring_to(object: &'a Object) -> Self {
        match object.namespace() {
            "" => Namespaces::All,
            namespace => Namespaces::Only(namespace),
        }
    }

    /// Returns what the keys of these objects begin with, and no other key of the resource.
    pub fn key_prefix(self) -> String {
        match self {
            Namespaces::All => String::new(),
            Namespaces::Only(namespace) => format!("{namespace}/"),
        }
    }
}
