"""A simulated kubelet with its own certificate. Its Pods start at once, use their tokens, and end if a Job owns them."""

import json
import logging
import threading
import time
from contextlib import closing
from dataclasses import dataclass, field
from itertools import cycle, islice
from typing import Any

from connection import Request
from servers import OwnServer

from aging.client import Client, PatientClient, RequestFailed, issue_certificate

NODES = "/api/v1/nodes"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
CAPACITY = {"cpu": "64", "memory": "256Gi", "pods": "110"}
EVENT_REASONS = ["Pulling", "Pulled", "Created", "Started"]
SETTINGS = "web-settings"

log = logging.getLogger(__name__)


@dataclass
class Counter:
    value: int = 0
    lock: threading.Lock = field(default_factory=threading.Lock)

    def increment(self) -> None:
        with self.lock:
            self.value += 1


def now(fraction: str = "") -> str:
    return time.strftime(f"%FT%T{fraction}Z", time.gmtime())


def namespace_path(pod: Any) -> str:
    return f"/api/v1/namespaces/{pod['metadata']['namespace']}"


def pod_path(pod: Any) -> str:
    return f"{namespace_path(pod)}/pods/{pod['metadata']['name']}"


def reference(kind: str, target: Any) -> dict[str, str]:
    return {"apiVersion": "v1", "kind": kind, "name": target["metadata"]["name"], "uid": target["metadata"]["uid"]}


def pod_status(pod: Any, phase: str) -> dict[str, Any]:
    is_ready = phase == "Running"
    state = {"running": {"startedAt": now()}} if is_ready else {"terminated": {"exitCode": 0, "finishedAt": now()}}
    containers = [
        {
            "name": container["name"],
            "image": container["image"],
            "containerID": f"containerd://{pod['metadata']['uid']}-{container['name']}",
            "ready": is_ready,
            "state": state,
        }
        for container in pod["spec"]["containers"]
    ]
    conditions = [
        {"type": condition, "status": str(is_ready), "lastTransitionTime": now()}
        for condition in ("PodReadyToStartContainers", "ContainersReady", "Ready")
    ]
    address = "10.{}.{}.{}".format(*bytes.fromhex(pod["metadata"]["uid"][:6]))
    return {"phase": phase, "podIP": address, "conditions": conditions, "containerStatuses": containers}


class Kubelet:
    def __init__(self, server: OwnServer, name: str, events_per_pod: int, started_pods: Counter) -> None:
        self.server = server
        self.name = name
        self.events_per_pod = events_per_pod
        self.started_pods = started_pods
        self.pods_query = f"/api/v1/pods?fieldSelector=spec.nodeName%3D{name}"
        self.stopped = threading.Event()
        # The UIDs of the Pods that have started and still exist.
        self.running: set[str] = set()

        certificate = issue_certificate(server, f"system:node:{name}", "system:nodes")
        self.node_client = PatientClient(server, certificate)
        self.pod_client = Client(server, certificate)

    def start(self) -> None:
        ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": now(), "lastTransitionTime": now()}
        metadata = {"name": self.name, "labels": {"kubernetes.io/hostname": self.name}}
        self.node_client.create(NODES, {"metadata": metadata, "status": {"capacity": CAPACITY, "conditions": [ready]}})

        owner = reference("Node", self.node_client.get(f"{NODES}/{self.name}"))
        lease = {"holderIdentity": self.name, "leaseDurationSeconds": 40}
        self.node_client.create(LEASES, {"metadata": {"name": self.name, "ownerReferences": [owner]}, "spec": lease})
        threading.Thread(target=self.run, daemon=True).start()

    def stop(self) -> None:
        self.stopped.set()
        self.node_client.close()

    def renew_lease(self) -> None:
        self.node_client.patch(f"{LEASES}/{self.name}", {"spec": {"renewTime": now(".000000")}})

    def run(self) -> None:
        version = None
        while not self.stopped.is_set():
            try:
                version = self.follow_pods(version or self.list_pods())
            except (OSError, RequestFailed) as error:
                # A new list repeats the work that has failed.
                version = None
                if not self.stopped.wait(1):
                    log.warning("%s: %s", self.name, error)
        self.pod_client.close()

    def list_pods(self) -> str:
        """Returns the resourceVersion. With an old etcd, kube-apiserver cannot send a watch's initial events."""
        pods = self.pod_client.get(self.pods_query)
        for pod in pods["items"]:
            self.sync_pod(pod)
        return str(pods["metadata"]["resourceVersion"])

    def follow_pods(self, version: str) -> str:
        """Returns the resourceVersion for the next watch."""
        for event in self.pod_client.watch(f"{self.pods_query}&resourceVersion={version}"):
            if self.stopped.is_set():
                break
            if event["type"] == "ERROR":
                raise RequestFailed(f"the watch has failed: {event['object']['message']}")

            pod = event["object"]
            version = pod["metadata"]["resourceVersion"]
            if event["type"] == "DELETED":
                self.running.discard(pod["metadata"]["uid"])
            elif event["type"] != "BOOKMARK":
                self.sync_pod(pod)
        return version

    def sync_pod(self, pod: Any) -> None:
        metadata = pod["metadata"]
        phase = pod["status"]["phase"]
        if "deletionTimestamp" in metadata:
            if metadata.get("deletionGracePeriodSeconds"):
                self.pod_client.delete(f"{pod_path(pod)}?gracePeriodSeconds=0")
        elif phase == "Pending" and metadata["uid"] not in self.running:
            self.start_pod(pod)
        elif phase == "Running" and pod["spec"]["restartPolicy"] == "Never":
            self.report_phase(pod, "Succeeded")

    def start_pod(self, pod: Any) -> None:
        self.emit_events(pod)
        self.use_token(pod)
        self.report_phase(pod, "Running")

        self.running.add(pod["metadata"]["uid"])
        self.started_pods.increment()

    def report_phase(self, pod: Any, phase: str) -> None:
        self.pod_client.patch(f"{pod_path(pod)}/status", {"status": pod_status(pod, phase)})

    def use_token(self, pod: Any) -> None:
        request = {"spec": {"boundObjectRef": reference("Pod", pod), "expirationSeconds": 3607}}
        response = self.pod_client.create(f"{namespace_path(pod)}/serviceaccounts/default/token", request)
        token = json.loads(response.body)["status"]["token"]

        with closing(Client(self.server, token=token)) as application:
            application.send(Request("GET", f"{namespace_path(pod)}/configmaps/{SETTINGS}"))

    def emit_events(self, pod: Any) -> None:
        for reason in islice(cycle(EVENT_REASONS), self.events_per_pod):
            event = {
                "metadata": {"name": f"{pod['metadata']['name']}.{time.time_ns():x}"},
                "involvedObject": reference("Pod", pod) | {"namespace": pod["metadata"]["namespace"]},
                "type": "Normal",
                "reason": reason,
                "message": f"{reason} container",
                "source": {"component": "kubelet", "host": self.name},
                "lastTimestamp": now(),
            }
            self.pod_client.create(f"{namespace_path(pod)}/events", event)
