"""Writes one object of each sort through the API, as its usual clients do, and makes a template of what was stored.

The copies thus have the defaults, the changes of admission and the managed fields of real objects. A placeholder such
as `qqnodeqq` passes validation, and becomes the template's field `node`.
"""

import json
import re
from dataclasses import dataclass
from typing import Any

from servers import OwnServer
from testbed import retries
from testbed.kubelet import LEASES, NODES, now

REPLICAS = 25
GROUP = "size.kuorum.dev"
NAMESPACE = "qqnamespaceqq"
NODE = "qqnodeqq"
CONTROLLER_MANAGER = "kube-controller-manager"
# Validation admits no placeholder for an address, so these stand in.
POD_IP, HOST_IP, POD_CIDR = "10.111.111.111", "172.22.222.222", "10.123.123.0/28"
VARIABLE_PARTS = {
    re.escape(POD_IP): "qqpodipqq",
    re.escape(HOST_IP): "qqhostipqq",
    re.escape(POD_CIDR): "qqpodcidrqq",
    r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d": "qqtimeqq",
    r"kube-api-access-\w{5}": "kube-api-access-qqtokenqq",
}
CONTAINERS = {"app": 8080, "proxy": 9090}


@dataclass
class Template:
    plural: str
    # JSON, with fields for the operator `%`.
    text: str

    @staticmethod
    def of(plural: str, stored: Any) -> "Template":
        del stored["metadata"]["resourceVersion"]
        text = json.dumps(stored, separators=(",", ":")).replace("%", "%%")
        text = text.replace(stored["metadata"]["uid"], "qquidqq")
        for pattern, placeholder in VARIABLE_PARTS.items():
            text = re.sub(pattern, placeholder, text)
        return Template(plural, re.sub("qq([a-z]+?)qq", r"%(\1)s", text))


@dataclass
class Workload:
    owner: Template
    pod: Template


@dataclass
class Templates:
    definition: Template
    node: list[Template]
    namespace: list[Template]
    replica_set: Workload
    small_job: Workload
    large_job: Workload


def pod_spec(image: str) -> dict[str, Any]:
    """Each owner has an image and settings of its own."""
    containers = [
        {
            "name": name,
            "image": f"registry.example/{image}/{name}:qqversionqq",
            "env": [{"name": f"OPTION_{number}", "value": f"qqversionqq-{number}"} for number in range(3)],
            "ports": [{"containerPort": port}],
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
            "volumeMounts": [{"name": "keys", "mountPath": "/etc/keys"}],
        }
        for name, port in CONTAINERS.items()
    ]
    return {"containers": containers, "volumes": [{"name": "keys", "secret": {"secretName": "keys"}}]}


def pod_status(pod: Any) -> dict[str, Any]:
    ready = [
        {"type": condition, "status": "True", "lastTransitionTime": now()}
        for condition in ("Initialized", "Ready", "ContainersReady")
    ]
    containers = [
        {
            "name": container["name"],
            "image": container["image"],
            "imageID": "sha256:qqdigestqq",
            "containerID": f"containerd://qq{container['name']}idqq",
            "ready": True,
            "state": {"running": {"startedAt": now()}},
        }
        for container in pod["spec"]["containers"]
    ]
    conditions = [*ready, *pod["status"]["conditions"]]
    addresses = {"podIP": POD_IP, "hostIP": HOST_IP}
    return {
        "phase": "Running",
        "startTime": now(),
        "conditions": conditions,
        "containerStatuses": containers,
    } | addresses


