"""The kinds of objects, and what an object of each looks like."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

NAMESPACE = "generated"
GROUP = "memory.test"
# These stand for the parts in which objects differ, so that a body is encoded only once.
NUMBER = "@NUMBER@"
FILLER = "@FILLER@"

Content = dict[str, Any]


@dataclass(frozen=True)
class Kind:
    plural: str
    group_path: str
    content: Callable[[], Content]
    # Roughly the JSON of an object without filler.
    base_bytes: int
    is_evictable: bool = False
    has_protobuf: bool = True

    @property
    def path(self) -> str:
        return f"{self.group_path}/namespaces/{NAMESPACE}/{self.plural}"


def pod_spec() -> Content:
    containers: list[Content] = [
        {
            "name": name,
            "image": f"registry.example/{name}:1.0",
            "env": [{"name": "MODE", "value": "batch"}, {"name": "QUEUE", "value": name}],
            "ports": [{"containerPort": port}],
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
            "readinessProbe": {"httpGet": {"path": "/readyz", "port": port}},
            "volumeMounts": [{"name": "settings", "mountPath": "/etc/settings"}],
        }
        for name, port in (("main", 8080), ("sidecar", 9090))
    ]
    containers[0]["args"] = [f"--input={FILLER}"]
    return {"containers": containers, "volumes": [{"name": "settings", "configMap": {"name": "settings"}}]}


def annotated(content: Content) -> Content:
    """For the kinds that have no field for arbitrary text."""
    return {"metadata": {"annotations": {"filler": FILLER}}, **content}


def endpoints() -> Content:
    addresses = [
        {"ip": f"10.1.0.{n}", "nodeName": f"node-{n}", "targetRef": {"kind": "Pod", "name": f"web-{NUMBER}-{n}"}}
        for n in range(1, 7)
    ]
    return annotated({"subsets": [{"addresses": addresses, "ports": [{"name": "http", "port": 80}]}]})


def role_binding() -> Content:
    subjects = [{"kind": "User", "name": f"user-{NUMBER}"}, {"kind": "Group", "name": f"group-{NUMBER}"}]
    return annotated({"roleRef": {"kind": "ClusterRole", "name": "view"}, "subjects": subjects})


def event() -> Content:
    pod = {"kind": "Pod", "namespace": NAMESPACE, "name": f"web-{NUMBER}"}
    return annotated({"involvedObject": pod, "reason": "Started", "message": "Started the container"})


def lease() -> Content:
    return annotated({"spec": {"holderIdentity": f"holder-{NUMBER}", "leaseDurationSeconds": 40}})


def widget() -> Content:
    return {"apiVersion": f"{GROUP}/v1", "kind": "Widget", "spec": {"serial": NUMBER, "text": FILLER}}


def widget_definition() -> Content:
    spec = {"type": "object", "properties": {"serial": {"type": "string"}, "text": {"type": "string"}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    return {
        "metadata": {"name": f"widgets.{GROUP}"},
        "spec": {
            "group": GROUP,
            "scope": "Namespaced",
            "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


def pod() -> Content:
    return {"spec": pod_spec()}


def pod_template() -> Content:
    return {"template": pod()}


def config_map() -> Content:
    return {"data": {"number": NUMBER, "text": FILLER}}


def secret() -> Content:
    return {"stringData": {"number": NUMBER, "text": FILLER}}


def service_account() -> Content:
    return annotated({})


CORE = "/api/v1"
PODS = Kind("pods", CORE, pod, 4500)
CONFIG_MAPS = Kind("configmaps", CORE, config_map, 500, is_evictable=True)
SERVICE_ACCOUNTS = Kind("serviceaccounts", CORE, service_account, 500)
WIDGETS = Kind("widgets", f"/apis/{GROUP}/v1", widget, 600, is_evictable=True, has_protobuf=False)
KINDS = [
    PODS,
    CONFIG_MAPS,
    SERVICE_ACCOUNTS,
    WIDGETS,
    Kind("secrets", CORE, secret, 500, is_evictable=True),
    Kind("events", CORE, event, 800, is_evictable=True),
    Kind("endpoints", CORE, endpoints, 1200),
    Kind("podtemplates", CORE, pod_template, 3000),
    Kind("rolebindings", "/apis/rbac.authorization.k8s.io/v1", role_binding, 800),
    Kind("leases", "/apis/coordination.k8s.io/v1", lease, 600),
]
