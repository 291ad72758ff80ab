"""Helpers for cases that put objects such as roles or quotas in force, and then send requests under them."""

import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from random import Random

from ...support.testbed import Request
from ..documents import Json, dig
from ..pair import Pair
from ..server import Server

Headers = tuple[tuple[str, str], ...]
# Creates an object from its collection's path, its name and its fields.
Create = Callable[[str, str, Json], None]

CONTAINER = {"name": "app", "image": "app:1"}
CLAIM_SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
ACCESS_REVIEWS = "/apis/authorization.k8s.io/v1/subjectaccessreviews"


def unique_name() -> str:
    """Does not depend on the seed, so that no cache in a server mistakes a replayed case for its first run."""
    return f"x-{10**12 + secrets.randbelow(10**12)}"


def several(rng: Random, choices: Sequence[Json], least: int = 1, most: int = 3) -> list[Json]:
    return rng.sample(choices, rng.randint(least, min(most, len(choices))))


def some_fields(rng: Random, choices: Json, chance: float = 0.3) -> dict[str, Json]:
    """Takes each key with the given chance, and one of the values that are listed for it."""
    return {key: rng.choice(values) for key, values in choices.items() if rng.random() < chance}


def named(name: str, fields: Json) -> Json:
    return fields | {"metadata": fields.get("metadata", {}) | {"name": name}}


def impersonating(user: str, *groups: str) -> Headers:
    return (("Impersonate-User", user), *(("Impersonate-Group", group) for group in groups))


def access(server: Server, user: Json, **attributes: str) -> Json:
    """Returns the status of a SubjectAccessReview."""
    review = {"spec": user | {"resourceAttributes": attributes}}
    return server.send(Request("POST", ACCESS_REVIEWS, review)).json["status"]


def wait_for_cache(pair: Pair, path: str) -> None:
    """kube-apiserver first tries a write on the cached object. If that is stale, admission runs twice."""

    def version(query: str) -> Json:
        return dig(pair.reference.get(path + query).json, ["metadata", "resourceVersion"])

    stored = version("")
    pair.reference.wait_until("the cache is current", lambda _: version("?resourceVersion=0") == stored)


@contextmanager
def temporary_objects(pair: Pair) -> Iterator[Create]:
    with ExitStack() as cleanup:

        def create(collection: str, name: str, fields: Json) -> None:
            cleanup.callback(pair.remove, f"{collection}/{name}")
            pair.prepare(Request("POST", collection, named(name, fields)))

        yield create
