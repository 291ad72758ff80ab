//! Creates the default RBAC roles and bindings, and reconciles them at every start, as kube-apiserver does.

use futures_util::stream::{self, StreamExt, TryStreamExt};
use http::Method;
use kuorum_apiserver_state::loopback::{Client, LoopbackError};
use kuorum_auth::authz::policy::{self, Action, PolicyObject, reconcile};
use kuorum_auth::authz::rbac::{GROUP, Kind};
use kuorum_schema::Value;
use kuorum_schema::api::rbac_v1::ClusterRole;
use kuorum_schema::features::Features;

/// Objects are written concurrently so that they share disk syncs.
const CONCURRENCY: usize = 16;
/// Maximum number of attempts for an object that is modified concurrently.
const ATTEMPTS_MAX: usize = 5;

/// Reconciles roles before bindings, because requests would see errors about a binding's missing role. Aggregated roles
/// follow the other roles, which may inherit their rules.
pub async fn ensure(client: &Client, features: Features) -> Result<(), LoopbackError> {
    let objects = policy::objects(features).map_err(|error| LoopbackError {
        method: Method::GET,
        path: "bootstrap policy".to_owned(),
        code: 500,
        message: error.to_string(),
        advice: None,
        continue_token: None,
    })?;
    let (roles, bindings): (Vec<_>, Vec<_>) = objects
        .into_iter()
        .partition(|object| matches!(object.kind, Kind::Role | Kind::ClusterRole));
    let (aggregated, roles): (Vec<_>, Vec<_>) = roles
        .into_iter()
        .partition(|role| ClusterRole::of(&role.object).aggregation_rule().present().is_some());

    for phase in [roles, aggregated, bindings] {
        let work = phase.into_iter().map(|object| async move {
            match ensure_one(client, &object).await {
                // An object that cannot be created (its namespace may be terminating) must not prevent startup.
                Err(api_error) if api_error.code < 500 && api_error.code != 429 => {
                    tracing::warn!(%api_error, "default RBAC object could not be written; skipping it");
                    Ok(())
                }
                result => result,
            }
        });
        stream::iter(work).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
    }
    Ok(())
}

async fn ensure_one(client: &Client, desired: &PolicyObject) -> Result<(), LoopbackError> {
    let collection = match desired.namespace() {
        "" => format!("/apis/{GROUP}/v1/{}", desired.kind.plural()),
        namespace => format!("/apis/{GROUP}/v1/namespaces/{namespace}/{}", desired.kind.plural()),
    };
    let path = format!("{collection}/{}", desired.name());
    let mut attempt = 1;

    loop {
        let existing = find(client, &path).await?;
        let result = match reconcile(existing.as_ref(), &desired.object) {
            Action::Nothing => return Ok(()),
            Action::Create => create(client, &collection, desired).await,
            Action::Update(updated) => {
                tracing::info!(
                    kind = desired.kind.plural(),
                    name = desired.name(),
                    "default RBAC object lacked rules or subjects; added them"
                );
                client.put(&path, &updated).await.map(drop)
            }
            Action::Recreate => {
                tracing::info!(
                    kind = desired.kind.plural(),
                    name = desired.name(),
                    "default RBAC binding had a different roleRef; recreated it"
                );
                crate::requests::delete(client, &path, &existing.unwrap_or_default()).await?;
                client.post(&collection, &desired.object).await.map(drop)
            }
        };

        match result {
            // Conflict with another front-end or client.
            Err(api_error) if api_error.code == 409 && attempt < ATTEMPTS_MAX => attempt += 1,
            result => return result,
        }
    }
}

async fn create(client: &Client, collection: &str, desired: &PolicyObject) -> Result<(), LoopbackError> {
    let predecessor = match policy::predecessor(desired) {
        Some(name) => find(client, &format!("{collection}/{name}")).await?,
        None => None,
    };
    let inherited = predecessor.map(|predecessor| policy::inherit(&predecessor, &desired.object));
    client
        .post(collection, inherited.as_ref().unwrap_or(&desired.object))
        .await
        .map(drop)
}

async fn find(client: &Client, path: &str) -> Result<Option<Value>, LoopbackError> {
    match client.get(path).await {
        Err(api_error) if api_error.code == 404 => Ok(None),
        result => result.map(Some),
    }
}
