//! Restricts the audiences for which a node can request service account tokens: those that the pod uses, directly or
//! through a CSI driver, and those that the node is authorized for.

use kuorum_apiserver_http::status::ApiError;
use kuorum_schema::Value;
use kuorum_schema::api::authentication_v1::TokenRequest;
use kuorum_schema::api::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use kuorum_schema::api::storage_v1::CSIDriver;
use kuorum_schema::changes::Change;
use kuorum_schema::request::{Attributes, GuardError};
use kuorum_schema::value::Name;

use crate::lister::Lister;
use crate::{Review, aggregate};

const CLAIMS: Lister = Lister("", "v1", "persistentvolumeclaims");
const VOLUMES: Lister = Lister("", "v1", "persistentvolumes");
const DRIVERS: Lister = Lister("storage.k8s.io", "v1", "csidrivers");

/// The CSI drivers to which the in-tree volume types have been migrated.
const MIGRATED_DRIVERS: [(Name, &str); 7] = [
    (Volume::AWS_ELASTIC_BLOCK_STORE, "ebs.csi.aws.com"),
    (Volume::AZURE_DISK, "disk.csi.azure.com"),
    (Volume::AZURE_FILE, "file.csi.azure.com"),
    (Volume::CINDER, "cinder.csi.openstack.org"),
    (Volume::GCE_PERSISTENT_DISK, "pd.csi.storage.gke.io"),
    (Volume::PORTWORX_VOLUME, "pxd.portworx.com"),
    (Volume::VSPHERE_VOLUME, "csi.vsphere.vmware.com"),
];

/// An audience for which the node needs a permission.
pub struct Unreferenced<'a> {
    audience: &'a str,
    /// Why it is unknown whether the pod references it.
    failure: Option<ApiError>,
}

/// Returns the TokenRequest's audience if the pod does not reference it. An empty audience means the API server.
pub fn unreferenced_audience<'a>(
    review: &Review<'_>,
    request: &'a TokenRequest,
    pod: &Pod,
) -> Result<Option<Unreferenced<'a>>, ApiError> {
    let audience = match request.spec().audiences().as_slice() {
        [] => "",
        [one] => one.as_str().unwrap_or_default(),
        _ => return Err(review.forbidden("node may only request 0 or 1 audiences")),
    };
    match pod_references_audience(review, pod, audience) {
        Ok(true) => Ok(None),
        Ok(false) => Ok(Some(Unreferenced { audience, failure: None })),
        Err(error) => {
            let failure =
                review.forbidden(format!("error validating audience {audience:?}: {}", error.into_failure()?));
            if !review.request.app.features().has(Change::AUDIENCE_DESPITE_LOOKUP) {
                return Err(failure);
            }
            Ok(Some(Unreferenced { audience, failure: Some(failure) }))
        }
    }
}

/// Checks that the node is authorized for an audience that the pod does not reference. In the authorization request the
/// audience is the resource and the service account is the name.
pub async fn authorize_audience(review: &Review<'_>, unreferenced: Unreferenced<'_>) -> Result<(), ApiError> {
    let Unreferenced { audience, failure } = unreferenced;
    let user = review.request.user;
    let attributes = Attributes {
        version: "v1",
        namespace: review.namespace,
        name: review.name,
        ..Attributes::for_resource(user, "request-serviceaccounts-token-audience", "", audience)
    };
    if review.request.base.authorize(&attributes).await?.is_allowed() {
        return Ok(());
    }
    if let Some(failure) = failure {
        return Err(failure);
    }

    let name = &user.name;
    Err(review.forbidden(if review.request.app.features().has(Change::SHORT_AUDIENCE_ERROR) {
        format!("{name} is not authorized to request tokens for audience {audience:?}")
    } else {
        format!(
            "audience {audience:?} not found in pod spec volume, {name} is not authorized to request tokens for this audience"
        )
    }))
}

fn pod_references_audience(review: &Review<'_>, pod: &Pod, audience: &str) -> Result<bool, GuardError> {
    let mut errors = Vec::new();
    for volume in pod.spec().volumes() {
        if projects_audience(volume, audience) {
            return Ok(true);
        }

        let references = volume_driver(review, pod, volume).and_then(|driver| match driver {
            None => Ok(false),
            Some(name) => {
                let csi_driver = DRIVERS.get::<Value>(review.request, &name)?;
                let csi_driver = csi_driver.ok_or_else(|| format!("csidriver.storage.k8s.io {name:?} not found"))?;
                Ok(CSIDriver::of(&csi_driver)
                    .spec()
                    .token_requests()
                    .iter()
                    .any(|t| t.audience() == audience))
            }
        });

        match references {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(error) => errors.push(error.into_failure()?),
        }
    }
    if errors.is_empty() {
        Ok(false)
    } else {
        Err(aggregate(&errors).into())
    }
}

fn projects_audience(volume: &Volume, audience: &str) -> bool {
    let tokens = volume.projected().sources().iter().map(|source| source.service_account_token());
    tokens
        .filter(|token| token.is_object())
        .any(|token| token.audience() == audience)
}

/// Returns the CSI driver of a pod's volume, resolving its PVC if it has one.
fn volume_driver(review: &Review<'_>, pod: &Pod, volume: &Volume) -> Result<Option<String>, GuardError> {
    let claim = match volume.persistent_volume_claim().claim_name() {
        "" if volume.ephemeral().volume_claim_template().is_object() => {
            format!("{}-{}", pod.metadata().name(), volume.name())
        }
        "" => return Ok(source_driver(volume)),
        name => name.to_owned(),
    };

    let object = CLAIMS.get_in::<Value>(review.request, review.namespace, &claim)?;
    let object = object.ok_or_else(|| format!("persistentvolumeclaim {claim:?} not found"))?;
    let name = PersistentVolumeClaim::of(&object).spec().volume_name();
    let object = VOLUMES.get::<Value>(review.request, name)?;
    let object = object.ok_or_else(|| format!("persistentvolume {name:?} not found"))?;
    Ok(source_driver(PersistentVolume::of(&object).spec()))
}

/// Returns the CSI driver of a volume source.
fn source_driver(source: &Value) -> Option<String> {
    let csi_driver = Volume::of(source).csi().driver();
    let migrated = || {
        MIGRATED_DRIVERS
            .iter()
            .find(|(kind, _)| source[kind].is_object())
            .map(|(_, driver)| *driver)
    };
    Some(csi_driver)
        .filter(|driver| !driver.is_empty())
        .or_else(migrated)
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn in_tree_volumes_map_to_csi_drivers() {
        for (source, driver) in [
            (json!({"csi": {"driver": "a.b"}}), Some("a.b")),
            (json!({"azureFile": {"shareName": "s"}}), Some("file.csi.azure.com")),
            (json!({"emptyDir": {}}), None),
        ] {
            assert_eq!(source_driver(&source).as_deref(), driver);
        }

        let volume =
            json!({"projected": {"sources": [{"configMap": {}}, {"serviceAccountToken": {"audience": "vault"}}]}});
        assert!(projects_audience(Volume::of(&volume), "vault") && !projects_audience(Volume::of(&volume), ""));
    }
}
