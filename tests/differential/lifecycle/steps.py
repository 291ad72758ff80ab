"""Turns steps into requests. An update or a patch is built from each server's own copy of the object."""

import urllib.parse
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from ...support.testbed import APPLY, JSON, JSON_PATCH, MERGE_PATCH, PROTOBUF, STRATEGIC_PATCH, TABLE, Request
from ..documents import Json, Path, compact, dig
from ..pair import Exchange, Pair
from ..patches import Edit, edited, json_patch, merge_patch
from ..server import Response, Server
from .catalog import Catalog

READS = {"get": JSON, "get-table": TABLE, "get-protobuf": PROTOBUF}
RESOURCE_VERSION: Path = ["metadata", "resourceVersion"]


@dataclass(frozen=True)
class Step:
    verb: str
    version: str = ""  # The default is that of the sample.
    subresource: str = ""
    query: dict[str, str] = field(default_factory=dict)
    body: Json = None  # For create, replace and apply.
    edits: list[Edit] = field(default_factory=list)  # For updates and patches.

    @property
    def persists(self) -> bool:
        return self.verb not in READS and "dryRun" not in self.query


@dataclass(frozen=True)
class SentStep:
    """What the report prints of a step, and what is needed to send it again."""

    sample: Json
    step: Step
    request: Request

    def __str__(self) -> str:
        head = f"{self.request.method} {self.request.path} ({self.step.verb})"
        if self.step.verb.startswith("update"):
            return f"{head}\nthe current object, after {compact(json_patch(self.step.edits))}"
        return head if self.request.body is None else f"{head}\n{compact(self.request.body)}"


class Subject:
    """The object of one case, on both servers. It has the kind and the name of the sample."""

    def __init__(self, pair: Pair, catalog: Catalog, sample: Json) -> None:
        self.pair, self.catalog, self.sample = pair, catalog, sample
        self._copies: dict[tuple[Server, str], Json] = {}

    def current(self, version: str = "", subresource: str = "") -> Json:
        """Returns the reference's copy, or None."""
        return self._copy(self.pair.reference, self._source(version, subresource))

    def run(self, steps: Iterable[Step]) -> list[Exchange]:
        """Sends steps until the stored objects may differ, and then deletes the object if a step wrote it."""
        done, written = [], False
        for step in steps:
            done.append(exchange := self._exchange(step))
            if step.persists and (exchange.reference.ok or exchange.candidate.ok):
                written = True
                self._remember(step, exchange)
            if exchange.diverged and (step.persists or step.verb == "get"):
                break
        if written:
            self.pair.remove(self.catalog.path(self.sample))
        return done

    def _remember(self, write: Step, exchange: Exchange) -> None:
        """Replaces the copies with the responses to a write, which saves reading them again."""
        self._copies.clear()
        for server, response in zip(self.pair.servers, (exchange.reference, exchange.candidate)):
            may_be_gone = write.verb == "delete" or dig(response.json, ["metadata", "deletionTimestamp"])
            if response.ok and not may_be_gone:
                self._copies[server, self._source(write.version, write.subresource)] = response.json

    def _source(self, version: str, subresource: str) -> str:
        """Returns the path of the copy for a subresource. All but the scale return the whole object."""
        return self.catalog.path(self.sample, version, subresource if subresource == "scale" else "")

    def _copy(self, server: Server, path: str) -> Json:
        if (server, path) not in self._copies:
            response = server.get(path)
            self._copies[server, path] = response.json if response.ok else None
        return self._copies[server, path]

    def _exchange(self, step: Step) -> Exchange:
        path = self.catalog.path(self.sample, step.version, step.subresource)
        is_update = step.verb not in ("create", "delete", *READS)
        source = self._source(step.version, step.subresource)
        before = {server: self._copy(server, source) if is_update else None for server in self.pair.servers}
        requests = {server: self._request(step, path, current) for server, current in before.items()}

        def ask(server: Server) -> Response:
            request = requests[server]
            response = server.send(_in_protobuf(server, path, request) if step.verb == "update-protobuf" else request)
            if before[server] and response.status == 200:
                response.changed = dig(response.json, RESOURCE_VERSION) != dig(before[server], RESOURCE_VERSION)
            return response

        return self.pair.exchange(SentStep(self.sample, step, requests[self.pair.reference]), ask)

    def _request(self, step: Step, path: str, current: Json) -> Request:
        query = "?" + urllib.parse.urlencode(step.query) if step.query else ""
        target, schemas = path + query, self.catalog.schemas
        match step.verb:
            case "create":
                return Request("POST", self.catalog.collection(self.sample, step.version) + query, step.body)
            case "update" | "update-protobuf":
                return Request("PUT", target, edited(current, step.edits))
            case "replace":
                version = {"op": "add", "path": RESOURCE_VERSION, "value": dig(current, RESOURCE_VERSION)}
                return Request("PUT", target, edited(step.body, [version]))
            case "apply":
                return Request("PATCH", target, step.body, APPLY)
            case "json-patch":
                return Request("PATCH", target, json_patch(step.edits), JSON_PATCH)
            case "merge-patch":
                patch = merge_patch(current, edited(current, step.edits), schemas, {})
                return Request("PATCH", target, patch, MERGE_PATCH)
            case "strategic-patch":
                schema = self.catalog.resource(self.sample, step.version).schema
                patch = merge_patch(current, edited(current, step.edits), schemas, schema)
                return Request("PATCH", target, patch, STRATEGIC_PATCH)
            case "delete":
                return Request("DELETE", target)
        return Request("GET", target, accept=READS[step.verb])


def _in_protobuf(server: Server, path: str, update: Request) -> Request:
    """Has the server itself encode the body, in a dry run. If it does not, the body stays JSON."""
    encoded = server.send(replace(update, path=path + "?dryRun=All", accept=f"{PROTOBUF},{JSON}"))
    return replace(update, body=encoded.body, content_type=PROTOBUF) if encoded.ok and not encoded.json else update
