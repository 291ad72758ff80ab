//! Recreates an IPAddress that is deleted while its Service still uses the address, which could otherwise be allocated
//! twice.

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::loopback::Client;
use kuorum_apiserver_core::objects::fence;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::Object;
use kuorum_kinds::builtin::core_v1::service::allocations;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::networking_v1::IPAddress;
use kuorum_schema::value::ToValue;

use crate::ControllerError;
use crate::queue::Queue;

const PATH: &str = "/apis/networking.k8s.io/v1/ipaddresses";
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a failed repair is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the front-end drains. It is safe to run on several front-ends, because only one create succeeds.
pub async fn run(app: Arc<App>) {
    let queue = Arc::new(Queue::new("ipaddresses"));
    let Ok((_, objects)) = app.resource_named("networking.k8s.io", "v1", "ipaddresses") else { return };
    let _open = queue.open();
    // The queue holds the deleted object as JSON, because its `parentRef` names the Service.
    queue.follow(&objects, |before: Option<&Object>, after: Option<&Object>| {
        let deleted = before.filter(|_| after.is_none())?;
        String::from_utf8(deleted.json().into_owned()).ok()
    });
    let client = Client::new(app.clone());
    loop {
        let deleted = tokio::select! {
            deleted = queue.next() => deleted,
            () = app.drain.cancelled() => return,
        };
        if let Err(error) = restore(&app, &client, &deleted).await {
            tracing::warn!(%error, "IPAddress of a live Service could not be recreated; retrying");
            queue.add_after(deleted, RETRY_INTERVAL);
        }
    }
}

async fn restore(app: &App, client: &Client, deleted: &str) -> Result<(), ControllerError> {
    let deleted: Value = serde_json::from_str(deleted)?;
    if !is_in_use(app, &deleted).await? {
        return Ok(());
    }
    let name = object_meta(&deleted).name();
    let Ok(address) = name.parse() else { return Ok(()) };
    let object = allocations::ip_address_object(address, IPAddress::of(&deleted).spec().parent_ref().to_value());
    match client.post(PATH, &object).await {
        Ok(_) => tracing::info!(address = name, "IPAddress of a live Service was deleted; recreated it"),
        Err(error) if error.code == 409 => return Ok(()),
        Err(error) => return Err(error.into()),
    }
    // The Service may have been deleted concurrently.
    if is_in_use(app, &deleted).await? {
        return Ok(());
    }
    client.delete(&format!("{PATH}/{}", escape_segment(name))).await.map(drop).map_err(ControllerError::from)
}

/// Whether the Service that an IPAddress references still uses the address.
async fn is_in_use(app: &App, object: &Value) -> Result<bool, ApiError> {
    // A Service and its IPAddress are deleted in one transaction, but their caches are updated one after the other.
    fence(app, tokio::time::Instant::now() + FENCE_TIMEOUT).await?;
    let parent = IPAddress::of(object).spec().parent_ref();
    if parent.resource() != "services" || !parent.group().is_empty() {
        return Ok(false);
    }
    let (_, services) = app.resource_named("", "v1", "services")?;
    let Some(service) = services.get(parent.namespace(), parent.name()) else {
        return Ok(false);
    };
    let service = service.value();
    Ok(object_meta(object).name().parse().is_ok_and(|address| allocations::cluster_ips(&service).contains(&address)))
}
