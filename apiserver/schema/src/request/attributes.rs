//! The attributes of a request: user, verb, and resource or path.

use super::{Selector, User};
use crate::Verb;

/// The attributes of a request or an access review. Absent parts are empty strings, as in rules. Upstream:
/// `AttributesRecord`.
#[derive(Clone, Copy, Debug)]
pub struct Attributes<'a> {
    pub user: &'a User,
    /// The name of a [`Verb`], or a special verb such as `bind` or `impersonate`.
    pub verb: &'a str,
    /// Whether this is a resource request. If not, only `path` and `verb` apply.
    pub is_resource: bool,
    pub group: &'a str,
    pub version: &'a str,
    /// The plural resource name.
    pub resource: &'a str,
    pub subresource: &'a str,
    /// Empty for cluster-scoped resources and for all namespaces.
    pub namespace: &'a str,
    /// Empty for collections and creates.
    pub name: &'a str,
    /// The URL path of a non-resource request.
    pub path: &'a str,
    pub fields: Selector<'a>,
    pub labels: Selector<'a>,
}

impl<'a> Attributes<'a> {
    /// Returns the attributes of a non-resource request.
    pub fn for_path(user: &'a User, verb: &'a str, path: &'a str) -> Self {
        Attributes {
            path,
            is_resource: false,
            ..Attributes::for_resource(user, verb, "", "")
        }
    }

    /// Returns the attributes of a request for all objects of a resource. Narrow them with struct update syntax.
    pub fn for_resource(user: &'a User, verb: &'a str, group: &'a str, resource: &'a str) -> Self {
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

    /// Returns the verb if it is a standard API verb.
    pub fn api_verb(&self) -> Option<Verb> {
        Verb::parse(self.verb)
    }
}

impl Default for Attributes<'_> {
    fn default() -> Self {
        Attributes::for_path(User::unknown(), "", "")
    }
}
