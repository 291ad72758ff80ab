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
    is_namespaced: bool = True
    # What follows the number in a name.
    name_suffix: str = ""

    def path(self, namespace: str = NAMESPACE) -> str:
        scope = f"/namespaces/{namespace}" if self.is_namespaced else ""
        return f"{self.group_path}{scope}/{self.plural}"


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
    pod = {"kind": "Pod", "name": f"web-{NUMBER}"}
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


def workload() -> Content:
    labels = {"app": f"web-{NUMBER}"}
    return {"spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, **pod()}}}


def job() -> Content:
    return {"spec": {"template": {"spec": pod_spec() | {"restartPolicy": "Never"}}}}


def claim() -> Content:
    return annotated({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})


def headless_service() -> Content:
    return annotated({"spec": {"clusterIP": "None", "ports": [{"port": 80}]}})


def role() -> Content:
    return annotated(
        {"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"], "resourceNames": [NUMBER]}]}
    )


def definition(part: Content, parts: int) -> Content:
    schema = {"type": "object", "description": FILLER, "properties": {f"part{n}": part for n in range(parts)}}
    return {
        "spec": {
            "group": f"bulk.{GROUP}",
            "scope": "Namespaced",
            "names": {"plural": f"gen-{NUMBER}", "kind": f"Gen{NUMBER}"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}],
        }
    }


def large_definition() -> Content:
    field = {"type": "string", "description": f"One sentence about this field of the kind {NUMBER}."}
    return definition({"type": "object", "properties": {f"field{n}": field for n in range(12)}}, parts=40)


def definition_with_rules() -> Content:
    name = {"type": "string", "maxLength": 63, "pattern": f"^[a-z0-9]+(-{NUMBER})?$"}
    rules = [{"rule": f"!has(self.name) || self.name != 'n{NUMBER}'"}]
    return definition({"type": "object", "properties": {"name": name}, "x-kubernetes-validations": rules}, parts=40)


CORE = "/api/v1"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
PODS = Kind("pods", CORE, pod, 4500)
CONFIG_MAPS = Kind("configmaps", CORE, config_map, 500, is_evictable=True)
SERVICE_ACCOUNTS = Kind("serviceaccounts", CORE, service_account, 500)
WIDGETS = Kind("widgets", f"/apis/{GROUP}/v1", widget, 600, is_evictable=True, has_protobuf=False)
ROLE_BINDINGS = Kind("rolebindings", RBAC, role_binding, 800)
LEASES = Kind("leases", "/apis/coordination.k8s.io/v1", lease, 600)
EVENTS = Kind("events", CORE, event, 800, is_evictable=True)
# The server never changes these by itself, so a model can follow each version.
KINDS = [
    PODS,
    CONFIG_MAPS,
    SERVICE_ACCOUNTS,
    WIDGETS,
    Kind("secrets", CORE, secret, 500, is_evictable=True),
    EVENTS,
    Kind("endpoints", CORE, endpoints, 1200),
    Kind("podtemplates", CORE, pod_template, 3000),
    ROLE_BINDINGS,
    LEASES,
]


def definitions(content: Callable[[], Content], base_bytes: int) -> Kind:
    group_path = "/apis/apiextensions.k8s.io/v1"
    suffix = f".bulk.{GROUP}"
    return Kind("customresourcedefinitions", group_path, content, base_bytes, is_namespaced=False, name_suffix=suffix)


LARGE_DEFINITIONS = definitions(large_definition, 50_000)
DEFINITIONS_WITH_RULES = definitions(definition_with_rules, 10_000)
NAMESPACES = Kind("namespaces", CORE, service_account, 500, is_namespaced=False)
# Any of these can run away.
BULK_KINDS = [
    *KINDS,
    LARGE_DEFINITIONS,
    DEFINITIONS_WITH_RULES,
    NAMESPACES,
    Kind("nodes", CORE, service_account, 900, is_namespaced=False),
    Kind("clusterroles", RBAC, role, 700, is_namespaced=False),
    Kind("roles", RBAC, role, 700),
    Kind("jobs", "/apis/batch/v1", job, 4000),
    Kind("deployments", "/apis/apps/v1", workload, 4000),
    Kind("replicasets", "/apis/apps/v1", workload, 4000, is_evictable=True),
    Kind("persistentvolumeclaims", CORE, claim, 700),
    Kind("services", CORE, headless_service, 900),
]
