"""The namespace that is deleted: every workload kind in mid-rollout, Jobs, volumes, quotas, a Helm release and custom
resources. The pods of each workload have its name as their label `app`."""

import asyncio
from pathlib import Path

import helm_sdkpy as helm
from api import path, testbed, until_none
from machines import container_of

CRD = "databases.example.com"
CHART = str(Path(__file__).resolve().parent / "chart")
PRIORITY_CLASS = "limited"

# The images of each app's pods before the rollouts begin, and where they halt.
FIRST_PODS = {
    "steady": "1 1",
    "paused": "1 1 1",
    "stuck": "1 1 1",
    "store": "1 1",
    "partitioned": "1 1 1",
    "on-delete": "1 1",
    "cache": "1",
    "agent": "1 1 1",
    "manual-agent": "1 1 1",
    "replicas": "1 1",
    "legacy": "1 1",
    "bare": "1",
    "pinned": "1",
    "finished": "succeeds",
    "migrated": "succeeds",
    "failed": "fails",
    "running": "1",
    "indexed": "last-index-hangs last-index-hangs last-index-hangs",
    "nightly": "1",
}
HALTED_PODS = FIRST_PODS | {
    "steady": "2 2",
    "paused": "1 1 unready unready",
    "stuck": "1 1 1 missing",
    "partitioned": "1 1 2",
    "agent": "1 1 unready",
    "legacy": "1 1 2",
}
# New images. Those of on-delete, manual-agent and replicas never start.
ROLLOUTS = {
    "deployments/steady": "2",
    "deployments/paused": "unready",
    "deployments/stuck": "missing",
    "statefulsets/partitioned": "2",
    "statefulsets/on-delete": "2",
    "daemonsets/agent": "unready",
    "daemonsets/manual-agent": "2",
    "replicasets/replicas": "2",
    "replicationcontrollers/legacy": "2",
}

# What one mistake deletes, in the order in which a user would recover it. A claim goes with its pods, which hold it
# back otherwise, and a quota with what it limits.
MISTAKES = [
    *ROLLOUTS,
    "resourcequotas/limited deployments/limited",
    "deployments/store services/store configmaps/store secrets/sh.helm.release.v1.store.v1",
    "statefulsets/cache",
    "persistentvolumeclaims/archive pods/bare",
    "pods/pinned",
    "pods/finished",
    "jobs/migrated",
    "jobs/failed",
    "jobs/running",
    "jobs/indexed",
    "jobs/suspended",
    "cronjobs/nightly",
    "persistentvolumeclaims/uploads",
    "networkpolicies/ingress networkpolicies/egress resourcequotas/exceeded",
    "databases/orders",
    "serviceaccounts/robot roles/reader rolebindings/reader",
    "limitranges/defaults",
    "poddisruptionbudgets/steady",
]


