//! Finds the other API objects that a pod references.

use kuorum_auth::authz::node::volume_secrets;
use kuorum_kinds::pod_template::all_containers;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Pod, PodSpec, Volume, VolumeProjection};
use kuorum_schema::value::Name;

/// Returns the names of the Secrets that a pod references. Upstream: `VisitPodSecretNames`.
pub fn secrets(pod: &Pod) -> impl Iterator<Item = &str> {
    let pull = pod.spec().image_pull_secrets().iter().map(|secret| secret.name());
    pull.filter(|name| !name.is_empty()).chain(mounted_secrets(pod))
}

/// Like [`secrets`], without those for pulling images.
pub fn mounted_secrets(pod: &Pod) -> impl Iterator<Item = &str> {
    let spec = pod.spec();
    let from_containers = all_containers(spec).flat_map(|(_, _, container)| {
        let keys = container
            .env()
            .iter()
            .map(|variable| variable.value_from().secret_key_ref().name());
        keys.chain(container.env_from().iter().map(|source| source.secret_ref().name()))
    });

    let projected = projections(spec).map(|source| source.secret().name());
    from_containers
        .chain(spec.volumes().iter().flat_map(volume_secrets))
        .chain(projected)
        .filter(|name| !name.is_empty())
}

/// Returns the names of the ConfigMaps that a pod references. Upstream: `VisitPodConfigmapNames`.
fn config_maps(pod: &Pod) -> impl Iterator<Item = &str> {
    let spec = pod.spec();
    let from_containers = all_containers(spec).flat_map(|(_, _, container)| {
        let keys = container
            .env()
            .iter()
            .map(|variable| variable.value_from().config_map_key_ref().name());
        keys.chain(container.env_from().iter().map(|source| source.config_map_ref().name()))
    });

    let from_volumes = spec.volumes().iter().map(|volume| volume.config_map().name());
    let projected = projections(spec).map(|source| source.config_map().name());
    from_containers
        .chain(from_volumes)
        .chain(projected)
        .filter(|name| !name.is_empty())
}

pub fn projections(spec: &PodSpec) -> impl Iterator<Item = &VolumeProjection> {
    spec.volumes().iter().flat_map(|volume| volume.projected().sources())
}

/// Volume types that reference another object, with upstream's description of that object.
const VOLUME_REFERENCES: [(Name, &str); 7] = [
    (Volume::CONFIG_MAP, "configmaps (via configmap volumes)"),
    (Volume::SECRET, "secrets (via secret volumes)"),
    (Volume::CSI, "csidrivers (via CSI volumes)"),
    (Volume::GLUSTERFS, "endpoints (via glusterFS volumes)"),
    (Volume::PERSISTENT_VOLUME_CLAIM, "persistentvolumeclaims"),
    (Volume::EPHEMERAL, "persistentvolumeclaims (via ephemeral volumes)"),
    (Volume::AZURE_FILE, "secrets (via azureFile volumes)"),
];
/// The same for projected volume sources.
const PROJECTION_REFERENCES: [(Name, &str); 5] = [
    (VolumeProjection::CONFIG_MAP, "configmaps (via projected volumes)"),
    (VolumeProjection::SECRET, "secrets (via projected volumes)"),
    (VolumeProjection::SERVICE_ACCOUNT_TOKEN, "serviceaccounts (via projected volumes)"),
    (VolumeProjection::CLUSTER_TRUST_BUNDLE, "clustertrustbundles"),
    (VolumeProjection::POD_CERTIFICATE, "podcertificates"),
];

/// Describes the first kind of object that a pod references, if any. Upstream: `HasAPIObjectReference`.
pub fn first_reference(pod: &Pod) -> Option<&'static str> {
    let describe = |source: &Value, kinds: &[(Name, &'static str)]| {
        kinds
            .iter()
            .find(|(kind, _)| source[kind].is_object())
            .map(|(_, description)| *description)
    };

    if !pod.spec().service_account_name().is_empty() {
        return Some("serviceaccounts");
    }
    if secrets(pod).next().is_some() {
        return Some("secrets");
    }
    if config_maps(pod).next().is_some() {
        return Some("configmaps");
    }
    if !pod.spec().resource_claims().is_empty() {
        return Some("resourceclaims");
    }

    pod.spec().volumes().iter().find_map(|volume| {
        let mut projected = volume.projected().sources().iter();
        describe(volume, &VOLUME_REFERENCES)
            .or_else(|| projected.find_map(|source| describe(source, &PROJECTION_REFERENCES)))
    })
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn secret_and_config_map_references_are_found() {
        let secrets_of = |spec: Value| secrets(Pod::of(&json!({"spec": spec}))).map(str::to_owned).collect::<Vec<_>>();
        let cases = [
            (json!({"imagePullSecrets": [{"name": "a"}]}), vec!["a"]),
            (json!({"ephemeralContainers": [{"env": [{"valueFrom": {"secretKeyRef": {"name": "a"}}}]}]}), vec!["a"]),
            (
                json!({"initContainers": [{"envFrom": [{"secretRef": {"name": "a"}}, {"configMapRef": {"name": "b"}}]}]}),
                vec!["a"],
            ),
            (
                json!({"volumes": [{"csi": {"nodePublishSecretRef": {"name": "a"}}}, {"secret": {"secretName": "b"}}]}),
                vec!["a", "b"],
            ),
            (
                json!({"volumes": [{"projected": {"sources": [{"secret": {"name": "a"}}, {"configMap": {"name": "b"}}]}}]}),
                vec!["a"],
            ),
            (json!({"volumes": [{"emptyDir": {}}], "containers": [{"env": [{"value": "x"}]}]}), vec![]),
        ];

        for (spec, expected) in cases {
            assert_eq!(secrets_of(spec.clone()), expected, "{spec}");
        }

        let pod = json!({"spec": {"volumes": [{"configMap": {"name": "a"}}], "containers": [{"envFrom": [{"configMapRef": {"name": "b"}}]}]}});
        assert_eq!(config_maps(Pod::of(&pod)).collect::<Vec<_>>(), ["b", "a"]);
    }

    #[test]
    fn the_first_referenced_kind_is_reported() {
        let cases = [
            (
                json!({"volumes": [{"hostPath": {"path": "/"}}, {"projected": {"sources": [{"downwardAPI": {}}]}}]}),
                None,
            ),
            (json!({"serviceAccountName": "s"}), Some("serviceaccounts")),
            (json!({"imagePullSecrets": [{"name": "s"}]}), Some("secrets")),
            (json!({"volumes": [{"configMap": {"name": "c"}}]}), Some("configmaps")),
            (json!({"resourceClaims": [{"name": "r"}]}), Some("resourceclaims")),
            (json!({"volumes": [{"emptyDir": {}}, {"csi": {"driver": "d"}}]}), Some("csidrivers (via CSI volumes)")),
            (json!({"volumes": [{"persistentVolumeClaim": {}}]}), Some("persistentvolumeclaims")),
            (json!({"volumes": [{"ephemeral": {}}]}), Some("persistentvolumeclaims (via ephemeral volumes)")),
            (
                json!({"volumes": [{"projected": {"sources": [{"downwardAPI": {}}, {"clusterTrustBundle": {}}]}}]}),
                Some("clustertrustbundles"),
            ),
            (
                json!({"volumes": [{"projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}]}),
                Some("serviceaccounts (via projected volumes)"),
            ),
        ];

        for (spec, expected) in cases {
            assert_eq!(first_reference(Pod::of(&json!({"spec": spec}))), expected, "{spec}");
        }
    }
}
