"""A writer, a reader, an informer and a candidate of a leader election. Each records what it sees, and never returns."""

import base64
import json
import math
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import Any

from testbed import Client, Reflector, Request, RequestFailed

from zones.metrics import REQUEST_SECONDS, Observations, Write

POD = json.loads((Path(__file__).resolve().parents[1] / "manifests/pod.json").read_text())
NAMESPACE = "/api/v1/namespaces/kube-system"
PODS = f"{NAMESPACE}/pods"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
LEASE = "faults"
# The defaults of kube-controller-manager.
LEASE_SECONDS, RENEW_SECONDS, RETRY_SECONDS = 15, 10, 2
# That of the controllers' leader election.
TIMEOUT_SECONDS = 5
DEPENDENT_SECONDS = 1


def sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.monotonic()))


def revision(resource: Any) -> int:
    return int(resource["metadata"]["resourceVersion"])


def create_objects(client: Client, pods: list[str]) -> None:
    """Creates a Pod for each writer, and a Lease that the first candidate holds."""
    for name in pods:
        client.call("POST", PODS, POD | {"metadata": POD["metadata"] | {"name": name}})
    client.call("POST", LEASES, {"metadata": {"name": LEASE}, "spec": {"holderIdentity": pods[0]}})


def create_large_object(client: Client, kilobytes: int, timeout: float, seen: Observations) -> None:
    text = base64.b64encode(os.urandom(kilobytes * 750)).decode()
    body = {"metadata": {"generateName": "large-"}, "data": {"text": text}}
    try:
        client.require(Request("POST", f"{NAMESPACE}/configmaps", body), timeout=timeout)
    except RequestFailed as failure:
        seen.fail(time.monotonic(), failure)


def repeat(request: Callable[[], object], seen: Observations) -> None:
    """Sends one request at a time, and at most one in each interval."""
    while True:
        began = time.monotonic()
        try:
            request()
        except RequestFailed as failure:
            seen.fail(began, failure)
        sleep_until(began + REQUEST_SECONDS)


def read(client: Client, name: str, seen: Observations) -> None:
    repeat(lambda: client.call("GET", f"{PODS}/{name}"), seen)


def time_overhead(client: Client, seen: Observations) -> None:
    def request() -> None:
        began = time.monotonic()
        client.call("GET", "/version")
        seen.overheads.append(time.monotonic() - began)

    repeat(request, seen)


def depend(client: Client, request: dict[str, Any], served: threading.Event) -> None:
    """Repeats a request that needs a dependency. It may fail, so it only adds load, and sets `served` if it succeeds."""
    while True:
        body = json.loads(json.dumps(request["body"]).replace("$NAME", os.urandom(8).hex()))
        with suppress(RequestFailed):
            response = client.require(Request("POST" if body else "GET", request["path"], body))
            if request["expected"] in json.dumps(json.loads(response.body), separators=(",", ":")):
                served.set()
        time.sleep(DEPENDENT_SECONDS)


def write(client: Client, name: str, seen: Observations) -> None:
    numbers, first_attempt = count(), math.inf

    def patch() -> None:
        nonlocal first_attempt
        first_attempt = min(first_attempt, time.monotonic())
        pod = client.call("PATCH", f"{PODS}/{name}", {"metadata": {"annotations": {"write": str(next(numbers))}}})
        seen.writes.append(Write(first_attempt, time.monotonic(), revision(pod)))
        first_attempt = math.inf

    repeat(patch, seen)


class Informer(Reflector):
    def __init__(self, client: Client, seen: Observations) -> None:
        super().__init__(client, PODS)
        self.seen = seen

    def apply(self, event_type: str, resource: Any) -> None:
        self.seen.progress.append((time.monotonic(), revision(resource)))

    def replace(self, listing: Any) -> None:
        self.seen.progress.append((time.monotonic(), revision(listing)))

    def receive(self, request: Request, events: Iterator[Any]) -> int:
        self.seen.watches.append((opened := time.monotonic(), math.inf))
        try:
            return super().receive(request, events)
        finally:
            self.seen.watches[-1] = opened, time.monotonic()

    def abandon_watch(self) -> None:
        self.seen.relists += 1
        super().abandon_watch()


class Candidate:
    """Follows client-go's leader election. After a loss it starts again, as a restarted controller does."""

    def __init__(self, client: Client, name: str, seen: Observations) -> None:
        self.client, self.name, self.seen = client, name, seen
        self.lease: Any = None
        self.changed_at = 0.0

    def run(self) -> None:
        while True:
            while not self.acquire(math.inf):
                time.sleep(RETRY_SECONDS)
            while self.renew():
                pass
            self.seen.lost_leaderships += 1
            self.lease = None

    def renew(self) -> bool:
        time.sleep(RETRY_SECONDS)
        deadline = time.monotonic() + RENEW_SECONDS
        while time.monotonic() < deadline:
            if self.acquire(deadline):
                return True
            sleep_until(min(time.monotonic() + RETRY_SECONDS, deadline))
        return False

    def acquire(self, deadline: float) -> bool:
        """The holder first tries an update without a read."""
        if self.lease and self.is_holder() and self.update(deadline):
            return True
        if not self.call("GET", None, deadline):
            return False
        return (self.is_holder() or time.monotonic() > self.changed_at + LEASE_SECONDS) and self.update(deadline)

    def is_holder(self) -> bool:
        return bool(self.lease["spec"]["holderIdentity"] == self.name)

    def update(self, deadline: float) -> bool:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        spec = {"holderIdentity": self.name, "leaseDurationSeconds": LEASE_SECONDS, "renewTime": now}
        return self.call("PUT", self.lease | {"spec": spec}, deadline)

    def call(self, method: str, body: object, deadline: float) -> bool:
        if (timeout := min(TIMEOUT_SECONDS, deadline - time.monotonic())) <= 0:
            return False
        try:
            lease = self.client.require(Request(method, f"{LEASES}/{LEASE}", body), timeout=timeout).json
        except RequestFailed:
            return False
        if not self.lease or lease["spec"] != self.lease["spec"]:
            self.changed_at = time.monotonic()
        self.lease = lease
        return True
