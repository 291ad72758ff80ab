//! Maintains a CRD's `StorageMigrating` condition and `status.storedVersions` during a migration of its resource.

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::loopback::Client;
use kuorum_apiserver_state::objects::conditions::set_condition;
use kuorum_kinds::builtin::storagemigration_v1::migration::qualified_resource;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::apiextensions_v1::CustomResourceDefinition as Crd;
use kuorum_schema::api::meta_v1::Condition;
use kuorum_schema::api::storagemigration_v1::StorageVersionMigration as Migration;
use kuorum_schema::{Value, object};

use super::NAME;
use crate::ControllerError;

const PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const MIGRATING: &str = "StorageMigrating";

/// Records the CRD's generation at the start of the migration. Upstream: `markAsActive`.
pub async fn mark_running(client: &Client, migration: &Migration) -> Result<(), ControllerError> {
    let Some(crd) = get(client, migration).await? else { return Ok(()) };
    let message = format!("Migration {} is running", migration.metadata().name());
    write(client, crd, "True", "MigrationRunning", &message).await
}

/// Drops the old stored versions, unless the CRD has changed since [`mark_running`]: objects may then have been written
/// in another version. Upstream: `finishCRDMigration`.
pub async fn mark_finished(client: &Client, migration: &Migration, succeeded: bool) -> Result<(), ControllerError> {
    let Some(mut crd) = get(client, migration).await? else {
        return Ok(());
    };

    let mark = Crd::of(&crd)
        .status()
        .conditions()
        .iter()
        .find(|mark| mark.r#type() == MIGRATING);
    let Some(mark) = mark.filter(|mark| mark.status() == "True") else {
        return Ok(());
    };
    if !succeeded {
        return write(client, crd, "False", "MigrationFailed", "The migration has failed").await;
    }

    let message = if mark.observed_generation() == object_meta(&crd).generation() {
        let versions = Crd::of(&crd).spec().versions().iter();
        let stored: Value = versions
            .filter(|version| version.storage())
            .map(|version| version.name())
            .collect();
        Crd::of_mut(&mut crd).status_mut().or_insert().stored_versions_mut().set(stored);
        "The migration has succeeded and the stored versions have been updated"
    } else {
        "The migration has succeeded but the stored versions have not been updated due to a generation mismatch"
    };
    write(client, crd, "False", "MigrationSucceeded", message).await
}

/// Returns `None` if the resource is not a custom resource.
async fn get(client: &Client, migration: &Migration) -> Result<Option<Value>, ControllerError> {
    match client
        .get(&format!("{PATH}/{}", escape_segment(&qualified_resource(migration))))
        .await
    {
        Ok(crd) => Ok(Some(crd)),
        Err(error) if error.code == 404 => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn write(
    client: &Client,
    mut crd: Value,
    status: &str,
    reason: &str,
    message: &str,
) -> Result<(), ControllerError> {
    let meta = object_meta(&crd);
    let path = format!("{PATH}/{}/status?fieldManager={NAME}", escape_segment(meta.name()));
    let condition = object!(Condition {
        TYPE: MIGRATING,
        STATUS: status,
        REASON: reason,
        MESSAGE: message,
        OBSERVED_GENERATION: meta.generation(),
    });
    set_condition(Crd::of_mut(&mut crd).status_mut().or_insert(), condition);
    client.put(&path, &crd).await?;
    Ok(())
}
