"""What the suites for policies and webhooks share: match criteria, patches, and the writes under them."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from random import Random

from ...support.testbed import Request
from ..documents import Json
from ..pair import Exchange, Pair
from ._samples import GIZMO, Sample
from ._scenario import CONTAINER, impersonating, several, some_fields, unique_name, wait_for_cache

REGISTRATION = "/apis/admissionregistration.k8s.io/v1"
PROBE_NAMESPACE = "admission-probe"
PROBE = Request("POST", GIZMO.collection(PROBE_NAMESPACE) + "?dryRun=All", GIZMO.body("probe", {}))
EVERYTHING = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}
PROBE_RULE = EVERYTHING | {"operations": ["CREATE"], "resources": ["gizmos"]}
# Only the generated writes match, so that a case can always clean up, and a server's own writes go on.
WRITER = impersonating("writer", "system:masters")
IS_WRITER = "request.userInfo.username == 'writer'"
CONDITIONS = [
    "!request.dryRun",
    "oldObject == null",
    "object.metadata.labels.tier == 'web'",
    "object.spec.replicas < 4",
]
OBJECT_SELECTORS = [
    {"matchLabels": {"tier": "web"}},
    {"matchExpressions": [{"key": "rank", "operator": "DoesNotExist"}]},
]
ADDITIONS: dict[str, list[Json]] = {
    "/metadata/labels": [{}, {"tier": "web"}],
    "/metadata/labels/rank": ["7", "not valid"],
    "/metadata/annotations": [{}, {"a": "b"}],
    "/metadata/managedFields": [[]],
    "/metadata/generation": [7],
    "/metadata/unknown": ["a"],
    "/unknown": ["a"],
    "/spec/replicas": [5, -1, None],
    "/spec/paused": [True, "a"],
    "/spec/mode": ["manual", 1, None],
    "/spec/unknown": ["a"],
    "/spec/initContainers": [[CONTAINER | {"name": "init"}]],
    "/status": [{}, {"replicas": 2}],
}
OTHER_OPERATIONS = [
    {"op": "remove", "path": "/metadata/labels"},
    {"op": "test", "path": "/metadata/labels/tier", "value": "web"},
    {"op": "copy", "from": "/metadata/labels", "path": "/metadata/annotations"},
]


def in_namespace(namespace: str) -> Json:
    return {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}}


def rule(rng: Random, operations: list[str]) -> Json:
    narrower = {
        "operations": [several(rng, operations)],
        "apiVersions": [["v1"]],
        "resources": [["*"], ["*", "*/scale"], ["*/status", "pods/*"]],
    }
    return EVERYTHING | {"operations": operations} | some_fields(rng, narrower, 0.2)


def selectors(rng: Random, namespace: str) -> Json:
    return in_namespace(namespace) | some_fields(
        rng, {"matchPolicy": ["Exact"], "objectSelector": OBJECT_SELECTORS}, 0.15
    )


def conditions(rng: Random) -> Json:
    expressions = [IS_WRITER, *(condition for condition in CONDITIONS if rng.random() < 0.05)]
    return {
        "matchConditions": [{"name": f"c{index}", "expression": text} for index, text in enumerate(expressions)],
        "failurePolicy": rng.choice(["Fail", "Fail", "Ignore"]),
    }


def patch_operation(rng: Random) -> Json:
    if rng.random() < 0.1:
        return rng.choice(OTHER_OPERATIONS)
    path, values = rng.choice(list(ADDITIONS.items()))
    return {"op": "add", "path": path, "value": rng.choice(values)}


def life_cycle(
    pair: Pair, rng: Random, sample: Sample, namespace: str, send: Callable[[Request], list[Exchange]]
) -> Iterator[Exchange]:
    """Creates, changes and deletes one object. If admission rejects its creation, the administrator creates it."""
    name = unique_name()
    path = f"{sample.collection(namespace)}/{name}"
    try:
        for write in (sample.create, sample.change, sample.change, sample.delete):
            request = replace(write(rng, namespace, name), headers=WRITER)
            if "?" not in request.path and rng.random() < 0.2:
                request = replace(request, path=request.path + rng.choice(["?dryRun=All", "?fieldValidation=Strict"]))
            yield from (exchanges := send(request))
            if exchanges[0].diverged:
                return
            if not pair.reference.get(path).ok and write != sample.delete:
                for server in pair.servers:
                    server.send(Request("POST", sample.collection(namespace), sample.body(name, {"tier": "web"})))
            wait_for_cache(pair, path)
    finally:
        pair.remove(path)
