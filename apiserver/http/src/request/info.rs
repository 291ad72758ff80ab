//! Interprets a request once for all stages: from method, path and query to verb, resource, namespace and target.
//!
//! The rules are those of upstream's `RequestInfoFactory`, because authorization and audit name requests by them.

use http::Method;
use kuorum_schema::Verb;
use kuorum_schema::request::{Attributes, Selector, User};

use super::query::Query;
use super::target::{Selectors, Target};

/// The parsed attributes of a request. Borrows from the decoded path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestInfo<'a> {
    pub path: &'a str,
    pub verb: Verb,
    /// The API group. Like `version`, it is also set for the discovery document of a group version.
    pub group: &'a str,
    pub version: &'a str,
    /// Empty for cluster-scoped resources and for all namespaces.
    pub namespace: &'a str,
    /// The plural resource name.
    pub resource: &'a str,
    pub target: Target<'a>,
    /// Whether the path has the deprecated `/watch/` prefix.
    pub legacy_watch: bool,
    /// Whether the path ends with `/watch` or `/proxy` where a resource must follow.
    pub is_incomplete: bool,
}

/// Segments after `namespaces/<name>/` that are subresources of the Namespace.
const NAMESPACE_SUBRESOURCES: [&str; 2] = ["status", "finalize"];

/// Interprets `method` on the percent-decoded `path`. `query` decides between list and watch, and has the selectors.
pub fn request_info<'a>(method: &Method, path: &'a str, query: &Query<'a>) -> RequestInfo<'a> {
    let non_resource = RequestInfo { path, verb: verb_on_path(method), ..Default::default() };
    let (prefix, rest) = split_segment(path.trim_matches('/'));
    let (group, rest) = match prefix {
        "api" => ("", rest),
        "apis" => split_segment(rest),
        _ => return non_resource,
    };

    let (version, rest) = split_segment(rest);
    let (verb, rest) = match split_segment(rest) {
        ("", "") => return RequestInfo { group, version, ..non_resource },
        ("watch" | "proxy", "") => return RequestInfo { is_incomplete: true, ..non_resource },
        ("watch", rest) => (Verb::Watch, rest),
        ("proxy", rest) => (Verb::Proxy, rest),
        _ => (verb_on_object(method), rest),
    };

    let legacy_watch = verb == Verb::Watch;
    let (namespace, rest) = split_namespace(rest);
    let (resource, rest) = split_segment(rest);
    let (name, rest) = split_segment(rest);
    let (subresource, rest) = split_segment(rest);
    let verb = if name.is_empty() { verb_on_collection(verb, query) } else { verb };
    let lacks_segment = resource.is_empty() || (prefix == "apis" && group.is_empty());

    // No subresource can be watched.
    let target = if lacks_segment || (legacy_watch && !subresource.is_empty()) {
        Target::Malformed { name, subresource }
    } else {
        Target::new(name, subresource, rest, || match verb {
            // As upstream, authorizers do not get the selectors of a `/watch/` path.
            Verb::List | Verb::Watch if !legacy_watch => Selectors::for_read(query),
            Verb::DeleteCollection => Selectors::for_delete(query),
            _ => Selectors::default(),
        })
    };

    RequestInfo {
        path,
        verb,
        group,
        version,
        namespace,
        resource,
        target,
        legacy_watch,
        is_incomplete: false,
    }
}

/// The first segment, and the path after it.
fn split_segment(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or((path, ""))
}

/// Splits off the namespace, and returns it with the path from the resource on. A Namespace object has its own name as
/// its namespace.
fn split_namespace(path: &str) -> (&str, &str) {
    let Some((namespace, rest)) = path.strip_prefix("namespaces/").map(split_segment) else {
        return ("", path);
    };
    let names_the_namespace = rest.is_empty() || NAMESPACE_SUBRESOURCES.contains(&split_segment(rest).0);
    (namespace, if names_the_namespace { path } else { rest })
}

/// The verb of a method on a path with a name.
pub fn verb_on_object(method: &Method) -> Verb {
    match *method {
        Method::POST => Verb::Create,
        Method::GET | Method::HEAD => Verb::Get,
        Method::PUT => Verb::Update,
        Method::PATCH => Verb::Patch,
        Method::DELETE => Verb::Delete,
        _ => Verb::Method(""),
    }
}

