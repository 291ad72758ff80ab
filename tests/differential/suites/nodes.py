"""What a kubelet may read and write, given a generated pod. Writes also test NodeRestriction, if it is enabled."""

from collections.abc import Iterator
from dataclasses import replace
from random import Random

from ...support.testbed import MERGE_PATCH, Request
from ..documents import Json, compact, dig
from ..pair import Exchange, Pair
from ..server import Response, Server
from ..suite import Suite
from ._scenario import (
    ACCESS_REVIEWS,
    CLAIM_SPEC,
    CONTAINER,
    access,
    impersonating,
    named,
    several,
    some_fields,
    temporary_objects,
)

NAMESPACE = "nodes"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
# Every object has the name of the node that the pod runs on.
OWN, OTHER = "kubelet-a", "kubelet-b"
NAMES = [OWN, OWN, OWN, OTHER]
REFERENCE = {"name": OWN}
# A request's body has these placeholders for the UIDs of objects.
UIDS = {"NODE-UID": f"/api/v1/nodes/{OWN}", "POD-UID": f"{CORE}/pods/{OWN}"}
VOLUMES = [
    {"secret": {"secretName": OWN}},
    {"configMap": REFERENCE},
    {"persistentVolumeClaim": {"claimName": OWN}},
    {"ephemeral": {"volumeClaimTemplate": {"spec": CLAIM_SPEC}}},
    {"csi": {"driver": "nodes.example.com", "nodePublishSecretRef": REFERENCE}},
    {"flexVolume": {"driver": "a", "secretRef": REFERENCE}},
    {"projected": {"sources": [{"secret": REFERENCE}, {"configMap": {"name": OTHER}}]}},
    {"emptyDir": {}},
]
ENVIRONMENT = {
    "envFrom": [[{source: REFERENCE}] for source in ("secretRef", "configMapRef")],
    "env": [
        [{"name": "A", "valueFrom": {source: {"key": "a", **REFERENCE}}}]
        for source in ("secretKeyRef", "configMapKeyRef")
    ],
}
POD_FIELDS = {
    "serviceAccountName": [OWN],
    "imagePullSecrets": [[REFERENCE]],
    "resourceClaims": [[{"name": "a", "resourceClaimName": OWN}]],
}
RESOURCES = """secrets configmaps persistentvolumeclaims persistentvolumes serviceaccounts pods nodes services endpoints
    events events.events.k8s.io leases.coordination.k8s.io csinodes.storage.k8s.io volumeattachments.storage.k8s.io
    resourceclaims.resource.k8s.io resourceslices.resource.k8s.io runtimeclasses.node.k8s.io"""
VERBS = ["get", "get", "get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"]
SELECTORS = [
    *({"rawSelector": f"spec.nodeName{operator}{OWN}"} for operator in ("=", "==", "!=", " ")),
    *({"requirements": [{"key": "spec.nodeName", "operator": "In", "values": names}]} for names in ([OWN], NAMES)),
]
LABELS = ["a", "kubernetes.io/os", "a.node.kubernetes.io/b", "k8s.io/a", "node-restriction.kubernetes.io/a"]
OWNER = {"apiVersion": "v1", "kind": "Node", "name": OWN, "uid": "NODE-UID", "controller": True}
WRONG_OWNER = {"name": [OTHER], "uid": ["1"], "controller": [False], "blockOwnerDeletion": [True]}


class Nodes(Suite):
    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        pair.create_namespace(NAMESPACE)
        for collection in ("/api/v1/nodes", f"{CORE}/serviceaccounts"):
            pair.prepare(Request("POST", collection, named(OWN, {})))

    def case(self, rng: Random) -> Iterator[Exchange]:
        self.pair.wait_until("the authorizer has forgotten the last pod", lambda server: not knows_pod(server))
        with temporary_objects(self.pair) as create:
            spec = pod_spec(rng, OWN)
            create(f"{CORE}/pods", OWN, {"spec": spec})
            self.pair.wait_until("the authorizer knows the pod", knows_pod)
            for _ in range(20):
                node = rng.choice([*NAMES, *NAMES, ""])
                yield self.send(review(rng, node), spec)
                write = rng.choice([node_write, pod_write, mirror_pod, token_request])(rng)
                headers = impersonating(f"system:node:{node}", "system:nodes")
                yield self.send(replace(write, path=write.path + "?dryRun=All", headers=headers), spec)

    def close(self) -> None:
        self.pair.remove(f"/api/v1/nodes/{OWN}")

    def send(self, request: Request, spec: Json) -> Exchange:
        def ask(server: Server) -> Response:
            body = compact(request.body)
            for placeholder, path in UIDS.items():
                if placeholder in body:
                    body = body.replace(placeholder, server.get(path).json["metadata"]["uid"])
            response = server.send(replace(request, body=body.encode()))
            token = dig(response.json, ["status", "token"])
            return replace(response, body=response.body.replace(token.encode(), b"TOKEN")) if token else response

        return self.pair.exchange(f"{request}\nwith the pod {compact(spec)}", ask)


