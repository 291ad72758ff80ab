"""Simulates what is outside of the control plane, and records what happens to it: nodes with kubelets, and disks."""

from collections import namedtuple

from api import path, testbed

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


class Nodes:
    def __init__(self, api):
        self.started = []
        for name in NODES:
            Kubelet(api.client, name, self.started).start()
            api.patch("nodes", "", name, spec={"taints": None})


class Kubelet(testbed.Kubelet):
    """The tag of the image says what becomes of a pod."""

    def __init__(self, client, name, started):
        super().__init__(client, name)
        self.started = started

    def start_pod(self, pod):
        container = container_of(pod)
        self.started.append(container)

        tag = container.image.split(":")[1]
        phase = {"missing": "Pending", "succeeds": "Succeeded", "fails": "Failed"}.get(tag, "Running")
        if tag == "last-index-hangs" and completion_index(pod) != "2":
            phase = "Succeeded"
        self.report(pod, phase, is_ready=phase == "Running" and tag != "unready")

    def stop_pod(self, pod):
        if pod["status"]["phase"] in ("Succeeded", "Failed"):
            super().stop_pod(pod)
        else:
            self.report(pod, "Failed")


class Follower(testbed.Reflector):
    """Passes each version of each object to `handle`. A request that fails ends the test."""

    def __init__(self, api, resource, handle):
        super().__init__(api.client, path(resource))
        self.handle = handle

    def apply(self, event_type, resource):
        if event_type in ("ADDED", "MODIFIED"):
            self.handle(resource)

    def recover(self, failure):
        if failure.request.method != "GET":
            raise failure
        super().recover(failure)


class Disks:
    """An external provisioner. Like a CSI driver's, it deletes the disk of a released volume with the policy Delete."""

    def __init__(self, api):
        self.api = api
        self.created, self.deleted = set(), set()
        for policy in ["Retain", "Delete"]:
            api.create("storageclasses", "", policy.lower(), provisioner=PROVISIONER, reclaimPolicy=policy)
        Follower(api, "persistentvolumeclaims", self.provision).start()
        Follower(api, "persistentvolumes", self.reclaim).start()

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
