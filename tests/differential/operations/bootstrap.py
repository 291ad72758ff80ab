"""The objects of a new cluster: with the default gates, with all gates on, and with all gates off."""

from .. import gates
from ..documents import Json, compact
from ..server import Server
from .control_plane import ControlPlane, Observations

RESOURCES = {
    "/api/v1": ["namespaces", "services"],
    "/apis/apiregistration.k8s.io/v1": ["apiservices"],
    "/apis/flowcontrol.apiserver.k8s.io/v1": ["flowschemas", "prioritylevelconfigurations"],
    "/apis/networking.k8s.io/v1": ["servicecidrs", "ipaddresses"],
    "/apis/rbac.authorization.k8s.io/v1": ["clusterroles", "clusterrolebindings", "roles", "rolebindings"],
    "/apis/scheduling.k8s.io/v1": ["priorityclasses"],
}


def compare(reference: ControlPlane, candidate: ControlPlane) -> tuple[Observations, Observations]:
    return observe(reference), observe(candidate)


def observe(plane: ControlPlane) -> Observations:
    seen: Observations = {}
    for setting in ["default", "on", "off"]:
        with plane.serving(f"--etcd-prefix=/{setting}", *gates.flags(plane.release, setting)) as server:
            server.wait_until("the Service exists", lambda server: server.get("/api/v1/services").json["items"])
            seen |= {f"gates {setting}: {subject}": value for subject, value in _objects(server).items()}
    return seen


def _objects(server: Server) -> Observations:
    seen: Observations = {}
    for prefix, resources in RESOURCES.items():
        for resource in resources:
            for item in server.client.get(f"{prefix}/{resource}")["items"]:
                seen |= _describe(resource, item)
    return seen


def _describe(resource: str, item: Json) -> Observations:
    metadata = item.pop("metadata")
    item.pop("status", None)
    if resource == "services":
        del item["spec"]["ports"][0]["targetPort"]  # Each server has its own.

    name = f"{resource} {metadata.get('namespace', '')}/{metadata['name']}"
    rules = {f"{name} has the rule {compact(rule)}": True for rule in item.pop("rules", None) or []}
    return {name: item | {field: metadata.get(field) for field in ["labels", "annotations"]}, **rules}
