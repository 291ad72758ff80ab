"""The generated objects of one kind, and the requests that write them."""

import json
import random
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from ..support.testbed import STRATEGIC_PATCH, Request
from .kinds import FILLER, NAMESPACE, NUMBER, Content, Kind

NAME_PREFIX = "gen-"
# Each object has the label of one of these, by which a deletecollection selects it.
SLICES = 8
FINALIZER = "memory.test/held"
_SLICE = "@SLICE@"
_NOISE = random.Random(0).randbytes(1 << 20).hex().encode()


class Likeness(Enum):
    """What the fillers of two objects have in common."""

    EQUAL = "equal"
    # They differ in their last tenth.
    SIMILAR = "similar"
    # There are a few variants, which alternate in key order.
    VARIANTS = "variants"
    UNIQUE = "unique"


@dataclass(frozen=True)
class Population:
    kind: Kind
    filler_bytes: int
    likeness: Likeness
    # The number of Jobs and ReplicaSets that own the objects.
    owners: int = 0
    has_finalizer: bool = False

    @property
    def object_bytes(self) -> int:
        return self.kind.base_bytes + self.filler_bytes

    def filler(self, number: int) -> bytes:
        size = self.filler_bytes
        match self.likeness:
            case Likeness.EQUAL:
                return noise(0, size)
            case Likeness.SIMILAR:
                return noise(0, size - size // 10) + noise(number, size // 10)
            case Likeness.VARIANTS:
                return noise(number % 5, size)
            case Likeness.UNIQUE:
                return noise(number, size)

    def __str__(self) -> str:
        filler = f"+{self.filler_bytes}B/{self.likeness.value}" if self.filler_bytes else ""
        return self.kind.plural + filler + ("+finalizer" if self.has_finalizer else "")


class Requests:
    def __init__(self, population: Population, owners: Sequence[Content], namespace: str = NAMESPACE) -> None:
        self.population = population
        self.path = population.kind.path(namespace)
        self.bodies = [body(population, owner, namespace) for owner in owners] or [body(population, None, namespace)]

    def create(self, number: int) -> Request:
        content = self.bodies[number % len(self.bodies)]
        content = content.replace(NUMBER.encode(), b"%07d" % number)
        content = content.replace(_SLICE.encode(), b"%d" % slice_of(number))
        return Request("POST", self.path, content.replace(FILLER.encode(), self.population.filler(number)))

    def get(self, number: int) -> Request:
        return Request("GET", self.path_of(number))

    def annotate(self, number: int, key: str, size: int) -> Request:
        patch = b'{"metadata":{"annotations":{"%s":"%s"}}}' % (key.encode(), noise(number, size))
        return Request("PATCH", self.path_of(number), patch)

    def relabel(self, number: int, mark: int) -> Request:
        """Does not change the object's size."""
        patch = b'{"metadata":{"labels":{"mark":"%04d"}}}' % mark
        return Request("PATCH", self.path_of(number), patch)

    def set_status(self, number: int, manager: str, status: Content) -> Request:
        path = f"{self.path_of(number)}/status?fieldManager={manager}"
        return Request("PATCH", path, {"status": status}, STRATEGIC_PATCH)

    def remove_finalizer(self, number: int) -> Request:
        patch = b'{"metadata":{"$deleteFromPrimitiveList/finalizers":["%s"]}}' % FINALIZER.encode()
        if self.population.kind.has_protobuf:
            return Request("PATCH", self.path_of(number), patch, STRATEGIC_PATCH)
        return Request("PATCH", self.path_of(number), b'{"metadata":{"finalizers":null}}')

    def delete(self, number: int) -> Request:
        return Request("DELETE", self.path_of(number))

    def delete_slice(self, slice_number: int) -> Request:
        return Request("DELETE", f"{self.path}?labelSelector=slice%3D{slice_number}")

    def path_of(self, number: int) -> str:
        return f"{self.path}/{name_of(number)}{self.population.kind.name_suffix}"


def body(population: Population, owner: Content | None, namespace: str) -> bytes:
    content = population.kind.content()
    if "involvedObject" in content:
        content["involvedObject"]["namespace"] = namespace
    metadata = content.setdefault("metadata", {})
    name = NAME_PREFIX + NUMBER + population.kind.name_suffix
    metadata |= {"name": name, "labels": {"slice": _SLICE, "mark": "0000"}}
    if population.has_finalizer:
        metadata["finalizers"] = [FINALIZER]
    if owner:
        name = owner["metadata"]["name"]
        reference = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "uid": owner["metadata"]["uid"]}
        metadata |= {"generateName": NAME_PREFIX, "ownerReferences": [reference | {"name": name, "controller": True}]}
    return json.dumps(content, separators=(",", ":")).encode()


def noise(number: int, size: int) -> bytes:
    start = number * 7919 % (len(_NOISE) - size)
    return _NOISE[start : start + size]


def name_of(number: int) -> str:
    return f"{NAME_PREFIX}{number:07d}"


def number_of(name: str) -> int | None:
    """Returns None for an object that was not generated, such as the default ServiceAccount."""
    return int(name.removeprefix(NAME_PREFIX)) if name.startswith(NAME_PREFIX) else None


def slice_of(number: int) -> int:
    return number % SLICES
