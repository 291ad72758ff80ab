"""The policies, bindings, quotas and nodes of a production cluster, and the changes that come with its age."""

import base64
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from servers import OwnServer
from testbed import Request, until

ADMISSION = "/apis/admissionregistration.k8s.io/v1"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
GROUP = "load.kuorum.dev"
NODES = 100
# The group and the resource of each policy, and its expression.
POLICIES = [
    ("", "pods", "has(object.metadata.labels) && 'app' in object.metadata.labels"),
    ("", "pods", "object.spec.containers.all(c, c.image.startsWith('registry.example/'))"),
    ("", "pods", "object.spec.containers.all(c, c.image.contains(':') && !c.image.endsWith(':latest'))"),
    ("", "pods", "object.spec.containers.all(c, has(c.resources.limits) && 'memory' in c.resources.limits)"),
    ("", "pods", "!has(object.spec.volumes) || object.spec.volumes.all(v, !has(v.hostPath))"),
    ("", "pods", "object.spec.containers.all(c, !c.?securityContext.?privileged.orValue(false))"),
    ("apps", "deployments", "object.spec.replicas <= 100"),
    ("apps", "deployments", "object.spec.template.spec.containers.all(c, has(c.readinessProbe))"),
    ("apps", "deployments", "object.metadata.name.matches('^[a-z][-a-z0-9]*$')"),
    ("", "services", "object.spec.type != 'NodePort' && !has(object.spec.externalIPs)"),
]
POD_SECURITY = {"enforce": "baseline", "audit": "restricted", "warn": "restricted"}
# The policies and webhooks apply to the namespaces of workloads.
WORKLOADS = {"matchLabels": {"pod-security.kubernetes.io/enforce": "baseline"}}
QUOTA = dict.fromkeys(["pods", "services", "requests.cpu", "requests.memory", "limits.memory"], "1P")
LIMITS = [{"type": "Container", "default": {"cpu": "1"}, "max": {"cpu": "8", "memory": "8Gi"}}]


def create(server: OwnServer, path: str, name: str, **fields: Any) -> None:
    server.client.call("POST", path, {"metadata": {"name": name}, **fields})


def bind(server: OwnServer, path: str, name: str, role: str, namespace: str, account: str) -> None:
    subjects = [{"kind": "ServiceAccount", "namespace": namespace, "name": account}]
    create(server, path, name, roleRef={"kind": "ClusterRole", "name": role}, subjects=subjects)


def admission_rule(group: str, resource: str) -> dict[str, list[str]]:
    return {"apiGroups": [group], "apiVersions": ["v1"], "resources": [resource], "operations": ["CREATE", "UPDATE"]}


def configure_admission(server: OwnServer, webhooks_url: str) -> None:
    ca = base64.b64encode((server.directory / "pki/ca.crt").read_bytes()).decode()
    for kind in "mutating", "validating":
        webhook = {
            "name": f"{kind}.{GROUP}",
            "clientConfig": {"url": f"{webhooks_url}/{kind}", "caBundle": ca},
            "rules": [admission_rule("", "pods")],
            "namespaceSelector": WORKLOADS,
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
        }
        create(server, f"{ADMISSION}/{kind}webhookconfigurations", "pods", webhooks=[webhook])
    for number, (group, resource, expression) in enumerate(POLICIES):
        name, constraints = f"policy-{number}", {"resourceRules": [admission_rule(group, resource)]}
        policy = {"matchConstraints": constraints, "validations": [{"expression": expression}]}
        create(server, f"{ADMISSION}/validatingadmissionpolicies", name, spec=policy)
        binding = {
            "policyName": name,
            "validationActions": ["Deny"],
            "matchResources": {"namespaceSelector": WORKLOADS},
        }
        create(server, f"{ADMISSION}/validatingadmissionpolicybindings", name, spec=binding)


