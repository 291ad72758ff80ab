//! Subresources that lead to a kubelet or into a pod: exec, attach, log, portforward, proxy.
//!
//! This server reaches no kubelet. It answers what can be said from the objects alone, in the real server's words,
//! and that the rest is unreachable.

use std::net::IpAddr;
use std::sync::Arc;

use http::StatusCode;
use kuorum_kinds::field::{Errors, FieldError};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::value as json;
use kuorum_schema::Verb;
use kuorum_schema::names::ip::{is_global_unicast, parse_ip_sloppy};
use kuorum_schema::time::Timestamp;
use serde_json::Value;

use crate::admission::{Chain, Operation, Review};
use crate::auth::permission;
use crate::body::Body;
use crate::call::{Call, Request, Response};
use crate::objects::fence;
use crate::request::negotiate::{Accept, Offer, Views};
use crate::request::query::{Query, parse_int, parse_uint};
use crate::request::upgrade::is_upgrade;
use crate::status::ApiError;

/// Answers a connect request.
pub async fn respond(request: &Request, admission: &Chain, kind: &Arc<Kind>) -> Result<Response, ApiError> {
    let info = request.info();
    let streams = matches!(info.subresource, "exec" | "attach" | "portforward");
    if info.subresource == "log" {
        // Logs are text, errors are objects: both must be acceptable.
        let offer = Offer { views: Views::All, cbor: request.app.features.cbor };
        Accept::routable(&request.parts().headers, offer.media_types().chain(["text/plain"]))?;
        Accept::negotiate(&request.parts().headers, None, offer)?;
        let errors = log_option_errors(request.query())?;
        if !errors.is_empty() {
            return Err(ApiError::invalid("", "PodLogOptions", info.name, &errors));
        }
    } else {
        if request.query().get("dryRun").is_some() {
            return Err(ApiError::bad_request("dryRun is not supported"));
        }
        if info.subresource == "portforward" {
            check_ports(request.query())?;
        }
        admit(request, admission, kind).await?;
    }
    if streams && info.verb == Verb::Get {
        // A GET can open a WebSocket and then does what a POST does: reading is not permission enough.
        permission::check_also(&request.app.authorization, &request.user, info, Verb::Create.as_str()).await?;
    }
    let (name, port) = if info.subresource == "proxy" { proxied(kind, info.name)? } else { (info.name, "") };
    let resource = request.app.resource(kind)?;
    fence(&request.app, request.deadline).await?;
    let find = || {
        let found = resource.get(info.namespace, name).map(|object| object.value());
        found.ok_or_else(|| ApiError::not_found(kind.row.group, kind.row.plural, name))
    };
    match (kind.row.plural, info.subresource) {
        ("pods", "log") => {
            let pod = find()?;
            check_container(request, &pod)?;
            if json::text(&pod, "spec.nodeName").is_empty() {
                let mut response = Response::new(Body::empty());
                *response.status_mut() = StatusCode::NO_CONTENT;
                return Ok(response);
            }
            check_host(request, &pod)?;
        }
        ("pods", "proxy") => check_address(parse_ip_sloppy(json::text(&find()?, "status.podIP")))?,
        ("pods", _) => {
            let pod = find()?;
            if info.subresource != "portforward" {
                check_container(request, &pod)?;
            }
            check_host(request, &pod)?;
            if !is_upgrade(&request.parts().headers) {
                return Err(ApiError::bad_request("Upgrade request required"));
            }
        }
        ("services", _) => check_service(request, name, port, &find)?,
        ("nodes", _) => {
            if let Ok(address) = kubelet_address(&find()?)?.parse() {
                check_address(Some(address))?;
            }
        }
        _ => {}
    }
    Err(ApiError::new(
        StatusCode::NOT_IMPLEMENTED,
        "NotImplemented",
        "this server has no connection to kubelets: exec, attach, log, port-forward and proxy are not available",
    ))
}

/// Asks admission about a stream. Plugins see no object: what is connected to is named by the path.
async fn admit(request: &Request, admission: &Chain, kind: &Arc<Kind>) -> Result<(), ApiError> {
    let call = Call::new(request, kind);
    let mut review = Review::new(&call, Operation::Connect, false);
    admission.admit(&mut review, None, None).await?;
    admission.validate(&review, None, None).await
}

