//! Cluster addresses of Services: each an IPAddress object of networking.k8s.io/v1, out of the ranges that ServiceCIDR
//! objects announce.

use std::net::IpAddr;
use std::ops::Range;

use kuorum_cache::{Expect, Resource, Txn};
use kuorum_kinds::field::FieldError;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::value as json;
use serde_json::{Value, json};

use super::invalid;
use crate::app::App;
use crate::call::Call;
use crate::clock::now;
use crate::objects::identity::new_uid;
use crate::objects::{fence, ownership, packed};
use crate::options::ranges::{IpRange, find_free};
use crate::status::ApiError;

const GROUP: &str = "networking.k8s.io";
/// Labels of addresses that are given out here, as kube-apiserver's.
pub const MANAGED_BY: (&str, &str) = ("ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io");
const FAMILY: &str = "ipaddress.kubernetes.io/ip-family";

/// A range that a ServiceCIDR announces. What is given out of it is written only if the object is still as it was, so
/// that one that is on its way out gets no new addresses.
struct Announced {
    range: IpRange,
    key: String,
    revision: u64,
}

/// The ranges of one family that addresses are given out of now.
fn announced(app: &App, family: &str) -> Result<Vec<Announced>, ApiError> {
    let (_, resource) = app.resource_named(GROUP, "v1", "servicecidrs")?;
    let snapshot = resource.snapshot();
    let mut found = Vec::new();
    for object in snapshot.iter().filter(|object| !object.deleting()) {
        let cidr: Value = serde_json::from_slice(object.json()).map_err(ApiError::internal)?;
        let ready = json::items(&cidr, "status.conditions").iter().find(|c| json::text(c, "type") == "Ready");
        // Without anybody who says so, a range is ready.
        if ready.is_some_and(|condition| json::text(condition, "status") != "True") {
            continue;
        }
        let ranges = json::items(&cidr, "spec.cidrs").iter().filter_map(|text| IpRange::parse(text.as_str()?).ok());
        found.extend(ranges.filter(|range| range.family() == family && range.is_usable()).map(|range| Announced {
            range,
            key: resource.key("", object.name()),
            revision: object.revision(),
        }));
    }
    Ok(found)
}

/// The addresses that a Service holds.
pub fn held(service: &Value) -> Vec<IpAddr> {
    json::items(service, "spec.clusterIPs").iter().filter_map(|ip| ip.as_str()?.parse().ok()).collect()
}

/// For which of its families a Service gets an address now. One that it has is never changed.
fn open(service: &Value, old: Option<&Value>) -> Range<usize> {
    let has_none = |service: &Value| json::text(service, "spec.clusterIP") == "None";
    let is_external = |service: &Value| json::text(service, "spec.type") == "ExternalName";
    let families = |service: &Value| json::items(service, "spec.ipFamilies").len();
    if is_external(service) || has_none(service) {
        return 0..0;
    }
    match old {
        Some(old) if is_external(old) => 0..families(service),
        Some(old) if !has_none(old) && families(old) == 1 && families(service) == 2 => 1..2,
        Some(_) => 0..0,
        None => 0..families(service),
    }
}

/// Fills in `clusterIP` and `clusterIPs`, and returns what must still hold when they are written. A dry run gives none:
/// it shows the network's own address, and does not look who has one that is asked for, as in kube-apiserver.
pub fn choose(call: &Call<'_>, service: &mut Value, old: Option<&Value>, dry_run: bool) -> Result<Txn, ApiError> {
    let mut ground = Txn::new();
    let open = open(service, old);
    if open.is_empty() {
        return Ok(ground);
    }
    let (_, taken) = call.app.resource_named(GROUP, "v1", "ipaddresses")?;
    let is_free = |address: &IpAddr| taken.get("", &address.to_string()).is_none();
    let mut ips: Vec<String> =
        json::items(service, "spec.clusterIPs").iter().filter_map(|ip| ip.as_str().map(str::to_owned)).collect();
    ips.resize(ips.len().max(open.end), String::new());
    for place in open {
        let family = json::items(service, "spec.ipFamilies").get(place).and_then(Value::as_str).unwrap_or_default();
        let ranges = announced(call.app, family)?;
        let range = if ips[place].is_empty() {
            let next = |from: &Announced| match dry_run {
                true => Some(from.range.at(0)),
                false => find_free(from.range.bands(), |n| Some(from.range.at(n)).filter(is_free)),
            };
            let found = ranges.iter().find_map(|range| Some((range, next(range)?)));
            let full = || ApiError::internal("failed to allocate a serviceIP: range is full");
            let (range, address) = found.ok_or_else(full)?;
            ips[place] = address.to_string();
            range
        } else {
            let found = if dry_run { in_range(&ips[place], &ranges) } else { asked_for(&ips[place], &ranges, is_free) };
            found.map_err(|why| {
                let detail = format!("failed to allocate IP {}: {why}", ips[place]);
                invalid(service, &[FieldError::invalid("spec.clusterIPs", &json!(ips), &detail)])
            })?
        };
        ground = ground.expect(range.key.clone(), Expect::ModRevision(range.revision));
    }
    if let Some(spec) = json::child(service, "spec") {
        json::set(spec, "clusterIP", ips[0].as_str());
        json::set(spec, "clusterIPs", ips);
    }
    Ok(ground)
}