def configure_rbac(server: OwnServer) -> None:
    """Creates 200 ClusterRoleBindings, and ten RoleBindings in each of 30 namespaces."""
    for role, groups, resources in (
        ("controller", ["", "apps", GROUP], ["pods", "secrets", "services", "deployments", "pools"]),
        ("monitoring", [""], ["nodes/metrics"]),
        ("team", [""], ["configmaps"]),
    ):
        rule = {"apiGroups": groups, "resources": resources, "verbs": ["*"]}
        create(server, f"{RBAC}/clusterroles", role, rules=[rule])
    bind(server, f"{RBAC}/clusterrolebindings", "monitoring", "monitoring", "monitoring", "prometheus")
    for number in range(199):
        bind(server, f"{RBAC}/clusterrolebindings", f"operator-{number}", "team", "operators", f"operator-{number}")
    for team in (f"team-{number}" for number in range(30)):
        create(server, "/api/v1/namespaces", team)
        for number in range(10):
            bind(server, f"{RBAC}/namespaces/{team}/rolebindings", f"app-{number}", "team", team, f"app-{number}")


def wait_for_policies(server: OwnServer) -> None:
    """kube-apiserver loads policies once a second."""
    service = {"metadata": {"name": "denied"}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}}
    request = Request("POST", "/api/v1/namespaces/probe/services?dryRun=All", service)

    def is_denied() -> bool:
        return b"ValidatingAdmissionPolicy" in server.client.send(request).body

    until("the admission policies are in force", is_denied, interval=0.1)


def configure_cluster(server: OwnServer, webhooks_url: str) -> None:
    configure_admission(server, webhooks_url)
    configure_rbac(server)
    server.client.call(
        "POST", "/api/v1/namespaces", {"metadata": {"name": "probe", "labels": WORKLOADS["matchLabels"]}}
    )
    wait_for_policies(server)


def configure_namespace(server: OwnServer, namespace: str) -> None:
    """Prepares the nodes, and the namespaces in which `kuorum-load traffic --namespace` measures writes."""
    labels = {f"pod-security.kubernetes.io/{mode}": level for mode, level in POD_SECURITY.items()}
    for name in namespace, f"{namespace}-overflow":
        path = f"/api/v1/namespaces/{name}"
        server.client.call("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        create(server, f"{path}/limitranges", "limits", spec={"limits": LIMITS})
        create(server, f"{path}/resourcequotas", "quota", spec={"hard": QUOTA})
        # No controller runs that would do this.
        status = {"hard": QUOTA, "used": dict.fromkeys(QUOTA, "0")}
        server.client.call("PATCH", f"{path}/resourcequotas/quota/status", {"status": status})
    create(server, f"/api/v1/namespaces/{namespace}/serviceaccounts", "controller")
    bind(server, f"{RBAC}/clusterrolebindings", namespace, "controller", namespace, "controller")
    for number in range(NODES):
        create(server, "/api/v1/nodes", f"{namespace}-{number}")


def patch_all(server: OwnServer, collection: str, suffix: str, patch: Any) -> None:
    names = [item["metadata"]["name"] for item in server.client.get(collection)["items"]]
    with ThreadPoolExecutor(4) as clients:
        list(clients.map(lambda name: server.client.call("PATCH", f"{collection}/{name}{suffix}", patch), names))


def age(server: OwnServer, namespace: str) -> None:
    """Lets other managers change the objects, upgrades the CRD to another storage version, and restarts the front-end."""
    deployments, manager = f"/apis/apps/v1/namespaces/{namespace}/deployments", "?fieldManager=kube-controller-manager"
    patch_all(server, deployments, manager, {"metadata": {"annotations": {"deployment.kubernetes.io/revision": "1"}}})
    status = dict.fromkeys(["observedGeneration", "replicas", "readyReplicas", "availableReplicas"], 1)
    patch_all(server, deployments, f"/status{manager}", {"status": status})
    finalizer = {"metadata": {"finalizers": [f"{GROUP}/cleanup"]}}
    patch_all(server, f"/apis/{GROUP}/v1/namespaces/{namespace}/pools", "?fieldManager=operator", finalizer)
    path = f"/apis/apiextensions.k8s.io/v1/customresourcedefinitions/pools.{GROUP}"
    crd = server.client.get(path)
    for version in crd["spec"]["versions"]:
        version["storage"] = version["name"] == "v2"
        version["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["paused"] = {"type": "boolean"}
    server.client.call("PUT", path, crd)
    server.restart_front_end()
    wait_for_policies(server)
    wait_until_idle(server)


def wait_until_idle(server: OwnServer) -> None:
    """Both servers fill their caches in the background after a start, which is not the cost of a request."""

    def is_idle() -> bool:
        before = sum(server.cpu_seconds())
        time.sleep(1)
        return sum(server.cpu_seconds()) - before < 0.15

    until("the server is idle", is_idle, interval=0)
