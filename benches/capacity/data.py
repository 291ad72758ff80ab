"""The kinds of data with which a front-end is filled."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from connection import Request
from custom_kinds import CRDS, DNS_NAME, definition, fields, schema_with_rules
from production.objects import RBAC

CORE = "/api/v1/namespaces/default"
# Stands for the number of an object, so that a body is encoded only once.
NUMBER = "@NUMBER@"


class Data(NamedTuple):
    path: str
    body: Callable[[int], bytes]
    # Only for data that need not end in a refusal.
    count_max: int | None = None
    content_type: str = "application/json"

    def request(self, number: int) -> Request:
        return Request("POST", self.path, self.body(number), self.content_type)


def numbered(content: Any) -> Callable[[int], bytes]:
    pieces = json.dumps(content, separators=(",", ":")).encode().split(NUMBER.encode())
    return lambda number: (b"%07d" % number).join(pieces)


def large_crd() -> Any:
    part = fields(12, {"type": "string", "description": f"One sentence about this field of the kind {NUMBER}."})
    part["properties"]["name"] = {"type": "string", "default": "a", "maxLength": 253, "pattern": DNS_NAME}
    return definition(f"g{NUMBER}.bench.test", fields(40, part))


def crd_with_rules() -> Any:
    return definition(f"g{NUMBER}.bench.test", schema_with_rules(f"g{NUMBER}", parts=20))


def role_binding() -> Any:
    return {
        "metadata": {"name": f"binding-{NUMBER}"},
        "roleRef": {"kind": "ClusterRole", "name": "view"},
        "subjects": [
            {"kind": "User", "name": f"user-{NUMBER}"},
            {"kind": "Group", "name": f"group-{NUMBER}"},
            {"kind": "ServiceAccount", "namespace": "default", "name": f"account-{NUMBER}"},
        ],
    }


def replica() -> Any:
    pod = json.loads((Path(__file__).parents[1] / "manifests/pod.json").read_text())
    uid = "5d0f1c9e-7b52-4c1a-9e34-2f6a8b0c4d17"
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": uid, "controller": True}
    pod["metadata"] |= {"name": f"web-{NUMBER}", "generateName": "web-", "ownerReferences": [owner]}
    return pod


def config_map() -> Any:
    return {"metadata": {"name": f"settings-{NUMBER}"}, "data": {"number": NUMBER}}


def event() -> Any:
    pod = {"kind": "Pod", "namespace": "default", "name": f"web-{NUMBER}"}
    return {"metadata": {"name": f"web-{NUMBER}.1"}, "involvedObject": pod, "reason": "Started"}


def real_crds(files: list[Path]) -> Data:
    return Data(CRDS, lambda number: files[number].read_bytes(), len(files), "application/yaml")


GENERATED = {
    "large-crds": Data(CRDS, numbered(large_crd())),
    "crds-with-rules": Data(CRDS, numbered(crd_with_rules())),
    "rolebindings": Data(f"{RBAC}/namespaces/default/rolebindings", numbered(role_binding())),
    "replicas": Data(f"{CORE}/pods", numbered(replica())),
    "configmaps": Data(f"{CORE}/configmaps", numbered(config_map())),
    # Nothing of an evicted Event stays in memory. These are more than the default limit as JSON.
    "events": Data(f"{CORE}/events", numbered(event()), count_max=500_000),
}
