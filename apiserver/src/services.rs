//! Allocates cluster IPs and node ports in the transaction that writes the Service.
//!
//! First [`allocate`] fills in the values before validation, as kube-apiserver does, without reserving them. Then
//! [`claim`] adds the acquired and released values to the transaction: an IP is an IPAddress object, a node port is a
//! key, and both must be absent. Two Services therefore never share a value, a dry run leaves nothing, and a crash
//! needs no repair. Free values are read from the caches; if another Service takes one first, the transaction fails,
//! and [`reallocate`] replaces that value.

pub mod addresses;
pub mod ports;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_options::ranges::IpRange;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::fence;
use kuorum_apiserver_state::objects::transaction::{AttemptError, PreconditionReason, Transaction};
use kuorum_cache::Txn;
use kuorum_kinds::builtin::core_v1::service::ip_families::resolve_address_fields;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::Service;
use kuorum_schema::changes::Change;

/// Fills in the cluster IPs and node ports of a Service that replaces `old`, and returns the Service without
/// them. Does nothing for other kinds.
pub async fn allocate(
    request: &ResourceRequest<'_>,
    service: &mut Value,
    old: Option<&Value>,
    dry_run: bool,
    transaction: &mut Transaction,
) -> Result<Option<Value>, ApiError> {
    if !request.kind.descriptor.allocates || !request.info.subresource().is_empty() {
        return Ok(None);
    }

    let families: Vec<&str> = request.app.service_ranges.addresses.iter().map(IpRange::family).collect();
    let errors = resolve_address_fields(service, old, &families, request.app.features());
    if !errors.is_empty() {
        return Err(invalid(service, &errors));
    }

    let original = service.clone();
    let mut cidr_preconditions = fill_allocations(request, service, old, dry_run);
    if cidr_preconditions.is_err() {
        // The address or port may have been released just now.
        fence(request.app, request.deadline).await?;
        *service = original.clone();
        cidr_preconditions = fill_allocations(request, service, old, dry_run);
    }

    transaction.add(PreconditionReason::Address, cidr_preconditions?);
    Ok(Some(original))
}

/// After a conflict, checks the values of `service` again, and replaces the addresses or the ports if one is taken.
/// Those of `requested`, which [`allocate`] has returned, are never replaced.
pub fn reallocate(
    request: &ResourceRequest<'_>,
    service: &mut Value,
    requested: &Value,
    old: Option<&Value>,
    transaction: &mut Transaction,
) -> Result<(), ApiError> {
    // A dry run commits nothing, so it never gets here.
    let dry_run = false;
    let requested = Service::of(requested).spec();
    let cidr_preconditions = addresses::allocate(request, service, old, dry_run).or_else(|_| {
        let ips: Vec<String> = requested.cluster_ips().iter().map(str::to_owned).collect();
        Service::of_mut(service).spec_mut().or_insert().cluster_ips_mut().set(ips);
        addresses::allocate(request, service, old, dry_run)
    })?;

    transaction.add(PreconditionReason::Address, cidr_preconditions);
    ports::allocate(request, service, old, dry_run).or_else(|_| {
        let spec = Service::of_mut(service).spec_mut().or_insert();
        for (port, requested_port) in spec.ports_mut().items().zip(requested.ports().iter()) {
            if requested_port.node_port() == 0 {
                port.node_port_mut().remove();
            }
        }

        if requested.health_check_node_port() == 0 {
            spec.health_check_node_port_mut().remove();
        }
        ports::allocate(request, service, old, dry_run)
    })
}

/// Deletes the object at `key`, and releases its values if it is a Service. If one of its IPAddresses changes
/// meanwhile, only this step is repeated.
pub async fn release_and_delete(
    request: &ResourceRequest<'_>,
    key: String,
    old: &Value,
    mut transaction: Transaction,
) -> Result<u64, AttemptError> {
    let deletion = Txn::new().delete(key);
    if !request.kind.descriptor.allocates {
        transaction.add(PreconditionReason::Object, deletion);
        return transaction.commit(request).await;
    }

    let deletion = deletion.and(delete_endpoints(request, old));
    loop {
        let mut attempt = transaction.clone();
        claim(request, None, Some(old), &mut attempt).await?;
        attempt.add(PreconditionReason::Object, deletion.clone());
        match attempt.commit(request).await {
            Err(AttemptError::Conflict { reason: PreconditionReason::Address, .. }) => {}
            outcome => return outcome,
        }
        fence(request.app, request.deadline).await?;
    }
}

/// Before 1.37, the Endpoints of a Service are deleted with it, without admission. Upstream: `afterDelete`.
fn delete_endpoints(request: &ResourceRequest<'_>, service: &Value) -> Txn {
    let metadata = object_meta(service);
    match request.app.resource_named("", "v1", "endpoints") {
        Ok((_, endpoints)) if !request.app.features().has(Change::ENDPOINTS_OUTLIVE_SERVICE) => {
            Txn::new().delete(endpoints.key(metadata.namespace(), metadata.name()))
        }
        _ => Txn::new(),
    }
}

/// Claims the values that `service` gains over `old` and releases those it loses. Does nothing for other kinds.
pub async fn claim(
    request: &ResourceRequest<'_>,
    service: Option<&Value>,
    old: Option<&Value>,
    transaction: &mut Transaction,
) -> Result<(), ApiError> {
    if request.kind.descriptor.allocates {
        let service = service.unwrap_or(&Value::Null);
        let old = old.unwrap_or(&Value::Null);
        transaction.add(PreconditionReason::Address, addresses::claim(request, service, old).await?);
        transaction.add(PreconditionReason::Address, ports::claim(request, service, old)?);
    }
    Ok(())
}

fn fill_allocations(
    request: &ResourceRequest<'_>,
    service: &mut Value,
    old: Option<&Value>,
    dry_run: bool,
) -> Result<Txn, ApiError> {
    let cidr_preconditions = addresses::allocate(request, service, old, dry_run)?;
    ports::allocate(request, service, old, dry_run)?;
    Ok(cidr_preconditions)
}

fn invalid(service: &Value, errors: &[FieldError]) -> ApiError {
    ApiError::invalid("", "Service", object_meta(service).name(), errors)
}
