//! Who does what to which resource or path.

use kuorum_schema::Verb;

use crate::{Selector, User};

/// A request as rules see it, or a question about one. Parts that it lacks are empty, which is how rules spell them.
#[derive(Clone, Copy, Debug)]
pub struct Attributes<'a> {
    pub user: &'a User,
    /// A [`Verb`]'s name, or any other that a review or a rule brings (`bind`, `impersonate`).
    pub verb: &'a str,
    /// Whether a resource is asked for; else only `path` and `verb` count.
    pub is_resource: bool,
    pub group: &'a str,
    pub version: &'a str,
    /// Plural.
    pub resource: &'a str,
    pub subresource: &'a str,
    /// Empty for cluster-scoped resources and for all namespaces.
    pub namespace: &'a str,
    /// Empty for collections and creates.
    pub name: &'a str,
    /// The path of a request that is for no resource.
    pub path: &'a str,
    pub fields: Selector<'a>,
    pub labels: Selector<'a>,
}

impl<'a> Attributes<'a> {
    /// A question about a path.
    pub fn of_path(user: &'a User, verb: &'a str, path: &'a str) -> Self {
        Attributes { path, is_resource: false, ..Attributes::of_resource(user, verb, "", "") }
    }

    /// A question about all objects of a resource; narrow it with struct update syntax.
    pub fn of_resource(user: &'a User, verb: &'a str, group: &'a str, resource: &'a str) -> Self {
        Attributes {
            user,
            verb,
            is_resource: true,
            group,
            version: "",
            resource,
            subresource: "",
            namespace: "",
            name: "",
            path: "",
            fields: Selector::None,
            labels: Selector::None,
        }
    }

    /// The verb, where it is one that resources serve.
    pub fn api_verb(&self) -> Option<Verb> {
        Verb::parse(self.verb)
    }
}

impl Default for Attributes<'_> {
    fn default() -> Self {
        Attributes::of_path(User::unknown(), "", "")
    }
}
