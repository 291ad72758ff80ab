"""Simulates what is outside of the control plane, and records what happens to it: nodes with kubelets, and disks."""

import _thread
import threading
from collections import namedtuple

from api import path

NODES = ["node-1", "node-2", "node-3"]
PROVISIONER = "disks.example.com"
# The object is gone, has been replaced, or has changed. The watch has another event for a change.
OUTDATED = [404, 409]

# What a pod runs. `slot` tells the pods of an app apart where they are not interchangeable.
Container = namedtuple("Container", "namespace app slot image")


def container_of(pod):
    metadata = pod["metadata"]
    slot = metadata["labels"].get("apps.kubernetes.io/pod-index") or completion_index(pod)
    if "pod-template-generation" in metadata["labels"]:
        slot = pod["spec"].get("nodeName", "")
    return Container(metadata["namespace"], metadata["labels"]["app"], slot, pod["spec"]["containers"][0]["image"])


def completion_index(pod):
    return pod["metadata"].get("annotations", {}).get("batch.kubernetes.io/job-completion-index", "")


def follow(api, resource, handle):
    def run():
        try:
            for found in api.watch(resource):
                handle(found)
        finally:
            # The test would otherwise wait for this thread's work until it times out.
            _thread.interrupt_main()

    threading.Thread(target=run, daemon=True).start()


class Kubelets:
    """Runs and removes pods. The tag of the image says what becomes of one: see `status_of`."""

    def __init__(self, api):
        self.api = api
        self.started = []
        for name in NODES:
            capacity = {"cpu": "100", "memory": "100Gi", "pods": "500"}
            status = {"capacity": capacity, "conditions": [{"type": "Ready", "status": "True"}]}
            api.create("nodes", "", name, {"labels": {"kubernetes.io/hostname": name}}, status=status)
            api.patch("nodes", "", name, spec={"taints": None})
        follow(api, "pods", self.sync)

    def sync(self, pod):
        metadata = pod["metadata"]
        target = path("pods", metadata["namespace"], metadata["name"])
        if "nodeName" not in pod["spec"]:
            return
        is_deleted, has_ended = "deletionTimestamp" in metadata, pod["status"]["phase"] in ("Succeeded", "Failed")
        if is_deleted and has_ended:
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
            self.api.call("DELETE", target, options, OUTDATED)
        elif is_deleted:
            self.report(target, metadata, {"phase": "Failed"})
        elif "startTime" not in pod["status"]:
            self.started.append(container_of(pod))
            self.report(target, metadata, status_of(pod))

    def report(self, target, metadata, status):
        patch = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "status": status}
        self.api.call("PATCH", f"{target}/status", patch, OUTDATED)


def status_of(pod):
    tag, now = container_of(pod).image.split(":")[1], pod["metadata"]["creationTimestamp"]
    phases = {"missing": "Pending", "succeeds": "Succeeded", "fails": "Failed"}
    phase = "Succeeded" if tag == "last-index-hangs" and completion_index(pod) != "2" else phases.get(tag, "Running")
    is_ready = phase == "Running" and tag != "unready"
    conditions = [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}]
    return {"phase": phase, "startTime": now, "conditions": conditions}


class Disks:
    """An external provisioner. Like a CSI driver's, it deletes the disk of a released volume with the policy Delete."""

    def __init__(self, api):
        self.api = api
        self.created, self.deleted = set(), set()
        for policy in ["Retain", "Delete"]:
            api.create("storageclasses", "", policy.lower(), provisioner=PROVISIONER, reclaimPolicy=policy)
        follow(api, "persistentvolumeclaims", self.provision)
        follow(api, "persistentvolumes", self.reclaim)

    def provision(self, claim):
        metadata, spec = claim["metadata"], claim["spec"]
        disk = f"pvc-{metadata['uid']}"
        is_ours = metadata.get("annotations", {}).get("volume.kubernetes.io/storage-provisioner") == PROVISIONER
        if not is_ours or "volumeName" in spec or disk in self.created:
            return
        self.created.add(disk)
        volume = {
            "accessModes": spec["accessModes"],
            "capacity": spec["resources"]["requests"],
            "claimRef": {key: metadata[key] for key in ["namespace", "name", "uid"]},
            "csi": {"driver": PROVISIONER, "volumeHandle": disk},
            "persistentVolumeReclaimPolicy": spec["storageClassName"].title(),
            "storageClassName": spec["storageClassName"],
        }
        annotations = {"pv.kubernetes.io/provisioned-by": PROVISIONER}
        self.api.create("persistentvolumes", "", disk, {"annotations": annotations}, spec=volume)

    def reclaim(self, volume):
        metadata, spec = volume["metadata"], volume["spec"]
        if (volume["status"]["phase"], spec["persistentVolumeReclaimPolicy"]) == ("Released", "Delete"):
            self.deleted.add(spec["csi"]["volumeHandle"])
            options = {"preconditions": {"uid": metadata["uid"]}}
            self.api.call("DELETE", path("persistentvolumes", "", metadata["name"]), options, OUTDATED)
