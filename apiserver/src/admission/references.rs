//! Finds the other API objects that a pod references.

use kuorum_kinds::value as json;
use kuorum_schema::Value;

/// The fields through which a volume can reference a Secret.
const VOLUME_SECRETS: [&str; 11] = [
    "azureFile.secretName",
    "cephfs.secretRef.name",
    "cinder.secretRef.name",
    "flexVolume.secretRef.name",
    "rbd.secretRef.name",
    "secret.secretName",
    "scaleIO.secretRef.name",
    "iscsi.secretRef.name",
    "storageos.secretRef.name",
    "csi.nodePublishSecretRef.name",
    "glusterfs.secretRef.name",
];

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let spec = json::get(pod, "spec");
    ["initContainers", "containers", "ephemeralContainers"].into_iter().flat_map(|list| json::items(spec, list))
}

/// Returns the names referenced by `env[].valueFrom.<key>.name` and `envFrom[].<from>.name` in all containers.
fn env_references<'a>(pod: &'a Value, key: &'static str, from: &'static str) -> impl Iterator<Item = &'a str> {
    containers(pod).flat_map(move |container| {
        let keys = json::items(container, "env").iter().map(move |v| json::get(json::get(v, "valueFrom"), key));
        let sources = json::items(container, "envFrom").iter().map(move |s| json::get(s, from));
        keys.chain(sources).filter(|r| r.is_object()).map(|r| json::text(r, "name"))
    })
}

fn volumes(pod: &Value) -> impl Iterator<Item = &Value> {
    json::items(pod, "spec.volumes").iter()
}

/// Returns the projected volume sources of one kind.
fn projections<'a>(pod: &'a Value, kind: &'static str) -> impl Iterator<Item = &'a Value> {
    let sources = volumes(pod).flat_map(|volume| json::items(volume, "projected.sources"));
    sources.map(move |source| json::get(source, kind)).filter(|s| s.is_object())
}

/// Returns the names of the Secrets that a pod references. Upstream: `VisitPodSecretNames`.
pub fn secrets(pod: &Value) -> impl Iterator<Item = &str> {
    let pull = json::items(pod, "spec.imagePullSecrets").iter().map(|s| json::text(s, "name"));
    let from_volumes = volumes(pod).flat_map(|v| VOLUME_SECRETS.iter().map(move |path| json::text(v, path)));
    let projected = projections(pod, "secret").map(|s| json::text(s, "name"));
    pull.chain(env_references(pod, "secretKeyRef", "secretRef"))
        .chain(from_volumes)
        .chain(projected)
        .filter(|name| !name.is_empty())
}

/// Returns the names of the ConfigMaps that a pod references. Upstream: `VisitPodConfigmapNames`.
fn config_maps(pod: &Value) -> impl Iterator<Item = &str> {
    let from_volumes = volumes(pod).map(|v| json::text(v, "configMap.name"));
    let projected = projections(pod, "configMap").map(|s| json::text(s, "name"));
    env_references(pod, "configMapKeyRef", "configMapRef")
        .chain(from_volumes)
        .chain(projected)
        .filter(|n| !n.is_empty())
}

/// Volume types that reference another object, with upstream's description of that object.
const VOLUME_REFERENCES: [(&str, &str); 7] = [
    ("configMap", "configmaps (via configmap volumes)"),
    ("secret", "secrets (via secret volumes)"),
    ("csi", "csidrivers (via CSI volumes)"),
    ("glusterfs", "endpoints (via glusterFS volumes)"),
    ("persistentVolumeClaim", "persistentvolumeclaims"),
    ("ephemeral", "persistentvolumeclaims (via ephemeral volumes)"),
    ("azureFile", "secrets (via azureFile volumes)"),
];
/// The same for projected volume sources.
const PROJECTION_REFERENCES: [(&str, &str); 5] = [
    ("configMap", "configmaps (via projected volumes)"),
    ("secret", "secrets (via projected volumes)"),
    ("serviceAccountToken", "serviceaccounts (via projected volumes)"),
    ("clusterTrustBundle", "clustertrustbundles"),
    ("podCertificate", "podcertificates"),
];

/// Describes the first kind of object that a pod references, if any. Upstream: `HasAPIObjectReference`.
pub fn first_reference(pod: &Value) -> Option<&'static str> {
    let describe = |source: &Value, kinds: &[(&str, &'static str)]| {
        kinds.iter().find(|(kind, _)| json::get(source, kind).is_object()).map(|(_, description)| *description)
    };
    if json::is_set(pod, "spec.serviceAccountName") {
        return Some("serviceaccounts");
    }
    if secrets(pod).next().is_some() {
        return Some("secrets");
    }
    if config_maps(pod).next().is_some() {
        return Some("configmaps");
    }
    if json::is_set(pod, "spec.resourceClaims") {
        return Some("resourceclaims");
    }
    volumes(pod).find_map(|volume| {
        let mut projected = json::items(volume, "projected.sources").iter();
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
        let secrets_of = |spec: Value| secrets(&json!({"spec": spec})).map(str::to_owned).collect::<Vec<_>>();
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
        assert_eq!(config_maps(&pod).collect::<Vec<_>>(), ["b", "a"]);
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
            assert_eq!(first_reference(&json!({"spec": spec})), expected, "{spec}");
        }
    }
}