def node_status() -> dict[str, Any]:
    states = {"MemoryPressure": "False", "DiskPressure": "False", "PIDPressure": "False", "Ready": "True"}
    times = {"lastHeartbeatTime": now(), "lastTransitionTime": now()}
    resources = {"cpu": "64", "memory": "256Gi", "ephemeral-storage": "500Gi", "pods": "110"}
    return {
        "capacity": resources,
        "allocatable": resources,
        "conditions": [{"type": kind, "status": state, **times} for kind, state in states.items()],
        "addresses": [{"type": "InternalIP", "address": HOST_IP}, {"type": "Hostname", "address": NODE}],
        "nodeInfo": {"machineID": "qqmachineqq", "kubeletVersion": "v1.34.3", "operatingSystem": "linux"},
        "images": [{"names": [f"registry.example/agent-{number}:1.0"], "sizeBytes": 10**8} for number in range(10)],
    }


def definition() -> dict[str, Any]:
    route = {"type": "object", "properties": {"host": {"type": "string"}, "port": {"type": "integer"}}}
    spec = {"type": "object", "properties": {"routes": {"type": "array", "items": route}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    names = {"plural": "apps", "kind": "App"}
    return {
        "metadata": {"name": f"apps.{GROUP}"},
        "spec": {"group": GROUP, "scope": "Namespaced", "names": names, "versions": versions},
    }


def owner_reference(owner: Any) -> dict[str, Any]:
    names = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"]}
    return names | {"uid": "qqowneruidqq"}


class Author:
    """Needs a server whose only controllers give a namespace its ServiceAccount and its CA."""

    def __init__(self, server: OwnServer) -> None:
        self.client = server.new_client(retries.until_effective)

    def templates(self, large_job_pods: int) -> Templates:
        # The order matters: a Pod needs its node, its namespace and its ServiceAccount.
        return Templates(
            definition=self.definition(),
            node=self.node(),
            namespace=self.namespace(),
            replica_set=self.replica_set(),
            small_job=self.small_job(),
            large_job=self.large_job(large_job_pods),
        )

    def create(self, collection: str, content: dict[str, Any], manager: str = "kubectl-create") -> str:
        self.client.create(f"{collection}?fieldManager={manager}", content)
        return f"{collection}/{content['metadata']['name']}"

    def patch(self, path: str, patch: dict[str, Any], manager: str) -> None:
        self.client.call("PATCH", f"{path}?fieldManager={manager}", patch)

    def template(self, path: str) -> Template:
        *_, plural, _name = path.split("/")
        return Template.of(plural, self.client.get(path))

    def definition(self) -> Template:
        path = self.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition())
        # The CRD is established once its kind is served.
        self.client.get(f"/apis/{GROUP}/v1/apps")
        return self.template(path)

    def node(self) -> list[Template]:
        labels = {
            "kubernetes.io/hostname": NODE,
            "kubernetes.io/os": "linux",
            "topology.kubernetes.io/zone": "qqzoneqq",
        }
        node = self.create(NODES, {"metadata": {"name": NODE, "labels": labels}, "status": node_status()}, "kubelet")
        annotations = {"node.alpha.kubernetes.io/ttl": "300"}
        admitted = {
            "metadata": {"labels": {"beta.kubernetes.io/os": "linux"}, "annotations": annotations},
            "spec": {"podCIDR": POD_CIDR, "taints": None},
        }
        self.patch(node, admitted, CONTROLLER_MANAGER)

        metadata = {"name": NODE, "ownerReferences": [owner_reference(self.client.get(node))]}
        spec = {"holderIdentity": NODE, "leaseDurationSeconds": 40, "renewTime": now(".000000")}
        lease = self.create(LEASES, {"metadata": metadata, "spec": spec}, "kubelet")
        return [self.template(node), self.template(lease)]

    def namespace(self) -> list[Template]:
        namespace = self.create("/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
        secret = {"metadata": {"name": "keys"}, "data": {"password": "qqpasswordqq"}}
        binding = {
            "metadata": {"name": "team"},
            "roleRef": {"kind": "ClusterRole", "name": "edit"},
            "subjects": [{"kind": "Group", "name": NAMESPACE}, {"kind": "ServiceAccount", "name": "default"}],
        }
        routes = [{"host": f"host-{number}.{NAMESPACE}.example", "port": 443} for number in range(20)]
        app = {"apiVersion": f"{GROUP}/v1", "kind": "App", "metadata": {"name": "app"}, "spec": {"routes": routes}}
        event = {
            "metadata": {"name": "app.ready"},
            "involvedObject": {"apiVersion": f"{GROUP}/v1", "kind": "App", "namespace": NAMESPACE, "name": "app"},
            "type": "Normal",
            "reason": "Ready",
            "message": f"All routes of {NAMESPACE} are served",
            "lastTimestamp": now(),
        }

        paths = [
            namespace,
            f"{namespace}/serviceaccounts/default",
            f"{namespace}/configmaps/kube-root-ca.crt",
            self.create(f"{namespace}/secrets", secret),
            self.create(f"/apis/rbac.authorization.k8s.io/v1/namespaces/{NAMESPACE}/rolebindings", binding),
            self.create(f"/apis/{GROUP}/v1/namespaces/{NAMESPACE}/apps", app),
            self.create(f"{namespace}/events", event, "operator"),
        ]
        return [self.template(path) for path in paths]

    def replica_set(self) -> Workload:
        labels = {"app": "web", "pod-template-hash": "qqversionqq"}
        template = {"metadata": {"labels": labels}, "spec": pod_spec("web")}
        spec = {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template}
        content = {"metadata": {"name": "web-qqversionqq"}, "spec": spec}
        path = self.create(f"/apis/apps/v1/namespaces/{NAMESPACE}/replicasets", content)

        counts = dict.fromkeys(["replicas", "fullyLabeledReplicas", "readyReplicas", "availableReplicas"], REPLICAS)
        self.patch(f"{path}/status", {"status": {**counts, "observedGeneration": 1}}, CONTROLLER_MANAGER)
        return self.workload(path, finalizers=[])

    def small_job(self) -> Workload:
        path = self.job("report-qqversionqq", 1, pod_spec("report"))
        return self.workload(path, finalizers=["batch.kubernetes.io/job-tracking"])

    def large_job(self, pods: int) -> Workload:
        """No kubelet and no Job controller will finish the deletion of these Pods, so they wait for neither."""
        path = self.job("training", pods, pod_spec("training") | {"terminationGracePeriodSeconds": 0})
        return self.workload(path, finalizers=[])

    def job(self, name: str, pods: int, template: dict[str, Any]) -> str:
        spec = {"parallelism": pods, "completions": pods, "template": {"spec": template | {"restartPolicy": "Never"}}}
        path = self.create(f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs", {"metadata": {"name": name}, "spec": spec})

        status = {"startTime": now(), "active": pods, "ready": pods, "terminating": 0, "uncountedTerminatedPods": {}}
        self.patch(f"{path}/status", {"status": status}, CONTROLLER_MANAGER)
        return path

    def workload(self, owner_path: str, finalizers: list[str]) -> Workload:
        """Creates, binds and starts one Pod of that owner."""
        owner = self.client.get(owner_path)
        # The labels of a Job's Pods have its UID.
        pod = json.loads(json.dumps(owner["spec"]["template"]).replace(owner["metadata"]["uid"], "qqowneruidqq"))
        prefix = f"{owner['metadata']['name']}-"
        name = f"{prefix}qqsuffixqq"
        references = [owner_reference(owner) | {"controller": True, "blockOwnerDeletion": True}]
        pod["metadata"] |= {"name": name, "generateName": prefix, "ownerReferences": references}
        if finalizers:
            pod["metadata"]["finalizers"] = finalizers

        path = self.create(f"/api/v1/namespaces/{NAMESPACE}/pods", pod, CONTROLLER_MANAGER)
        self.client.create(f"{path}/binding", {"metadata": {"name": name}, "target": {"name": NODE}})
        self.patch(f"{path}/status", {"status": pod_status(self.client.get(path))}, "kubelet")
        return Workload(self.template(owner_path), self.template(path))
