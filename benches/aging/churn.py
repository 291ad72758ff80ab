"""The things that come and go under new names, while their number stays the same."""

import base64
import os
from abc import ABC, abstractmethod
from collections import deque
from itertools import count

from custom_kinds import CRDS, collection, definition, example_object, schema_with_rules
from production.objects import ADMISSION, LIMITS, POD_SECURITY, QUOTA, RBAC, WORKLOADS, admission_rule
from testbed import Client, retries
from testbed.kubelet import NODES, pod_path

from aging.control_plane import ControlPlane
from aging.identity import client_of
from aging.kubelet import SETTINGS, BusyKubelet, Counter

NAMESPACES = "/api/v1/namespaces"
# The namespace that lasts for the whole run.
APPS = "apps"
SECRETS = f"{NAMESPACES}/{APPS}/secrets"
WEBHOOKS = f"{ADMISSION}/validatingwebhookconfigurations"


def grant_config_maps(client: Client, namespace: str, subject: dict[str, str]) -> None:
    role = {"kind": "ClusterRole", "name": "team"}
    binding = {"metadata": {"name": subject["name"]}, "roleRef": role, "subjects": [subject]}
    client.create(f"{RBAC}/namespaces/{namespace}/rolebindings", binding)


def create_namespace(client: Client, name: str) -> None:
    labels = {f"pod-security.kubernetes.io/{mode}": level for mode, level in POD_SECURITY.items()}
    client.create(NAMESPACES, {"metadata": {"name": name, "labels": labels}})

    path = f"{NAMESPACES}/{name}"
    client.create(f"{path}/limitranges", {"metadata": {"name": "limits"}, "spec": {"limits": LIMITS}})
    client.create(f"{path}/resourcequotas", {"metadata": {"name": "quota"}, "spec": {"hard": QUOTA}})
    client.create(f"{path}/configmaps", {"metadata": {"name": SETTINGS}, "data": {"mode": "production"}})
    grant_config_maps(client, name, {"kind": "ServiceAccount", "namespace": name, "name": "default"})


class Population(ABC):
    prefix: str
    size = 3

    def __init__(self, plane: ControlPlane, client: Client) -> None:
        self.plane = plane
        self.client = client
        self.numbers = count()
        self.names: deque[str] = deque()

    def fill(self) -> None:
        while len(self.names) < self.size:
            name = f"{self.prefix}-{next(self.numbers)}"
            self.create(name)
            self.names.append(name)

    def replace_oldest(self) -> None:
        self.delete(self.names.popleft())
        self.fill()

    @abstractmethod
    def create(self, name: str) -> None: ...

    @abstractmethod
    def delete(self, name: str) -> None: ...


class Namespaces(Population):
    prefix = "batch"

    def create(self, name: str) -> None:
        create_namespace(self.client, name)

    def delete(self, name: str) -> None:
        self.client.delete(f"{NAMESPACES}/{name}")


class Nodes(Population):
    prefix = "node"
    size = 10

    def __init__(self, plane: ControlPlane, client: Client, events_per_pod: int) -> None:
        super().__init__(plane, client)
        self.events_per_pod = events_per_pod
        self.started_pods = Counter()
        self.kubelets: dict[str, BusyKubelet] = {}

    def create(self, name: str) -> None:
        self.kubelets[name] = BusyKubelet(self.plane.server, name, self.events_per_pod, self.started_pods)
        self.kubelets[name].start()

    def delete(self, name: str) -> None:
        kubelet = self.kubelets.pop(name)
        kubelet.stop()
        self.client.delete(f"{NODES}/{name}")

        # kube-controller-manager would take a minute to do this.
        for pod in self.client.get(kubelet.path)["items"]:
            self.client.delete(f"{pod_path(pod)}?gracePeriodSeconds=0")


class CustomKinds(Population):
    prefix = "operator"
    # Each outlives the 30 s in which kube-controller-manager discovers it.
    size = 5

    def create(self, name: str) -> None:
        crd = definition(f"{name}.bench.test", schema_with_rules(name, parts=5))
        self.client.create(CRDS, crd)
        self.client.create(collection(crd), example_object(crd, set()))

    def delete(self, name: str) -> None:
        self.client.delete(f"{CRDS}/apps.{name}.bench.test")


class Webhooks(Population):
    """They are called for the ConfigMaps of new namespaces and of users."""

    prefix = "webhook"

    def create(self, name: str) -> None:
        ca = base64.b64encode((self.plane.server.directory / "pki/ca.crt").read_bytes()).decode()
        webhook = {
            "name": f"{name}.bench.test",
            "clientConfig": {"url": f"{self.plane.webhooks_url}/{name}", "caBundle": ca},
            "rules": [admission_rule("", "configmaps")],
            "namespaceSelector": WORKLOADS,
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
        }
        self.client.create(WEBHOOKS, {"metadata": {"name": name}, "webhooks": [webhook]})

    def delete(self, name: str) -> None:
        self.client.delete(f"{WEBHOOKS}/{name}")


class Users(Population):
    prefix = "user"

    def create(self, name: str) -> None:
        grant_config_maps(self.client, APPS, {"kind": "User", "name": name})

        metadata = {"name": name, "labels": {name: "true"}}
        with client_of(self.plane.server, name, f"group-of-{name}", retries.until_effective) as user:
            user.create(f"{NAMESPACES}/{APPS}/configmaps?fieldManager={name}", {"metadata": metadata})
            user.get(f"{NAMESPACES}/{APPS}/configmaps?labelSelector={name}")

    def delete(self, name: str) -> None:
        self.client.delete(f"{NAMESPACES}/{APPS}/configmaps/{name}")
        self.client.delete(f"{RBAC}/namespaces/{APPS}/rolebindings/{name}")


class HelmReleases(Population):
    """Their 48 MB do not compress, and give the store the buffers and levels of a real cluster."""

    prefix = "release"
    size = 80
    revisions = 3
    revision_bytes = 150_000

    def create(self, name: str) -> None:
        for revision in range(1, self.revisions + 1):
            labels = {"owner": "helm", "name": name, "version": str(revision)}
            secret = {
                "metadata": {"name": f"sh.helm.release.v1.{name}.v{revision}", "labels": labels},
                "type": "helm.sh/release.v1",
                "data": {"release": base64.b64encode(os.urandom(self.revision_bytes)).decode()},
            }
            self.client.create(SECRETS, secret)

    def delete(self, name: str) -> None:
        for secret in self.client.get(f"{SECRETS}?labelSelector=owner%3Dhelm,name%3D{name}")["items"]:
            self.client.delete(f"{SECRETS}/{secret['metadata']['name']}")
