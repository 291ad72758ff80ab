"""The aggregation of ClusterRoles: nested roles, overlapping selectors, and selectors that match nothing."""

from random import Random

from ....support.testbed import Request
from ...documents import Json
from ..history import History, Object

LEVELS = 3


def generate(history: History, random: Random) -> None:
    """A role selects only lower levels, because the order of the rules in a cycle never settles."""
    sources = [history.new("ClusterRole", held=random.random() < 0.15) for _ in range(random.randint(1, 3))]
    history.step(*(role.create(metadata=_labels(history, 0), rules=_rules(random)) for role in sources))

    for level in range(1, random.randint(2, LEVELS)):
        selectors = [_selector(history, random, level) for _ in range(random.randint(1, 2))]
        role = history.new("ClusterRole", held=random.random() < 0.15)
        aggregation = {"clusterRoleSelectors": selectors}
        history.step(role.create(metadata=_labels(history, level), rules=_rules(random), aggregationRule=aggregation))

    for _ in range(2):
        history.step(_change(random, random.choice(history.objects)))
    history.release_all()


def _labels(history: History, level: int) -> Json:
    return {"labels": {history.prefix: str(level)}}


def _selector(history: History, random: Random, level: int) -> Json:
    lower = [str(each) for each in range(level)]
    if random.random() < 0.4:
        return {"matchExpressions": [{"key": history.prefix, "operator": "In", "values": lower}]}
    return {"matchLabels": {history.prefix: random.choice([*lower, "nothing"])}}


def _rules(random: Random) -> list[Json]:
    rules = [{"apiGroups": [""], "resources": [name], "verbs": ["get"]} for name in ("pods", "nodes", "secrets")]
    rules.append({"nonResourceURLs": ["/metrics"], "verbs": ["get"]})
    return random.choices(rules, k=random.randint(0, 3))


def _change(random: Random, role: Object) -> Request:
    return random.choice([role.delete(), role.patch(metadata={"labels": None}), role.patch(rules=_rules(random))])
