"""A kubelet with the load of a real one: its Pods have Events, use their tokens, and end if a Job owns them."""

import threading
import time
from dataclasses import dataclass, field, replace
from itertools import cycle, islice
from typing import Any

from servers import OwnServer
from testbed import Kubelet, retries
from testbed.kubelet import now, reference

from aging.identity import client_of

EVENT_REASONS = ["Pulling", "Pulled", "Created", "Started"]
SETTINGS = "web-settings"


@dataclass
class Counter:
    value: int = 0
    lock: threading.Lock = field(default_factory=threading.Lock)

    def increment(self) -> None:
        with self.lock:
            self.value += 1


def namespace_path(pod: Any) -> str:
    return f"/api/v1/namespaces/{pod['metadata']['namespace']}"


class BusyKubelet(Kubelet):
    def __init__(self, server: OwnServer, name: str, events_per_pod: int, started_pods: Counter) -> None:
        super().__init__(client_of(server, f"system:node:{name}", "system:nodes", retries.until_available), name)
        self.server = server
        self.events_per_pod = events_per_pod
        self.started_pods = started_pods

    def start_pod(self, pod: Any) -> None:
        self.emit_events(pod)
        self.use_token(pod)
        super().start_pod(pod)
        if pod["spec"]["restartPolicy"] == "Never":
            self.report(pod, "Succeeded")
        self.started_pods.increment()

    def use_token(self, pod: Any) -> None:
        request = {"spec": {"boundObjectRef": reference("Pod", pod), "expirationSeconds": 3607}}
        issued = self.client.call("POST", f"{namespace_path(pod)}/serviceaccounts/default/token", request)

        with replace(self.server.new_client(retries.until_available), token=issued["status"]["token"]) as application:
            application.get(f"{namespace_path(pod)}/configmaps/{SETTINGS}")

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
            self.client.create(f"{namespace_path(pod)}/events", event)
