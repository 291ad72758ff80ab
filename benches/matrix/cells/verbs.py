"""Each verb on each kind. Reads and changes go to the shared object, to which the whole background refers."""

import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from http.client import HTTPResponse
from typing import Any

from testbed import APPLY, Request, SetupError

from matrix.flags import QUIET
from matrix.kinds import Kind
from matrix.objects import SHARED, merged, name_for
from matrix.subject import Cell, Subject

PAGE = 5


def new_label(subject: Subject) -> Any:
    return {"metadata": {"labels": {"change": subject.new_word()}}}


def by_name(kind: Kind, word: str = SHARED) -> str:
    return f"fieldSelector=metadata.name={name_for(kind, word)}"


def create(kind: Kind, subject: Subject) -> None:
    word = subject.new_word()
    creation = subject.creation(kind.resource, word)
    with subject.measured():
        subject.exchange(creation)
    subject.remove(subject.path(kind.resource, word))


def get(kind: Kind, subject: Subject) -> None:
    read(subject.path(kind.resource), subject)


def read(path: str, subject: Subject) -> None:
    with subject.measured():
        subject.exchange(Request("GET", path, accept="*/*"))


def update(kind: Kind, subject: Subject) -> None:
    path = subject.path(kind.resource)
    changed = merged(subject.send("GET", path), new_label(subject))
    with subject.measured():
        subject.send("PUT", path, changed)


def patch(kind: Kind, subject: Subject) -> None:
    with subject.measured():
        subject.send("PATCH", subject.path(kind.resource), new_label(subject))


def apply(kind: Kind, subject: Subject) -> None:
    identity = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": {"name": name_for(kind, SHARED)}}
    body = json.dumps(merged(identity, new_label(subject))).encode()
    path = f"{subject.path(kind.resource)}?fieldManager=applier&force=true"
    with subject.measured():
        subject.exchange(Request("PATCH", path, body, APPLY))


def next_request(kind: Kind, subject: Subject) -> None:
    """Finds indexes that a change only invalidates, and that the next request through admission builds again."""
    subject.send("PATCH", subject.path(kind.resource), new_label(subject))
    creation = subject.creation("pods", subject.new_word())
    with subject.measured():
        subject.exchange(replace(creation, path=f"{creation.path}?dryRun=All"))


def delete(kind: Kind, subject: Subject) -> None:
    path = subject.create(kind.resource)
    with subject.measured():
        subject.remove(path)


def delete_collection(kind: Kind, subject: Subject) -> None:
    word = subject.new_word()
    path = subject.create(kind.resource, word=word)
    with subject.measured():
        subject.send("DELETE", f"{kind.collection(SHARED)}?{by_name(kind, word)}&gracePeriodSeconds=0")
        subject.wait_until_gone(path)


def first_event(path: str, subject: Subject) -> None:
    with subject.measured_watch(path) as stream:
        check_event(path, stream)


def check_event(path: str, stream: HTTPResponse) -> None:
    event = stream.readline()
    if stream.status != HTTPStatus.OK or not event.startswith((b'{"type":"ADDED"', b'{"type":"MODIFIED"')):
        raise SetupError(f"{path}: {stream.status} {event[:300].decode()}")


def resume(path: str, subject: Subject) -> None:
    """Resumes a watch from before the background, which has no event for it."""
    first_event(f"{path}&watch=1&resourceVersion={subject.first_revision}", subject)


def deliver(kind: Kind, subject: Subject) -> None:
    revision = subject.send("GET", f"{kind.collection(SHARED)}?limit=1")["metadata"]["resourceVersion"]
    path = f"{kind.collection(None)}?watch=1&resourceVersion={revision}"
    with subject.measured_watch(path) as stream:
        subject.send("PATCH", subject.path(kind.resource), new_label(subject))
        check_event(path, stream)


def cases(kind: Kind) -> dict[str, Callable[[Subject], None]]:
    """The keys are a verb, and optionally a colon and the case."""
    crowded = kind.collection(SHARED)
    found: dict[str, Callable[[Subject], None]] = {
        "create": partial(create, kind),
        "get": partial(get, kind),
        "list: a page": partial(read, f"{kind.collection(None)}?limit={PAGE}"),
        "list: by name": partial(read, f"{crowded}?{by_name(kind)}"),
        "list: by label": partial(read, f"{crowded}?labelSelector=name={SHARED}"),
        "watch: start by name": partial(first_event, f"{crowded}?watch=1&{by_name(kind)}"),
        "watch: resume by name": partial(resume, f"{crowded}?{by_name(kind)}"),
        "watch: a change": partial(deliver, kind),
        "update": partial(update, kind),
        "patch": partial(patch, kind),
        "patch: apply": partial(apply, kind),
        "patch: the next request": partial(next_request, kind),
        "delete": partial(delete, kind),
        "deletecollection: by name": partial(delete_collection, kind),
    }
    if kind.namespaced:
        found["list: a small namespace"] = partial(read, kind.collection(QUIET))
    if kind.resource == "pods":
        on_node = f"{kind.collection(None)}?fieldSelector=spec.nodeName={QUIET}"
        found |= {
            "list: all": partial(read, kind.collection(None)),
            "list: by node": partial(read, on_node),
            "list: by phase": partial(read, f"{kind.collection(None)}?fieldSelector=status.phase=Failed"),
            "watch: start by node": partial(first_event, f"{on_node}&watch=1"),
            "watch: resume by node": partial(resume, on_node),
            "watch: resume by namespace": partial(resume, f"{kind.collection(QUIET)}?"),
            "watch: resume by label": partial(resume, f"{crowded}?labelSelector=name={QUIET}"),
        }
    return found


def review(kind: Kind, subject: Subject) -> None:
    """Creates an object that is not stored."""
    match kind.resource:
        case "localsubjectaccessreviews":
            changes: Any = {"spec": {"resourceAttributes": {"namespace": SHARED}}}
        case "selfsubjectrulesreviews":
            changes = {"spec": {"namespace": SHARED}}
        case "tokenreviews":
            changes = {
                "spec": {
                    "token": subject.send("POST", f"{subject.path('serviceaccounts')}/token", {})["status"]["token"]
                }
            }
        case _:
            changes = {}
    with subject.measured():
        subject.send("POST", kind.collection(SHARED), merged(kind.sample(), changes))


def cells(kinds: dict[str, Kind]) -> Iterator[Cell]:
    for kind in kinds.values():
        if kind.name.endswith("Review"):
            yield Cell(f"create {kind.resource}", partial(review, kind))
        elif kind.is_stored:
            for case, run in cases(kind).items():
                verb, colon, rest = case.partition(":")
                if verb in kind.verbs:
                    yield Cell(f"{verb} {kind.resource}{colon}{rest}", run)

    # The other components would be probed on their default ports, which are not this benchmark's.
    statuses = kinds["componentstatuses"]
    yield Cell("get componentstatuses", partial(read, f"{statuses.collection(None)}/etcd-0"))
    yield Cell("list componentstatuses", partial(read, f"{statuses.collection(None)}?{by_name(statuses, 'etcd-0')}"))