def kubelet(node: str) -> Json:
    return {"user": f"system:node:{node}", "groups": ["system:nodes"]}


def knows_pod(server: Server) -> object:
    return access(server, kubelet(OWN), verb="get", resource="pods", namespace=NAMESPACE, name=OWN)["allowed"]


def pod_spec(rng: Random, node: str) -> Json:
    volumes = [{"name": f"v{index}", **volume} for index, volume in enumerate(several(rng, VOLUMES, 0, 2))]
    containers = [CONTAINER | some_fields(rng, ENVIRONMENT, 0.15)]
    return {"nodeName": node, "containers": containers, "volumes": volumes, **some_fields(rng, POD_FIELDS)}


def review(rng: Random, node: str) -> Request:
    resource, _, group = rng.choice(RESOURCES.split()).partition(".")
    attributes = {"verb": rng.choice(VERBS), "group": group, "resource": resource}
    attributes |= some_fields(
        rng, {"name": [*NAMES, f"{OWN}-v0"], "namespace": [NAMESPACE] * 4 + ["kube-node-lease"]}, 0.8
    )
    attributes |= some_fields(rng, {"subresource": ["status", "token", "eviction"], "fieldSelector": SELECTORS}, 0.2)
    return Request("POST", ACCESS_REVIEWS, {"spec": kubelet(node) | {"resourceAttributes": attributes}})


def node_write(rng: Random) -> Request:
    metadata = some_fields(rng, {"labels": [dict.fromkeys(several(rng, LABELS), "a")], "ownerReferences": [[OWNER]]})
    spec = some_fields(rng, {"taints": [[], [{"key": "a", "effect": "NoSchedule"}]], "unschedulable": [True]})
    node, name = {"metadata": metadata, "spec": spec}, rng.choice(NAMES)
    return rng.choice(
        [
            Request("POST", "/api/v1/nodes", named(name, node)),
            Request("PATCH", f"/api/v1/nodes/{name}", node, MERGE_PATCH),
            Request("PATCH", f"/api/v1/nodes/{name}/status", node, MERGE_PATCH),
            Request("POST", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases", named(name, {})),
            Request("POST", "/apis/storage.k8s.io/v1/csinodes", named(name, {})),
        ]
    )


def pod_write(rng: Random) -> Request:
    name = rng.choice(NAMES)
    status = some_fields(rng, {"phase": ["Running"], "resourceClaimStatuses": [[], [{"name": "a"}]]})
    patch = {"metadata": some_fields(rng, {"labels": [{}, {"a": "b"}]}), "status": status}
    return rng.choice(
        [
            Request("PATCH", f"{CORE}/pods/{name}/status", patch, MERGE_PATCH),
            Request("POST", f"{CORE}/pods/{name}/eviction", named(name, {})),
            Request("DELETE", f"{CORE}/pods/{name}", {"dryRun": ["All"]}),
        ]
    )


def mirror_pod(rng: Random) -> Request:
    owner = OWNER | some_fields(rng, WRONG_OWNER, 0.1)
    metadata = some_fields(
        rng, {"annotations": [{"kubernetes.io/config.mirror": "a"}], "ownerReferences": [[owner]]}, 0.9
    )
    return Request(
        "POST", f"{CORE}/pods", named("mirror", {"metadata": metadata, "spec": pod_spec(rng, rng.choice(NAMES))})
    )


def token_request(rng: Random) -> Request:
    bound = some_fields(
        rng, {"apiVersion": ["v1"], "kind": ["Pod"], "name": NAMES, "uid": ["POD-UID"] * 4 + ["1"]}, 0.95
    )
    spec = {"boundObjectRef": bound, "audiences": several(rng, ["a", "b"], 0)}
    return Request("POST", f"{CORE}/serviceaccounts/{OWN}/token", {"spec": spec})


SUITE = Nodes
