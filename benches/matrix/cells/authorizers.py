"""Requests that each authorizer allows, and requests that it denies after all of its searching."""

from collections.abc import Callable, Iterator
from functools import partial
from http import HTTPStatus

from testbed import Request

from matrix.backend import GUEST
from matrix.cells.admission import dry_run
from matrix.flags import AUDITOR, EMPTY, MEMBER, QUIET, STRANGER, kubelet
from matrix.objects import SHARED
from matrix.subject import Cell, Subject

OK = HTTPStatus.OK
DENIED = HTTPStatus.FORBIDDEN
# What a kubelet may read because a Pod on its node needs it.
NEEDED_BY_PODS = [
    ("configmaps", SHARED),
    ("persistentvolumeclaims", SHARED),
    ("persistentvolumes", SHARED),
    ("resourceclaims", SHARED),
    ("secrets", SHARED),
    ("secrets", "volume-key"),
    ("serviceaccounts", SHARED),
]


def get(token: str, resource: str, word: str, status: int, subject: Subject) -> None:
    with subject.measured():
        subject.expect(status, Request("GET", subject.path(resource, word)), token)


def get_as_account(resource: str, status: int, subject: Subject) -> None:
    """All bindings of the background name this ServiceAccount."""
    token = subject.send("POST", f"{subject.path('serviceaccounts')}/token", {})["status"]["token"]
    get(token, resource, SHARED, status, subject)


def grant(subject: Subject) -> None:
    """The user may not `bind`, so RBAC compares the role with all of the user's own rules."""
    creation = dry_run(subject.creation("rolebindings", subject.new_word()))
    with subject.measured():
        subject.exchange(creation, MEMBER)


def ask_webhook(subject: Subject) -> None:
    """A new name is not in the cache of decisions."""
    get(GUEST, "configmaps", subject.new_word(), HTTPStatus.NOT_FOUND, subject)


def cells() -> Iterator[Cell]:
    runs: dict[str, Callable[[Subject], None]] = {
        "ABAC": partial(get, AUDITOR, "configmaps", SHARED, OK),
        "Node: an unused Secret for the crowded node": partial(get, kubelet(SHARED), "secrets", "unused", DENIED),
        "Node: a VolumeAttachment": partial(get, kubelet(SHARED), "volumeattachments", SHARED, OK),
        "Node: a ResourceSlice": partial(get, kubelet(SHARED), "resourceslices", SHARED, OK),
        "RBAC: allowed by a RoleBinding": partial(get, MEMBER, "podtemplates", SHARED, OK),
        "RBAC: denied": partial(get, STRANGER, "podtemplates", SHARED, DENIED),
        "RBAC: allowed to a subject of many bindings": partial(get_as_account, "podtemplates", OK),
        "RBAC: denied to a subject of many bindings": partial(get_as_account, "secrets", DENIED),
        "RBAC: the check for escalation": grant,
        "Webhook": ask_webhook,
    }
    for resource, word in NEEDED_BY_PODS:
        for node, status in (SHARED, OK), (QUIET, OK), (EMPTY, DENIED):
            runs[f"Node: {resource}/{word} for the {node} node"] = partial(get, kubelet(node), resource, word, status)
    return (Cell(f"authorizer {name}", run) for name, run in sorted(runs.items()))
