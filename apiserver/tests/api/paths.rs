//! Checks that authorization and routing interpret every request identically, for every method, path shape and
//! resource.

pub mod aggregated;
mod least_privilege;
mod shapes;
mod subject;

use std::collections::{BTreeSet, HashMap};

use futures_util::{StreamExt, future, stream};
use http::Method;
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::Response;
use kuorum_schema::Value;
use regex::Regex;

use crate::harness::{MERGE, Server};
use subject::Subject;

const METHODS: [Method; 7] =
    [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::HEAD, Method::OPTIONS];
/// The number of resources tested concurrently. Each has its own server and waits a second for its watches to end.
const SERVERS_MAX: usize = 24;

/// A request without its user.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Probe {
    method: Method,
    uri: String,
    upgrades: bool,
}

impl Probe {
    fn with_query(&self, query: &str) -> Probe {
        let separator = if self.uri.contains('?') { '&' } else { '?' };
        Probe {
            uri: format!("{}{separator}{query}", self.uri),
            ..self.clone()
        }
    }

    /// Sends the request and returns when the response headers arrive. Watches time out after a second.
    async fn send(&self, server: &Server, user: Option<&str>, body: String) -> Response {
        let mut request = http::Request::builder()
            .method(self.method.clone())
            .uri(self.with_query("timeoutSeconds=1").uri)
            .header("authorization", "Bearer admin-token")
            .header("content-type", if self.method == Method::PATCH { MERGE } else { "application/json" });
        if let Some(user) = user {
            request = request.header("impersonate-user", user);
        }

        if self.upgrades {
            request = request.header("connection", "Upgrade").header("upgrade", "SPDY/3.1");
        }

        let request = request.body(Payload::from(bytes::Bytes::from(body))).unwrap();
        server
            .app
            .handle(ClientConnection::new(([127, 0, 0, 1], 1234).into(), Vec::new()).into(), request)
            .await
    }

    /// Returns the request's authorization attributes, parsed from the denial message for an anonymous user.
    async fn authorized_as(&self, server: &Server) -> AuthorizedAttributes {
        static DENIED: std::sync::LazyLock<Regex> = std::sync::LazyLock::new(|| {
            let request = r#"cannot (\w*) resource "([^"/]*)/?([^"]*)" in API group "([^"]*)""#;
            Regex::new(&format!(r#"{request} (?:in the namespace "([^"]*)"|at the cluster scope)$"#)).unwrap()
        });

        // A response to HEAD has no body to parse.
        let method = if self.method == Method::HEAD {
            Method::GET
        } else {
            self.method.clone()
        };
        let denial = ResponseSummary::read(
            Probe { method, ..self.clone() }
                .send(server, Some("system:anonymous"), String::new())
                .await,
        )
        .await;

        let captures = DENIED
            .captures(&denial.message)
            .unwrap_or_else(|| panic!("{self:?}: {denial:?}"));
        let part = |index| captures.get(index).map_or("", |part| part.as_str()).to_owned();
        let verb = part(1);

        let resource = part(2);
        let subresource = part(3);
        let group = part(4);
        let namespace = part(5);
        AuthorizedAttributes {
            verb,
            group,
            resource,
            subresource,
            namespace,
            name: denial.status_name,
        }
    }
}

#[derive(Debug)]
struct AuthorizedAttributes {
    verb: String,
    group: String,
    resource: String,
    subresource: String,
    namespace: String,
    name: String,
}

impl AuthorizedAttributes {
    /// Returns the request that client-go sends for these attributes, or `None` if there is none.
    fn canonical(&self, version: &str, sent: &Probe) -> Option<Probe> {
        let AuthorizedAttributes { verb, group, resource, subresource, namespace, name } = self;
        let base = if group.is_empty() {
            format!("/api/{version}")
        } else {
            format!("/apis/{group}/{version}")
        };

        let is_namespace_object = resource == "namespaces" && namespace == name;
        let scope = if namespace.is_empty() || is_namespace_object {
            String::new()
        } else {
            format!("/namespaces/{namespace}")
        };

        let collection = format!("{base}{scope}/{resource}");
        let selector = match name.as_str() {
            // A selector without an object name only narrows the request, so keep it as sent.
            "" => sent
                .uri
                .split(['?', '&'])
                .find(|pair| pair.starts_with("fieldSelector="))
                .unwrap_or("")
                .to_owned(),
            name => format!("fieldSelector=metadata.name%3D{name}"),
        };

        let object = format!("{collection}/{name}/{subresource}").trim_end_matches('/').to_owned();
        let (method, uri) = match (verb.as_str(), name.as_str(), subresource.as_str()) {
            ("list", _, "") => (Method::GET, format!("{collection}?{selector}")),
            ("watch", _, "") => (Method::GET, format!("{collection}?watch=1&{selector}")),
            ("create", "", "") => (Method::POST, collection),
            ("deletecollection", "", "") => (Method::DELETE, format!("{collection}?{selector}")),
            (_, "", _) => return None,
            // A proxy forwards every method.
            ("get" | "", _, "proxy") => (sent.method.clone(), object),
            ("get", ..) => (Method::GET, object),
            ("create", ..) => (Method::POST, object),
            ("update", ..) => (Method::PUT, object),
            ("patch", ..) => (Method::PATCH, object),
            ("delete", ..) => (Method::DELETE, object),
            _ => return None,
        };
        Some(Probe { method, uri, upgrades: sent.upgrades })
    }
}

/// An object in a response.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ReturnedObject {
    kind: String,
    namespace: String,
    name: String,
}

/// The parts of a response that identify the executed request.
#[derive(Debug)]
struct ResponseSummary {
    code: u16,
    /// The message of a Status, or a plain text body.
    message: String,
    /// The name in the details of a Status.
    status_name: String,
    /// Whether the body is a list, watch events or one object.
    form: &'static str,
    objects: BTreeSet<ReturnedObject>,
}

impl ResponseSummary {
    async fn read(response: Response) -> ResponseSummary {
        let code = response.status().as_u16();
        let streams = response.body().is_open_ended();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let documents: Result<Vec<Value>, _> = serde_json::Deserializer::from_slice(&body).into_iter().collect();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let returned = |kind: &str, object: &Value| ReturnedObject {
            kind: kind.to_owned(),
            namespace: text(&object["metadata"]["namespace"]),
            name: text(&object["metadata"]["name"]),
        };

        let summarize = |object: &Value| returned(&text(&object["kind"]), object);
        let empty = ResponseSummary {
            code,
            message: String::new(),
            status_name: String::new(),
            form: "",
            objects: BTreeSet::new(),
        };

        match documents.as_deref() {
            Ok(events) if streams => {
                let changes = events.iter().filter(|event| event["type"] != "BOOKMARK");
                ResponseSummary {
                    form: "watch",
                    objects: changes.map(|event| summarize(&event["object"])).collect(),
                    ..empty
                }
            }
            Ok([status]) if status["kind"] == "Status" => ResponseSummary {
                message: text(&status["message"]),
                status_name: text(&status["details"]["name"]),
                ..empty
            },
            Ok([list]) if list["items"].is_array() => {
                let kind = text(&list["kind"]);
                let items = list["items"].as_array().into_iter().flatten();
                let objects = items.map(|item| returned(kind.trim_end_matches("List"), item)).collect();
                ResponseSummary { form: "list", objects, ..empty }
            }
            Ok([object]) => ResponseSummary { form: "object", objects: [summarize(object)].into(), ..empty },
            _ => ResponseSummary {
                message: String::from_utf8_lossy(&body).into_owned(),
                ..empty
            },
        }
    }

