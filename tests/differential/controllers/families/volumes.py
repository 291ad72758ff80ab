"""The controllers that protect claims, volumes and VolumeAttributesClasses while they are in use."""

from random import Random

from ....support.testbed import Request
from ..history import SHARED_NODE, History, Object
from ..kinds import CLAIM_SPEC, CUSTOM_GROUP


def claim(history: History, random: Random) -> None:
    pod = history.new("Pod", held=random.random() < 0.2)
    protected = history.new("PersistentVolumeClaim")
    node = SHARED_NODE if random.random() < 0.8 else ""
    if random.random() < 0.3:
        history.variant = "ephemeral"
        protected.name = f"{pod.name}-data"
        volume = {"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": CLAIM_SPEC}}}
        owners = [pod.reference() | {"controller": random.random() < 0.7}]
    else:
        volume = {"name": "data", "persistentVolumeClaim": {"claimName": protected.name}}
        owners = []
    history.step(pod.create(spec={"nodeName": node, "volumes": [volume]}), protected.create(owners=owners))

    _maybe_remove_finalizers(history, random, protected)
    ends = [pod.delete(), pod.force_delete(), pod.set_status(phase="Succeeded")]
    _in_random_order(history, random, [protected.delete(), *random.sample(ends, 2)])
    history.release_all()


def volume_and_class(history: History, random: Random) -> None:
    attributes = history.new("VolumeAttributesClass")
    volume = history.new("PersistentVolume", held=random.random() < 0.2)
    user = history.new("PersistentVolumeClaim")
    uses = [{"volumeAttributesClassName": attributes.name}, {}]
    statuses = [
        user.set_status(phase="Bound"),
        user.set_status(currentVolumeAttributesClassName=attributes.name),
        user.set_status(modifyVolumeStatus={"status": "Pending", "targetVolumeAttributesClassName": attributes.name}),
    ]
    history.step(
        attributes.create(driverName=CUSTOM_GROUP, parameters={"iops": "100"}),
        volume.create(spec=random.choice(uses)),
        volume.set_status(phase=random.choice(["Available", "Bound", "Bound"])),
        user.create(spec=random.choice(uses)),
        random.choice(statuses),
    )

    _maybe_remove_finalizers(history, random, random.choice([attributes, volume]))
    ends = [attributes.delete(), volume.delete(), user.delete(), volume.set_status(phase="Released")]
    _in_random_order(history, random, ends)
    history.release_all()


def _maybe_remove_finalizers(history: History, random: Random, protected: Object) -> None:
    if random.random() < 0.2:
        history.step(protected.patch(metadata={"finalizers": protected.finalizers}))


def _in_random_order(history: History, random: Random, requests: list[Request]) -> None:
    for request in random.sample(requests, len(requests)):
        history.step(request)
