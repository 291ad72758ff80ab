"""The owners of Pods, and the statuses that different components write."""

import hashlib
from collections.abc import Callable
from typing import NamedTuple

from ..support.testbed import Request
from .kinds import NAMESPACE, Content

TIME = "2026-01-01T00:00:00Z"
CONDITIONS = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"]


def create_owner(number: int, namespace: str = NAMESPACE) -> Request:
    """Jobs and ReplicaSets take turns."""
    labels = {"owner": f"owner-{number}"}
    pod_spec: Content = {"containers": [{"name": "main", "image": "registry.example/main:1.0"}]}
    spec: Content = {"template": {"metadata": {"labels": labels}, "spec": pod_spec}}
    if number % 2 == 0:
        pod_spec["restartPolicy"] = "Never"
        path = f"/apis/batch/v1/namespaces/{namespace}/jobs"
    else:
        spec["selector"] = {"matchLabels": labels}
        path = f"/apis/apps/v1/namespaces/{namespace}/replicasets"
    return Request("POST", path, {"metadata": {"name": f"owner-{number}"}, "spec": spec})


def unschedulable(_: int) -> Content:
    condition = {
        "type": "PodScheduled",
        "status": "False",
        "reason": "Unschedulable",
        "message": "0/500 nodes are available: 500 Insufficient cpu.",
        "lastTransitionTime": TIME,
    }
    return {"conditions": [condition]}


def container_status(name: str, number: int) -> Content:
    return {
        "name": name,
        "ready": True,
        "started": True,
        "restartCount": 0,
        "image": f"registry.example/{name}:1.0",
        "imageID": f"registry.example/{name}@sha256:{'7c' * 32}",
        "containerID": "containerd://" + hashlib.sha256(f"{name}{number}".encode()).hexdigest(),
        "state": {"running": {"startedAt": TIME}},
        "allocatedResources": {"cpu": "100m", "memory": "128Mi"},
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
        "user": {"linux": {"uid": 0, "gid": 0, "supplementalGroups": [0]}},
        "volumeMounts": [{"name": "settings", "mountPath": "/etc/settings"}],
    }


def running(number: int) -> Content:
    address = f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}"
    host = f"192.168.0.{1 + number % 250}"
    return {
        "phase": "Running",
        "startTime": TIME,
        "podIP": address,
        "podIPs": [{"ip": address}],
        "hostIP": host,
        "hostIPs": [{"ip": host}],
        "conditions": [{"type": name, "status": "True", "lastTransitionTime": TIME} for name in CONDITIONS],
        "containerStatuses": [container_status(name, number) for name in ("main", "sidecar")],
    }


def registered(number: int) -> Content:
    condition = {"type": "example.com/Registered", "status": "True", "message": f"target {number} is healthy"}
    return {"conditions": [condition]}


class StatusWriter(NamedTuple):
    manager: str
    status: Callable[[int], Content]


STATUS_WRITERS = [
    StatusWriter("kubelet", running),
    StatusWriter("kube-scheduler", unschedulable),
    StatusWriter("load-balancer", registered),
]
