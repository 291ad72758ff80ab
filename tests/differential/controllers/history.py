"""A history is a list of steps. Each has requests, after which the controllers settle."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field

from ...support.testbed import JSON_PATCH, MERGE_PATCH, STRATEGIC_PATCH, Request
from ..documents import Json
from .kinds import CUSTOM_KINDS, KINDS

# The finalizer of an imaginary operator. Only a history removes it.
HOLD = "example.com/hold"
SHARED_NAMESPACE = "shared"
OTHER_NAMESPACE = "other"
SHARED_NODE = "shared"
# Histories share the servers, so each object has its history's prefix in its name or namespace.
PREFIX = re.compile(r"case\d{6}")
# These two are replaced when a request is sent.
NOW = "$(now)"
UID = re.compile(r"\$\(uid ([^)]+)\)")


@dataclass
class Object:
    """Builds the requests for one object."""

    kind: str
    name: str
    namespace: str = ""
    finalizers: Sequence[str] = ()

    @property
    def path(self) -> str:
        return f"{KINDS[self.kind].path(self.namespace)}/{self.name}"

    @property
    def uid(self) -> str:
        return f"$(uid {self.name})"

    def reference(self, *, blocks: bool = False) -> Json:
        return {
            "apiVersion": KINDS[self.kind].api_version,
            "kind": self.kind,
            "name": self.name,
            "uid": self.uid,
            "blockOwnerDeletion": blocks,
        }

    def create(self, *, owners: Sequence[Json] = (), **fields: Json) -> Request:
        """`metadata` and `spec` add to those of the kind's smallest object."""
        kind = KINDS[self.kind]
        metadata = {"name": self.name, "finalizers": self.finalizers, "ownerReferences": owners}
        body = {"apiVersion": kind.api_version, "kind": self.kind, **fields}
        body["metadata"] = {key: value for key, value in metadata.items() if value} | fields.get("metadata", {})
        if kind.spec:
            body["spec"] = kind.spec | fields.get("spec", {})
        return Request("POST", kind.path(self.namespace), body)

    def patch(self, **fields: Json) -> Request:
        return Request("PATCH", self.path, fields, MERGE_PATCH)

    def set_owners(self, owners: Sequence[Json]) -> Request:
        return self.patch(metadata={"ownerReferences": owners})

    def set_status(self, **status: Json) -> Request:
        return Request("PATCH", f"{self.path}/status", {"status": status}, MERGE_PATCH)

    def delete(self, policy: str | None = None) -> Request:
        return Request("DELETE", self.path, policy and {"propagationPolicy": policy})

    def force_delete(self) -> Request:
        return Request("DELETE", self.path, {"gracePeriodSeconds": 0})

    def release(self) -> Request:
        """Removes HOLD, and leaves the finalizers that the server and the controllers have added."""
        if self.kind in CUSTOM_KINDS:
            return Request("PATCH", self.path, [{"op": "remove", "path": "/metadata/finalizers/0"}], JSON_PATCH)
        patch = {"metadata": {"$deleteFromPrimitiveList/finalizers": [HOLD]}}
        return Request("PATCH", self.path, patch, STRATEGIC_PATCH)


@dataclass(frozen=True)
class Step:
    requests: Sequence[Request]
    # The longest timer that the step may start in a controller. The states are compared after it has run out.
    timer_seconds: float


@dataclass
class History:
    serial: int
    variant: str = ""  # What is special about it, for the report and for intended.toml.
    objects: list[Object] = field(default_factory=list)
    steps: list[Step] = field(default_factory=list)

    @property
    def prefix(self) -> str:
        return f"case{self.serial:06}"

    def new(self, kind: str, namespace: str = SHARED_NAMESPACE, *, held: bool = False) -> Object:
        """Names an object, which a step has yet to create."""
        name = f"{self.prefix}-{len(self.objects)}"
        named = Object(kind, name, namespace if KINDS[kind].namespaced else "", [HOLD] if held else [])
        self.objects.append(named)
        return named

    def step(self, *requests: Request, timer_seconds: float = 0) -> None:
        if requests:
            self.steps.append(Step(requests, timer_seconds))

    def release_all(self, *, timer_seconds: float = 0) -> None:
        held = (each for each in self.objects if HOLD in each.finalizers)
        self.step(*(each.release() for each in held), timer_seconds=timer_seconds)
