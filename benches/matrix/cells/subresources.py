"""Each verb on each subresource. A write goes to a new object, so that it always changes something."""

from collections.abc import Iterator
from functools import partial
from http import HTTPStatus
from typing import Any

from testbed import Request, SetupError

from matrix.cells.verbs import read
from matrix.flags import EMPTY, QUIET
from matrix.kinds import Kind
from matrix.objects import CONTAINER, DRIVER, LONG_AGO, SHARED, merged
from matrix.subject import Cell, Subject

METHODS = {"create": "POST", "delete": "DELETE", "get": "GET", "patch": "PATCH", "update": "PUT"}
UNSCHEDULED = {"spec": {"nodeName": None}}


def conditions(name: str) -> Any:
    condition = {"type": name, "status": "True", "reason": "Measured", "message": "m", "lastTransitionTime": LONG_AGO}
    return {"conditions": [condition]}


def change_for(resource: str, subresource: str, before: Any) -> Any:
    """Returns a merge patch for `before`."""
    match subresource, resource:
        case "approval", _:
            return {"status": conditions("Approved")}
        case "ephemeralcontainers", _:
            return {"spec": {"ephemeralContainers": [{"name": "debug", "image": CONTAINER["image"]}]}}
        case "finalize", _:
            return {"spec": {"finalizers": ["kubernetes", "kubernetes"]}}
        case "resize", _:
            larger = merged(before["spec"]["containers"][0], {"resources": {"requests": {"cpu": "2m"}}})
            return {"spec": {"containers": [larger]}}
        case "scale", _:
            return {"spec": {"replicas": 7}}
        case "status", "cronjobs":
            return {"status": {"lastScheduleTime": LONG_AGO}}
        case "status", "csinodes":
            health = {"name": DRIVER, "healthConditions": [{"status": "StorageDegraded", "reason": "Measured"}]}
            return {"status": {"storageHealth": [health]}}
        case "status", "ingresses":
            return {"status": {"loadBalancer": {"ingress": [{"hostname": "example.com"}]}}}
        case "status", "resourceclaims":
            return {"status": {"allocation": {"devices": {}}}}
        case "status", "resourcepoolstatusrequests":
            return {"status": {"poolCount": 0}}
        case "status", "resourcequotas":
            return {"status": {"used": {"example.com/things": "1"}}}
        case "status", "volumeattachments":
            return {"status": {"attached": True}}
        case "status", "persistentvolumes":
            return {"status": {"phase": "Released"}}
        case "status", "podcertificaterequests":
            return {"status": conditions("Denied")}

    present = before.get("status", {}).get("conditions") or []
    return {"status": {"conditions": present + conditions("Checked")["conditions"]}}


def write(kind: Kind, subresource: str, verb: str, subject: Subject) -> None:
    with subject.temporary(kind.resource) as parent:
        path = f"{parent}/{subresource}"
        subject.wait_until(parent, bool)
        before = subject.send("GET", parent if subresource == "finalize" else path)
        change = change_for(kind.resource, subresource, before)

        with subject.measured():
            after = subject.send(METHODS[verb], path, change if verb == "patch" else merged(before, change))
        if after["metadata"]["resourceVersion"] == before["metadata"]["resourceVersion"]:
            raise SetupError(f"{path}: the write has changed nothing")


def bind(path_of: str, subject: Subject) -> None:
    """`path_of` is a template for the path of the request."""
    word = subject.new_word()
    with subject.temporary("pods", UNSCHEDULED, word=word) as pod, subject.measured():
        subject.send("POST", path_of.format(pod=pod), {"metadata": {"name": word}, "target": {"name": SHARED}})


def evict(subject: Subject) -> None:
    """Only the eviction of a running Pod looks for its PodDisruptionBudgets."""
    word = subject.new_word()
    with subject.temporary("pods", word=word) as pod:
        subject.send("PATCH", f"{pod}/status", {"status": {"phase": "Running"}})
        with subject.measured():
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": word}}
            subject.send("POST", f"{pod}/eviction", eviction)


def issue_token(subject: Subject) -> None:
    bound = {"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": SHARED}}}
    with subject.measured():
        subject.send("POST", f"{subject.path('serviceaccounts')}/token", bound)


def connect(resource: str, subresource: str, verb: str, subject: Subject) -> None:
    """Ends after the lookup of the target, which is all that can depend on other objects.

    No stream is requested, the Pod has no address, the Service no endpoint, and the node a loopback address.
    """
    status = HTTPStatus.SERVICE_UNAVAILABLE if resource == "services" else HTTPStatus.BAD_REQUEST
    target = subject.path(resource, EMPTY if resource == "services" else QUIET)
    with subject.measured():
        subject.expect(status, Request(METHODS[verb], f"{target}/{subresource}"))


def get(resource: str, word: str, subresource: str, subject: Subject) -> None:
    read(f"{subject.path(resource, word)}/{subresource}", subject)


def cell_for(kind: Kind, subresource: str, verb: str) -> Cell:
    name = f"{verb} {kind.resource}/{subresource}"
    match subresource, verb:
        case "attach" | "exec" | "portforward" | "proxy", _:
            return Cell(name, partial(connect, kind.resource, subresource, verb))
        case "binding", _:
            return Cell(name, partial(bind, "{pod}/binding"))
        case "eviction", _:
            return Cell(name, evict)
        case "token", _:
            return Cell(name, issue_token)
        case "log", _:
            return Cell(name, partial(get, kind.resource, QUIET, subresource))
        case _, "get":
            return Cell(name, partial(get, kind.resource, SHARED, subresource))
    return Cell(name, partial(write, kind, subresource, verb))


def cells(kinds: dict[str, Kind]) -> Iterator[Cell]:
    for kind in kinds.values():
        for subresource, verbs in kind.subresources.items():
            yield from (cell_for(kind, subresource, verb) for verb in verbs)
    yield Cell("create bindings", partial(bind, kinds["bindings"].collection(SHARED)))
