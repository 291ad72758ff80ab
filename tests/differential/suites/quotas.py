"""Pods, claims and Services under a generated ResourceQuota and LimitRange, and the usage that they are charged."""

import secrets
from collections.abc import Iterator
from contextlib import ExitStack
from random import Random

from ...support.testbed import MERGE_PATCH, STRATEGIC_PATCH, Request
from ..documents import Json
from ..pair import Exchange, Pair
from ..suite import Suite
from ._scenario import CLAIM_SPEC, CONTAINER, named, several, some_fields, wait_for_cache

CORE, PROBE = "/api/v1/namespaces/quotas", "/api/v1/namespaces/quotas-probe"
QUOTA = f"{CORE}/resourcequotas/generated"
# In ascending order.
SIZES = ["0", "1500m", "1e6", "64Mi", "100M", "0.5Gi", "1G", "2Gi"]
AMOUNTS = {"cpu": ["0", "100u", "100m", "0.25", "1", "1500m", "2"], "memory": SIZES, "ephemeral-storage": SIZES}
COUNTS, TOTALS = ["0", "1", "2", "5"], ["1Gi", "3G", "1e10"]
COMPUTE_QUOTAS = {
    prefix + name: values
    for prefix in ("", "requests.", "limits.")
    for name, values in (("cpu", COUNTS), ("memory", TOTALS))
}
CLAIM_QUOTAS = {"persistentvolumeclaims": COUNTS, "requests.storage": TOTALS}
OTHER_QUOTAS = {
    **dict.fromkeys(["count/pods", "services", "services.nodeports", "services.loadbalancers"], COUNTS),
    **{f"fast.storageclass.storage.k8s.io/{name}": values for name, values in CLAIM_QUOTAS.items()},
    "requests.example.com/gpu": COUNTS,
    "limits.ephemeral-storage": TOTALS,
    "hugepages-2Mi": ["2Mi", "1Gi"],
}
POD_SCOPES = ["Terminating", "NotTerminating", "NotBestEffort", "CrossNamespacePodAffinity", "PriorityClass"]
CLASSES = ["system-node-critical", "system-cluster-critical"]
AFFINITY = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "a", "namespaceSelector": {}}]}
POD_FIELDS = {"activeDeadlineSeconds": [900], "priorityClassName": CLASSES, "affinity": [{"podAffinity": AFFINITY}]}

# An object's resource and spec, and patches of it by subresource.
Consumer = tuple[str, Json, list[tuple[str, Json]]]


class Quotas(Suite):
    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        for namespace in ("quotas", "quotas-probe"):
            pair.create_namespace(namespace)
        for resource in ("resourcequotas", "limitranges"):
            pair.prepare(Request("POST", f"{PROBE}/{resource}", named("probe", {})))
        # The first probe can succeed early, because admission reads from etcd while its informer has nothing.
        self.wait_for_informers()

    def case(self, rng: Random) -> Iterator[Exchange]:
        with ExitStack() as cleanup:
            for request in self.requests(rng, cleanup):
                yield (exchange := self.pair.send(request))
                if exchange.diverged:
                    return

    def requests(self, rng: Random, cleanup: ExitStack) -> Iterator[Request]:
        def create(resource: str, name: str, spec: Json, query: str = "") -> Request:
            cleanup.callback(self.pair.remove, f"{CORE}/{resource}/{name}")
            return Request("POST", f"{CORE}/{resource}{query}", named(name, {"spec": spec}))

        quota = quota_spec(rng)
        yield create("resourcequotas", "generated", quota)
        status = {"hard": quota["hard"], "used": some_fields(rng, {name: "0001" for name in quota["hard"]}, 0.97)}
        yield Request("PATCH", f"{QUOTA}/status", {"status": status}, MERGE_PATCH)
        types = several(rng, ["Container", "Pod", "PersistentVolumeClaim"], 0, 2)
        yield create("limitranges", "generated", {"limits": [limit(rng, kind) for kind in types]})
        self.wait_for_informers()
        for name in "abcdefghijkl":
            resource, spec, patches = rng.choice([pod, pod, pod, claim, service])(rng)
            yield create(resource, name, spec, "?dryRun=All" if rng.random() < 0.1 else "")
            if self.pair.reference.get(path := f"{CORE}/{resource}/{name}").ok:
                for subresource, patch in several(rng, patches, 0):
                    wait_for_cache(self.pair, path)
                    yield Request("PATCH", path + subresource, patch, STRATEGIC_PATCH)
                yield Request("GET", QUOTA)

    def wait_for_informers(self) -> None:
        """An informer sees writes in order. So earlier ones are in force once a rejection quotes a new number."""
        number = f"1{secrets.randbelow(10**12):012}1"
        status = {"hard": {"secrets": "0"}, "used": {"secrets": number}}
        limits = [{"type": "PersistentVolumeClaim", "min": {"storage": number}}]
        self.pair.prepare(Request("PATCH", f"{PROBE}/resourcequotas/probe/status", {"status": status}, MERGE_PATCH))
        self.pair.prepare(Request("PATCH", f"{PROBE}/limitranges/probe", {"spec": {"limits": limits}}, MERGE_PATCH))
        probes = [
            Request("POST", f"{PROBE}/secrets?dryRun=All", named("a", {})),
            Request("POST", f"{PROBE}/persistentvolumeclaims?dryRun=All", named("a", {"spec": CLAIM_SPEC})),
        ]
        self.pair.wait_until(
            "the limits are in force",
            lambda server: all(number.encode() in server.send(probe).body for probe in probes),
        )


