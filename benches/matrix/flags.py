"""The front-end's flags: all kinds, admission plugins and authorizers, and users who are no administrators."""

import base64
import json
import os
from pathlib import Path
from typing import Any

from servers import SERVICE_RANGE

from matrix.backend import GUEST, Backend
from matrix.inventory import admission_plugins
from matrix.objects import SHARED, SINGLES

# A ClusterRoleBinding allows this user everything. Cells send their requests as this user, unless they name another.
DEVELOPER = "developer"
# Only RoleBindings in the crowded namespace name this user, only the ABAC policy the next, and nothing the last.
MEMBER = "member"
AUDITOR = "auditor"
STRANGER = "stranger"
# A node with one Pod, and a node with none.
QUIET = "quiet"
EMPTY = "empty"

# Gates that add a kind.
GATES = [
    "CompositePodGroup",
    "DRAResourcePoolStatus",
    "EvictionRequestAPI",
    "GenericWorkload",
    "StorageVersionAPI",
    "TopologyAwareWorkloadScheduling",
]
ENCRYPTION_FILE = "encryption.json"


def kubelet(node: str) -> str:
    return f"system:node:{node}"


def write(file: Path, content: Any) -> Path:
    file.write_text(json.dumps(content))
    return file


def add_users(directory: Path) -> None:
    """Each user's token is its name."""
    with (directory / "tokens.csv").open("a") as tokens:
        for name in DEVELOPER, MEMBER, AUDITOR, STRANGER, GUEST:
            print(f"{name},{name},{name}", file=tokens)
        for name in map(kubelet, (SHARED, QUIET, EMPTY)):
            print(f"{name},{name},{name},system:nodes", file=tokens)


def backend_kubeconfig(backend: Backend) -> Any:
    return {
        "clusters": [{"name": "a", "cluster": {"server": backend.url, "certificate-authority": str(backend.ca_file)}}],
        "users": [{"name": "a", "user": {}}],
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "current-context": "a",
    }


def admission_configuration(kubeconfig: Path) -> Any:
    unlimited = {"type": "Namespace", "qps": 1_000_000, "burst": 1_000_000}
    rates = {"apiVersion": "eventratelimit.admission.k8s.io/v1alpha1", "kind": "Configuration", "limits": [unlimited]}
    plugins = [
        {"name": "EventRateLimit", "configuration": rates},
        {"name": "ImagePolicyWebhook", "configuration": {"imagePolicy": {"kubeConfigFile": str(kubeconfig)}}},
    ]
    return {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": plugins}


def encryption_configuration() -> Any:
    key = {"name": "first", "secret": base64.b64encode(os.urandom(32)).decode()}
    resources = ["secrets", "{resource}.{group}".format(**SINGLES)]
    rule = {"resources": resources, "providers": [{"aescbc": {"keys": [key]}}]}
    return {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": [rule]}


def all_features(backend: Backend, directory: Path) -> list[str]:
    add_users(directory)
    kubeconfig = write(directory / "backend.json", backend_kubeconfig(backend))
    admission = write(directory / "admission.json", admission_configuration(kubeconfig))
    encryption = write(directory / ENCRYPTION_FILE, encryption_configuration())
    rule = {"user": AUDITOR, "namespace": "*", "resource": "*", "apiGroup": "*", "readonly": True}
    policy = {"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy", "spec": rule}

    plugins = [name for name in admission_plugins() if name != "AlwaysDeny"]
    return [
        SERVICE_RANGE,
        "--service-node-port-range=1024-65535",
        "--runtime-config=api/all=true",
        f"--feature-gates={','.join(f'{gate}=true' for gate in GATES)}",
        f"--enable-admission-plugins={','.join(plugins)}",
        f"--admission-control-config-file={admission}",
        "--authorization-mode=Node,RBAC,ABAC,Webhook",
        f"--authorization-policy-file={write(directory / 'abac.json', policy)}",
        f"--authorization-webhook-config-file={kubeconfig}",
        f"--encryption-provider-config={encryption}",
    ]
