"""The objects that cells work on, which are the same at both sizes."""

import base64
from typing import Any

from testbed import TOKEN, retries

from matrix.flags import DEVELOPER, EMPTY, MEMBER, QUIET
from matrix.kinds import discover, read_lines
from matrix.objects import SHARED, SINGLES, admission_rule, reference_to, user, webhook
from matrix.subject import Subject

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
# Only ConfigMaps in this namespace go to the webhooks and policies.
GUARDED = "guarded"
# The namespace of many ResourceQuotas and LimitRanges, which would make every write to the crowded one grow.
REGULATED = "regulated"
AGGREGATE = "aggregate"
# A snapshot from before the background.
EARLY_SNAPSHOT = "early.snapshot"
UNLIMITED = "1P"
# Objects that admission looks up for others.
PREREQUISITES = ["serviceaccounts", "priorityclasses", "runtimeclasses"]


def define_custom_kinds(subject: Subject) -> None:
    widgets = next(crd for crd in read_lines("crds.jsonl") if crd["spec"]["names"]["kind"] == "Widget")
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"plural": SINGLES["resource"], "kind": "Single"}
    singles: Any = {
        "metadata": {"name": "{resource}.{group}".format(**SINGLES)},
        "spec": {"group": SINGLES["group"], "scope": "Cluster", "names": names, "versions": [version]},
    }
    with subject.cluster.new_client(retries.until_effective) as client:
        for crd in widgets, singles:
            client.create(CRDS, crd)
            # A CRD is established after its creation has returned.
            client.get(f"/apis/{crd['spec']['group']}/v1/{crd['spec']['names']['plural']}")

    subject.kinds = discover(subject.cluster)
    kind = subject.kinds.pop(SINGLES["resource"])
    single = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": {"name": SHARED}}
    subject.client.create(kind.collection(None), single)


def add_developer(subject: Subject) -> None:
    everything = [
        {"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]},
        {"nonResourceURLs": ["*"], "verbs": ["*"]},
    ]
    binding = {"roleRef": {"name": DEVELOPER}, "subjects": [user(DEVELOPER)]}
    subject.exchange(subject.creation("clusterroles", DEVELOPER, {"rules": everything}), TOKEN)
    subject.exchange(subject.creation("clusterrolebindings", DEVELOPER, binding), TOKEN)


def add_shared_objects(subject: Subject) -> None:
    subject.owner = reference_to(subject.send("GET", subject.create("clusterroles", word=SHARED)))
    pod_security = {"pod-security.kubernetes.io/enforce": "baseline"}
    subject.create("namespaces", {"metadata": {"labels": pod_security}}, word=SHARED)

    # One Event is an object of both APIs, and the quota is added after the background.
    others = {"clusterroles", "namespaces", "events.events.k8s.io", "resourcequotas", *PREREQUISITES}
    stored = [resource for resource, kind in subject.kinds.items() if kind.is_stored and resource not in others]
    for resource in PREREQUISITES + stored:
        subject.create(resource, word=SHARED)
    subject.create("secrets", word="volume-key")
    subject.create("secrets", word="unused")


def add_nodes(subject: Subject) -> None:
    """The backend is the kubelet of the node with one Pod."""
    status = {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": subject.backend.port}},
    }
    subject.create("nodes", {"status": status}, word=QUIET)
    subject.create("nodes", word=EMPTY)
    subject.create("pods", {"spec": {"nodeName": QUIET}}, word=QUIET)
    subject.create("services", word=EMPTY)
    subject.create("endpoints", word=EMPTY)


def add_roles(subject: Subject) -> None:
    verbs = ["get", "create"]
    rule = {"apiGroups": ["", "rbac.authorization.k8s.io"], "resources": ["podtemplates", "rolebindings"]}
    subject.create("roles", {"rules": [rule | {"verbs": verbs}]}, word=MEMBER)
    subject.create("rolebindings", {"roleRef": {"name": MEMBER}, "subjects": [user(MEMBER)]}, word=MEMBER)

    aggregation = {"clusterRoleSelectors": [{"matchLabels": {AGGREGATE: "true"}}]}
    subject.create("clusterroles", {"rules": None, "aggregationRule": aggregation}, word=AGGREGATE)


def add_guards(subject: Subject) -> None:
    """Adds webhooks and policies for one namespace. A policy's parameter is a ConfigMap of the crowded namespace."""
    rule = admission_rule("", "configmaps")
    namespace = {"namespaceSelector": {"matchLabels": {"name": GUARDED}}}
    ca = base64.b64encode(subject.backend.ca_file.read_bytes()).decode()
    policy: Any = {
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "matchConstraints": {"resourceRules": [rule], **namespace},
    }
    parameter = {"namespace": SHARED, "name": SHARED, "parameterNotFoundAction": "Deny"}

    for phase in "mutating", "validating":
        hook = webhook({"url": f"{subject.backend.url}/{phase}", "caBundle": ca}, rule) | namespace
        subject.create(f"{phase}webhookconfigurations", {"webhooks": [hook]}, word=GUARDED)
        checks = {"validations": [{"expression": "params.metadata.name != ''"}]} if phase == "validating" else {}
        subject.create(f"{phase}admissionpolicies", {"spec": policy | checks}, word=GUARDED)
        subject.create(f"{phase}admissionpolicybindings", {"spec": {"paramRef": parameter}}, word=GUARDED)


def install(subject: Subject) -> None:
    """Runs before the background is written."""
    define_custom_kinds(subject)
    add_developer(subject)
    add_shared_objects(subject)
    for namespace in QUIET, GUARDED, REGULATED:
        subject.create("namespaces", word=namespace)
    add_nodes(subject)
    add_roles(subject)
    add_guards(subject)

    subject.ctl("snapshot", "save", subject.cluster.directory / EARLY_SNAPSHOT)
    subject.first_revision = subject.send("GET", "/api/v1/namespaces?limit=1")["metadata"]["resourceVersion"]


def add_quota(subject: Subject) -> None:
    """Limits every namespaced kind of the crowded namespace."""
    namespaced = [kind for kind in subject.kinds.values() if kind.namespaced and kind.is_stored]
    counts = [f"count/{kind.plural}.{kind.group}".rstrip(".") for kind in namespaced if kind.plural != "events"]
    names = [*counts, "pods", "requests.cpu", "requests.storage", "services.nodeports"]
    hard = dict.fromkeys(names, UNLIMITED)

    path = subject.create("resourcequotas", {"spec": {"hard": {"example.com/things": None, **hard}}}, word=SHARED)
    subject.wait_until(path, lambda quota: quota["status"].get("used", {}).keys() == hard.keys())


def complete(subject: Subject) -> None:
    """Runs after the background is written, and makes the changes that resumed watches must find behind it."""
    add_quota(subject)
    change = {"metadata": {"labels": {"filled": "true"}}}
    for resource, kind in subject.kinds.items():
        if kind.is_stored:
            subject.send("PATCH", subject.path(resource), change)
    subject.send("PATCH", subject.path("pods", QUIET), change)
    subject.create("pods", {"spec": {"serviceAccountName": "default"}}, word=QUIET, namespace=QUIET)
