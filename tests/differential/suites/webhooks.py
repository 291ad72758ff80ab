"""Writes under generated admission webhooks, and the reviews that these receive. The servers must be on this host."""

from collections.abc import Iterator
from functools import partial
from random import Random

from ...support.testbed import Request
from ..documents import Json, compact
from ..pair import Exchange, Pair
from ..server import Response, Server
from ..suite import Suite
from . import _admission as admission
from ._samples import CLUSTER_ROLE, NAMESPACED, define_gizmos
from ._scenario import Create, some_fields, temporary_objects, unique_name
from ._webhook import Webhook

NAMESPACE = "webhooks"
STATUS = {
    "code": [200, 403, 422, 500],
    "message": ["no"],
    "reason": ["Invalid", "Other"],
    "status": ["Success"],
    "details": [{"causes": [{"field": "a", "message": "b"}]}],
}
MISTAKES = {"uid": ["other"], "patchType": ["Other", None], "patch": [[]], "allowed": ["true", None]}
WARNINGS = [["a warning"], ['"quoted"', "twice", "twice"], [""]]

# A webhook's settings and its response.
Hook = tuple[Json, Json]


class Webhooks(Suite):
    def __init__(self, pair: Pair) -> None:
        super().__init__(pair)
        for namespace in (NAMESPACE, admission.PROBE_NAMESPACE):
            pair.create_namespace(namespace)
        define_gizmos(pair)
        self.webhook = Webhook()

    def case(self, rng: Random) -> Iterator[Exchange]:
        # Validating webhooks run in parallel, so the outcome of two would depend on their timing.
        phases = {"mutating": [mutating(rng) for _ in range(rng.randint(1, 3))], "validating": [validating(rng)]}
        with temporary_objects(self.pair) as create:
            for phase, hooks in phases.items():
                self.enforce(create, phase, hooks)
            for sample in rng.sample([*NAMESPACED, CLUSTER_ROLE], 3):
                yield from admission.life_cycle(self.pair, rng, sample, NAMESPACE, partial(self.send, phases))

    def close(self) -> None:
        self.pair.wait_until("the webhooks are gone", lambda server: not server.send(admission.PROBE).warnings)
        self.webhook.shutdown()
        self.webhook.server_close()

    def enforce(self, create: Create, phase: str, hooks: list[Hook]) -> None:
        name = unique_name()
        probe = admission.in_namespace(admission.PROBE_NAMESPACE) | {"rules": [admission.PROBE_RULE]}
        webhooks = [
            {
                "name": f"{phase}-{index}.example.com",
                "clientConfig": self.webhook.client_config(response),
                "sideEffects": "None",
                "admissionReviewVersions": ["v1"],
                **settings,
            }
            for index, (settings, response) in enumerate([*hooks, (probe, {"warnings": [name]})])
        ]
        create(f"{admission.REGISTRATION}/{phase}webhookconfigurations", name, {"webhooks": webhooks})
        self.pair.wait_until(
            "the webhooks are in force", lambda server: name in str(server.send(admission.PROBE).warnings)
        )

    def send(self, phases: Json, request: Request) -> list[Exchange]:
        reviews = {}

        def ask(server: Server) -> Response:
            self.webhook.received.clear()
            response = server.send(request)
            received = self.webhook.received
            if request.method == "DELETE" and "/pods" in request.path:
                # kube-apiserver admits a pod's removal again, and once more if its cache lags behind its own write.
                received = list({review["path"]: review for review in reversed(received)}.values())
                received.sort(key=lambda review: review["path"])
            reviews[server] = Response.of(dict(enumerate(received)))
            return response

        description = f"{request}\nunder {compact(phases)}"
        return [
            self.pair.exchange(description, ask),
            self.pair.exchange(f"The reviews of {description}", lambda server: reviews[server]),
        ]


def validating(rng: Random) -> Hook:
    rule = admission.rule(rng, ["CREATE", "UPDATE", "DELETE"]) | some_fields(
        rng, {"scope": ["Cluster", "Namespaced"]}, 0.1
    )
    settings = {"rules": [rule]} | admission.selectors(rng, NAMESPACE) | admission.conditions(rng)
    settings |= some_fields(rng, {"admissionReviewVersions": [["v2", "v1beta1", "v1"]]}, 0.2)
    response = some_fields(rng, {"warnings": WARNINGS}) | some_fields(rng, MISTAKES, 0.02)
    if rng.random() < 0.1:
        response |= {"allowed": False, "status": some_fields(rng, STATUS, 0.5)}
    return settings, response


def mutating(rng: Random) -> Hook:
    settings, response = validating(rng)
    if rng.random() < 0.7:
        response = {"patchType": "JSONPatch", "patch": [admission.patch_operation(rng)]} | response
        if rng.random() < 0.9:  # A patch makes a deletion fail.
            settings["rules"] = [admission.rule(rng, ["CREATE", "UPDATE"])]
    return settings | {"reinvocationPolicy": rng.choice(["Never", "IfNeeded"])}, response


SUITE = Webhooks
