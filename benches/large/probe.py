"""The small client that runs beside every step, and records its pauses and errors."""

import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import count

from servers import OwnServer
from testbed import Client, Request

from large.population import FIRST_LEASE, FIRST_POD

INTERVAL_SECONDS = 0.2
RETRY_SECONDS = 0.1


@dataclass
class Error:
    # When the attempt began.
    moment: float
    message: str


@dataclass
class Call:
    """A request with its retries."""

    began: float
    succeeded: float | None = None
    errors: list[Error] = field(default_factory=list)


@dataclass
class Experience:
    longest_pause: float
    errors: list[str]

    @staticmethod
    def of(calls: list[Call], since: float, now: float) -> "Experience":
        """A call that began earlier counts from `since`, and one that has not succeeded counts until `now`."""
        pauses = ((call.succeeded or now) - max(call.began, since) for call in calls)
        errors = [error.message for call in calls for error in call.errors if error.moment >= since]
        return Experience(max([0, *pauses]), errors)


def annotation(path: str, number: int) -> Request:
    return Request("PATCH", path, {"metadata": {"annotations": {"probe": str(number)}}})


class Probe:
    """Writes a Lease, writes a Pod and reads it, each five times a second and on a connection of its own."""

    def __init__(self, server: OwnServer) -> None:
        self.server = server
        self.stopped = threading.Event()
        self.lease_writes = self.start(lambda number: annotation(FIRST_LEASE, number))
        self.pod_writes = self.start(lambda number: annotation(FIRST_POD, number))
        self.pod_reads = self.start(lambda _: Request("GET", FIRST_POD))

    def close(self) -> None:
        self.stopped.set()

    def experience(self, since: float) -> Experience:
        return Experience.of([*self.lease_writes, *self.pod_writes, *self.pod_reads], since, time.monotonic())

    def first_lease_write(self, since: float) -> float | None:
        """Returns the seconds until the first success after that moment."""
        successes = (call.succeeded for call in self.lease_writes if call.succeeded)
        return next((moment - since for moment in successes if moment > since), None)

    def start(self, request: Callable[[int], Request]) -> list[Call]:
        calls: list[Call] = []
        threading.Thread(target=self.run, args=[map(request, count()), calls], daemon=True).start()
        return calls

    def run(self, requests: Iterator[Request], calls: list[Call]) -> None:
        with self.server.new_client() as client:
            while not self.stopped.wait(INTERVAL_SECONDS):
                call = Call(time.monotonic())
                calls.append(call)
                self.send(client, next(requests), call)

    def send(self, client: Client, request: Request, call: Call) -> None:
        while True:
            began = time.monotonic()
            response = client.attempt(request)
            if response.ok:
                call.succeeded = time.monotonic()
                return

            call.errors.append(Error(began, f"{request.line}: {response}"))
            if self.stopped.wait(RETRY_SECONDS):
                return
