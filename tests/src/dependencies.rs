//! A front-end's dependencies, for the tests and for `benches/faults`: mocks that can fail, and a request for each.

mod mocks;
pub mod relay;

use serde_json::{Value, json};

pub use mocks::{Fault, Mocks};

/// The token webhook accepts only tokens that begin with this.
pub const NAME_PREFIX: &str = "mock-";

/// A request that needs a dependency.
pub struct Dependent {
    pub dependency: &'static str,
    pub path: &'static str,
    /// Gets a name with [`NAME_PREFIX`] that no cache knows. Without a body, the request is a GET.
    pub body: Option<fn(&str) -> Value>,
    /// A part of the response when the dependency works.
    pub expected: &'static str,
}

/// Traces are exported for all requests, and the OIDC issuer is called without any.
pub const DEPENDENTS: [Dependent; 7] = [
    Dependent {
        dependency: "token webhook",
        path: "/apis/authentication.k8s.io/v1/tokenreviews",
        body: Some(|name| json!({"spec": {"token": name}})),
        expected: r#""authenticated":true"#,
    },
    Dependent {
        dependency: "authorization webhook",
        path: "/apis/authorization.k8s.io/v1/subjectaccessreviews",
        body: Some(|name| json!({"spec": {"user": name, "nonResourceAttributes": {"verb": "get", "path": "/a"}}})),
        expected: r#""allowed":true"#,
    },
    Dependent {
        dependency: "admission webhook",
        path: "/api/v1/namespaces/default/limitranges",
        body: Some(|name| json!({"metadata": {"name": name}})),
        expected: r#""kind":"LimitRange""#,
    },
    Dependent {
        dependency: "KMS plugin",
        path: "/api/v1/namespaces/default/secrets",
        body: Some(|name| json!({"metadata": {"name": name}})),
        expected: r#""kind":"Secret""#,
    },
    Dependent {
        dependency: "audit log and webhook",
        path: "/api/v1/namespaces/default/podtemplates",
        body: None,
        expected: "PodTemplateList",
    },
    Dependent {
        dependency: "extension API server",
        path: "/apis/example.com/v1/things",
        body: None,
        expected: "ThingList",
    },
    Dependent {
        dependency: "kubelet",
        path: "/api/v1/namespaces/default/pods/p/log",
        body: None,
        expected: "a line",
    },
];
