"""The two servers under comparison, and the record of one request to both."""

from collections.abc import Callable
from dataclasses import dataclass

from ..support.testbed import MERGE_PATCH, Request, SetupError
from .compare import Differences, compare, worst_aspect
from .documents import dig
from .server import Response, Server

# Go starts to iterate over a small map at one of eight slots, so 24 attempts miss a given order in 4 % of cases.
RESENDS = 24


@dataclass
class Exchange:
    request: object  # The report prints it.
    reference: Response
    candidate: Response
    differences: Differences
    varies: bool = False  # Whether the two agree only because the reference's own response varies.

    @property
    def diverged(self) -> bool:
        """Whether the servers may now hold different objects, if the request was a write."""
        accepted = self.reference.ok or self.candidate.ok
        return accepted and bool(self.differences["status"] or self.differences.get("object"))


class Pair:
    def __init__(self, reference: Server, candidate: Server, resends: int = RESENDS) -> None:
        self.reference, self.candidate, self.resends = reference, candidate, resends
        self.servers = (reference, candidate)

    def send(self, request: Request) -> Exchange:
        """Sends the same request to both servers, and compares the responses."""
        return self.exchange(request, lambda server: server.send(request))

    def exchange(self, request: object, ask: Callable[[Server], Response], resend: bool = True) -> Exchange:
        """Compares what `ask` gets from each server. `request` describes it for the report."""
        reference, candidate = ask(self.reference), ask(self.candidate)
        exchange = Exchange(request, reference, candidate, compare(reference, candidate))
        if resend and min(reference.status, candidate.status) >= 400 and worst_aspect(exchange.differences):
            return self._resend(exchange, ask)
        return exchange

    def _resend(self, first: Exchange, ask: Callable[[Server], Response]) -> Exchange:
        """A rejected request changed nothing. Sending it again shows whether the order of a Go map is the cause."""
        for _ in range(self.resends):
            again = ask(self.reference)
            if again == first.reference:
                continue
            found = compare(again, first.candidate)
            if worst_aspect(found) == "order" and worst_aspect(compare(first.reference, again)):
                found["order"] = []
            if not worst_aspect(found):
                return Exchange(first.request, again, first.candidate, found, varies=True)
        return first

    def prepare(self, request: Request) -> None:
        """Sends a request that is not compared. It must succeed, or find that its object already exists."""
        for server in self.servers:
            response = server.send(request)
            if not response.ok and dig(response.json, ["reason"]) != "AlreadyExists":
                raise SetupError(f"{server.url} responds {response.status} {response.body!r} to {request}")

    def create_namespace(self, name: str) -> None:
        self.prepare(Request("POST", "/api/v1/namespaces", {"metadata": {"name": name}}))

    def wait_until(self, what: str, condition: Callable[[Server], object], timeout_seconds: float = 30) -> None:
        for server in self.servers:
            server.wait_until(what, condition, timeout_seconds)

    def remove(self, path: str) -> None:
        """Deletes an object at once, if it exists, whatever its finalizers."""
        for server in self.servers:
            options = {"gracePeriodSeconds": 0, "propagationPolicy": "Background"}
            if dig(server.send(Request("DELETE", path, options)).json, ["metadata", "finalizers"]):
                server.send(Request("PATCH", path, {"metadata": {"finalizers": None}}, MERGE_PATCH))
