//! Restricts the audiences for which a node can request service account tokens: those that the pod uses, directly or
//! through a CSI driver, and those that the node is authorized for.

use kuorum_kinds::value as json;
use kuorum_request::Attributes;
use kuorum_schema::Value;

use crate::admission::lister::Lister;
use crate::admission::{Review, aggregate, permission};

const CLAIMS: Lister = Lister("", "v1", "persistentvolumeclaims");
const VOLUMES: Lister = Lister("", "v1", "persistentvolumes");
const DRIVERS: Lister = Lister("storage.k8s.io", "v1", "csidrivers");

/// The CSI drivers to which the in-tree volume types have been migrated.
const MIGRATED_DRIVERS: [(&str, &str); 7] = [
    ("awsElasticBlockStore", "ebs.csi.aws.com"),
    ("azureDisk", "disk.csi.azure.com"),
    ("azureFile", "file.csi.azure.com"),
    ("cinder", "cinder.csi.openstack.org"),
    ("gcePersistentDisk", "pd.csi.storage.gke.io"),
    ("portworxVolume", "pxd.portworx.com"),
    ("vsphereVolume", "csi.vsphere.vmware.com"),
];

/// Returns the TokenRequest's audience if the pod does not reference it. An empty audience means the API server.
pub fn unreferenced_audience<'a>(
    review: &Review<'_>,
    request: &'a Value,
    pod: &Value,
) -> Result<Option<&'a str>, String> {
    let audience = match json::items(request, "spec.audiences") {
        [] => "",
        [one] => one.as_str().unwrap_or_default(),
        _ => return Err("node may only request 0 or 1 audiences".to_owned()),
    };
    match pod_references_audience(review, pod, audience) {
        Ok(true) => Ok(None),
        Ok(false) => Ok(Some(audience)),
        Err(reason) => Err(format!("error validating audience {audience:?}: {reason}")),
    }
}

/// Checks that the node is authorized for an audience that the pod does not reference. In the authorization request the
/// audience is the resource and the service account is the name.
pub async fn authorize_audience(review: &Review<'_>, audience: &str) -> Result<(), String> {
    let user = review.request.user;
    let attributes = Attributes {
        version: "v1",
        namespace: review.namespace,
        name: review.name,
        ..Attributes::for_resource(user, "request-serviceaccounts-token-audience", "", audience)
    };
    permission::authorize(review.request, &attributes).await.map_err(|_| {
        let name = &user.name;
        format!(
            "audience {audience:?} not found in pod spec volume, {name} is not authorized to request tokens for this audience"
        )
    })
}

fn pod_references_audience(review: &Review<'_>, pod: &Value, audience: &str) -> Result<bool, String> {
    let mut errors = Vec::new();
    for volume in json::items(pod, "spec.volumes") {
        if projects_audience(volume, audience) {
            return Ok(true);
        }
        let references = volume_driver(review, pod, volume).and_then(|driver| match driver {
            None => Ok(false),
            Some(name) => {
                let csi_driver = DRIVERS.get::<Value>(review.request, &name).map_err(|e| e.to_string())?;
                let csi_driver = csi_driver.ok_or_else(|| format!("csidriver.storage.k8s.io {name:?} not found"))?;
                Ok(json::items(&csi_driver, "spec.tokenRequests").iter().any(|t| json::text(t, "audience") == audience))
            }
        });
        match references {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(reason) => errors.push(reason),
        }
    }
    if errors.is_empty() { Ok(false) } else { Err(aggregate(&errors)) }
}

fn projects_audience(volume: &Value, audience: &str) -> bool {
    let tokens = json::items(volume, "projected.sources").iter().map(|source| json::get(source, "serviceAccountToken"));
    tokens.filter(|token| token.is_object()).any(|token| json::text(token, "audience") == audience)
}

/// Returns the CSI driver of a pod's volume, resolving its PVC if it has one.
fn volume_driver(review: &Review<'_>, pod: &Value, volume: &Value) -> Result<Option<String>, String> {
    let claim = match json::text(volume, "persistentVolumeClaim.claimName") {
        "" if json::get(volume, "ephemeral.volumeClaimTemplate").is_object() => {
            format!("{}-{}", json::text(pod, "metadata.name"), json::text(volume, "name"))
        }
        "" => return Ok(source_driver(volume)),
        name => name.to_owned(),
    };
    let object = CLAIMS.get_in::<Value>(review.request, review.namespace, &claim).map_err(|e| e.to_string())?;
    let object = object.ok_or_else(|| format!("persistentvolumeclaim {claim:?} not found"))?;
    let name = json::text(&object, "spec.volumeName");
    let object = VOLUMES.get::<Value>(review.request, name).map_err(|e| e.to_string())?;
    let object = object.ok_or_else(|| format!("persistentvolume {name:?} not found"))?;
    Ok(source_driver(json::get(&object, "spec")))
}

/// Returns the CSI driver of a volume source.
fn source_driver(source: &Value) -> Option<String> {
    let csi_driver = json::text(source, "csi.driver");
    let migrated =
        || MIGRATED_DRIVERS.iter().find(|(kind, _)| json::get(source, kind).is_object()).map(|(_, driver)| *driver);
    Some(csi_driver).filter(|driver| !driver.is_empty()).or_else(migrated).map(str::to_owned)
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
        assert!(projects_audience(&volume, "vault") && !projects_audience(&volume, ""));
    }
}
