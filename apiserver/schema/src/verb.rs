//! The verbs of the API.

use std::fmt;

/// What a request does. Ordered by name, as discovery lists verbs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verb {
    Create,
    Delete,
    DeleteCollection,
    #[default]
    Get,
    List,
    Patch,
    /// Of the retired `/proxy/` prefix: authorized and audited, never served.
    Proxy,
    Update,
    Watch,
    /// An HTTP method that stands for no verb, under the name that rules match: `post` on `/healthz`.
    Method(&'static str),
}

impl Verb {
    /// The verbs of an ordinary resource.
    pub const ALL: &[Verb] = &[
        Verb::Create,
        Verb::Delete,
        Verb::DeleteCollection,
        Verb::Get,
        Verb::List,
        Verb::Patch,
        Verb::Update,
        Verb::Watch,
    ];

    /// The one of [`Verb::ALL`] with this name. Rules and reviews may name others (`bind`, `impersonate`).
    pub fn parse(name: &str) -> Option<Verb> {
        Verb::ALL.iter().copied().find(|verb| verb.as_str() == name)
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Verb::Create => "create",
            Verb::Delete => "delete",
            Verb::DeleteCollection => "deletecollection",
            Verb::Get => "get",
            Verb::List => "list",
            Verb::Patch => "patch",
            Verb::Proxy => "proxy",
            Verb::Update => "update",
            Verb::Watch => "watch",
            Verb::Method(name) => name,
        }
    }

    /// Whether it reads objects.
    pub fn is_read(self) -> bool {
        matches!(self, Verb::Get | Verb::List | Verb::Watch)
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl serde::Serialize for Verb {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}
