"""A simulated kubelet, whose Pods start and stop at once. For thousands of nodes, there is `kuorum-load kubelets`."""

import logging
import time
from dataclasses import replace
from http import HTTPStatus
from typing import Any

from .client import Client
from .messages import STRATEGIC_PATCH, Request, RequestFailed
from .reflector import Reflector
from .retries import until_effective

NODES = "/api/v1/nodes"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
CAPACITY = {"cpu": "64", "memory": "256Gi", "pods": "110"}
# The Pod is gone, or another has its name.
OUTDATED = (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)

log = logging.getLogger(__name__)


def now(fraction: str = "") -> str:
    return time.strftime(f"%FT%T{fraction}Z", time.gmtime())


def pod_path(pod: Any) -> str:
    return "/api/v1/namespaces/{namespace}/pods/{name}".format_map(pod["metadata"])


def reference(kind: str, target: Any) -> dict[str, str]:
    return {"apiVersion": "v1", "kind": kind, "name": target["metadata"]["name"], "uid": target["metadata"]["uid"]}


class Kubelet(Reflector):
    """A subclass overrides `start_pod` and `stop_pod` to give the Pods a behavior."""

    def __init__(self, client: Client, name: str) -> None:
        super().__init__(client, f"/api/v1/pods?fieldSelector=spec.nodeName%3D{name}")
        self.name = name
        self._node_client = replace(client, retries=until_effective)
        # The UIDs of the Pods that have started and still exist.
        self._started: set[str] = set()

    def start(self) -> None:
        """Returns when the node is registered."""
        ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": now(), "lastTransitionTime": now()}
        metadata = {"name": self.name, "labels": {"kubernetes.io/hostname": self.name}}
        self._node_client.create(NODES, {"metadata": metadata, "status": {"capacity": CAPACITY, "conditions": [ready]}})

        owner = reference("Node", self._node_client.get(f"{NODES}/{self.name}"))
        lease = {"holderIdentity": self.name, "leaseDurationSeconds": 40}
        self._node_client.create(LEASES, {"metadata": {"name": self.name, "ownerReferences": [owner]}, "spec": lease})
        super().start()

    def stop(self) -> None:
        super().stop()
        self._node_client.close()

    def renew_lease(self) -> None:
        """The kubelet sends no heartbeats by itself, so that it adds no load while a test is idle."""
        renewal = {"spec": {"renewTime": now(".000000")}}
        self._node_client.require(Request("PATCH", f"{LEASES}/{self.name}", renewal, STRATEGIC_PATCH))

    def apply(self, event_type: str, pod: Any) -> None:
        metadata = pod["metadata"]
        if event_type == "BOOKMARK":
            return

        if event_type == "DELETED":
            self._started.discard(metadata["uid"])
        elif "deletionTimestamp" in metadata:
            self.stop_pod(pod)
        elif "startTime" not in pod["status"] and metadata["uid"] not in self._started:
            self.start_pod(pod)
            self._started.add(metadata["uid"])

    def recover(self, failure: RequestFailed) -> None:
        """The next list repeats the work that has failed."""
        if not self.stopped.is_set():
            log.warning("%s: %s", self.name, failure)
        super().recover(failure)

    def start_pod(self, pod: Any) -> None:
        self.report(pod, "Running", is_ready=True)

    def stop_pod(self, pod: Any) -> None:
        """Takes each version of a terminating Pod."""
        metadata = pod["metadata"]
        if metadata.get("deletionGracePeriodSeconds"):
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
            self.client.call("DELETE", pod_path(pod), options, OUTDATED)

    def report(self, pod: Any, phase: str, *, is_ready: bool = False) -> None:
        """The UID protects a successor of the same name, for which a server rejects the patch as invalid."""
        patch = {"metadata": {"uid": pod["metadata"]["uid"]}, "status": _status(pod, phase, is_ready)}
        request = Request("PATCH", f"{pod_path(pod)}/status", patch, STRATEGIC_PATCH)
        response = self.client.require(request, (*OUTDATED, HTTPStatus.UNPROCESSABLE_ENTITY))
        if response.status == HTTPStatus.UNPROCESSABLE_ENTITY and b"metadata.uid" not in response.body:
            raise RequestFailed(request, response)


def _status(pod: Any, phase: str, is_ready: bool) -> dict[str, Any]:
    states = {
        "Pending": {"waiting": {"reason": "ErrImagePull"}},
        "Running": {"running": {"startedAt": now()}},
        "Succeeded": {"terminated": {"exitCode": 0, "finishedAt": now()}},
        "Failed": {"terminated": {"exitCode": 1, "finishedAt": now()}},
    }
    containers = [
        {
            "name": container["name"],
            "image": container["image"],
            "containerID": f"containerd://{pod['metadata']['uid']}-{container['name']}",
            "ready": is_ready,
            "state": states[phase],
        }
        for container in pod["spec"]["containers"]
    ]
    conditions = [
        {"type": condition, "status": str(is_ready), "lastTransitionTime": now()}
        for condition in ("PodReadyToStartContainers", "ContainersReady", "Ready")
    ]
    return {
        "phase": phase,
        "startTime": pod["metadata"]["creationTimestamp"],
        "podIP": "10.{}.{}.{}".format(*bytes.fromhex(pod["metadata"]["uid"][:6])),
        "conditions": conditions,
        "containerStatuses": containers,
    }
