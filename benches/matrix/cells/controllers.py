"""The reactions of the built-in controllers. Each cell causes one, and waits for its result."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from matrix.cells.subresources import conditions
from matrix.fixtures import AGGREGATE, UNLIMITED
from matrix.flags import QUIET
from matrix.objects import LONG_AGO, SHARED, admission_rule, merged, reference_to
from matrix.subject import Cell, Subject

ACCOUNT_ANNOTATION = "kubernetes.io/service-account.name"


def has_condition(name: str) -> Callable[[Any], bool]:
    def holds(found: Any) -> bool:
        present = found.get("status", {}).get("conditions") or []
        return any(condition["type"] == name and condition["status"] == "True" for condition in present)

    return holds


def complete(resource: str, changes: Any, is_complete: Callable[[Any], object], subject: Subject) -> None:
    """Creates an object to which a controller adds something."""
    with subject.measured():
        path = subject.create(resource, changes)
        subject.wait_until(path, is_complete)
    subject.remove(path)


def release(resource: str, changes: Any, subject: Subject) -> None:
    """Deletes an unused object, from which a controller removes its finalizer."""
    path = subject.create(resource, changes)
    subject.wait_until(path, lambda found: found["metadata"].get("finalizers"))
    with subject.measured():
        subject.remove(path)


def release_after_user(resource: str, user: str, use: Callable[[str], Any], subject: Subject) -> None:
    """Deletes the last user of a terminating object. `use` returns the user's reference to a name."""
    word = subject.new_word()
    path = subject.create(resource, word=word)
    user_path = subject.create(user, use(word))
    subject.send("DELETE", path)
    with subject.measured():
        subject.remove(user_path)
        subject.wait_until_gone(path)


def uses_claim(name: str) -> Any:
    return {"spec": {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]}}


def uses_group(name: str) -> Any:
    return {"spec": {"schedulingGroup": {"podGroupName": name}}}


def uses_class(name: str) -> Any:
    return {"spec": {"volumeAttributesClassName": name}}


def begin_to_use_claim(subject: Subject) -> None:
    word = subject.new_word()
    with subject.temporary("persistentvolumeclaims", word=word) as claim:
        with subject.measured():
            pod = subject.create("pods", uses_claim(word))
            subject.wait_until(claim, lambda found: not has_condition("Unused")(found))
        subject.remove(pod)


def restore(resource: str, name: str, subject: Subject) -> None:
    """Deletes an object that every namespace must have."""
    path = subject.path(resource, name)
    with subject.measured():
        subject.send("DELETE", path)
        subject.wait_until(path, bool)


def delete_owner(propagation: str, subject: Subject) -> None:
    owner = subject.create("configmaps")
    reference = reference_to(subject.send("GET", owner)) | {"blockOwnerDeletion": True}
    with subject.temporary("secrets", {"metadata": {"ownerReferences": [reference]}}) as dependent, subject.measured():
        subject.send("DELETE", owner, {"propagationPolicy": propagation})
        subject.wait_until_gone(dependent if propagation == "Background" else owner)


def collect_without_owner(subject: Subject) -> None:
    missing = subject.owner | {"name": "missing", "uid": subject.new_word()}
    with subject.measured():
        subject.wait_until_gone(subject.create("secrets", {"metadata": {"ownerReferences": [missing]}}))


def delete_namespace(subject: Subject) -> None:
    word = subject.new_word()
    namespace = subject.create("namespaces", word=word)
    subject.create("pods", {"spec": {"nodeName": None, "serviceAccountName": "default"}}, namespace=word)
    subject.create("widgets", namespace=word)
    with subject.measured():
        subject.remove(namespace)


