//! Which of a kind's routes a request's target is. A route exists if the kind has any verb for it.

use http::Method;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::row::{KindRow, Scope, Subresource, SubresourceRole};
use kuorum_schema::Verb;

use crate::request::info::RequestInfo;
use crate::request::negotiate::Views;
use crate::request::target::Target;

/// The only subresource that takes a path, and every method.
const PROXY: &str = "proxy";

#[derive(Clone, Copy)]
pub enum Route {
    /// The objects of one namespace, or those of a cluster-scoped kind.
    Collection,
    /// The objects of all namespaces.
    AllNamespaces,
    Object,
    Subresource(&'static Subresource),
}

impl Route {
    /// `None` where no method would be served.
    pub fn of(row: &KindRow, info: &RequestInfo<'_>) -> Option<Self> {
        let lacks_namespace = row.scope == Scope::Namespaced && info.namespace.is_empty();
        let route = match info.target {
            Target::NonResource | Target::Malformed { .. } => return None,
            Target::Collection(_) if lacks_namespace => Route::AllNamespaces,
            _ if lacks_namespace => return None,
            Target::Collection(_) => Route::Collection,
            Target::Object(_) => Route::Object,
            Target::Subresource { subresource, rest, .. } => {
                let subresource = row.subresource(subresource.as_str())?;
                (rest.is_empty() || subresource.name == PROXY).then_some(Route::Subresource(subresource))?
            }
        };
        let names_itself = row.is_namespace && !route.is_collection() && info.namespace == info.name();
        let in_scope = row.scope == Scope::Namespaced || info.namespace.is_empty() || names_itself;
        (in_scope && Verb::ALL.iter().any(|verb| route.has_verb(row, *verb))).then_some(route)
    }

    pub fn is_collection(self) -> bool {
        matches!(self, Route::Collection | Route::AllNamespaces)
    }

    /// Whether it leads to a kubelet, a pod or a service.
    pub fn connects(self) -> bool {
        matches!(self, Route::Subresource(subresource) if subresource.role == SubresourceRole::Connect)
    }

    /// Whether the route serves the verb that the request was authorized for, by this method.
    pub fn serves(self, row: &KindRow, method: &Method, info: &RequestInfo<'_>) -> bool {
        match *method {
            // A proxy passes these on.
            Method::HEAD | Method::OPTIONS => info.subresource() == PROXY && self.connects(),
            Method::GET => self.has_verb(row, info.verb),
            // On a `/watch/` path there is nothing to write.
            _ => !info.legacy_watch && self.has_verb(row, info.verb),
        }
    }

    /// The shapes in which it can be shown.
    pub fn views(self, kind: &Kind) -> Views {
        match self {
            _ if kind.is_unstructured() => Views::Custom,
            // What writes a part of an object has no columns for it.
            Route::Subresource(s) if matches!(s.role, SubresourceRole::Part | SubresourceRole::Action) => {
                Views::NoTable
            }
            _ if !kind.row.verbs.contains(&Verb::Get) => Views::NoTable,
            _ => Views::All,
        }
    }

    fn has_verb(self, row: &KindRow, verb: Verb) -> bool {
        let fits = match self {
            Route::Subresource(subresource) => return subresource.verbs.contains(&verb),
            Route::AllNamespaces => matches!(verb, Verb::List | Verb::Watch),
            Route::Collection => matches!(verb, Verb::List | Verb::Watch | Verb::Create | Verb::DeleteCollection),
            Route::Object => matches!(verb, Verb::Get | Verb::Watch | Verb::Update | Verb::Patch | Verb::Delete),
        };
        fits && row.verbs.contains(&verb)
    }
}
