//! `proxy` of nodes, pods and services.

use http::header::{CACHE_CONTROL, HOST, LOCATION};
use http::{HeaderValue, Method, StatusCode};
use kuorum_kinds::value as json;
use kuorum_outbound::{Client, NOT_ALLOWED};
use kuorum_schema::names::ip::{is_global_unicast, parse_ip_sloppy};
use rand::seq::IndexedRandom;
use serde_json::Value;

use super::find;
use super::kubelet::Kubelet;
use super::links::{Links, clean};
use crate::answer::compression::accepts_gzip;
use crate::answer::respond;
use crate::backends::proxy;
use crate::backends::service::host_port;
use crate::body::Payload;
use crate::call::{Call, Response};
use crate::request::query::{encode_path, parse_int};
use crate::request::upgrade::is_upgrade;
use crate::status::ApiError;

/// `[scheme:]name[:port]`, as proxies are addressed.
#[derive(Debug, PartialEq)]
struct Named<'a> {
    scheme: Option<&'a str>,
    name: &'a str,
    port: &'a str,
}

struct Target<'a> {
    client: &'a Client,
    scheme: &'a str,
    /// `host[:port]`
    address: String,
}

pub async fn pass_on(call: &Call<'_>, path: &str, payload: Payload) -> Result<Response, ApiError> {
    let (request, parts) = (call.request, call.request.parts());
    let Target { client, scheme, address } = target(call)?;
    let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let prefix = encode_path(
        call.info.path.trim_end_matches('/').strip_suffix(call.info.rest()).unwrap_or_default().trim_end_matches('/'),
    );
    let upgrades = is_upgrade(&parts.headers);
    if path.is_empty() && !upgrades && matches!(parts.method, Method::GET | Method::HEAD) {
        // Relative links of the page need the slash.
        let mut redirect = respond::empty(StatusCode::MOVED_PERMANENTLY);
        proxy::set(redirect.headers_mut(), LOCATION, &format!("/{}/{query}", prefix.trim_start_matches('/')));
        return Ok(redirect);
    }
    let path = encode_path(&clean(path));
    let mut outgoing = proxy::handed_on(request, &format!("{scheme}://{address}{path}{query}"), payload)?;
    if upgrades {
        return proxy::upgrade(request, client, outgoing).await;
    }
    proxy::set(outgoing.headers_mut(), "x-forwarded-uri", &format!("{prefix}{path}"));
    let own_host = outgoing.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default().to_owned();
    let answer = proxy::send(request, client, outgoing).await.map_err(|why| match why.to_string() {
        why if why == NOT_ALLOWED => ApiError::bad_request(why),
        why => unavailable(format!("error trying to reach service: {why}")),
    })?;
    let mut response = proxy::relayed(request, answer);
    if let Some(own) = response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private")) {
        response.headers_mut().append(CACHE_CONTROL, own);
    }
    Links { prefix, server: address, front_end: own_host, client_takes_gzip: accepts_gzip(call.headers) }
        .rewrite(response)
        .await
}

fn target<'a>(call: &Call<'a>) -> Result<Target<'a>, ApiError> {
    let (clients, row) = (&call.app.node_clients, &call.kind.row);
    let invalid = || ApiError::bad_request(format!("invalid {} request {:?}", row.singular, call.info.name()));
    let named = Named::parse(call.info.name()).ok_or_else(invalid)?;
    let port = || {
        (!named.port.is_empty()).then(|| named.port.parse::<u16>().map(i64::from)).transpose().map_err(|_| invalid())
    };
    let (mut client, mut scheme) = (&clients.workload, named.scheme.unwrap_or("http"));
    let (host, port) = match row.plural {
        "services" => endpoint(call, &named).and_then(|(host, port)| Ok((allowed(&host)?, port)))?,
        "nodes" => {
            let kubelet = Kubelet::of_node(call.app, &find(call, named.name)?)?;
            let port = port()?.unwrap_or(kubelet.port);
            if port == kubelet.port {
                (client, scheme) = (&clients.proxied_kubelet, "https");
            }
            (allowed(&kubelet.host)?, Some(port))
        }
        _ => {
            let pod = find(call, named.name)?;
            let first = json::items(&pod, "spec.containers")
                .iter()
                .find_map(|container| container["ports"][0]["containerPort"].as_i64());
            (allowed(json::text(&pod, "status.podIP"))?, port()?.or(first))
        }
    };

    Ok(Target { client, scheme, address: host_port(&host, port.unwrap_or(if scheme == "https" { 443 } else { 80 })) })
}

