"""Discovery, OpenAPI and the diagnostic pages."""

from collections.abc import Iterator
from functools import partial

from testbed import Request

from matrix import inventory
from matrix.cells.verbs import read
from matrix.subject import Cell, Subject

# What to request for a route with parameters.
EXAMPLES = {
    "/api/{version}": ["/api/v1"],
    "/apis/{group}": ["/apis/apps"],
    "/apis/{group}/{version}": ["/apis/apps/v1"],
    "/debug/api_priority_and_fairness/{table}": [
        f"/debug/api_priority_and_fairness/dump_{table}" for table in ("priority_levels", "queues", "requests")
    ],
    "/healthz/{*check}": ["/healthz/etcd"],
    "/livez/{*check}": ["/livez/ping"],
    "/openapi/v3/{*group_version}": ["/openapi/v3/apis/apps/v1"],
    "/readyz/{*check}": ["/readyz/etcd"],
    "/ui/{file}": ["/ui/state", "/ui/usage"],
}
# The router names these by constants.
UNLISTED = ["/debug/clients", "/debug/encryption", "/openid/v1/jwks"]
NOT_FOR_GET = ["/debug/cache/evict", "/debug/flags/v", "/openapi/v3/"]


def set_verbosity(subject: Subject) -> None:
    with subject.measured():
        subject.exchange(Request("PUT", "/debug/flags/v", b"0"))


def cells() -> Iterator[Cell]:
    for route in inventory.pages() + UNLISTED:
        if "{" in route:
            yield from (Cell(f"page {route}: {path}", partial(read, path)) for path in EXAMPLES.get(route, []))
        elif route not in NOT_FOR_GET:
            yield Cell(f"page {route}", partial(read, route))
    yield Cell("page /debug/flags/v", set_verbosity)
