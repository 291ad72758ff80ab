"""Calls the API by the names of resources, and has the wait for a condition."""

import sys
import time
from functools import partial
from pathlib import Path

import yaml

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "support"))
import testbed

# Long enough for the slowest test machine. A passing test never reaches it.
TIMEOUT_SECONDS = 120
POLL_SECONDS = 0.2
# A recovered state must last this long, so that a controller that is about to spoil it is noticed.
STABLE_SECONDS = 3
# The API version of each resource that the test names.
VERSIONS = {
    resource: version
    for version, resources in {
        "v1": "configmaps namespaces nodes persistentvolumeclaims persistentvolumes pods replicationcontrollers "
        "resourcequotas secrets serviceaccounts services limitranges",
        "apps/v1": "controllerrevisions daemonsets deployments replicasets statefulsets",
        "batch/v1": "cronjobs jobs",
        "apiextensions.k8s.io/v1": "customresourcedefinitions",
        "example.com/v1": "databases",
        "networking.k8s.io/v1": "networkpolicies",
        "policy/v1": "poddisruptionbudgets",
        "rbac.authorization.k8s.io/v1": "roles rolebindings",
        "scheduling.k8s.io/v1": "priorityclasses",
        "storage.k8s.io/v1": "storageclasses",
    }.items()
    for resource in resources.split()
}

until_none = partial(testbed.until_none, seconds=TIMEOUT_SECONDS, interval=POLL_SECONDS)


def wait_until_stable(what, find_problems):
    last_problem = time.monotonic()

    def problems_or_too_early():
        nonlocal last_problem
        if problems := find_problems():
            last_problem = time.monotonic()
        return problems or (["it has not lasted"] if time.monotonic() - last_problem < STABLE_SECONDS else [])

    until_none(what, problems_or_too_early)


def path(resource, namespace="", name="", version=None):
    version = version or VERSIONS[resource]
    parts = ["/apis" if "/" in version else "/api", version, namespace and f"namespaces/{namespace}", resource, name]
    return "/".join(part for part in parts if part)


class Api:
    def __init__(self, directory):
        """The directory is that of `deploy/local/up`."""
        url = yaml.safe_load((directory / "kubeconfig-1").read_text())["clusters"][0]["cluster"]["server"]
        self.client = testbed.Client(url, tls=testbed.tls_context(directory / "pki/admin"), timeout=TIMEOUT_SECONDS)
        self.call = self.client.call

    def create(self, resource, namespace, name, metadata=None, **fields):
        return self.call("POST", path(resource, namespace), {"metadata": {"name": name, **(metadata or {})}, **fields})

    def get(self, resource, namespace, name):
        return self.call("GET", path(resource, namespace, name), tolerated=[404])

    def list(self, resource, namespace=""):
        return self.call("GET", path(resource, namespace))["items"]

    def patch(self, resource, namespace, name, **fields):
        return self.call("PATCH", path(resource, namespace, name), fields)

    def delete(self, resource, namespace, name):
        self.call("DELETE", path(resource, namespace, name), {"propagationPolicy": "Background"})
