//! What a path of a kind names, and which verb a method is there. A path exists if its row has any verb for it.

use http::Method;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::row::{KindRow, Scope, Subresource, SubresourceRole};
use kuorum_schema::Verb;

use crate::request::info::RequestInfo;
use crate::request::negotiate::Views;

/// What a path names.
#[derive(Clone, Copy)]
pub enum Target {
    /// The objects of one namespace, or those of a cluster-scoped kind.
    Collection,
    /// The objects of all namespaces.
    AllNamespaces,
    Object,
    Subresource(&'static Subresource),
}

impl Target {
    /// `None` where no method would be served.
    pub fn of(row: &KindRow, info: &RequestInfo<'_>) -> Option<Self> {
        let namespaced = row.scope == Scope::Namespaced;
        let names_itself = row.is_namespace && info.namespace == info.name;
        if !namespaced && !info.namespace.is_empty() && !names_itself {
            return None;
        }
        let lacks_namespace = namespaced && info.namespace.is_empty();
        let target = match (info.name, info.subresource) {
            ("", "") if lacks_namespace => Target::AllNamespaces,
            ("", "") => Target::Collection,
            _ if lacks_namespace => return None,
            (_, "") => Target::Object,
            // The request was authorized as a `watch`, which no subresource serves.
            _ if info.legacy_watch => return None,
            (_, name) => Target::Subresource(row.subresource(name)?),
        };
        let too_deep = !info.rest.is_empty() && info.subresource != "proxy";
        (!too_deep && Verb::ALL.iter().any(|verb| target.allows(row, *verb))).then_some(target)
    }

    /// Whether it leads to a kubelet, a pod or a service.
    pub fn connects(self) -> bool {
        matches!(self, Target::Subresource(subresource) if subresource.role == SubresourceRole::Connect)
    }

    /// The verb of a request, if it is served here.
    pub fn verb(self, row: &KindRow, method: &Method, info: &RequestInfo<'_>) -> Option<Verb> {
        if info.name.is_empty() && !info.subresource.is_empty() {
            return None;
        }
        let verb = match *method {
            // A proxy passes every method on.
            Method::HEAD | Method::OPTIONS if self.connects() && info.subresource == "proxy" => Verb::Get,
            Method::GET if !info.subresource.is_empty() => Verb::Get,
            Method::GET => info.verb,
            // On a `/watch/` path there is nothing to write.
            Method::POST | Method::PUT | Method::PATCH | Method::DELETE if !info.legacy_watch => info.verb,
            _ => return None,
        };
        self.allows(row, verb).then_some(verb)
    }

    /// The shapes in which it can be shown.
    pub fn views(self, kind: &Kind) -> Views {
        match self {
            _ if kind.is_unstructured() => Views::Custom,
            // What writes a part of an object has no columns for it.
            Target::Subresource(s) if matches!(s.role, SubresourceRole::Part | SubresourceRole::Action) => {
                Views::NoTable
            }
            _ if !kind.row.verbs.contains(&Verb::Get) => Views::NoTable,
            _ => Views::All,
        }
    }

    fn allows(self, row: &KindRow, verb: Verb) -> bool {
        let fits = match self {
            Target::Subresource(subresource) => return subresource.verbs.contains(&verb),
            Target::AllNamespaces => matches!(verb, Verb::List | Verb::Watch),
            Target::Collection => matches!(verb, Verb::List | Verb::Watch | Verb::Create | Verb::DeleteCollection),
            Target::Object => matches!(verb, Verb::Get | Verb::Watch | Verb::Update | Verb::Patch | Verb::Delete),
        };
        fits && row.verbs.contains(&verb)
    }
}
