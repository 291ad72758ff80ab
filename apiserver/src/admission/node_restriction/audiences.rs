//! For which audiences a node may ask tokens: those that a pod on it uses, by itself or through its storage drivers, and
//! those that it is given the right to.

use kuorum_kinds::value as json;
use kuorum_request::Attributes;
use serde_json::Value;

use crate::admission::read::Name;
use crate::admission::{Review, aggregate, permission};

const CLAIMS: Name = Name("", "v1", "persistentvolumeclaims");
const VOLUMES: Name = Name("", "v1", "persistentvolumes");
const DRIVERS: Name = Name("storage.k8s.io", "v1", "csidrivers");

/// Drivers that serve volumes of the old built-in kinds.
const SUCCESSORS: [(&str, &str); 7] = [
    ("awsElasticBlockStore", "ebs.csi.aws.com"),
    ("azureDisk", "disk.csi.azure.com"),
    ("azureFile", "file.csi.azure.com"),
    ("cinder", "cinder.csi.openstack.org"),
    ("gcePersistentDisk", "pd.csi.storage.gke.io"),
    ("portworxVolume", "pxd.portworx.com"),
    ("vsphereVolume", "csi.vsphere.vmware.com"),
];

/// The audience of a TokenRequest, if the pod does not use it. Empty: this API.
pub fn unused<'a>(review: &Review<'_>, request: &'a Value, pod: &Value) -> Result<Option<&'a str>, String> {
    let audience = match json::items(request, "spec.audiences") {
        [] => "",
        [one] => one.as_str().unwrap_or_default(),
        _ => return Err("node may only request 0 or 1 audiences".to_owned()),
    };
    match uses(review, pod, audience) {
        Ok(true) => Ok(None),
        Ok(false) => Ok(Some(audience)),
        Err(why) => Err(format!("error validating audience {audience:?}: {why}")),
    }
}

/// Whether the node has the right to an audience that no pod brings. The audience stands for the resource, the service
/// account for its name.
pub async fn permit(review: &Review<'_>, audience: &str) -> Result<(), String> {
    let user = review.call.user;
    let question = Attributes {
        version: "v1",
        namespace: review.namespace,
        name: review.name,
        ..Attributes::of_resource(user, "request-serviceaccounts-token-audience", "", audience)
    };
    permission::may(review.call, &question).await.map_err(|_| {
        let name = &user.name;
        format!(
            "audience {audience:?} not found in pod spec volume, {name} is not authorized to request tokens for this audience"
        )
    })
}

fn uses(review: &Review<'_>, pod: &Value, audience: &str) -> Result<bool, String> {
    let mut errors = Vec::new();
    for volume in json::items(pod, "spec.volumes") {
        if projects(volume, audience) {
            return Ok(true);
        }
        let asks = driver(review, pod, volume).and_then(|driver| match driver {
            None => Ok(false),
            Some(name) => {
                let found = DRIVERS.get::<Value>(review.call, &name).map_err(|e| e.to_string())?;
                let found = found.ok_or_else(|| format!("csidriver.storage.k8s.io {name:?} not found"))?;
                Ok(json::items(&found, "spec.tokenRequests").iter().any(|t| json::text(t, "audience") == audience))
            }
        });
        match asks {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(why) => errors.push(why),
        }
    }
    if errors.is_empty() { Ok(false) } else { Err(aggregate(&errors)) }
}

fn projects(volume: &Value, audience: &str) -> bool {
    let tokens = json::items(volume, "projected.sources").iter().map(|source| json::get(source, "serviceAccountToken"));
    tokens.filter(|token| token.is_object()).any(|token| json::text(token, "audience") == audience)
}

/// The driver behind a pod's volume, directly or through its claim.
fn driver(review: &Review<'_>, pod: &Value, volume: &Value) -> Result<Option<String>, String> {
    let claim = match json::text(volume, "persistentVolumeClaim.claimName") {
        "" if json::get(volume, "ephemeral.volumeClaimTemplate").is_object() => {
            format!("{}-{}", json::text(pod, "metadata.name"), json::text(volume, "name"))
        }
        "" => return Ok(driver_of(volume)),
        name => name.to_owned(),
    };
    let found = CLAIMS.get_in::<Value>(review.call, review.namespace, &claim).map_err(|e| e.to_string())?;
    let found = found.ok_or_else(|| format!("persistentvolumeclaim {claim:?} not found"))?;
    let name = json::text(&found, "spec.volumeName");
    let found = VOLUMES.get::<Value>(review.call, name).map_err(|e| e.to_string())?;
    let found = found.ok_or_else(|| format!("persistentvolume {name:?} not found"))?;
    Ok(driver_of(json::get(&found, "spec")))
}

/// The driver of a volume source.
fn driver_of(source: &Value) -> Option<String> {
    let own = json::text(source, "csi.driver");
    let successor =
        || SUCCESSORS.iter().find(|(kind, _)| json::get(source, kind).is_object()).map(|(_, driver)| *driver);
    Some(own).filter(|driver| !driver.is_empty()).or_else(successor).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn old_volumes_have_drivers_too() {
        for (source, driver) in [
            (json!({"csi": {"driver": "a.b"}}), Some("a.b")),
            (json!({"azureFile": {"shareName": "s"}}), Some("file.csi.azure.com")),
            (json!({"emptyDir": {}}), None),
        ] {
            assert_eq!(driver_of(&source).as_deref(), driver);
        }
        let volume =
            json!({"projected": {"sources": [{"configMap": {}}, {"serviceAccountToken": {"audience": "vault"}}]}});
        assert!(projects(&volume, "vault") && !projects(&volume, ""));
    }
}
