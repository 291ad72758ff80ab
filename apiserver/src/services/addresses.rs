//! Allocates cluster IPs. Each is an IPAddress object, from a range that a ServiceCIDR defines.

use std::net::IpAddr;
use std::ops::Range;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_options::ranges::{IpRange, find_free};
use kuorum_apiserver_state::clock::now;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::identity::new_uid;
use kuorum_apiserver_state::objects::{encode_for_store, fence, managed_fields, store_error};
use kuorum_cache::{Expect, Object, Resource, StoreError, Txn};
use kuorum_kinds::builtin::core_v1::service::allocations::{
    cluster_ips, ip_address_object, parent_ref, parse_cluster_ip,
};
use kuorum_kinds::field::FieldError;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta_mut;
use kuorum_schema::api::core_v1::{Service, ServiceSpec};
use kuorum_schema::api::networking_v1::{IPAddress, ServiceCIDR};
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::request::Limit;
use kuorum_schema::{Value, json};

use super::invalid;

const GROUP: &str = "networking.k8s.io";

/// A range of a ServiceCIDR. An allocation only commits if the ServiceCIDR is unchanged, so a terminating one gets no
/// new addresses.
struct CidrRange {
    range: IpRange,
    key: String,
    revision: u64,
}

/// Returns a ServiceCIDR's range of one IP family, if it is available for allocation.
fn available_range(resource: &Resource, object: &Object, family: &str) -> Option<CidrRange> {
    if object.deleting() {
        return None;
    }

    let cidr = object.value();
    let cidr = ServiceCIDR::of(&cidr);
    let ready = cidr.status().conditions().iter().find(|c| c.r#type() == "Ready");
    // A ServiceCIDR without a `Ready` condition counts as ready.
    if ready.is_some_and(|condition| condition.status() != "True") {
        return None;
    }

    // Validation allows one range of each family.
    let mut ranges = cidr.spec().cidrs().iter().filter_map(|text| IpRange::parse(text).ok());
    let range = ranges.find(|range| range.family() == family && range.is_usable())?;
    Some(CidrRange {
        range,
        key: resource.key("", object.name()),
        revision: object.revision(),
    })
}

/// Returns the indexes in `ipFamilies` that need an address. An existing address is never changed.
fn indexes_to_allocate(service: &Value, old: Option<&Value>) -> Range<usize> {
    let service = Service::of(service).spec();
    let old = old.map(|old| Service::of(old).spec());
    let is_headless = |spec: &ServiceSpec| spec.cluster_ip() == "None";
    let is_external = |spec: &ServiceSpec| spec.r#type() == "ExternalName";
    let families = |spec: &ServiceSpec| spec.ip_families().len();
    if is_external(service) || is_headless(service) {
        return 0..0;
    }

    match old {
        Some(old) if is_external(old) => 0..families(service),
        Some(old) if !is_headless(old) && families(old) == 1 && families(service) == 2 => 1..2,
        Some(_) => 0..0,
        None => 0..families(service),
    }
}

/// Fills in `clusterIP` and `clusterIPs`, and returns the ServiceCIDR preconditions. As in kube-apiserver, a dry run
/// returns the network address and does not check whether a requested address is free.
pub fn allocate(
    request: &ResourceRequest<'_>,
    service: &mut Value,
    old: Option<&Value>,
    dry_run: bool,
) -> Result<Txn, ApiError> {
    let mut preconditions = Txn::new();
    let indexes = indexes_to_allocate(service, old);
    if indexes.is_empty() {
        return Ok(preconditions);
    }

    let (_, allocated) = request.app.resource_named(GROUP, "v1", "ipaddresses")?;
    let view = allocated.view()?;
    let is_free = |address: &IpAddr| {
        let name = address.to_string();
        view.get("", &name).is_none() && allocated.unreadable("", &name).is_none()
    };

    let (_, cidrs) = request.app.resource_named(GROUP, "v1", "servicecidrs")?;
    let snapshot = cidrs.view()?.snapshot();

    let mut ips: Vec<String> = Service::of(service).spec().cluster_ips().iter().map(str::to_owned).collect();
    ips.resize(ips.len().max(indexes.end), String::new());
    for index in indexes {
        let family = Service::of(service).spec().ip_families().get(index).unwrap_or_default();
        // The first range usually has room, so the others are not decoded.
        let mut ranges = snapshot.iter().filter_map(|cidr| available_range(&cidrs, cidr, family));
        let range = if ips[index].is_empty() {
            let next = |cidr: &CidrRange| match dry_run {
                true => Some(cidr.range.nth(0)),
                false => find_free(cidr.range.bands(), |n| Some(cidr.range.nth(n)).filter(is_free)),
            };
            let candidate = ranges.find_map(|range| next(&range).map(|address| (range, address)));
            let full = || {
                let name = quote(Service::of(service).metadata().name());
                ApiError::internal(format!("failed to allocate a serviceIP for Service {name}: range is full"))
                    .caused_by(Limit::ClusterIps)
            };
            let (range, address) = candidate.ok_or_else(full)?;
            ips[index] = address.to_string();
            range
        } else {
            let malformed = || ApiError::internal(format!("failed to parse service IP {}", quote(&ips[index])));
            let address = parse_cluster_ip(&ips[index]).ok_or_else(malformed)?;
            let candidate = if dry_run {
                find_range(address, ranges)
            } else {
                check_requested(address, ranges, is_free)
            };
            candidate.map_err(|reason| {
                let detail = format!("failed to allocate IP {}: {reason}", ips[index]);
                invalid(service, &[FieldError::invalid("spec.clusterIPs", &json!(ips), &detail)])
            })?
        };
        preconditions = preconditions.expect(range.key, Expect::ModRevision(range.revision));
    }

    let spec = Service::of_mut(service).spec_mut().or_insert();
    spec.cluster_ip_mut().set(ips[0].as_str());
    spec.cluster_ips_mut().set(ips);
    Ok(preconditions)
}

/// Returns the range of a requested address, if the address is allocatable and free.
fn check_requested(
    address: IpAddr,
    ranges: impl Iterator<Item = CidrRange>,
    is_free: impl Fn(&IpAddr) -> bool,
) -> Result<CidrRange, String> {
    let cidr = find_range(address, ranges).map_err(|_| "the provided network does not match the current range")?;
    if is_free(&address) {
        Ok(cidr)
    } else {
        Err("provided IP is already allocated".to_owned())
    }
}

/// Like [`check_requested`], without checking that the address is free.
fn find_range(address: IpAddr, ranges: impl Iterator<Item = CidrRange>) -> Result<CidrRange, String> {
    let mut ranges = ranges.peekable();
    let first = ranges.peek().ok_or("allocator not ready")?.range;
    ranges.find(|cidr| cidr.range.is_allocatable(address)).ok_or_else(|| {
        format!("the provided IP ({address}) is not in the valid range. The range of valid IPs is {first}")
    })
}

/// Returns the writes that create the IPAddresses that `service` gains over `old` and delete those it loses.
pub async fn claim(request: &ResourceRequest<'_>, service: &Value, old: &Value) -> Result<Txn, ApiError> {
    let mut txn = Txn::new();
    let current = cluster_ips(service);
    let before = cluster_ips(old);
    if current == before {
        return Ok(txn);
    }

    let (kind, resource) = request.app.resource_named(GROUP, "v1", "ipaddresses")?;
    for address in current.iter().filter(|address| !before.contains(address)) {
        let key = resource.key("", &address.to_string());
        txn = txn.and(Txn::create(key, encode_ip_address(request, &kind, *address, service)));
    }
    for address in before.iter().filter(|address| !current.contains(address)) {
        txn = release(request, &resource, *address, old, txn).await?;
    }
    Ok(txn)
}

/// Deletes an IPAddress if it belongs to the Service.
async fn release(
    request: &ResourceRequest<'_>,
    resource: &Resource,
    address: IpAddr,
    service: &Value,
    txn: Txn,
) -> Result<Txn, ApiError> {
    let name = address.to_string();
    if resource.look_up("", &name).found().is_none() {
        // The IPAddress cache may lag the Service cache.
        fence(request.app, request.deadline).await?;
    }

    let object = match resource.read("", &name, request.deadline).await {
        Ok(Some(object)) => object,
        // An address whose owner cannot be read stays allocated, and does not keep the Service from changing.
        Ok(None) | Err(StoreError::Unreadable { .. }) => return Ok(txn),
        Err(error) => return Err(store_error(error)),
    };
    let value = object.value();
    if **IPAddress::of(&value).spec().parent_ref() != parent_ref(service) {
        return Ok(txn);
    }
    Ok(txn.and(Txn::remove(resource.key("", &name), object.revision())))
}

/// Encodes a new IPAddress for the store.
fn encode_ip_address(
    request: &ResourceRequest<'_>,
    kind: &std::sync::Arc<Kind>,
    address: IpAddr,
    service: &Value,
) -> bytes::Bytes {
    let mut object = ip_address_object(address, parent_ref(service));
    let meta = object_meta_mut(&mut object);
    meta.uid_mut().set(new_uid());
    meta.creation_timestamp_mut().set(now());
    managed_fields::record_server_write(request, kind, "", None, &mut object);
    encode_for_store(kind, &object)
}
