"""What else exists while an operation is measured. Each background gets a pair of clusters."""

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from testbed import Request

from matrix.fixtures import REGULATED, UNLIMITED
from matrix.objects import SHARED
from matrix.subject import BULK_CONNECTIONS, Subject

# Kinds that configure the server itself. They have their own background, because a cost that grows with them is in
# many cells, and would hide one that grows with the data.
CONFIGURATION = [
    "apiservices",
    "customresourcedefinitions",
    "flowschemas",
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
    "mutatingwebhookconfigurations",
    "prioritylevelconfigurations",
    "servicecidrs",
    "storageversionmigrations",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
    "validatingwebhookconfigurations",
]
# Each of these applies to all writes of its namespace.
NAMESPACE_POLICIES = ["limitranges", "resourcequotas"]
# The configuration is searched in the same way for every kind, so these stand for the rest.
TYPICAL = ["configmaps", "ipaddresses", "namespaces", "pods", "services", "widgets"]
GENERAL_CELLS = ["idle", "controller *", "page *", "ctl *"]

# As multiples of the size.
CROWDED_PODS = 10
CONFIGURATION_SHARE = 0.25
POD_CHANGES = 75
DELETIONS = 5


class Background(NamedTuple):
    name: str
    fill: Callable[[Subject, int], None]
    # Patterns of the cells that are measured beside it.
    cells: list[str]


def cells_of(resources: list[str]) -> list[str]:
    return [f"* {resource}{rest}" for resource in resources for rest in ("", ":*", "/*")]


def words(count: float) -> list[str]:
    return [f"filler-{number:06}" for number in range(int(count))]


def pods(subject: Subject, size: int) -> Iterator[Request]:
    """Half of the crowded namespace's Pods are on the shared node, and the rest are spread over all others."""
    nodes = words(size)
    for number, word in enumerate(words(size * CROWDED_PODS)):
        node = nodes[number // 2 % size] if number % 2 else SHARED
        yield subject.creation("pods", word, {"spec": {"nodeName": node}})
    for word in nodes:
        yield subject.creation("pods", word, {"spec": {"nodeName": word, "serviceAccountName": "default"}}, word)


def objects_of(subject: Subject, resource: str, size: int) -> Iterator[Request]:
    for word in words(size):
        if resource not in NAMESPACE_POLICIES:
            yield subject.creation(resource, word)
        if subject.kinds[resource].namespaced:
            yield subject.creation(resource, word, namespace=word)


def fill_objects(subject: Subject, size: int) -> None:
    """Writes `size` namespaces with an object of each kind, and as many objects of each kind into the crowded one."""
    subject.send_all(objects_of(subject, "namespaces", size))
    subject.send_all(pods(subject, size))

    written = {"namespaces", "pods", "events.events.k8s.io", *CONFIGURATION}
    resources = [resource for resource, kind in subject.kinds.items() if kind.is_stored and resource not in written]
    subject.send_all(each for resource in resources for each in objects_of(subject, resource, size))


def fill_configuration(subject: Subject, size: int) -> None:
    """None of the rules matches a request of a cell, except for the policies of the regulated namespace."""
    names = words(size * CONFIGURATION_SHARE)
    subject.send_all(subject.creation(resource, word) for resource in CONFIGURATION for word in names)

    on_secrets: Any = {"spec": {"hard": {"secrets": UNLIMITED}}}
    subject.send_all(subject.creation("resourcequotas", word, on_secrets, REGULATED) for word in names)
    subject.send_all(subject.creation("limitranges", word, namespace=REGULATED) for word in names)


def fill_history(subject: Subject, size: int) -> None:
    """Changes the same few Pods again and again, and leaves deleted ConfigMaps behind."""
    busy = words(BULK_CONNECTIONS)
    # A small Pod's status is the cheapest to change, and these changes take most of this background's time.
    small = {"spec": {"automountServiceAccountToken": False, "resourceClaims": None, "volumes": None}}
    subject.send_all(subject.creation("pods", word, small) for word in busy)
    paths = [f"{subject.path('pods', word)}/status" for word in busy]
    subject.send_all(
        Request("PATCH", paths[number % len(paths)], {"status": {"message": str(number)}})
        for number in range(size * POD_CHANGES)
    )

    deleted = words(size * DELETIONS)
    subject.send_all(subject.creation("configmaps", word) for word in deleted)
    subject.send_all(Request("DELETE", subject.path("configmaps", word)) for word in deleted)


BACKGROUNDS = [
    Background("objects", fill_objects, ["*"]),
    Background(
        "configuration",
        fill_configuration,
        [*cells_of([*CONFIGURATION, *NAMESPACE_POLICIES, *TYPICAL]), "plugin *", "authorizer *", *GENERAL_CELLS],
    ),
    Background("history", fill_history, [*cells_of(["configmaps", "pods"]), *GENERAL_CELLS]),
]