def quota_spec(rng: Random) -> Json:
    hard = some_fields(rng, {"pods": COUNTS}, 0.5)
    if rng.random() < 0.5:
        return {"hard": hard | some_fields(rng, COMPUTE_QUOTAS, 0.15) | some_fields(rng, CLAIM_QUOTAS | OTHER_QUOTAS)}
    scope = rng.choice([*POD_SCOPES, "BestEffort", "VolumeAttributesClass"])
    if scope in POD_SCOPES:
        hard |= some_fields(rng, COMPUTE_QUOTAS, 0.2)
    if not scope.endswith("Class"):
        return {"hard": hard, "scopes": [scope]}
    operator = rng.choice(["In", "NotIn", "Exists", "DoesNotExist"])
    expression = {"scopeName": scope, "operator": operator, "values": CLASSES[:1] if operator.endswith("In") else []}
    hard = hard if scope in POD_SCOPES else some_fields(rng, CLAIM_QUOTAS, 0.8)
    return {"hard": hard, "scopeSelector": {"matchExpressions": [expression]}}


def ascending(rng: Random, amounts: list[str], keys: list[str]) -> Iterator[tuple[str, str]]:
    return zip(keys, sorted(rng.choices(amounts, k=len(keys)), key=amounts.index))


def limit(rng: Random, kind: str) -> Json:
    """Bounds one resource, because the errors about several come in the order of a Go map."""
    name = "storage" if kind == "PersistentVolumeClaim" else rng.choice(list(AMOUNTS))
    if name != "storage" and rng.random() < 0.2:
        return {"type": kind, "maxLimitRequestRatio": {name: rng.choice(["1", "1500m", "10"])}}
    keys = ["min", "defaultRequest", "default", "max"] if kind == "Container" else ["min", "max"]
    bounds = several(rng, list(ascending(rng, AMOUNTS.get(name, SIZES), keys)))
    return {"type": kind, **{key: {name: amount} for key, amount in bounds}}


def resources(rng: Random, chance: float) -> Json:
    lists: Json = {
        "requests": {},
        "limits": some_fields(rng, {"example.com/gpu": "12", "hugepages-2Mi": ["4Mi"]}, chance / 8),
    }
    for name, amounts in AMOUNTS.items():
        for key, amount in ascending(rng, amounts, ["requests", "limits"]):
            lists[key] |= some_fields(rng, {name: [amount]}, chance)
    return lists


def pod(rng: Random) -> Consumer:
    chance = rng.choice([0, 0.6, 1, 1])
    first, *others = ({**CONTAINER, "name": name, "resources": resources(rng, chance)} for name in "abcd")
    inits = [other | some_fields(rng, {"restartPolicy": ["Always"]}, 0.5) for other in several(rng, others[1:], 0)]
    spec = {"containers": [first, *several(rng, others[:1], 0)], "initContainers": inits}
    spec |= some_fields(rng, POD_FIELDS) | some_fields(rng, {"resources": [{"limits": {"cpu": "8"}}]}, 0.1)
    resized = {key: {"cpu": amount} for key, amount in ascending(rng, AMOUNTS["cpu"], ["requests", "limits"])}
    status = {"containerStatuses": [{"name": "a", "resources": resources(rng, chance)}]}
    status |= some_fields(
        rng, {"conditions": [[{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}]]}
    )
    patches: list[tuple[str, Json]] = [
        ("", {"spec": {"activeDeadlineSeconds": 600}}),
        ("/resize", {"spec": {"containers": [{"name": "a", "resources": resized}]}}),
        ("/status", {"status": status}),
    ]
    return "pods", spec, patches


def claim(rng: Random) -> Consumer:
    size = {"storage": rng.choice(SIZES[1:])}
    spec = some_fields(rng, {"storageClassName": ["fast", "slow"], "volumeAttributesClassName": CLASSES}, 0.6)
    patches: list[tuple[str, Json]] = [
        ("/status", {"status": {"allocatedResources": {"storage": rng.choice(TOTALS)}}}),
        ("/status", {"status": {"phase": "Bound", "currentVolumeAttributesClassName": rng.choice(CLASSES)}}),
    ]
    return "persistentvolumeclaims", CLAIM_SPEC | spec | {"resources": {"requests": size}}, patches


def service(rng: Random) -> Consumer:
    types: list[Json] = [{"type": name} for name in ("ClusterIP", "NodePort", "LoadBalancer")]
    types.append({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False})
    ports = [{"name": f"p{port}", "port": port} for port in several(rng, [80, 81, 82])]
    return "services", {"ports": ports, **rng.choice(types)}, [("", {"spec": spec}) for spec in types]


SUITE = Quotas
