"""A request for each admission plugin that makes it do its work.

All plugins are on in every cell. Most of these requests are dry runs, so that no write to the store hides their cost.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Any

from testbed import Request

from matrix.cells import subresources, verbs
from matrix.fixtures import GUARDED, REGULATED
from matrix.flags import QUIET, kubelet
from matrix.objects import CONTAINER, SHARED
from matrix.subject import Cell, Subject

ANTI_AFFINITY = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "kubernetes.io/hostname"}]}
WITH_DEVICE = CONTAINER | {"resources": {"limits": {"example.com/device": "1"}}}

# Plugins for which any new Pod will do.
OF_EVERY_POD = [
    "AlwaysAdmit",
    "AlwaysPullImages",
    "AuthorizationConditionsEnforcer",
    "DefaultTolerationSeconds",
    "ImagePolicyWebhook",
    "LimitRanger",
    "NamespaceExists",
    "NamespaceLifecycle",
    "PodNodeSelector",
    "PodSecurity",
    "PodTolerationRestriction",
    "PodTopologyLabels",
    "Priority",
    "ResourceQuota",
    "RuntimeClass",
    "ServiceAccount",
]
# The resource of a new object, and its differences from the usual one.
CREATIONS: dict[str, tuple[str, Any]] = {
    **dict.fromkeys(OF_EVERY_POD, ("pods", None)),
    "CertificateSubjectRestriction": (
        "certificatesigningrequests",
        {"spec": {"signerName": "kubernetes.io/kube-apiserver-client"}},
    ),
    "ClusterTrustBundleAttest": (
        "clustertrustbundles",
        {"metadata": {"name": "example.com:a:b"}, "spec": {"signerName": "example.com/a"}},
    ),
    "DefaultIngressClass": ("ingresses", {"spec": {"ingressClassName": None}}),
    "DefaultStorageClass": ("persistentvolumeclaims", {"spec": {"storageClassName": None}}),
    "DenyServiceExternalIPs": ("services", None),
    "ExtendedResourceToleration": ("pods", {"spec": {"containers": [WITH_DEVICE]}}),
    "LimitPodHardAntiAffinityTopology": ("pods", {"spec": {"affinity": {"podAntiAffinity": ANTI_AFFINITY}}}),
    "PodGroupProtection": ("podgroups", None),
    "Priority: the default class": ("pods", {"spec": {"priorityClassName": None}}),
    "Priority: a new default class": ("priorityclasses", {"globalDefault": True}),
    "StorageObjectInUseProtection": ("persistentvolumes", None),
    "TaintNodesByCondition": ("nodes", None),
}
DYNAMIC = [
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
]


def dry_run(sent: Request) -> Request:
    return replace(sent, path=f"{sent.path}?dryRun=All")


def admit(resource: str, changes: Any, namespace: str, subject: Subject) -> None:
    creation = dry_run(subject.creation(resource, subject.new_word(), changes, namespace))
    with subject.measured():
        subject.exchange(creation)


def block_owner(subject: Subject) -> None:
    admit(
        "configmaps", {"metadata": {"ownerReferences": [subject.owner | {"blockOwnerDeletion": True}]}}, SHARED, subject
    )


def provision_namespace(subject: Subject) -> None:
    namespace = subject.new_word()
    with subject.measured():
        subject.create("configmaps", namespace=namespace)
    subject.remove(subject.path("namespaces", namespace))


def raise_pod_security(namespace: str, subject: Subject) -> None:
    stricter = {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}}
    with subject.measured():
        subject.exchange(dry_run(Request("PATCH", subject.path("namespaces", namespace), stricter)))


def expand_claim(subject: Subject) -> None:
    with subject.temporary("persistentvolumeclaims") as claim:
        subject.send("PATCH", f"{claim}/status", {"status": {"phase": "Bound"}})
        with subject.measured():
            subject.exchange(
                dry_run(Request("PATCH", claim, {"spec": {"resources": {"requests": {"storage": "2Gi"}}}}))
            )


def as_kubelet(method: str, resource: str, subresource: str, body: Any, subject: Subject) -> None:
    word = SHARED if resource == "serviceaccounts" else QUIET
    sent = dry_run(Request(method, f"{subject.path(resource, word)}/{subresource}", body))
    with subject.measured():
        subject.exchange(sent, kubelet(QUIET))


def request_token(audiences: list[str], status: int, subject: Subject) -> None:
    """For another audience than the API server's, NodeRestriction looks at the Pod's volumes and their drivers."""
    uid = subject.send("GET", subject.path("pods", QUIET))["metadata"]["uid"]
    pod = {"apiVersion": "v1", "kind": "Pod", "name": QUIET, "uid": uid}
    body = {"spec": {"boundObjectRef": pod, "audiences": audiences}}
    with subject.measured():
        subject.expect(status, Request("POST", f"{subject.path('serviceaccounts')}/token", body), kubelet(QUIET))


def write(resource: str, subresource: str, subject: Subject) -> None:
    subresources.write(subject.kinds[resource], subresource, "update", subject)


def patch(resource: str, subject: Subject) -> None:
    verbs.patch(subject.kinds[resource], subject)


def cells() -> Iterator[Cell]:
    checked = {"status": subresources.conditions("Checked")}
    runs: dict[str, Callable[[Subject], None]] = {
        **{name: partial(admit, resource, changes, SHARED) for name, (resource, changes) in CREATIONS.items()},
        **dict.fromkeys(DYNAMIC, partial(admit, "configmaps", None, GUARDED)),
        "CertificateApproval": partial(write, "certificatesigningrequests", "approval"),
        "CertificateSigning": partial(write, "certificatesigningrequests", "status"),
        "EventRateLimit": partial(patch, "events"),
        "LimitRanger: among many LimitRanges": partial(admit, "persistentvolumeclaims", None, REGULATED),
        "NamespaceAutoProvision": provision_namespace,
        "NodeDeclaredFeatureValidator": partial(write, "pods", "resize"),
        "NodeRestriction: a Node's status": partial(as_kubelet, "PATCH", "nodes", "status", checked),
        "NodeRestriction: a Pod's status": partial(as_kubelet, "PATCH", "pods", "status", checked),
        "NodeRestriction: a token": partial(request_token, [], HTTPStatus.CREATED),
        "NodeRestriction: a token for another audience": partial(request_token, ["other"], HTTPStatus.FORBIDDEN),
        "OwnerReferencesPermissionEnforcement": block_owner,
        "PersistentVolumeClaimResize": expand_claim,
        "PodResizeValidator": partial(write, "pods", "resize"),
        "PodSecurity: a stricter level for a small namespace": partial(raise_pod_security, QUIET),
        "PodSecurity: a stricter level for the crowded namespace": partial(raise_pod_security, SHARED),
        "ResourceQuota: among many quotas for other kinds": partial(admit, "configmaps", None, REGULATED),
    }
    return (Cell(f"plugin {name}", run) for name, run in sorted(runs.items()))