    /// Whether the request was rejected for its path or method, before any verb ran.
    fn is_unrouted(&self) -> bool {
        match self.code {
            400 => self.message == "name must be provided" || self.message.starts_with("Name parameter invalid"),
            404 => self.status_name.is_empty(),
            code => code == 405,
        }
    }
}

/// Starts the requests in sequence and reads their responses concurrently.
async fn outcomes(subject: &Subject, user: Option<&str>, probes: &[Probe]) -> Vec<ResponseSummary> {
    let mut responses = Vec::new();
    for probe in probes {
        responses.push(probe.send(&subject.server, user, subject.body(probe)).await);
    }
    future::join_all(responses.into_iter().map(ResponseSummary::read)).await
}

/// Compares each request that is served with the canonical request for the attributes that were authorized. Returns
/// how many were served.
async fn compare_with_canonical(subject: Subject) -> usize {
    let descriptor = &subject.kind.descriptor;
    let subresources = descriptor
        .subresources
        .iter()
        .map(|subresource| subresource.name)
        .chain(["", "unknown"]);

    let dry_run = |probe: &Probe| {
        if probe.method == Method::GET {
            probe.clone()
        } else {
            probe.with_query("dryRun=All")
        }
    };
    let probes: Vec<Probe> = subresources
        .flat_map(|name| subject.probes(name, &METHODS))
        .map(|p| dry_run(&p))
        .collect();

    let mut served = Vec::new();
    for (probe, outcome) in probes.iter().zip(outcomes(&subject, None, &probes).await) {
        if outcome.is_unrouted() {
            continue;
        }

        let authorized = probe.authorized_as(&subject.server).await;
        // A custom resource reports an unknown subresource as a missing object.
        if outcome.code == 404
            && !authorized.subresource.is_empty()
            && descriptor.subresource(&authorized.subresource).is_none()
        {
            continue;
        }

        let canonical = authorized.canonical(descriptor.version, probe);
        let canonical = canonical.unwrap_or_else(|| panic!("{probe:?} is authorized as {authorized:?}: {outcome:?}"));
        served.push((probe, outcome, authorized, dry_run(&canonical)));
    }

    let mut canonical: Vec<Probe> = served.iter().map(|(.., canonical)| canonical.clone()).collect();
    canonical.sort_by_key(|probe| format!("{probe:?}"));
    canonical.dedup();

    let expected: HashMap<_, _> = canonical.iter().zip(outcomes(&subject, None, &canonical).await).collect();
    for (probe, got, authorized, canonical) in &served {
        let want = &expected[canonical];
        let context = format!("{probe:?} is authorized as {authorized:?}");
        assert_eq!((got.code, got.form, &got.message), (want.code, want.form, &want.message), "{context}");
        // Selectors that are not part of the attributes may narrow the result further.
        assert!(got.objects.is_subset(&want.objects), "{context}: {got:?}");

        for object in &got.objects {
            let in_namespace = ["", &object.namespace].contains(&authorized.namespace.as_str());
            assert!(in_namespace || object.namespace.is_empty(), "{context}: {object:?}");
            assert!(["", &object.name].contains(&authorized.name.as_str()), "{context}: {object:?}");
        }
    }
    served.len()
}

/// Runs `test` on every resource and returns the sum of the results.
async fn for_every_resource(test: impl AsyncFn(Subject) -> usize) -> usize {
    let runs = stream::iter(Subject::all().await).map(|subject| async { test(subject.await).await });
    runs.buffer_unordered(SERVERS_MAX)
        .fold(0, |sum, count| async move { sum + count })
        .await
}

#[tokio::test]
async fn executed_request_matches_the_authorized_attributes() {
    let served = for_every_resource(compare_with_canonical).await;
    assert!(served > 3000, "only {served} requests were served");
}
