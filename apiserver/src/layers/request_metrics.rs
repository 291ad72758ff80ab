//! Request metrics, with kube-apiserver's names and labels. Metric handles are cached, so a request costs only a few
//! atomic additions.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, Method, StatusCode};
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::request::options::validate_dry_run;
use kuorum_apiserver_http::request::query::Query;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_state::app::health;
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_apiserver_telemetry::monitoring;
use kuorum_kinds::kind::Kind;
use kuorum_schema::Verb;
use metrics::{Counter, Gauge, Histogram, Label};
use parking_lot::RwLock;

use super::Stage;

/// Caps label cardinality, which the served kinds normally bound, against unusual clients.
const SERIES_MAX: usize = 20_000;
/// Clients that get their own label value, matched by the first part of the user agent.
const SYSTEM_CLIENTS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
const APPLY: &str = "application/apply-patch";

/// A request whose response is ready.
pub struct CompletedRequest<'a> {
    pub parts: &'a http::request::Parts,
    pub query: &'a Query<'a>,
    pub info: &'a RequestInfo<'a>,
    /// The kind that the path names, if it is served.
    pub kind: Option<&'a Kind>,
    pub code: StatusCode,
    pub started: Instant,
    /// The time spent waiting for admission webhooks and for seats.
    pub excluded: Duration,
    /// See [`ReceivedRequest::mark_terminated`].
    pub terminated: bool,
}

/// The stage that records request metrics.
pub struct RequestMetrics<N> {
    next: N,
    series: RwLock<Handles>,
}

#[derive(Default)]
struct Handles {
    /// See [`monitoring::generation`].
    generation: u64,
    by_labels: HashMap<u64, Arc<Series>>,
}

struct Series {
    total: Counter,
    seconds: Histogram,
    /// The duration without [`CompletedRequest::excluded`]; not for dry runs.
    sli_seconds: Option<Histogram>,
    /// Response sizes; reads only.
    bytes: Option<Histogram>,
    /// Long-running requests only.
    running: Option<Gauge>,
}

impl<N: Stage<Arc<ReceivedRequest>, Response>> Stage<Arc<ReceivedRequest>, Response> for RequestMetrics<N> {
    async fn run(&self, request: &Arc<ReceivedRequest>, payload: Payload) -> Response {
        let mut response = self.next.run(request, payload).await;
        let info = request.info();
        let served = request.app.kinds.load();
        let kind = if info.is_resource() {
            served
                .registry
                .resource(info.group, info.version, info.resource)
                .map(|kind| &**kind)
        } else {
            None
        };

        let completed = CompletedRequest {
            parts: request.parts(),
            query: request.query(),
            info,
            kind,
            code: response.status(),
            started: request.arrived,
            excluded: request.excluded_time.total(),
            terminated: request.is_terminated(),
        };
        self.record(&completed, response.body_mut());
        response
    }
}

impl<N> RequestMetrics<N> {
    pub fn new(next: N) -> Self {
        RequestMetrics { next, series: RwLock::default() }
    }

    /// Records a request once its response body is complete.
    fn record(&self, completed: &CompletedRequest<'_>, body: &mut Body) {
        let labels = Labels::new(completed);
        if completed.terminated {
            metrics::counter!("apiserver_request_terminations_total", labels.with_code()).increment(1);
        }
        if let Some(kind) = completed.kind.filter(|kind| kind.descriptor.deprecation.is_some()) {
            labels.record_deprecated(kind);
        }

        let Some(series) = self.series(&labels, completed.info) else {
            return;
        };
        if let Some(running) = &series.running {
            running.increment(1.0);
        }

        let CompletedRequest { started, excluded, .. } = *completed;
        body.on_complete(move |bytes| {
            let elapsed = started.elapsed();
            series.total.increment(1);
            series.seconds.record(elapsed);
            if let Some(sli) = &series.sli_seconds {
                sli.record(elapsed.saturating_sub(excluded));
            }
            if let Some(sizes) = &series.bytes {
                sizes.record(bytes as f64);
            }
            if let Some(running) = &series.running {
                running.decrement(1.0);
            }
        });
    }

