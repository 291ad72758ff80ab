//! The `proxy` subresource of nodes, pods and services.

use http::header::{CACHE_CONTROL, HOST, LOCATION};
use http::{HeaderValue, Method, StatusCode};
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::query::encode_path;
use kuorum_apiserver_http::request::upgrade::is_upgrade;
use kuorum_apiserver_http::response::gzip::accepts_gzip;
use kuorum_apiserver_http::response::{Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::proxy;
use kuorum_apiserver_state::backends::service::host_port;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_outbound::{CallError, Client};
use kuorum_schema::api::core_v1::{ContainerPort, Pod};
use kuorum_schema::names::ip::{is_global_unicast, parse_ip_sloppy};
use kuorum_schema::request::{Cause, Dependency};
use kuorum_schema::url::clean_path;

use super::kubelet::Kubelet;
use super::links::LinkRewriter;
use super::{get_cached, service_target, unavailable};

/// A proxy target in the form `[scheme:]name[:port]`.
#[derive(Debug, PartialEq)]
struct SchemeNamePort<'a> {
    scheme: Option<&'a str>,
    name: &'a str,
    port: &'a str,
}

struct ProxyTarget<'a> {
    client: &'a Client,
    scheme: &'a str,
    /// `host[:port]`
    address: String,
}

pub async fn proxy_request(request: &ResourceRequest<'_>, path: &str, payload: Payload) -> Result<Response, ApiError> {
    let backend = match SchemeNamePort::parse(request.info.name()) {
        Some(node) if request.info.resource == "nodes" && node.port.is_empty() => {
            Dependency::Kubelet(node.name.to_owned()).into()
        }
        _ => Cause::Ordinary("proxied applications fail"),
    };
    proxy::blaming(backend, request.base, relay(request, path, payload)).await
}

async fn relay(request: &ResourceRequest<'_>, path: &str, payload: Payload) -> Result<Response, ApiError> {
    let base = request.base;
    let parts = request.base.parts();
    let ProxyTarget { client, scheme, address } = resolve_target(request)?;
    let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let requested_path = request.info.path.trim_end_matches('/');
    let proxy_path = requested_path.strip_suffix(request.info.rest()).unwrap_or_default();
    let prefix = encode_path(proxy_path.trim_end_matches('/'));

    let upgrades = is_upgrade(&parts.headers);
    if path.is_empty() && !upgrades && matches!(parts.method, Method::GET | Method::HEAD) {
        // Redirect to a trailing slash, which the page's relative links need.
        let mut redirect = respond::empty(StatusCode::MOVED_PERMANENTLY);
        proxy::set_header(redirect.headers_mut(), LOCATION, &format!("/{}/{query}", prefix.trim_start_matches('/')));
        return Ok(redirect);
    }

    let path = encode_path(&clean_path(path));
    let mut outgoing = proxy::forwarded_request(base, &format!("{scheme}://{address}{path}{query}"), payload)?;
    if upgrades {
        return proxy::upgrade(base, client, outgoing).await;
    }

    proxy::set_header(outgoing.headers_mut(), "x-forwarded-uri", &format!("{prefix}{path}"));
    let front_end_host = outgoing
        .headers()
        .get(HOST)
        .and_then(|host| host.to_str().ok())
        .unwrap_or_default()
        .to_owned();

    let backend_response = proxy::send(base, client, outgoing).await.map_err(|error| match error {
        CallError::AddressNotAllowed => ApiError::bad_request(error.to_string()),
        error => unavailable(format!("error trying to reach service: {error}")),
    })?;
    let mut response = proxy::relay_response(base, backend_response);
    if let Some(entry) = response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"))
    {
        response.headers_mut().append(CACHE_CONTROL, entry);
    }

    let rewriter = LinkRewriter {
        prefix,
        server: address,
        front_end: front_end_host,
        client_accepts_gzip: accepts_gzip(request.headers),
    };
    rewriter.rewrite(response).await
}

fn resolve_target<'a>(request: &ResourceRequest<'a>) -> Result<ProxyTarget<'a>, ApiError> {
    let clients = &request.app.node_clients;
    let descriptor = &request.kind.descriptor;
    let invalid =
        || ApiError::bad_request(format!("invalid {} request {:?}", descriptor.singular, request.info.name()));
    let named = SchemeNamePort::parse(request.info.name()).ok_or_else(invalid)?;
    let port = || {
        (!named.port.is_empty())
            .then(|| named.port.parse::<u16>().map(i64::from))
            .transpose()
            .map_err(|_| invalid())
    };

    let mut client = &clients.workload;
    let mut scheme = named.scheme.unwrap_or("http");
    let (host, port) = match descriptor.plural {
        "services" => {
            let target = service_target::pick(request, named.name, named.port)?;
            (check_allowed(&target.ip)?, Some(target.port))
        }
        "nodes" => {
            let kubelet = Kubelet::for_node(request.app, &get_cached(request, named.name)?)?;
            let port = port()?.unwrap_or(kubelet.port);
            if port == kubelet.port {
                client = &clients.proxied_kubelet;
                scheme = "https";
            }
            (check_allowed(&kubelet.host)?, Some(port))
        }
        _ => {
            let pod = get_cached(request, named.name)?;
            let first = Pod::of(&pod)
                .spec()
                .containers()
                .iter()
                .find_map(|container| container.ports().first().map(ContainerPort::container_port));
            (check_allowed(Pod::of(&pod).status().pod_ip())?, port()?.or(first))
        }
    };

    Ok(ProxyTarget {
        client,
        scheme,
        address: host_port(&host, port.unwrap_or(if scheme == "https" { 443 } else { 80 })),
    })
}

/// Rejects loopback, link-local and other non-global addresses. Host names are checked when they are resolved.
fn check_allowed(host: &str) -> Result<String, ApiError> {
    match parse_ip_sloppy(host) {
        Some(ip) if is_global_unicast(ip) => Ok(ip.to_string()),
        None if !host.is_empty() && !host.contains(':') => Ok(host.to_owned()),
        _ => Err(ApiError::bad_request(CallError::AddressNotAllowed.to_string())),
    }
}

impl<'a> SchemeNamePort<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, name, port) = match text.split(':').collect::<Vec<_>>()[..] {
            [name] => (None, name, ""),
            [name, port] | ["", name, port] => (None, name, port),
            [scheme @ ("http" | "https"), name, port] => (Some(scheme), name, port),
            _ => return None,
        };
        (!name.is_empty()).then_some(SchemeNamePort { scheme, name, port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxies_are_addressed_by_scheme_name_and_port() {
        assert_eq!(SchemeNamePort::parse("web"), Some(SchemeNamePort { scheme: None, name: "web", port: "" }));
        assert_eq!(SchemeNamePort::parse("web:80"), Some(SchemeNamePort { scheme: None, name: "web", port: "80" }));
        assert_eq!(
            SchemeNamePort::parse("https:web:"),
            Some(SchemeNamePort { scheme: Some("https"), name: "web", port: "" })
        );

        for bad in ["", ":80", "ftp:web:21", "a:b:c:d"] {
            assert_eq!(SchemeNamePort::parse(bad), None, "{bad}");
        }
    }
}
