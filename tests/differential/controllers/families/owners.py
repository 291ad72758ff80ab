"""The garbage collector: graphs of owners, cascades that depend on the order of work, and odd references."""

from itertools import pairwise
from random import Random

from ....support.testbed import Request
from ...documents import Json
from ..history import HOLD, OTHER_NAMESPACE, History, Object

PLAIN_KINDS = ["ConfigMap", "Deployment", "Secret", "Service", "ServiceAccount", "Widget"]
# These orphan by default, are deleted in two writes, or get a finalizer from admission.
NAMESPACED_KINDS = [*PLAIN_KINDS, "Job", "ReplicationController", "Pod", "PersistentVolumeClaim"]
CLUSTER_KINDS = ["ClusterRole", "Planet"]
POLICIES = ["Background", "Foreground", "Foreground", "Orphan", None]
ODDITIES = [
    "wrong-uid",
    "wrong-name",
    "wrong-kind",
    "unknown-kind",
    "unknown-group",
    "unserved-version",
    "other-version",
    "lower-case",
    "twice",
    "other-namespace",
    "cluster-dependent",
    "event",
]


def graph(history: History, random: Random) -> None:
    objects = [_new_object(history, random) for _ in range(random.randint(2, 6))]
    history.step(*(each.create(owners=_owners(random, each, objects[:index])) for index, each in enumerate(objects)))

    root = objects[0]
    if random.random() < 0.2:
        history.variant = "cycle"
        history.step(root.set_owners(_owners(random, root, objects)))

    history.step(*_change(random, random.choice([root, root, *objects])))
    history.step(*_change(random, random.choice(objects)))
    history.release_all()


def cascade(history: History, random: Random) -> None:
    random.choice([_orphaning_middle, _held_owner, _blocked_chain])(history, random)
    history.release_all()


def odd_reference(history: History, random: Random) -> None:
    oddity = history.variant = random.choice(ODDITIES)
    owner = history.new("Widget" if oddity == "other-version" else random.choice(PLAIN_KINDS))
    second_owner = history.new("ConfigMap" if oddity == "event" else "Planet")
    sibling = history.new("Secret")
    dependent = _odd_dependent(history, random, oddity)
    fields: Json = {"involvedObject": {"namespace": dependent.namespace}} if oddity == "event" else {}
    history.step(
        owner.create(),
        second_owner.create(),
        sibling.create(owners=[owner.reference()]),
        dependent.create(**fields),
    )

    # The reference comes in a step of its own, because its effect depends on whether the collector has seen the owner.
    references = _distort(owner.reference(blocks=random.random() < 0.6), oddity)
    has_second_owner = random.random() < 0.3
    if has_second_owner:
        references.append(second_owner.reference())
    history.step(dependent.set_owners(references))

    history.step(owner.delete(random.choice(POLICIES)))
    if has_second_owner:
        history.step(second_owner.delete())


def _new_object(history: History, random: Random) -> Object:
    new = history.new(random.choice(NAMESPACED_KINDS + CLUSTER_KINDS))
    if random.random() < 0.3:
        new.finalizers = [random.choice([HOLD, HOLD, HOLD, "orphan", "foregroundDeletion"])]
    return new


def _owners(random: Random, dependent: Object, objects: list[Object]) -> list[Json]:
    in_scope = [each for each in objects if each.namespace in ("", dependent.namespace)]
    count = min(len(in_scope), random.choice([1, 1, 1, 2, 3]))
    return [owner.reference(blocks=random.random() < 0.6) for owner in random.sample(in_scope, count)]


def _change(random: Random, target: Object) -> list[Request]:
    choices = [[target.delete(policy)] for policy in POLICIES]
    choices.append([target.set_owners([])])
    # The name is free at once only if no finalizer is involved.
    if target.kind in PLAIN_KINDS and not target.finalizers:
        choices.append([target.delete("Background"), target.create()])
    return random.choice(choices)


def _orphaning_middle(history: History, random: Random) -> None:
    """The leaf survives if it loses its reference to the root before it loses the other one."""
    history.variant = "orphaning-middle"
    # Upstream needs several requests to patch a custom resource, and then often loses this race.
    kinds = ["ConfigMap", *random.sample(["Deployment", "Secret", "ServiceAccount"], 2)]

    # The order of a queue shows only if it has a backlog, so one deletion starts many cascades.
    trigger = history.new("ConfigMap")
    creations = [trigger.create()]
    for _ in range(random.choice([1, 15, 15])):
        root, middle, leaf = map(history.new, kinds)
        middle.finalizers = ["orphan"]
        creations += [
            root.create(owners=[trigger.reference()]),
            middle.create(owners=[root.reference()]),
            leaf.create(owners=[root.reference(), middle.reference()]),
        ]
    history.step(*creations)
    history.step(trigger.delete())


def _held_owner(history: History, random: Random) -> None:
    """The dependents do not block, so they are collected only while the owner still has `foregroundDeletion`."""
    history.variant = "held-owner"
    owner = history.new(random.choice(PLAIN_KINDS), held=True)
    kind = random.choice(PLAIN_KINDS)
    dependents = [history.new(kind) for _ in range(random.choice([3, 10, 40]))]
    history.step(owner.create(), *(each.create(owners=[owner.reference()]) for each in dependents))
    history.step(owner.delete("Foreground"))


def _blocked_chain(history: History, random: Random) -> None:
    chain = [history.new(kind) for kind in random.choices(NAMESPACED_KINDS, k=random.randint(3, 6))]
    root = chain[0]
    leaf = chain[-1]
    leaf.finalizers = [HOLD]
    links = (dependent.create(owners=[owner.reference(blocks=True)]) for owner, dependent in pairwise(chain))
    history.step(root.create(), *links)
    history.step(root.delete("Foreground"))

    latecomer = history.new("Secret").create(owners=[root.reference(blocks=True)])
    change = random.choice([latecomer, leaf.set_owners([]), leaf.set_owners([chain[-2].reference()])])
    history.variant = "late-dependent" if change is latecomer else "blocked-chain"
    history.step(change)


def _odd_dependent(history: History, random: Random, oddity: str) -> Object:
    match oddity:
        case "event":
            return history.new("Event")
        case "cluster-dependent":
            return history.new(random.choice(CLUSTER_KINDS))
        case "other-namespace":
            return history.new(random.choice(NAMESPACED_KINDS), OTHER_NAMESPACE)
        case _:
            return history.new(random.choice(NAMESPACED_KINDS))


def _distort(reference: Json, oddity: str) -> list[Json]:
    if oddity == "twice":
        return [reference, reference | {"blockOwnerDeletion": not reference["blockOwnerDeletion"]}]
    changes = {
        "wrong-uid": {"uid": reference["name"]},
        "wrong-name": {"name": "missing"},
        "wrong-kind": {"apiVersion": "v1", "kind": "LimitRange"},
        "unknown-kind": {"kind": "Unknown"},
        "unknown-group": {"apiVersion": "unknown.example.com/v1"},
        "unserved-version": {"apiVersion": reference["apiVersion"] + "alpha1"},
        "other-version": {"apiVersion": reference["apiVersion"] + "beta1"},
        "lower-case": {"kind": reference["kind"].lower()},
    }
    return [reference | changes.get(oddity, {})]