    fn series(&self, labels: &Labels<'_>, info: &RequestInfo<'_>) -> Option<Arc<Series>> {
        let mut hasher = DefaultHasher::new();
        labels.hash(&mut hasher);
        let id = hasher.finish();
        let generation = monitoring::generation();
        let handles = self.series.read();
        if handles.generation == generation
            && let Some(series) = handles.by_labels.get(&id)
        {
            return Some(series.clone());
        }

        drop(handles);
        let mut handles = self.series.write();
        if handles.generation != generation {
            *handles = Handles { generation, by_labels: HashMap::new() };
        }
        if handles.by_labels.len() >= SERIES_MAX {
            return None;
        }

        let series = handles
            .by_labels
            .entry(id)
            .or_insert_with(|| Arc::new(Series::new(labels, info)));
        Some(series.clone())
    }
}

impl Series {
    fn new(labels: &Labels<'_>, info: &RequestInfo<'_>) -> Self {
        let common = labels.common();
        let mut counted = labels.with_code();
        counted.extend([Label::new("dry_run", labels.dry_run), Label::new("system_client", labels.client)]);
        let mut timed = common.clone();
        timed.push(Label::new("dry_run", labels.dry_run));

        let reads = matches!(labels.verb, "GET" | "LIST" | "WATCH");
        Series {
            total: metrics::counter!("apiserver_request_total", counted),
            seconds: metrics::histogram!("apiserver_request_duration_seconds", timed),
            sli_seconds: labels
                .dry_run
                .is_empty()
                .then(|| metrics::histogram!("apiserver_request_sli_duration_seconds", common.clone())),
            bytes: reads.then(|| metrics::histogram!("apiserver_response_sizes", common.clone())),
            running: info
                .is_long_running()
                .then(|| metrics::gauge!("apiserver_longrunning_requests", common)),
        }
    }
}

/// The metric labels of a request.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct Labels<'a> {
    verb: &'static str,
    group: &'a str,
    version: &'a str,
    resource: &'a str,
    subresource: &'a str,
    scope: &'static str,
    dry_run: &'static str,
    client: &'static str,
    code: u16,
}

impl<'a> Labels<'a> {
    fn new(completed: &CompletedRequest<'a>) -> Self {
        let CompletedRequest { parts, query, info, kind, code, .. } = *completed;
        let code = code.as_u16();
        let client = system_client(&parts.headers);
        let Some(kind) = kind else {
            // Unknown paths share one series, so a path scan cannot inflate cardinality.
            let health = health::PATHS
                .iter()
                .chain(&["/metrics"])
                .find(|path| info.path.starts_with(**path));

            let verb = if info.is_resource() { "other" } else { method_label(&parts.method) };
            return Labels {
                verb,
                subresource: health.copied().unwrap_or(""),
                client,
                code,
                ..Labels::default()
            };
        };

        let is_known = |name: &&str| kind.descriptor.subresource(name).is_some();
        Labels {
            verb: verb(parts, info),
            group: info.group,
            version: info.version,
            resource: info.resource,
            subresource: Some(info.subresource()).filter(is_known).unwrap_or(""),
            scope: scope(&parts.method, info, kind),
            dry_run: dry_run(query),
            client,
            code,
        }
    }

    fn common(&self) -> Vec<Label> {
        vec![
            Label::new("verb", self.verb),
            Label::new("group", self.group.to_owned()),
            Label::new("version", self.version.to_owned()),
            Label::new("resource", self.resource.to_owned()),
            Label::new("subresource", self.subresource.to_owned()),
            Label::new("scope", self.scope),
            Label::new("component", if self.resource.is_empty() { "" } else { "apiserver" }),
        ]
    }

    fn with_code(&self) -> Vec<Label> {
        let mut labels = self.common();
        labels.push(Label::new("code", self.code.to_string()));
        labels
    }

    /// Records the use of a deprecated API.
    fn record_deprecated(&self, kind: &Kind) {
        let labels = [
            ("group", self.group.to_owned()),
            ("version", self.version.to_owned()),
            ("resource", kind.descriptor.plural.to_owned()),
            ("subresource", self.subresource.to_owned()),
            ("removed_release", kind.removed_release().unwrap_or_default().to_owned()),
        ];
        metrics::gauge!("apiserver_requested_deprecated_apis", &labels).set(1.0);
    }
}

/// Returns the `verb` label: the HTTP method, except for lists, watches, connects and server-side apply.
pub(super) fn verb(parts: &http::request::Parts, info: &RequestInfo<'_>) -> &'static str {
    let applies = || {
        parts
            .headers
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(APPLY.as_bytes()))
    };
    match (info.verb, info.subresource()) {
        (Verb::Watch, _) => "WATCH",
        (Verb::List, _) => "LIST",
        (_, "attach" | "exec" | "log" | "portforward" | "proxy") | (Verb::Proxy, _) => "CONNECT",
        (Verb::Patch, _) if applies() => "APPLY",
        _ => method_label(&parts.method),
    }
}

fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET | Method::HEAD => "GET",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        _ => "other",
    }
}

/// Returns the `scope` label: `resource` (which includes creates), `namespace` or `cluster`.
fn scope(method: &Method, info: &RequestInfo<'_>, kind: &Kind) -> &'static str {
    // A list has a name if its field selector has one. Upstream labels a built-in kind's requests by their route.
    let is_built_in_list = info.verb == Verb::List && !kind.is_unstructured();
    let is_named = !info.name().is_empty() && !is_built_in_list;
    match info {
        _ if method == Method::POST || is_named => "resource",
        _ if !info.namespace.is_empty() => "namespace",
        _ => "cluster",
    }
}

fn dry_run(query: &Query<'_>) -> &'static str {
    match query.get("dryRun") {
        None => "",
        Some(_) if validate_dry_run(query.all("dryRun")).is_empty() => "All",
        Some(_) => "invalid",
    }
}

fn system_client(headers: &HeaderMap) -> &'static str {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
    let name = agent.and_then(|agent| agent.split_once('/')).map_or("", |(name, _)| name);
    SYSTEM_CLIENTS.into_iter().find(|client| *client == name).unwrap_or("")
}

#[cfg(test)]
mod tests {
    use kuorum_kinds::registry::Registry;

    use super::*;
    use kuorum_apiserver_http::request::info::request_info;

    #[test]
    fn labels_match_kube_apiserver() {
        let registry = Registry::builtin().unwrap();
        let labels = |method: &str, uri: &str, header: (&str, &str)| {
            let request = http::Request::builder()
                .method(method)
                .uri(uri)
                .header(header.0, header.1)
                .body(())
                .unwrap();

            let parts = request.into_parts().0;
            let query = Query::parse(parts.uri.query().unwrap_or(""));
            let info = request_info(&parts.method, parts.uri.path(), &query);
            let kind = registry.resource(info.group, info.version, info.resource).map(|kind| &**kind);
            let completed = CompletedRequest {
                parts: &parts,
                query: &query,
                info: &info,
                kind,
                code: StatusCode::OK,
                started: Instant::now(),
                excluded: Duration::ZERO,
                terminated: false,
            };
            let Labels { verb, resource, subresource, scope, dry_run, client, .. } = Labels::new(&completed);
            [verb, resource, subresource, scope, dry_run, client].join(" ")
        };

        let none = ("accept", "*/*");
        let table = [
            ("GET", "/api/v1/pods", none, "LIST pods  cluster  "),
            ("GET", "/api/v1/namespaces/a/pods", none, "LIST pods  namespace  "),
            ("GET", "/api/v1/namespaces/a/pods?watch=1", none, "WATCH pods  namespace  "),
            ("GET", "/api/v1/nodes?fieldSelector=metadata.name%3Da", none, "LIST nodes  cluster  "),
            ("HEAD", "/api/v1/namespaces/a/pods/b", none, "GET pods  resource  "),
            ("POST", "/api/v1/namespaces/a/pods?dryRun=All", none, "POST pods  resource All "),
            ("POST", "/api/v1/namespaces/a/pods?dryRun=Some", none, "POST pods  resource invalid "),
            ("POST", "/api/v1/namespaces/a/pods/b/exec", none, "CONNECT pods exec resource  "),
            ("GET", "/api/v1/namespaces/a/pods/b/log", none, "CONNECT pods log resource  "),
            ("DELETE", "/api/v1/namespaces/a/pods", none, "DELETE pods  namespace  "),
            (
                "PATCH",
                "/api/v1/namespaces/a/pods/b/status",
                ("content-type", "application/apply-patch+yaml"),
                "APPLY pods status resource  ",
            ),
            ("PATCH", "/api/v1/nodes/b", ("content-type", "application/json-patch+json"), "PATCH nodes  resource  "),
            (
                "PUT",
                "/api/v1/nodes/b",
                ("user-agent", "kube-scheduler/v1.36.2 (linux/amd64)"),
                "PUT nodes  resource  kube-scheduler",
            ),
            ("GET", "/api/v1/inventions/b", none, "other     "),
            ("GET", "/api/v1/pods/b/invention", none, "GET pods  resource  "),
            ("GET", "/readyz/ping", none, "GET  /readyz   "),
            ("GET", "/version", none, "GET     "),
        ];

        for (method, uri, header, expected) in table {
            assert_eq!(labels(method, uri, header), expected, "{method} {uri}");
        }
    }
}
