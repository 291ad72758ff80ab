//! Service addresses and node ports, allocated in the transaction that writes the Service.
//!
//! First [`choose`] fills in what the Service is to have, before it is validated, as kube-apiserver does; nothing is
//! reserved yet. Then [`claim`] adds to the transaction what the Service has taken and given up: an address is an
//! IPAddress object, a node port a key of its own, and both must be absent. So two Services never share one, a dry run
//! leaves nothing, and nothing has to be mended after a crash. What is free is read from the caches; if another
//! Service took it meanwhile the transaction fails, and the write begins again.

pub mod addresses;
pub mod ports;

use kuorum_cache::Txn;
use kuorum_kinds::builtin::core_v1::service::settle::settle;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::value as json;
use serde_json::Value;

use crate::call::Call;
use crate::objects::fence;
use crate::objects::transaction::{Reason, Transaction};
use crate::options::ranges::IpRange;
use crate::status::ApiError;

/// Fills in addresses and ports of a Service that is about to replace `old`; other kinds pass.
pub async fn choose(
    call: &Call<'_>,
    service: &mut Value,
    old: Option<&Value>,
    dry_run: bool,
    transaction: &mut Transaction,
) -> Result<(), ApiError> {
    if !call.kind.row.allocates || !call.info.subresource().is_empty() {
        return Ok(());
    }
    let families: Vec<&str> = call.app.service_ranges.addresses.iter().map(IpRange::family).collect();
    let errors = settle(service, old, &families);
    if !errors.is_empty() {
        return Err(invalid(service, &errors));
    }
    let open = service.clone();
    let mut ground = fill_in(call, service, old, dry_run);
    if ground.is_err() {
        // The address or port may have been given back a moment ago.
        fence(call.app, call.deadline).await?;
        *service = open;
        ground = fill_in(call, service, old, dry_run);
    }
    transaction.join(Reason::Address, ground?);
    Ok(())
}

/// Takes what `service` has and `old` had not, and gives back the reverse. Other kinds pass.
pub async fn claim(
    call: &Call<'_>,
    service: Option<&Value>,
    old: Option<&Value>,
    transaction: &mut Transaction,
) -> Result<(), ApiError> {
    if call.kind.row.allocates {
        let (service, old) = (service.unwrap_or(&Value::Null), old.unwrap_or(&Value::Null));
        transaction.join(Reason::Address, addresses::claim(call, service, old).await?);
        transaction.join(Reason::Address, ports::claim(call, service, old)?);
    }
    Ok(())
}

fn fill_in(call: &Call<'_>, service: &mut Value, old: Option<&Value>, dry_run: bool) -> Result<Txn, ApiError> {
    let ground = addresses::choose(call, service, old, dry_run)?;
    ports::choose(call, service, old, dry_run)?;
    Ok(ground)
}

fn invalid(service: &Value, errors: &[FieldError]) -> ApiError {
    ApiError::invalid("", "Service", json::text(service, "metadata.name"), errors)
}