fn verb_on_collection(verb_on_object: Verb, query: &Query<'_>) -> Verb {
    match verb_on_object {
        Verb::Get if query.flag("watch") => Verb::Watch,
        Verb::Get => Verb::List,
        Verb::Delete => Verb::DeleteCollection,
        verb => verb,
    }
}

fn verb_on_path(method: &Method) -> Verb {
    match *method {
        Method::GET => Verb::Get,
        Method::HEAD => Verb::Method("head"),
        Method::POST => Verb::Method("post"),
        Method::PUT => Verb::Method("put"),
        Method::PATCH => Verb::Patch,
        Method::DELETE => Verb::Delete,
        Method::OPTIONS => Verb::Method("options"),
        Method::CONNECT => Verb::Method("connect"),
        Method::TRACE => Verb::Method("trace"),
        _ => Verb::Method("other"),
    }
}

impl<'a> RequestInfo<'a> {
    /// Whether the path names a resource of the API; otherwise rules match only `path` and `verb`.
    pub fn is_resource(&self) -> bool {
        self.target != Target::NonResource
    }

    /// The name in the path, or in the field selector of a list or watch; empty without one.
    #[inline]
    pub fn name(&self) -> &str {
        self.target.name()
    }

    /// Empty without a subresource.
    #[inline]
    pub fn subresource(&self) -> &'a str {
        self.target.subresource()
    }

    /// Returns the path after the subresource, as in `proxy/<rest>`.
    pub fn rest(&self) -> &'a str {
        if let Target::Subresource { rest, .. } = self.target {
            rest
        } else {
            ""
        }
    }

    /// Returns the attributes for authorization, audit, priority and fairness, and admission.
    pub fn attributes<'s>(&'s self, user: &'s User) -> Attributes<'s> {
        let RequestInfo { version, namespace, path, .. } = *self;
        let raw = |text: &'s str| if text.is_empty() { Selector::None } else { Selector::Raw(text) };
        let (fields, labels) = match &self.target {
            Target::NonResource => return Attributes::for_path(user, self.verb.as_str(), path),
            Target::Collection(selectors) => (raw(&selectors.fields), raw(&selectors.labels)),
            _ => (Selector::None, Selector::None),
        };

        let name = self.name();
        let subresource = self.subresource();
        let resource_attributes = Attributes::for_resource(user, self.verb.as_str(), self.group, self.resource);
        Attributes {
            version,
            subresource,
            namespace,
            name,
            path,
            fields,
            labels,
            ..resource_attributes
        }
    }

    /// Whether this is a watch, a streaming subresource or a profile. Such requests have no deadline and are limited
    /// separately.
    #[inline]
    pub fn is_long_running(&self) -> bool {
        matches!(self.verb, Verb::Watch | Verb::Proxy)
            || matches!(self.subresource(), "attach" | "exec" | "proxy" | "log" | "portforward")
            || self.path.starts_with("/debug/pprof/")
    }

    /// Whether the request counts against the read-only rather than the mutating in-flight limit.
    #[inline]
    pub fn is_read_only(&self) -> bool {
        matches!(self.verb, Verb::Get | Verb::List | Verb::Watch | Verb::Method("head" | "options"))
    }
}

