"""Writes under generated validating admission policies, and under mutating ones if the reference serves them."""

from collections.abc import Iterator
from functools import partial
from random import Random

from ...support.testbed import Request
from ..documents import Json, compact
from ..pair import Exchange, Pair
from ..server import Server
from ..suite import Suite
from . import _admission as admission
from ._samples import NAMESPACED, define_gizmos
from ._scenario import Create, named, several, some_fields, temporary_objects, unique_name

# kube-apiserver reloads policies once a second, so a case has many. It runs them in the order of a Go map, so each
# has a namespace of its own.
NAMESPACES = [f"policies-{index}" for index in range(12)]
# The informer for this kind always runs. Others stop for good when the last policy that needs them is deleted.
PARAM_KIND = {"apiVersion": "v1", "kind": "ServiceAccount"}
PARAMS = named("params", {"metadata": {"labels": {"a": "b"}}})
PARAM_REFS = [{"name": "params"}, {"selector": {}}, {"name": "params", "namespace": NAMESPACES[0]}, {"name": "missing"}]
VARIABLES = [{"name": "labels", "expression": "object.metadata.labels"}]
MAPS = """object object.metadata object.spec object.status oldObject oldObject.metadata request request.options
    request.userInfo params params.metadata namespaceObject namespaceObject.metadata variables.labels"""
SCALARS = """object.apiVersion object.kind object.metadata.generation object.metadata.namespace object.spec.replicas
    oldObject.kind oldObject.spec.replicas request.name request.namespace request.operation request.subResource
    request.kind.version request.requestKind.kind request.resource.group request.dryRun request.options.kind
    params.kind params.metadata.namespace namespaceObject.status.phase variables.labels.tier"""
KEYS = "kind spec status name uid labels generation creationTimestamp managedFields dryRun extra replicas"
CHECKS = [
    *admission.CONDITIONS,
    "has(object.metadata.labels)",
    "object.spec == oldObject.spec",
    "object.metadata.labels == ''",
    "object.metadata.labels.tier.orValue('') == 'web'",
    "object.spec.containers[0].resources == object.spec.securityContext",
    "int(variables.labels.rank) > 1",
    "authorizer.requestResource.check('get').allowed()",
    "authorizer.serviceAccount('a', 'b').group('').resource('pods').check('get').allowed()",
]
MESSAGES = {"message": [" a message "], "reason": ["Forbidden", "Invalid", "RequestEntityTooLarge"]}
CONFIGURATIONS = [
    "metadata: Object.metadata{labels: {}}",
    "metadata: Object.metadata{labels: {'rank': object.metadata.?labels.rank.orValue('') + '1'}}",
    "metadata: Object.metadata{finalizers: ['example.com/hold']}",
    "spec: Object.spec{replicas: 6}",
    "spec: Object.spec{replicas: 'a'}",
    "spec: Object.spec{initContainers: [Object.spec.initContainers{name: 'init', image: 'a'}]}",
    "spec: Object.spec{selector: {'a': 'b'}}",
    "spec: Object.status{}",
    "data: {'b': 'Yg=='}",
]

# The specs of a policy and of its binding.
Policy = tuple[Json, Json]


class Policies(Suite):
    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        for namespace in (*NAMESPACES, admission.PROBE_NAMESPACE):
            pair.create_namespace(namespace)
            pair.prepare(Request("POST", f"/api/v1/namespaces/{namespace}/serviceaccounts", PARAMS))
        define_gizmos(pair)
        self.phases = [validating]
        if pair.reference.get(f"{admission.REGISTRATION}/mutatingadmissionpolicies").ok:
            self.phases.append(mutating)

    def case(self, rng: Random) -> Iterator[Exchange]:
        generate = rng.choice(self.phases)
        policies = [generate(rng, namespace) for namespace in NAMESPACES]
        with temporary_objects(self.pair) as create:
            self.enforce(create, generate.__name__, policies)
            for namespace, policy in zip(NAMESPACES, policies):
                for sample in rng.sample(NAMESPACED, 2):
                    yield from admission.life_cycle(self.pair, rng, sample, namespace, partial(self.send, policy))

    def enforce(self, create: Create, phase: str, policies: list[Policy]) -> None:
        """Informers see writes in order, so all policies are in force, and older ones gone, once the last one is."""
        mark = "probed-" + unique_name()
        by_name = {unique_name(): policy for policy in [*policies, probe(phase, mark)]}
        for name, (spec, _) in by_name.items():
            create(f"{admission.REGISTRATION}/{phase}admissionpolicies", name, {"spec": spec})
        for name, (_, spec) in by_name.items():
            create(
                f"{admission.REGISTRATION}/{phase}admissionpolicybindings", name, {"spec": spec | {"policyName": name}}
            )

        def in_force(server: Server) -> bool:
            response = server.send(admission.PROBE)
            seen = " ".join([*response.warnings, response.body.decode()])
            return response.ok and seen.count("probed-") == 1 and mark in seen

        self.pair.wait_until("the policies are in force", in_force)

    def send(self, policy: Policy, request: Request) -> list[Exchange]:
        return [self.pair.exchange(f"{request}\nunder {compact(policy)}", lambda server: server.send(request))]


