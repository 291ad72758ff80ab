//! The objects of `traffic` and `kubelets`. They are as large as those of real clusters; sizes are those of the JSON
//! that the server returns, with defaults and managed fields.

use std::time::UNIX_EPOCH;

use anyhow::Result;
use bytes::Bytes;
use http::Method;
use kuorum_schema::time::Timestamp;
use serde_json::{Value, json};

use super::client::Client;

const CONTAINERS: [&str; 4] = ["server", "proxy", "logs", "metrics"];
/// Precedes the tag of the first container's image.
pub const FIRST_IMAGE: &str = "registry.example/server:";
pub const CUSTOM_GROUP: &str = "load.kuorum.dev";

/// What differs between Pods.
pub struct PodSpec<'a> {
    /// A Pod with two containers has 7.4 kB once it runs. Before that, one with three has 7.9 kB, and one with four has
    /// 10 kB.
    pub containers: usize,
    pub image_tag: &'a str,
    pub config_map: &'a str,
    pub secret: &'a str,
}

impl PodSpec<'_> {
    pub fn pod(&self, name: &str, app: &str, node: &str) -> Value {
        let mut spec = self.json();
        spec["nodeName"] = node.into();
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": app}}, "spec": spec})
    }

    pub fn deployment(&self, name: &str) -> Value {
        let labels = json!({"app": name});
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": self.json()}},
        })
    }

    fn json(&self) -> Value {
        let containers: Vec<_> = CONTAINERS
            .iter()
            .zip(8080..)
            .take(self.containers)
            .map(|(name, port)| self.container(name, port))
            .collect();
        json!({"containers": containers, "volumes": [
            {"name": "settings", "configMap": {"name": self.config_map}},
            {"name": "keys", "secret": {"secretName": self.secret}},
        ]})
    }

    fn container(&self, name: &str, port: u16) -> Value {
        let env: Vec<_> = (0..8)
            .map(|i| json!({"name": format!("OPTION_{i}"), "value": format!("choice-{i}")}))
            .collect();
        json!({
            "name": name, "image": format!("registry.example/{name}:{}", self.image_tag), "env": env,
            "ports": [{"containerPort": port}],
            "resources": {"requests": {"cpu": "250m", "memory": "64Mi"}, "limits": {"memory": "512Mi"}},
            "readinessProbe": {"httpGet": {"path": "/readyz", "port": port}},
            "volumeMounts": [{"name": "settings", "mountPath": "/etc/settings"}, {"name": "keys", "mountPath": "/etc/keys"}],
        })
    }
}

/// Gives a Pod the owner, the label and the settings of one of many ReplicaSets.
pub fn make_replica(pod: &mut Value, template: u64) {
    let hash = format!("{:010x}", template.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 24);
    let owner = format!("app-{hash}");
    let uid = format!("00000000-0000-4000-8000-00{hash}");
    pod["metadata"]["labels"]["pod-template-hash"] = hash.as_str().into();
    pod["metadata"]["generateName"] = format!("{owner}-").into();
    pod["metadata"]["ownerReferences"] = json!([
        {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": uid, "controller": true, "blockOwnerDeletion": true},
    ]);

    for container in pod["spec"]["containers"].as_array_mut().into_iter().flatten() {
        for (number, variable) in container["env"].as_array_mut().into_iter().flatten().enumerate() {
            *variable = json!({"name": format!("OPTION_{template}_{number}"), "value": format!("{hash}-{number}")});
        }
    }
}

/// Returns the SubjectAccessReview by which a kubelet authorizes a request for its metrics.
pub fn access_review(node: &str) -> Value {
    json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
        "spec": {
            "user": "system:serviceaccount:monitoring:prometheus",
            "groups": ["system:serviceaccounts", "system:serviceaccounts:monitoring", "system:authenticated"],
            "resourceAttributes": {"verb": "get", "version": "v1", "resource": "nodes", "subresource": "metrics", "name": node},
        },
    })
}

/// Returns the strategic merge patch by which a kubelet reports that a Pod's first containers run. Each `change` gives
/// another status.
pub fn pod_status(containers: usize, change: u64) -> Bytes {
    let since = "2026-01-01T00:00:00Z";
    let conditions = ["Initialized", "ContainersReady", "Ready"]
        .map(|condition| json!({"type": condition, "status": "True", "lastTransitionTime": since}));
    let status = |name: &&str| {
        json!({
            "name": name, "image": name, "imageID": "", "containerID": format!("containerd://{change:064x}"),
            "ready": true, "restartCount": 0, "state": {"running": {"startedAt": since}},
        })
    };
    let statuses: Vec<_> = CONTAINERS.iter().take(containers).map(status).collect();
    let status = json!({"phase": "Running", "hostIP": "192.0.2.1", "podIP": "10.244.0.7", "startTime": since,
 "conditions": conditions, "containerStatuses": statuses});
    json!({"status": status}).to_string().into()
}

/// Sends [`pod_status`], and returns the size of the response in bytes.
pub async fn patch_pod_status(client: &mut Client, pod: &str, containers: usize, change: u64) -> Result<u64> {
    let path = format!("{pod}/status");
    let patch = pod_status(containers, change);
    Ok(client
        .fetch(Method::PATCH, &path, "application/strategic-merge-patch+json", patch)
        .await?
        .len() as u64)
}

/// A CRD in two versions, with a keyed list, a pattern, a default and a CEL rule.
pub fn custom_resource_definition() -> Value {
    let backend = json!({
        "type": "object", "required": ["name"],
        "properties": {
            "name": {"type": "string"},
            "address": {"type": "string", "maxLength": 253, "pattern": "^[-.0-9a-z]+$"},
            "port": {"type": "integer"},
            "priority": {"type": "integer", "default": 100},
        },
        "x-kubernetes-validations": [{"rule": "self.port < 65536 && !self.address.endsWith('.')"}],
    });

    let backends = json!({
        "type": "array", "items": backend, "maxItems": 50,
        "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
    });
    let schema =
        json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {"backends": backends}}}});
    let versions = ["v1", "v2"].map(
        |name| json!({"name": name, "served": true, "storage": name == "v1", "schema": {"openAPIV3Schema": schema}}),
    );
    json!({
        "metadata": {"name": format!("pools.{CUSTOM_GROUP}")},
        "spec": {"group": CUSTOM_GROUP, "scope": "Namespaced", "names": {"plural": "pools", "kind": "Pool"}, "versions": versions},
    })
}

/// A custom resource with twenty list items, all of which differ with `domain`.
pub fn custom_resource(name: &str, domain: &str) -> Value {
    let backend = |i| json!({"name": format!("b{i}"), "address": format!("b{i}.{domain}"), "port": 443});
    json!({
        "apiVersion": format!("{CUSTOM_GROUP}/v1"), "kind": "Pool", "metadata": {"name": name},
        "spec": {"backends": (0..20).map(backend).collect::<Vec<_>>()},
    })
}

pub fn now() -> Timestamp {
    let elapsed = UNIX_EPOCH.elapsed().unwrap_or_default();
    Timestamp {
        seconds: elapsed.as_secs() as i64,
        nanos: elapsed.subsec_nanos(),
    }
}