def take_out_of_service(subject: Subject) -> None:
    """The controller finds the node's terminating Pod. It would remove that two seconds later."""
    word = subject.new_word()
    taint = {"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}
    with subject.temporary("nodes", word=word) as node, subject.temporary("pods", {"spec": {"nodeName": word}}) as pod:
        subject.send("DELETE", pod)
        with subject.measured():
            subject.send("PATCH", node, {"spec": {"taints": [taint]}})


def expire_signing_request(subject: Subject) -> None:
    path = subject.create("certificatesigningrequests")
    denied = merged(conditions("Denied")["conditions"][0], {"lastUpdateTime": LONG_AGO})
    with subject.measured():
        subject.send("PATCH", f"{path}/approval", {"status": {"conditions": [denied]}})
        subject.wait_until_gone(path)


def expire_job(subject: Subject) -> None:
    path = subject.create("jobs", {"spec": {"ttlSecondsAfterFinished": 0}})
    outcome = conditions("SuccessCriteriaMet")["conditions"] + conditions("Complete")["conditions"]
    status = {"startTime": LONG_AGO, "completionTime": LONG_AGO, "succeeded": 1, "conditions": outcome}
    with subject.measured():
        subject.send("PATCH", f"{path}/status", {"status": status})
        subject.wait_until_gone(path)


def aggregate(subject: Subject) -> None:
    aggregated = subject.path("clusterroles", AGGREGATE)
    subject.wait_until(aggregated, lambda role: not role.get("rules"))
    with subject.measured():
        path = subject.create("clusterroles", {"metadata": {"labels": {AGGREGATE: "true"}}})
        subject.wait_until(aggregated, lambda role: role.get("rules"))
    subject.remove(path)


def free_quota(end: Callable[[Subject, str], object], subject: Subject) -> None:
    quota = subject.path("resourcequotas")
    with subject.temporary("pods") as pod:
        used = subject.send("GET", quota)["status"]["used"]["pods"]
        with subject.measured():
            end(subject, pod)
            subject.wait_until(quota, lambda found: found["status"]["used"]["pods"] != used)


def finish(subject: Subject, pod: str) -> None:
    subject.send("PATCH", f"{pod}/status", {"status": {"phase": "Succeeded"}})


def change_limit(subject: Subject) -> None:
    quota = subject.path("resourcequotas")
    limit = "2P" if subject.send("GET", quota)["spec"]["hard"]["pods"] == UNLIMITED else UNLIMITED
    with subject.measured():
        subject.send("PATCH", quota, {"spec": {"hard": {"pods": limit}}})
        subject.wait_until(quota, lambda found: found["status"]["hard"]["pods"] == limit)


def add_quota(namespace: str, subject: Subject) -> None:
    with subject.measured():
        path = subject.create("resourcequotas", {"spec": {"hard": {"requests.cpu": UNLIMITED}}}, namespace=namespace)
        subject.wait_until(path, lambda found: "requests.cpu" in found["status"].get("used", {}))
    subject.remove(path)


def token_secret(account: str) -> Any:
    return {"type": "kubernetes.io/service-account-token", "metadata": {"annotations": {ACCOUNT_ANNOTATION: account}}}


def delete_account(subject: Subject) -> None:
    word = subject.new_word()
    account = subject.create("serviceaccounts", word=word)
    secret = subject.create("secrets", token_secret(word))
    subject.wait_until(secret, lambda found: found.get("data"))
    with subject.measured():
        subject.send("DELETE", account)
        subject.wait_until_gone(secret)


def cells() -> Iterator[Cell]:
    on_pods = {"spec": {"matchConstraints": {"resourceRules": [admission_rule("", "pods")]}}}
    # The default range covers the same addresses, which the controller has to establish.
    overlapping = {"spec": {"cidrs": ["10.0.0.0/17"]}}

    runs: dict[str, Callable[[Subject], None]] = {
        "certificatesigningrequest-cleaner": expire_signing_request,
        "clusterrole-aggregation": aggregate,
        "garbage-collector: a missing owner": collect_without_owner,
        "garbage-collector: in the background": partial(delete_owner, "Background"),
        "garbage-collector: in the foreground": partial(delete_owner, "Foreground"),
        "garbage-collector: orphaning": partial(delete_owner, "Orphan"),
        "namespace": delete_namespace,
        "persistentvolume-protection": partial(release, "persistentvolumes", None),
        "persistentvolumeclaim-protection: a first user": begin_to_use_claim,
        "persistentvolumeclaim-protection: no user": partial(release, "persistentvolumeclaims", None),
        "persistentvolumeclaim-protection: the last user": partial(
            release_after_user, "persistentvolumeclaims", "pods", uses_claim
        ),
        "pod-garbage-collector": take_out_of_service,
        "podgroup-protection: no user": partial(release, "podgroups", None),
        "podgroup-protection: the last user": partial(release_after_user, "podgroups", "pods", uses_group),
        "resourcequota: a deleted Pod": partial(free_quota, Subject.remove),
        "resourcequota: a finished Pod": partial(free_quota, finish),
        "resourcequota: a new limit": change_limit,
        "resourcequota: a new quota in a small namespace": partial(add_quota, QUIET),
        "resourcequota: a new quota in the crowded namespace": partial(add_quota, SHARED),
        "root-ca-certificate-publisher": partial(restore, "configmaps", "kube-root-ca.crt"),
        "service-cidr: a new range": partial(complete, "servicecidrs", None, has_condition("Ready")),
        "service-cidr: an unused range": partial(release, "servicecidrs", None),
        "service-cidr: a range within another": partial(release, "servicecidrs", overlapping),
        "serviceaccount": partial(restore, "serviceaccounts", "default"),
        "serviceaccount-token: a deleted account": delete_account,
        "serviceaccount-token: a new Secret": partial(
            complete, "secrets", token_secret(SHARED), lambda found: found.get("data")
        ),
        "storage-version-migrator": partial(complete, "storageversionmigrations", None, has_condition("Succeeded")),
        "ttl-after-finished": expire_job,
        "validatingadmissionpolicy-status": partial(
            complete, "validatingadmissionpolicies", on_pods, lambda found: "typeChecking" in found["status"]
        ),
        "volumeattributesclass-protection: no user": partial(release, "volumeattributesclasses", None),
        "volumeattributesclass-protection: the last user": partial(
            release_after_user, "volumeattributesclasses", "persistentvolumeclaims", uses_class
        ),
    }
    return (Cell(f"controller {name}", run) for name, run in runs.items())