/// Name and port in `[scheme:]name[:port]`, as proxies are addressed.
fn proxied<'a>(kind: &Kind, text: &'a str) -> Result<(&'a str, &'a str), ApiError> {
    let parts: Vec<&str> = text.split(':').collect();
    let (name, port) = match parts.as_slice() {
        [name] => (*name, ""),
        [name, port] | ["" | "http" | "https", name, port] => (*name, *port),
        _ => ("", ""),
    };
    if name.is_empty() {
        return Err(ApiError::bad_request(format!("invalid {} request {text:?}", kind.row.singular)));
    }
    Ok((name, port))
}

/// 400 for an address that the real server would not connect to: none, or one of its own.
fn check_address(address: Option<IpAddr>) -> Result<(), ApiError> {
    let good = address.is_some_and(is_global_unicast);
    if good { Ok(()) } else { Err(ApiError::bad_request("address not allowed")) }
}

/// 503 for a service that has no such port (by number or name), or nobody behind it.
fn check_service(
    request: &Request,
    name: &str,
    port: &str,
    find: &dyn Fn() -> Result<Value, ApiError>,
) -> Result<(), ApiError> {
    let unavailable = |why: String| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", why);
    let nobody = |name: &str| unavailable(format!("no endpoints available for service {name:?}"));
    let mut port = port.to_owned();
    if let Ok(number) = parse_int(&port) {
        let service = find()?;
        let found = json::items(&service, "spec.ports").iter().find(|port| json::int(port, "port") == Some(number));
        let none = || unavailable(format!("no service port {number} found for service {name:?}"));
        port = json::text(found.ok_or_else(none)?, "name").to_owned();
    }
    let namespace = request.info().namespace;
    let (_, endpoints) = request.app.resource_named("", "v1", "endpoints")?;
    // Without endpoints the real server says that the service is not there.
    let endpoints = endpoints.get(namespace, name).ok_or_else(|| ApiError::not_found("", "services", name))?.value();
    let subsets = json::items(&endpoints, "subsets");
    if subsets.is_empty() {
        return Err(nobody(name));
    }
    let (_, pods) = request.app.resource_named("", "v1", "pods")?;
    // Only pods are connected to, at addresses of their own.
    let is_pod = |address: &Value| {
        let target = json::get(address, "targetRef");
        let pod = pods.get(namespace, json::text(target, "name")).map(|pod| pod.value()).unwrap_or_default();
        json::text(target, "namespace") == namespace
            && json::items(&pod, "status.podIPs").iter().any(|own| own["ip"] == address["ip"])
    };
    let behind = subsets.iter().any(|subset| {
        json::items(subset, "ports").iter().any(|own| json::text(own, "name") == port)
            && json::items(subset, "addresses").iter().any(is_pod)
    });
    if behind { Ok(()) } else { Err(nobody(request.info().name)) }
}

/// 400 for ports that are none: numbers, separated by commas or given one by one.
fn check_ports(query: &Query<'_>) -> Result<(), ApiError> {
    for port in query.all("ports").flat_map(|ports| ports.split(',')) {
        let number = parse_uint(port).and_then(|number| match u16::try_from(number) {
            Ok(_) => Ok(()),
            Err(_) => Err(format!("strconv.ParseUint: parsing {port:?}: value out of range")),
        });
        number.map_err(|why| ApiError::bad_request(format!("cannot convert to []int32: {why}")))?;
    }
    Ok(())
}

fn log_option_errors(query: &Query<'_>) -> Result<Errors, ApiError> {
    let mut errors = Errors::new();
    let since = query.text("sinceTime");
    if !matches!(since, "" | "null") {
        Timestamp::parse(since).map_err(|why| ApiError::bad_request(why.to_string()))?;
    }
    let positive = |key: &str, errors: &mut Errors| -> Result<(), ApiError> {
        if let Some(value) = query.integer(key)?.filter(|v| *v < 1) {
            errors.push(FieldError::invalid(key, &value.into(), "must be greater than 0"));
        }
        Ok(())
    };
    if let Some(value) = query.integer("tailLines")?.filter(|v| *v < 0) {
        errors.push(FieldError::invalid("tailLines", &value.into(), "must be greater than or equal to 0"));
    }
    positive("limitBytes", &mut errors)?;
    if query.get("sinceSeconds").is_some() && query.get("sinceTime").is_some() {
        errors.push(FieldError::forbidden("[]", "at most one of `sinceTime` or `sinceSeconds` may be specified"));
    } else {
        positive("sinceSeconds", &mut errors)?;
    }
    if query.get("stream").is_some() {
        errors.push(FieldError::forbidden("stream", "may not be specified"));
    }
    Ok(errors)
}

