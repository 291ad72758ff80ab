"""The controller that writes type errors into a ValidatingAdmissionPolicy's status. No binding enforces these."""

from random import Random

from ...documents import Json
from ..history import History

RESOURCES = [("", "configmaps"), ("", "secrets"), ("apps", "deployments"), ("", "unknown"), ("", "*")]
EXPRESSIONS = [
    "object.metadata.name != ''",
    "object.spec.replicas < 5",
    "object.spec.replicas == 'five'",
    "has(object.data)",
    "oldObject.unknown == 1",
]
MESSAGE_EXPRESSIONS = [None, None, "string(object.metadata.name)", "string(object.unknown)"]


def generate(history: History, random: Random) -> None:
    policy = history.new("ValidatingAdmissionPolicy")
    history.step(policy.create(spec=_spec(random)))
    history.step(policy.patch(spec=_spec(random)))
    history.step(policy.delete())


def _spec(random: Random) -> Json:
    rules = [
        {"apiGroups": [group], "apiVersions": ["v1"], "resources": [resource], "operations": ["UPDATE"]}
        for group, resource in random.sample(RESOURCES, random.randint(1, 2))
    ]
    validations = [
        {"expression": expression, "messageExpression": random.choice(MESSAGE_EXPRESSIONS)}
        for expression in random.sample(EXPRESSIONS, random.randint(1, 2))
    ]
    return {"matchConstraints": {"resourceRules": rules}, "validations": validations}
