"""Small valid objects, and ordinary writes to them, for the suites that test what happens around a write."""

from dataclasses import dataclass
from random import Random

from ...support.testbed import APPLY, MERGE_PATCH, Request
from ..documents import Json
from ..pair import Pair
from ._scenario import CONTAINER, named, some_fields

GROUP = "samples.example.com"
LABELS = {"tier": ["web", "db", ""], "rank": ["1", "2", "10", "x"]}
FINALIZERS = [["example.com/hold"], None, None]
DELETE_OPTIONS = {"gracePeriodSeconds": [0, 600], "propagationPolicy": ["Background", "Foreground", "Orphan"]}


@dataclass(frozen=True)
class Sample:
    api_version: str
    kind: str
    fields: Json
    changes: dict[str, Json]  # By subresource: a merge patch, or the body of a POST if it has a kind.
    field_selectors: tuple[str, ...] = ()  # All of them match the unchanged object.
    namespaced: bool = True

    def collection(self, namespace: str) -> str:
        root = "/apis/" if "/" in self.api_version else "/api/"
        scope = f"/namespaces/{namespace}" if namespace and self.namespaced else ""
        return f"{root}{self.api_version}{scope}/{self.kind.lower()}s"

    def body(self, name: str, labels: Json) -> Json:
        metadata = {"name": name, "labels": labels}
        return {"apiVersion": self.api_version, "kind": self.kind, "metadata": metadata, **self.fields}

    def create(self, rng: Random, namespace: str, name: str) -> Request:
        if rng.random() < 0.3:
            return self._apply(rng, namespace, name)
        return Request("POST", self.collection(namespace), self.body(name, some_fields(rng, LABELS, 0.6)))

    def change(self, rng: Random, namespace: str, name: str) -> Request:
        path, labels = f"{self.collection(namespace)}/{name}", some_fields(rng, LABELS, 0.6)
        match rng.randrange(8):
            case 0:
                return Request("PUT", path, self.body(name, labels))
            case 1:
                return self._apply(rng, namespace, name)
            case 2 | 3:
                metadata = {"labels": labels or None, "finalizers": rng.choice(FINALIZERS)}
                return Request("PATCH", path, {"metadata": metadata}, MERGE_PATCH)
        subresource, body = rng.choice(list(self.changes.items()))
        if "kind" in body:
            return Request("POST", path + subresource, named(name, body))
        return Request("PATCH", path + subresource, body, MERGE_PATCH)

    def delete(self, rng: Random, namespace: str, name: str) -> Request:
        target = rng.choice(["/", "/", "?fieldSelector=metadata.name%3D"]) + name
        return Request("DELETE", self.collection(namespace) + target, some_fields(rng, DELETE_OPTIONS) or None)

    def _apply(self, rng: Random, namespace: str, name: str) -> Request:
        path = f"{self.collection(namespace)}/{name}?fieldManager=applier&force=true"
        return Request("PATCH", path, self.body(name, some_fields(rng, LABELS, 0.6)), APPLY)


SCALABLE = {"": {"spec": {"replicas": 3}}, "/scale": {"spec": {"replicas": 4}}, "/status": {"status": {"replicas": 1}}}
TEMPLATE = {"metadata": {"labels": {"app": "a"}}, "spec": {"containers": [CONTAINER]}}
POD_CHANGES = {
    "": {"spec": {"activeDeadlineSeconds": 600}},
    "/status": {"status": {"phase": "Running"}},
    "/binding": {"apiVersion": "v1", "kind": "Binding", "target": {"name": "sample"}},
    "/eviction": {"apiVersion": "policy/v1", "kind": "Eviction"},
}
EVENT_FIELDS = {
    "eventTime": "2020-01-01T00:00:00.000000Z",
    "reportingComponent": "a",
    "reportingInstance": "a",
    "action": "Pull",
    "reason": "Pulled",
    "involvedObject": {"kind": "Pod", "namespace": "default"},
}

GIZMO = Sample(f"{GROUP}/v1", "Gizmo", {"spec": {"replicas": 2}}, SCALABLE, ("spec.replicas=2", "spec.replicas!=3"))
EVENT = Sample("v1", "Event", EVENT_FIELDS, {"": {"reason": "Failed"}}, ("reason=Pulled", "source=a", "type="))
CLUSTER_ROLE = Sample("rbac.authorization.k8s.io/v1", "ClusterRole", {}, {"": {"rules": []}}, namespaced=False)
NAMESPACED = [
    GIZMO,
    EVENT,
    Sample(f"{GROUP}/v2", "Gizmo", {"spec": {}}, SCALABLE, ("spec.replicas=",)),
    Sample("v1", "ConfigMap", {"data": {"a": "1"}}, {"": {"data": {"a": None}}}),
    Sample("v1", "Secret", {"stringData": {"a": "1"}}, {"": {"stringData": {"b": "2"}}}, ("type=Opaque",)),
    Sample(
        "v1",
        "Service",
        {"spec": {"ports": [{"port": 80}]}},
        {"": {"spec": {"type": "NodePort"}}},
        ("spec.type=ClusterIP",),
    ),
    Sample("v1", "Pod", {"spec": TEMPLATE["spec"]}, POD_CHANGES, ("spec.nodeName=", "status.phase!=Running")),
    Sample(
        "apps/v1", "Deployment", {"spec": {"selector": {"matchLabels": {"app": "a"}}, "template": TEMPLATE}}, SCALABLE
    ),
    Sample(
        "autoscaling/v2",
        "HorizontalPodAutoscaler",
        {"spec": {"maxReplicas": 3, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"}}},
        {"": {"spec": {"minReplicas": 2}}, "/status": {"status": {"desiredReplicas": 2}}},
    ),
]


def define_gizmos(pair: Pair) -> None:
    properties = {"replicas": {"type": "integer"}, "mode": {"type": "string", "default": "auto"}}
    part = {"type": "object", "properties": properties}
    scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
    version = {
        "served": True,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": part, "status": part}}},
        "subresources": {"status": {}, "scale": scale},
        "selectableFields": [{"jsonPath": ".spec.replicas"}],
    }
    versions = [version | {"name": name, "storage": name == "v1"} for name in ("v1", "v2")]
    spec = {
        "group": GROUP,
        "scope": "Namespaced",
        "names": {"kind": "Gizmo", "plural": "gizmos"},
        "versions": versions,
    }
    definition = named(f"gizmos.{GROUP}", {"spec": spec})
    pair.prepare(Request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition))
    lists = [f"/apis/{GROUP}/{name}/gizmos?resourceVersion=0" for name in ("v1", "v2")]
    pair.wait_until("gizmos are cached", lambda server: all(server.get(path).ok for path in lists))