/// 400 unless it is clear which container is meant: it is named, or the only one.
fn check_container(request: &Request, pod: &Value) -> Result<(), ApiError> {
    let name = request.info().name;
    let names: Vec<&str> = ["initContainers", "containers", "ephemeralContainers"]
        .iter()
        .flat_map(|list| json::items(json::get(pod, "spec"), list))
        .map(|c| json::text(c, "name"))
        .collect();
    let wanted = request.query().text("container");
    if !wanted.is_empty() {
        if names.contains(&wanted) {
            return Ok(());
        }
        return Err(ApiError::bad_request(format!("container {wanted} is not valid for pod {name}")));
    }
    if json::items(pod, "spec.containers").len() == 1 {
        return Ok(());
    }
    Err(ApiError::bad_request(format!(
        "a container name must be specified for pod {name}, choose one of: [{}]",
        names.join(" ")
    )))
}

/// Whether there is a kubelet that could be asked about the pod.
fn check_host(request: &Request, pod: &Value) -> Result<(), ApiError> {
    let name = json::text(pod, "spec.nodeName");
    if name.is_empty() {
        return Err(ApiError::bad_request(format!("pod {} does not have a host assigned", request.info().name)));
    }
    let (_, nodes) = request.app.resource_named("", "v1", "nodes")?;
    // The real server names the node as a pod here.
    let node = nodes.get("", name).ok_or_else(|| ApiError::not_found("", "pods", name))?;
    kubelet_address(&node.value()).map(drop)
}

/// Where the kubelet of a node is; 500 for a node that does not say.
fn kubelet_address(node: &Value) -> Result<String, ApiError> {
    let addresses = json::items(node, "status.addresses");
    let of = |kind: &&str| addresses.iter().find(|address| json::text(address, "type") == *kind);
    let Some(address) = ["Hostname", "InternalDNS", "InternalIP", "ExternalDNS", "ExternalIP"].iter().find_map(of)
    else {
        let known = addresses.iter().map(|a| format!("{{{} {}}}", json::text(a, "type"), json::text(a, "address")));
        let known = known.collect::<Vec<_>>().join(" ");
        return Err(ApiError::plain_500(format!("no preferred addresses found; known addresses: [{known}]")));
    };
    Ok(json::text(address, "address").to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ports_are_numbers() {
        let check = |query: &str| check_ports(&Query::parse(query)).map_err(|refused| refused.to_string());
        assert_eq!(check("ports=80&ports=81,82"), Ok(()));
        let begins = "cannot convert to []int32: strconv.ParseUint: parsing";
        assert_eq!(check("ports=80,x"), Err(format!("{begins} \"x\": invalid syntax")));
        assert_eq!(check("ports=65536"), Err(format!("{begins} \"65536\": value out of range")));
    }

    #[test]
    fn a_node_is_called_by_the_first_kind_of_address_that_it_has() {
        let node = |addresses: &[(&str, &str)]| {
            let addresses: Vec<Value> = addresses.iter().map(|(t, a)| json!({"type": t, "address": a})).collect();
            kubelet_address(&json!({"status": {"addresses": addresses}})).map_err(|refused| refused.to_string())
        };
        assert_eq!(node(&[("ExternalIP", "1.1.1.1"), ("InternalIP", "2.2.2.2")]), Ok("2.2.2.2".to_owned()));
        assert_eq!(node(&[]), Err("no preferred addresses found; known addresses: []".to_owned()));
        let known = "no preferred addresses found; known addresses: [{Odd a} {Even b}]";
        assert_eq!(node(&[("Odd", "a"), ("Even", "b")]), Err(known.to_owned()));
    }
}
