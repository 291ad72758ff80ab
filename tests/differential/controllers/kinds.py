"""The kinds that histories use, each with the smallest valid object."""

from dataclasses import dataclass, field

from ..documents import Json

CUSTOM_GROUP = "example.com"
CONTAINER = {"name": "app", "image": "app"}
POD_SPEC: Json = {"containers": [CONTAINER]}
TEMPLATE = {"metadata": {"labels": {"app": "app"}}, "spec": POD_SPEC}
CLAIM_SPEC: Json = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
VOLUME_SPEC = {
    "accessModes": ["ReadWriteOnce"],
    "capacity": {"storage": "1Gi"},
    "csi": {"driver": CUSTOM_GROUP, "volumeHandle": "disk"},
}


@dataclass(frozen=True)
class Kind:
    api_version: str
    plural: str
    spec: Json = field(default_factory=dict)
    namespaced: bool = True

    def path(self, namespace: str = "") -> str:
        root = "/api" if self.api_version == "v1" else "/apis"
        scope = f"/namespaces/{namespace}" if namespace else ""
        return f"{root}/{self.api_version}{scope}/{self.plural}"


KINDS = {
    "ClusterRole": Kind("rbac.authorization.k8s.io/v1", "clusterroles", namespaced=False),
    "ConfigMap": Kind("v1", "configmaps"),
    "Deployment": Kind("apps/v1", "deployments", {"selector": {"matchLabels": {"app": "app"}}, "template": TEMPLATE}),
    "Event": Kind("v1", "events"),
    "Job": Kind("batch/v1", "jobs", {"template": {"spec": POD_SPEC | {"restartPolicy": "Never"}}}),
    "Namespace": Kind("v1", "namespaces", namespaced=False),
    "Node": Kind("v1", "nodes", namespaced=False),
    "PersistentVolume": Kind("v1", "persistentvolumes", VOLUME_SPEC, namespaced=False),
    "PersistentVolumeClaim": Kind("v1", "persistentvolumeclaims", CLAIM_SPEC),
    "Planet": Kind(f"{CUSTOM_GROUP}/v1", "planets", namespaced=False),
    "Pod": Kind("v1", "pods", POD_SPEC),
    "ReplicationController": Kind("v1", "replicationcontrollers", {"template": TEMPLATE}),
    "ResourceQuota": Kind("v1", "resourcequotas"),
    "Secret": Kind("v1", "secrets"),
    # An allocated address could come from the ServiceCIDR of another case.
    "Service": Kind("v1", "services", {"clusterIP": "None", "ports": [{"port": 80}]}),
    "ServiceAccount": Kind("v1", "serviceaccounts"),
    "ServiceCIDR": Kind("networking.k8s.io/v1", "servicecidrs", namespaced=False),
    "ValidatingAdmissionPolicy": Kind(
        "admissionregistration.k8s.io/v1", "validatingadmissionpolicies", namespaced=False
    ),
    "VolumeAttributesClass": Kind("storage.k8s.io/v1", "volumeattributesclasses", namespaced=False),
    "Widget": Kind(f"{CUSTOM_GROUP}/v1", "widgets"),
}
CUSTOM_KINDS = ["Planet", "Widget"]
