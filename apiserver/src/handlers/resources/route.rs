//! Maps a request's target to one of a kind's routes. A route exists if the kind supports any verb on it.

use http::Method;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::request::negotiate::Views;
use kuorum_apiserver_http::request::target::Target;
use kuorum_kinds::descriptor::{ResourceDescriptor, Scope, Subresource, SubresourceRole};
use kuorum_kinds::kind::Kind;
use kuorum_schema::Verb;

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
    /// Returns `None` if the kind supports no method on this path.
    pub fn resolve(descriptor: &ResourceDescriptor, info: &RequestInfo<'_>) -> Option<Self> {
        let lacks_namespace = descriptor.scope == Scope::Namespaced && info.namespace.is_empty();
        let route = match info.target {
            Target::NonResource | Target::Malformed { .. } => return None,
            Target::Collection(_) if lacks_namespace => Route::AllNamespaces,
            _ if lacks_namespace => return None,
            Target::Collection(_) => Route::Collection,
            Target::Object(_) => Route::Object,
            Target::Subresource { subresource, rest, .. } => {
                let subresource = descriptor.subresource(subresource.as_str())?;
                (rest.is_empty() || subresource.name == PROXY).then_some(Route::Subresource(subresource))?
            }
        };

        let names_itself = descriptor.is_namespace && !route.is_collection() && info.namespace == info.name();
        let in_scope = descriptor.scope == Scope::Namespaced || info.namespace.is_empty() || names_itself;
        (in_scope && Verb::ALL.iter().any(|verb| route.has_verb(descriptor, *verb))).then_some(route)
    }

    pub fn is_collection(self) -> bool {
        matches!(self, Route::Collection | Route::AllNamespaces)
    }

    /// Whether the route connects to a kubelet, pod or service.
    pub fn connects(self) -> bool {
        matches!(self, Route::Subresource(subresource) if subresource.role == SubresourceRole::Connect)
    }

    /// Whether the route supports this method and the verb that the request was authorized for.
    pub fn serves(self, descriptor: &ResourceDescriptor, method: &Method, info: &RequestInfo<'_>) -> bool {
        match *method {
            // The proxy subresource forwards these methods.
            Method::HEAD | Method::OPTIONS => info.subresource() == PROXY && self.connects(),
            Method::GET => self.has_verb(descriptor, info.verb),
            // The legacy `/watch/` paths are read-only.
            _ => !info.legacy_watch && self.has_verb(descriptor, info.verb),
        }
    }

    /// Returns the views that the route supports.
    pub fn views(self, kind: &Kind) -> Views {
        match self {
            _ if kind.is_unstructured() => Views::Custom,
            // These subresources have no Table columns.
            Route::Subresource(s) if matches!(s.role, SubresourceRole::PartialUpdate | SubresourceRole::Action) => {
                Views::NoTable
            }
            _ if !kind.descriptor.verbs.contains(&Verb::Get) => Views::NoTable,
            _ => Views::All,
        }
    }

    fn has_verb(self, descriptor: &ResourceDescriptor, verb: Verb) -> bool {
        let fits = match self {
            Route::Subresource(subresource) => return subresource.verbs.contains(&verb),
            Route::AllNamespaces => matches!(verb, Verb::List | Verb::Watch),
            Route::Collection => matches!(verb, Verb::List | Verb::Watch | Verb::Create | Verb::DeleteCollection),
            Route::Object => matches!(verb, Verb::Get | Verb::Watch | Verb::Update | Verb::Patch | Verb::Delete),
        };
        fits && descriptor.verbs.contains(&verb)
    }
}