/// The range that an address comes from, if a Service can have it.
fn asked_for<'a>(
    address: &str,
    ranges: &'a [Announced],
    is_free: impl Fn(&IpAddr) -> bool,
) -> Result<&'a Announced, String> {
    let from = in_range(address, ranges).map_err(|_| "the provided network does not match the current range")?;
    let free = address.parse().is_ok_and(|address| is_free(&address));
    if free { Ok(from) } else { Err("provided IP is already allocated".to_owned()) }
}

/// As [`asked_for`], whoever has the address.
fn in_range<'a>(address: &str, ranges: &'a [Announced]) -> Result<&'a Announced, String> {
    let allocatable = |from: &&Announced| address.parse().is_ok_and(|address| from.range.allocatable(address));
    ranges.iter().find(allocatable).ok_or_else(|| match ranges.first() {
        Some(Announced { range, .. }) => {
            format!("the provided IP ({address}) is not in the valid range. The range of valid IPs is {range}")
        }
        None => "allocator not ready".to_owned(),
    })
}

/// Adds the IPAddress objects of a Service that replaces `old` to the transaction, and takes out those that only `old`
/// has.
pub async fn claim(call: &Call<'_>, service: &Value, old: &Value) -> Result<Txn, ApiError> {
    let mut txn = Txn::new();
    let (now, before) = (held(service), held(old));
    if now == before {
        return Ok(txn);
    }
    let (kind, resource) = call.app.resource_named(GROUP, "v1", "ipaddresses")?;
    for address in now.iter().filter(|address| !before.contains(address)) {
        let key = resource.key("", &address.to_string());
        txn = txn.and(Txn::create(key, ip_address(call, &kind, *address, service)));
    }
    for address in before.iter().filter(|address| !now.contains(address)) {
        txn = give_back(call, &resource, *address, old, txn).await?;
    }
    Ok(txn)
}

/// Deletes the object of an address, if it is the Service's.
async fn give_back(
    call: &Call<'_>,
    resource: &Resource,
    address: IpAddr,
    service: &Value,
    txn: Txn,
) -> Result<Txn, ApiError> {
    let name = address.to_string();
    if resource.get("", &name).is_none() {
        // The cache may be behind the one that has shown the Service.
        fence(call.app, call.deadline).await?;
    }
    let Some(object) = resource.get("", &name) else { return Ok(txn) };
    let value: Value = serde_json::from_slice(object.json()).map_err(ApiError::internal)?;
    if json::get(&value, "spec.parentRef") != &parent(service) {
        return Ok(txn);
    }
    Ok(txn.and(Txn::remove(resource.key("", &name), object.revision())))
}

/// How an IPAddress names its Service.
fn parent(service: &Value) -> Value {
    json!({
        "resource": "services",
        "namespace": json::text(service, "metadata.namespace"),
        "name": json::text(service, "metadata.name"),
    })
}

/// The IPAddress that stands for an address of `parent`.
pub fn object(address: IpAddr, parent: Value) -> Value {
    let (managed_by, allocator) = MANAGED_BY;
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "IPAddress",
        "metadata": {
            "name": address.to_string(),
            "labels": {FAMILY: if address.is_ipv6() { "IPv6" } else { "IPv4" }, managed_by: allocator},
        },
        "spec": {"parentRef": parent},
    })
}

/// An IPAddress, as it is stored.
fn ip_address(call: &Call<'_>, kind: &std::sync::Arc<Kind>, address: IpAddr, service: &Value) -> bytes::Bytes {
    let mut object = object(address, parent(service));
    object["metadata"]["uid"] = new_uid().into();
    object["metadata"]["creationTimestamp"] = now().into();
    ownership::by_server(call, kind, "", None, &mut object);
    packed(kind, &object)
}
