"""The quota controller: the usage in a quota's status, as objects end and the quota changes."""

from random import Random

from ....support.testbed import Request
from ...documents import Json
from ..history import History, Object
from ..kinds import CONTAINER

KINDS = ["Pod", "Pod", "Pod", "ConfigMap", "Job", "PersistentVolumeClaim", "Secret", "Service", "Widget"]
POD_RESOURCES = ["pods", "count/pods", "requests.cpu", "requests.memory", "limits.memory"]
OTHER_RESOURCES = [
    "configmaps",
    "count/jobs.batch",
    "count/unknown.example.com",
    "count/widgets.example.com",
    "persistentvolumeclaims",
    "requests.storage",
    "resourcequotas",
    "secrets",
    "services",
]
SCOPES = ["BestEffort", "NotBestEffort", "Terminating", "NotTerminating"]


def generate(history: History, random: Random) -> None:
    namespace = history.new("Namespace")
    kinds = random.choices(KINDS, k=random.randint(2, 5))
    objects = [history.new(kind, namespace.name, held=random.random() < 0.2) for kind in kinds]
    history.step(namespace.create(), *(_create(random, each) for each in objects))

    quota = history.new("ResourceQuota", namespace.name, held=random.random() < 0.25)
    scopes = [random.choice(SCOPES)] if random.random() < 0.3 else []
    history.step(quota.create(spec={"hard": _limits(random, scopes), "scopes": scopes}))
    if quota.finalizers:
        history.variant = "terminating"
        history.step(quota.delete())

    history.step(*(_end(random, each) for each in random.sample(objects, 2)))
    new_limits = dict.fromkeys(POD_RESOURCES + OTHER_RESOURCES) | _limits(random, scopes)
    new_object = history.new(random.choice(KINDS), namespace.name)
    history.step(random.choice([quota.patch(spec={"hard": new_limits}), _create(random, new_object)]))
    history.release_all()


def _limits(random: Random, scopes: list[str]) -> Json:
    if "BestEffort" in scopes:
        names = ["pods"]
    elif scopes:
        names = random.sample(POD_RESOURCES, 3)
    else:
        names = random.sample(POD_RESOURCES + OTHER_RESOURCES, 9)
    return {name: random.choice(["1", "1T", "2T"]) for name in names}


def _create(random: Random, new: Object) -> Request:
    if new.kind != "Pod":
        return new.create()
    limits = {"cpu": random.choice(["150m", "2"]), "memory": random.choice(["64Mi", "1Gi"])}
    container = {**CONTAINER, "resources": {"limits": limits} if random.random() < 0.8 else {}}
    return new.create(spec={"containers": [container], "activeDeadlineSeconds": random.choice([None, 3600])})


def _end(random: Random, target: Object) -> Request:
    if target.kind == "Pod" and random.random() < 0.4:
        return target.set_status(phase=random.choice(["Succeeded", "Failed"]))
    return target.delete("Background")