def define_databases(api, versions):
    """Applies the CRD. `versions` says which are served, and the last one is stored."""
    spec = {"type": "object", "properties": {"size": {"type": "integer"}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    stored = list(versions)[-1]
    listed = [{"name": v, "served": served, "storage": v == stored, "schema": schema} for v, served in versions.items()]
    if api.get("customresourcedefinitions", "", CRD):
        api.patch("customresourcedefinitions", "", CRD, spec={"versions": listed})
    else:
        names = {"plural": "databases", "kind": "Database"}
        spec = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": listed}
        api.create("customresourcedefinitions", "", CRD, spec=spec)

    def is_served(version):
        return api.client.send(testbed.Request("GET", path("databases", version=f"example.com/{version}"))).ok

    until_none("the CRD's versions", lambda: [v for v, served in versions.items() if is_served(v) != served])


def retire_first_version(api):
    """Rewrites the custom resources that exist, as an operator's upgrade does. The deleted ones stay in v1alpha1."""
    for database in api.list("databases"):
        api.patch("databases", database["metadata"]["namespace"], database["metadata"]["name"])
    api.patch("customresourcedefinitions", "", f"{CRD}/status", status={"storedVersions": ["v1"]})
    define_databases(api, {"v1": True})


def template(app, tag="1", **spec):
    containers = [{"name": "main", "image": f"{app}:{tag}"}]
    spec = {"containers": containers, "terminationGracePeriodSeconds": 1, **spec}
    return {"metadata": {"labels": {"app": app}}, "spec": spec}


def workload(app, pod=None, **spec):
    return {"selector": {"matchLabels": {"app": app}}, "template": template(app, **(pod or {})), **spec}


def job(app, tag="1", **spec):
    return {"template": template(app, tag, restartPolicy="Never"), "backoffLimit": 0, **spec}


def claim(storage_class):
    resources = {"requests": {"storage": "1Gi"}}
    return {"accessModes": ["ReadWriteOnce"], "resources": resources, "storageClassName": storage_class}


def claim_templates(storage_class):
    return [{"metadata": {"name": "data"}, "spec": claim(storage_class)}]


def owned_by(owner):
    reference = {key: owner[key] for key in ["apiVersion", "kind"]} | {"controller": True}
    return {"ownerReferences": [reference | {key: owner["metadata"][key] for key in ["name", "uid"]}]}


def specs():
    """Returns the objects that consist of a spec, in the order of their creation."""
    on_delete = {"type": "OnDelete"}
    limited = {"scopeName": "PriorityClass", "operator": "In", "values": [PRIORITY_CLASS]}
    return {
        "limitranges/defaults": {"limits": [{"type": "Container", "defaultRequest": {"cpu": "1m"}}]},
        "networkpolicies/ingress": {"podSelector": {}, "policyTypes": ["Ingress"]},
        "networkpolicies/egress": {"podSelector": {}, "policyTypes": ["Egress"]},
        "resourcequotas/exceeded": {"hard": {"count/networkpolicies.networking.k8s.io": "1"}},
        # Any other limit can be exceeded by chance, when the controller writes the usage from a cache that lags.
        "resourcequotas/limited": {"hard": {"pods": "0"}, "scopeSelector": {"matchExpressions": [limited]}},
        "persistentvolumeclaims/archive": claim("retain"),
        "persistentvolumeclaims/uploads": claim("delete"),
        "poddisruptionbudgets/steady": {"selector": {"matchLabels": {"app": "steady"}}, "minAvailable": 1},
        "deployments/steady": workload("steady", replicas=2),
        "deployments/paused": workload("paused", replicas=3, strategy={"rollingUpdate": {"maxUnavailable": 1}}),
        "deployments/stuck": workload("stuck", replicas=3),
        "statefulsets/partitioned": workload(
            "partitioned",
            replicas=3,
            updateStrategy={"rollingUpdate": {"partition": 2}},
            volumeClaimTemplates=claim_templates("retain"),
        ),
        "statefulsets/on-delete": workload("on-delete", replicas=2, updateStrategy=on_delete),
        "statefulsets/cache": workload("cache", volumeClaimTemplates=claim_templates("delete")),
        "daemonsets/agent": workload("agent"),
        "daemonsets/manual-agent": workload("manual-agent", updateStrategy=on_delete),
        "replicasets/replicas": workload("replicas", replicas=2),
        "replicationcontrollers/legacy": workload("legacy", replicas=2, selector={"app": "legacy"}),
        "jobs/migrated": job("migrated", "succeeds"),
        "jobs/failed": job("failed", "fails"),
        "jobs/running": job("running"),
        "jobs/indexed": job("indexed", "last-index-hangs", completionMode="Indexed", completions=3, parallelism=3),
        "jobs/suspended": job("suspended", suspend=True),
        "cronjobs/nightly": {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": job("nightly")}},
    }


class Shop:
    def __init__(self, api, kubeconfig, namespace):
        """Creates the namespace with a custom resource in the CRD's first version."""
        self.api, self.namespace = api, namespace
        self.helm = helm.Configuration(namespace=namespace, kubeconfig=kubeconfig)
        api.create("namespaces", "", namespace)
        version = "example.com/v1alpha1"
        database = {"apiVersion": version, "kind": "Database", "metadata": {"name": "orders"}, "spec": {"size": 3}}
        api.call("POST", path("databases", namespace, version=version), database)

    def create(self, key, metadata=None, **fields):
        resource, name = key.split("/")
        return self.api.create(resource, self.namespace, name, metadata, **fields)

    def get(self, key):
        resource, name = key.split("/")
        return self.api.get(resource, self.namespace, name)

    def patch(self, key, **fields):
        resource, name = key.split("/")
        self.api.patch(resource, self.namespace, name, **fields)

    def wait_for(self, *keys):
        until_none(f"objects in {self.namespace}", lambda: [key for key in keys if not self.get(key)])

    def install(self):
        self.wait_for("serviceaccounts/default", "configmaps/kube-root-ca.crt")
        for key, spec in specs().items():
            self.create(key, spec=spec)
        archive = [{"name": "archive", "persistentVolumeClaim": {"claimName": "archive"}}]
        self.create("pods/bare", **template("bare", volumes=archive))
        self.create("pods/pinned", **template("pinned", nodeName="node-2"))
        self.create("pods/finished", **template("finished", "succeeds", restartPolicy="Never"))
        self.create("jobs/nightly-1", owned_by(self.get("cronjobs/nightly")), spec=job("nightly"))
        self.create("secrets/password", owned_by(self.get("databases/orders")), stringData={"password": "tea"})
        self.create("serviceaccounts/robot")
        self.create("roles/reader", rules=[{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}])
        subjects = [{"kind": "ServiceAccount", "name": "robot"}]
        self.create("rolebindings/reader", roleRef={"kind": "Role", "name": "reader"}, subjects=subjects)
        # A quota has no effect before it has a status.
        until_none("the quota", lambda: {"used"} - self.get("resourcequotas/limited")["status"].keys())
        self.create("deployments/limited", spec=workload("limited", {"priorityClassName": PRIORITY_CLASS}))
        asyncio.run(helm.Install(self.helm).run("store", CHART, wait=False))

    def begin_rollouts(self):
        self.wait_for_pods(FIRST_PODS)
        # A rollout replaces at once all pods that its controller has not seen ready.
        until_none("the agent's pods", lambda: {3} - {self.get("daemonsets/agent")["status"]["numberReady"]})
        for key, tag in ROLLOUTS.items():
            containers = template(key.split("/")[1], tag)["spec"]["containers"]
            replicas = {"replicas": 3} if key == "replicationcontrollers/legacy" else {}
            self.patch(key, spec={"template": {"spec": {"containers": containers}}, **replicas})

    def halt_rollouts(self):
        self.wait_for_pods(HALTED_PODS)
        self.patch("deployments/paused", spec={"paused": True})
        until_none(f"the controllers' reports in {self.namespace}", self.unreported)

    def wait_for_pods(self, expected):
        def unexpected():
            tags = {}
            for pod in self.api.list("pods", self.namespace):
                is_settled = "startTime" in pod["status"] and "deletionTimestamp" not in pod["metadata"]
                app, tag = container_of(pod).image.split(":")
                tags.setdefault(app, []).append(tag if is_settled else "in transition")
            actual = {app: " ".join(sorted(found)) for app, found in tags.items()}
            return sorted(actual.items() ^ expected.items())

        until_none(f"the pods of {self.namespace}", unexpected)

    def unreported(self):
        """Returns the objects whose controllers have not yet written what a recovery reads."""

        def has_condition(kind):
            return lambda status: any(condition["type"] == kind for condition in status.get("conditions", []))

        checks = {
            "deployments/steady": lambda status: status["replicas"] == status.get("updatedReplicas"),
            "statefulsets/partitioned": lambda status: status.get("updatedReplicas") == 1,
            "jobs/migrated": has_condition("Complete"),
            "jobs/failed": has_condition("Failed"),
            "jobs/suspended": has_condition("Suspended"),
            "jobs/indexed": lambda status: status.get("succeeded") == 2,
            "jobs/running": lambda status: status.get("active") == 1,
            "jobs/nightly-1": lambda status: status.get("active") == 1,
            "persistentvolumeclaims/uploads": lambda status: status["phase"] == "Bound",
            "resourcequotas/exceeded": lambda status: list(status.get("used", {}).values()) == ["2"],
            "deployments/limited": has_condition("ReplicaFailure"),
        }
        workloads = {key: self.get(key) for key in ROLLOUTS}
        unobserved = [
            k for k, w in workloads.items() if w["status"]["observedGeneration"] != w["metadata"]["generation"]
        ]
        return unobserved + [key for key, check in checks.items() if not check(self.get(key)["status"])]

    def release_status(self):
        return asyncio.run(helm.Status(self.helm).run("store"))["info"]["status"]