/// Refuses addresses that lead to the front-end's own machine or link. A name is checked when it is resolved.
fn allowed(host: &str) -> Result<String, ApiError> {
    match parse_ip_sloppy(host) {
        Some(ip) if is_global_unicast(ip) => Ok(ip.to_string()),
        None if !host.is_empty() && !host.contains(':') => Ok(host.to_owned()),
        _ => Err(ApiError::bad_request(NOT_ALLOWED)),
    }
}

/// One of the pods behind a port of a service, which is given by its number or its name.
fn endpoint(call: &Call<'_>, Named { name, port, .. }: &Named<'_>) -> Result<(String, Option<i64>), ApiError> {
    let nobody = |name: &str| unavailable(format!("no endpoints available for service {name:?}"));
    let (namespace, mut port) = (call.info.namespace, (*port).to_owned());
    if let Ok(number) = parse_int(&port) {
        let service = find(call, name)?;
        let found = json::items(&service, "spec.ports").iter().find(|port| port["port"] == number);
        port = json::text(
            found.ok_or_else(|| unavailable(format!("no service port {number} found for service {name:?}")))?,
            "name",
        )
        .to_owned();
    }
    let ((_, endpoints), (_, pods)) =
        (call.app.resource_named("", "v1", "endpoints")?, call.app.resource_named("", "v1", "pods")?);
    // Without endpoints kube-apiserver says that the service is not there.
    let endpoints = endpoints.get(namespace, name).ok_or_else(|| ApiError::not_found("", "services", name))?.value();
    // Whoever may write Endpoints could otherwise reach any address through the front-end.
    let is_pod = |address: &&Value| {
        let pod = pods.get(namespace, json::text(address, "targetRef.name")).map(|pod| pod.value()).unwrap_or_default();
        json::text(address, "targetRef.namespace") == namespace
            && json::items(&pod, "status.podIPs").iter().any(|own| own["ip"] == address["ip"])
    };
    let (subsets, mut behind) = (json::items(&endpoints, "subsets"), Vec::new());
    for subset in subsets {
        if let Some(port) = json::items(subset, "ports").iter().find(|own| json::text(own, "name") == port) {
            behind.extend(
                json::items(subset, "addresses")
                    .iter()
                    .filter(is_pod)
                    .map(|address| (json::text(address, "ip").to_owned(), json::int(port, "port"))),
            );
        }
    }
    behind
        .choose(&mut rand::rng())
        .cloned()
        .ok_or_else(|| nobody(if subsets.is_empty() { name } else { call.info.name() }))
}

fn unavailable(why: String) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", why)
}

impl<'a> Named<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, name, port) = match text.split(':').collect::<Vec<_>>()[..] {
            [name] => (None, name, ""),
            [name, port] | ["", name, port] => (None, name, port),
            [scheme @ ("http" | "https"), name, port] => (Some(scheme), name, port),
            _ => return None,
        };
        (!name.is_empty()).then_some(Named { scheme, name, port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxies_are_addressed_by_scheme_name_and_port() {
        assert_eq!(Named::parse("web"), Some(Named { scheme: None, name: "web", port: "" }));
        assert_eq!(Named::parse("web:80"), Some(Named { scheme: None, name: "web", port: "80" }));
        assert_eq!(Named::parse("https:web:"), Some(Named { scheme: Some("https"), name: "web", port: "" }));
        for bad in ["", ":80", "ftp:web:21", "a:b:c:d"] {
            assert_eq!(Named::parse(bad), None, "{bad}");
        }
    }
}
