"""Discovery and the whole OpenAPI documents, apart from the wording of descriptions."""

import json
from collections.abc import Iterator
from functools import partial
from random import Random

from ...support.testbed import JSON, Request
from ..documents import Json
from ..pair import Exchange
from ..server import Response, Server
from ..suite import Suite
from ._openapi import normalize, normalize_schema

AGGREGATED = JSON + ";g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
# These depend on the build, the address, or the wording of a document.
OWN_TEXTS = {"description", "serverAddress", "serverRelativeURL"}


class Documents(Suite):
    cases_max = 1

    def case(self, rng: Random) -> Iterator[Exchange]:
        reference = self.pair.reference
        groups = reference.get("/apis").json["groups"]
        paths = ["/api", "/api/v1", "/apis", *(f"/apis/{group['name']}" for group in groups)]
        paths += [f"/apis/{version['groupVersion']}" for group in groups for version in group["versions"]]
        paths += ["/openapi/v2", "/openapi/v3"]
        paths += [f"/openapi/v3/{path}" for path in sorted(reference.get("/openapi/v3").json["paths"])]
        aggregated = [Request("GET", path, accept=AGGREGATED) for path in ("/api", "/apis")]
        for request in aggregated + [Request("GET", path) for path in paths]:
            yield self.pair.exchange(request, partial(_without_own_texts, request))

    def shrink(self, example: list[Exchange], attempts: int) -> list[Exchange]:
        return example[-1:]


def _without_own_texts(request: Request, server: Server) -> Response:
    def strip(members: Json) -> Json:
        kept = {key: value for key, value in members.items() if not (key in OWN_TEXTS and isinstance(value, str))}
        return normalize_schema(kept)

    response = server.send(request)
    if not response.ok:
        return response
    document = json.loads(response.body, object_hook=strip)
    if "info" in document:
        normalize(document)
    return Response.of(document)


SUITE = Documents