/// Group and version of an `apiVersion`; `None` for more than one slash.
pub fn group_version(api_version: &str) -> Option<(&str, &str)> {
    match api_version.split_once('/') {
        None => Some(("", api_version)),
        Some((_, version)) if version.contains('/') => None,
        Some((group, version)) => Some((group, version)),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn info<'a>(method: Method, path: &'a str, query: &'a str) -> RequestInfo<'a> {
        request_info(&method, path, &Query::parse(query))
    }

    #[test]
    fn resource_paths_are_parsed() {
        let table: &[(Method, &str, &str, [&str; 7])] = &[
            // method, path, query, [verb, group, version, namespace, resource, subresource, name]
            (Method::GET, "/api/v1/pods", "", ["list", "", "v1", "", "pods", "", ""]),
            (Method::GET, "/api/v1/pods", "watch=1", ["watch", "", "v1", "", "pods", "", ""]),
            (Method::GET, "/api/v1/pods", "watch=false", ["list", "", "v1", "", "pods", "", ""]),
            (Method::GET, "/api/v1/watch/pods", "", ["watch", "", "v1", "", "pods", "", ""]),
            (Method::GET, "/api/v1/namespaces/a/pods/b", "", ["get", "", "v1", "a", "pods", "", "b"]),
            (Method::GET, "/api/v1/namespaces", "", ["list", "", "v1", "", "namespaces", "", ""]),
            (Method::GET, "/api/v1/namespaces/a", "", ["get", "", "v1", "a", "namespaces", "", "a"]),
            (
                Method::PUT,
                "/api/v1/namespaces/a/finalize",
                "",
                ["update", "", "v1", "a", "namespaces", "finalize", "a"],
            ),
            (
                Method::POST,
                "/apis/apps/v1/namespaces/a/deployments",
                "",
                ["create", "apps", "v1", "a", "deployments", "", ""],
            ),
            (
                Method::PATCH,
                "/apis/apps/v1/namespaces/a/deployments/d/scale",
                "",
                ["patch", "apps", "v1", "a", "deployments", "scale", "d"],
            ),
            (Method::DELETE, "/api/v1/namespaces/a/pods", "", ["deletecollection", "", "v1", "a", "pods", "", ""]),
            (Method::DELETE, "/api/v1/nodes/n", "", ["delete", "", "v1", "", "nodes", "", "n"]),
        ];

        for (method, path, query, want) in table {
            let i = info(method.clone(), path, query);
            assert!(i.is_resource(), "{path}");
            assert_eq!(
                [i.verb.as_str(), i.group, i.version, i.namespace, i.resource, i.subresource(), i.name()],
                *want,
                "{path}"
            );
        }
    }

    #[test]
    fn paths_with_missing_segments_are_malformed() {
        for path in [
            "/api/v1/namespaces/a/pods//log",
            "/api/v1/namespaces/a/pods///log",
            "/api/v1/namespaces/a/pods/p//log",
            "/api/v1/namespaces/a//p",
            "/api/v1/namespaces//status",
            "/api/v1/watch/namespaces/a/pods/p/log",
            "/api/v1/watch/nodes/n/proxy/pods",
            "/api/v1//pods",
            "/apis//v1/pods",
        ] {
            assert_matches!(info(Method::GET, path, "").target, Target::Malformed { .. }, "{path}");
        }
    }

    #[test]
    fn field_selector_on_one_name_sets_the_name() {
        for (path, query, name) in [
            ("/api/v1/pods", "fieldSelector=metadata.name%3Dx", "x"),
            ("/api/v1/pods", "watch=1&fieldSelector=metadata.name%3D%3Dx,spec.nodeName%3Dn", "x"),
            ("/api/v1/pods", "fieldSelector=metadata.name!%3Dx", ""),
            ("/api/v1/pods", "fieldSelector=metadata.name%3D", ""),
            ("/api/v1/pods", "fieldSelector=metadata.name%3D..", ""),
            ("/api/v1/pods", "fieldSelector=metadata.namespace%3Dx", ""),
            ("/api/v1/watch/pods", "fieldSelector=metadata.name%3Dx", ""),
            ("/api/v1/namespaces/a/pods/y", "fieldSelector=metadata.name%3Dx", "y"),
        ] {
            assert_eq!(info(Method::GET, path, query).name(), name, "{path}?{query}");
        }
        assert_eq!(info(Method::DELETE, "/api/v1/namespaces/a/pods", "fieldSelector=metadata.name%3Dx").name(), "");
    }

    #[test]
    fn non_resource_paths_use_the_method_as_verb() {
        for path in
            ["/", "/api", "/apis", "/apis/apps", "/apis/apps/v1", "/api/v1", "/healthz", "/version", "/api/v1/watch"]
        {
            let i = info(Method::GET, path, "");
            assert!(!i.is_resource(), "{path}");
            assert_eq!((i.verb.as_str(), i.resource, i.is_incomplete), ("get", "", path.ends_with("watch")), "{path}");
        }
    }
}
