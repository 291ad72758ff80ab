"""The namespace controller: what it deletes, in which order, and the conditions that name what remains."""

from random import Random

from ..history import History
from .owners import NAMESPACED_KINDS

# Upstream waits this long before its first pass, and between passes while finalizers remain.
FIRST_PASS_SECONDS = 5
NEXT_PASS_SECONDS = 8


def generate(history: History, random: Random) -> None:
    namespace = history.new("Namespace", held=random.random() < 0.15)
    finalizers = ["example.com/content"] if random.random() < 0.15 else []
    kinds = random.choices(["Pod", *NAMESPACED_KINDS], k=random.randint(0, 6))
    content = [history.new(kind, namespace.name, held=random.random() < 0.2) for kind in kinds]
    if any(each.kind == "Pod" and each.finalizers for each in content):
        history.variant = "held-pod"

    dependent = history.new("Planet")
    history.step(
        namespace.create(spec={"finalizers": finalizers}),
        dependent.create(owners=[namespace.reference(blocks=True)]),
        *(each.create() for each in content),
    )

    history.step(
        namespace.delete(random.choice([None, None, "Foreground", "Orphan"])), timer_seconds=FIRST_PASS_SECONDS
    )
    history.release_all(timer_seconds=NEXT_PASS_SECONDS)
