"""A webhook denies a controller's writes to one object, or hangs. Later it lets them pass."""

from random import Random

from ..fixtures import WEBHOOK_LABEL
from ..history import SHARED_NAMESPACE, History
from .namespaces import FIRST_PASS_SECONDS

# With exponential back-off, a retry comes after about as long as the failures have lasted.
BACK_OFF_SECONDS = 15


def generate(history: History, random: Random) -> None:
    behavior = random.choice(["deny", "hang"])
    in_namespace = random.random() < 0.25
    history.variant = f"{behavior}-{'namespace' if in_namespace else 'dependent'}"

    root = history.new("Namespace" if in_namespace else "Deployment")
    owners = [root.reference(blocks=random.random() < 0.7)]
    namespace = root.name if in_namespace else SHARED_NAMESPACE
    objects = [history.new(kind, namespace) for kind in random.choices(["ConfigMap", "Secret", "Widget"], k=3)]
    obstructed = objects.pop(random.randrange(len(objects)))
    history.step(
        root.create(),
        obstructed.create(owners=owners, metadata={"labels": {WEBHOOK_LABEL: behavior}}),
        *(each.create(owners=owners) for each in objects),
    )

    policy = None if in_namespace else random.choice(["Background", "Foreground", "Orphan"])
    history.step(root.delete(policy), timer_seconds=FIRST_PASS_SECONDS)
    history.step(obstructed.patch(metadata={"labels": None}), timer_seconds=BACK_OFF_SECONDS)