def probe(phase: str, mark: str) -> Policy:
    """Returns a policy that shows the mark in the response to the probe."""
    spec = {
        "matchConstraints": admission.in_namespace(admission.PROBE_NAMESPACE)
        | {"resourceRules": [admission.PROBE_RULE]}
    }
    if phase == "validating":
        return spec | {"validations": [{"expression": "false", "message": mark}]}, {"validationActions": ["Warn"]}
    return spec | {"mutations": [annotation("probe", f"'{mark}'")], "reinvocationPolicy": "Never"}, {}


def common(rng: Random, namespace: str, operations: list[str]) -> Policy:
    constraints = admission.selectors(rng, namespace)
    constraints["resourceRules"] = [admission.rule(rng, operations) | {"scope": "Namespaced"}]
    spec = {"matchConstraints": constraints, "paramKind": PARAM_KIND, "variables": VARIABLES}
    reference: Json = rng.choice(PARAM_REFS)
    binding = some_fields(
        rng, {"paramRef": [reference | {"parameterNotFoundAction": rng.choice(["Allow", "Deny"])}]}, 0.6
    )
    binding |= some_fields(rng, {"matchResources": [{"excludeResourceRules": [admission.rule(rng, ["UPDATE"])]}]}, 0.1)
    return spec | admission.conditions(rng), binding


def observation(rng: Random) -> str:
    """Returns an expression whose text shows a part of what a policy sees."""
    if rng.random() < 0.5:
        return f"string({rng.choice(SCALARS.split())})"
    return f"{KEYS.split()}.filter(key, key in dyn({rng.choice(MAPS.split())})).join(' ')"


def validating(rng: Random, namespace: str) -> Policy:
    spec, binding = common(rng, namespace, ["CREATE", "UPDATE", "DELETE"])
    checks = several(rng, [*CHECKS, f"{observation(rng)} != ''"]) + ["false"] * rng.randrange(4)
    spec["validations"] = [
        {"expression": check, "messageExpression": observation(rng), **some_fields(rng, MESSAGES)} for check in checks
    ]
    spec |= some_fields(rng, {"auditAnnotations": [[{"key": "a", "valueExpression": observation(rng)}]]}, 0.1)
    return spec, binding | {"validationActions": rng.choice([["Deny"], ["Warn"], ["Warn", "Audit"]])}


def mutating(rng: Random, namespace: str) -> Policy:
    spec, binding = common(rng, namespace, ["CREATE", "UPDATE"])
    # kube-apiserver finds no schema for a Scale or an Eviction, so it fails to mutate them.
    spec["matchConstraints"]["excludeResourceRules"] = [admission.EVERYTHING | {"resources": ["*/scale", "*/eviction"]}]
    fields = ", ".join(f"{key}: {compact(value)}" for key, value in admission.patch_operation(rng).items())
    mutations = [
        {"patchType": "JSONPatch", "jsonPatch": {"expression": f"[JSONPatch{{{fields}}}]"}},
        apply_configuration(rng.choice(CONFIGURATIONS)),
        annotation("seen", observation(rng)),
    ]
    return spec | {
        "mutations": several(rng, mutations),
        "reinvocationPolicy": rng.choice(["Never", "IfNeeded"]),
    }, binding


def annotation(key: str, expression: str) -> Json:
    return apply_configuration(f"metadata: Object.metadata{{annotations: {{'{key}': {expression}}}}}")


def apply_configuration(fields: str) -> Json:
    return {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": f"Object{{{fields}}}"}}


SUITE = Policies
