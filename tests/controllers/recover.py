"""Deletes namespaces and seeded random parts of them under real controllers, recovers them, and compares.
Then it runs the cases of `advice.py`.

  recover.py CLUSTER_DIRECTORY

The cluster is that of `deploy/local/up`, without built-in controllers. `undo_controllers.rs` starts it, and sets
KUORUM_BIN, KUBECTL, KUORUM_TOOLS, KUORUM_SEED and the variables with which `kuorum ctl` reaches the store.
"""

import contextlib
import json
import os
import random
import subprocess
import sys
from pathlib import Path

from advice import follow_advice
from api import Api, testbed, until_none, wait_until_stable
from machines import Disks, Nodes, container_of
from shop import MISTAKES, PRIORITY_CLASS, Shop, define_databases, retire_first_version
from state import differences, objects_of, summarize

# This reason promises the same object back, and so excuses nothing.
RECREATED = "a controller recreates it"
# What cannot come back as it was, by the object whose line in the plan must say so. Nothing else may differ.
EXCEPTIONS = {
    "pods/finished": ["pods/finished"],
    "jobs/migrated": ["jobs/migrated", "pods of migrated"],
    "jobs/failed": ["jobs/failed", "pods of failed"],
    "jobs/running": ["jobs/running", "pods of running"],
    "jobs/indexed": ["jobs/indexed", "pods of indexed"],
    "jobs/nightly-1": ["jobs/nightly-1", "pods of nightly"],
    "daemonsets/agent": ["daemonsets/agent"],
    "rolebindings/reader": ["rolebindings/reader"],
    # The mistake itself has had its disk deleted.
    "persistentvolumeclaims/data-cache-0": ["persistentvolumeclaims/data-cache-0", "pods of cache"],
}


@contextlib.contextmanager
def control_plane(directory):
    programs = {
        "kube-scheduler": [],
        "kube-controller-manager": [
            # The simulated nodes send no heartbeats, and attach no disks.
            "--controllers=*,-nodelifecycle,-attachdetach",
            "--pvclaimbinder-sync-period=1s",
            "--resource-quota-sync-period=2s",
            f"--root-ca-file={directory}/pki/ca.crt",
            f"--service-account-private-key-file={directory}/pki/sa.key",
        ],
    }
    with contextlib.ExitStack() as stack:
        for name, flags in programs.items():
            program = Path(os.environ["KUORUM_TOOLS"], "kubernetes/bin", name)
            command = [*testbed.component_command(program, directory / "kubeconfig-1"), "--kube-api-qps=500", *flags]
            stack.enter_context(testbed.Process(command, directory / f"{name}.txt"))
        yield


def ctl(*arguments):
    """Returns the exit code and the report."""
    command = [os.environ["KUORUM_BIN"], "ctl", "--write-out=json", *arguments]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.stdout, f"{arguments}: {done.stderr}"
    return done.returncode, json.loads(done.stdout)


class Incident:
    """One namespace, a mistake in it, and its recovery. Without `keys`, the mistake deletes the namespace."""

    def __init__(self, shop, keys=None, one_by_one=False):
        self.shop, self.api, self.namespace = shop, shop.api, shop.namespace
        self.keys, self.one_by_one = keys, one_by_one
        self.announced = set()
        self.objects = objects_of(self.api, self.namespace)
        self.before = summarize(self.objects)
        self.revision = self.api.call("GET", "/api/v1/namespaces")["metadata"]["resourceVersion"]
        self.lost_volumes = []

    def delete(self):
        print(f"{self.namespace}: deleting {self.keys or 'the namespace'}")
        if self.keys is None or "persistentvolumeclaims/uploads" in self.keys:
            self.force_deletion_of_volume("persistentvolumeclaims/uploads")
        if self.keys is None:
            self.api.delete("namespaces", "", self.namespace)
        self.delete_objects(quotas=False)

    def delete_objects(self, quotas):
        for resource, name in (key.split("/") for key in reversed(self.keys or [])):
            if (resource == "resourcequotas") == quotas:
                self.api.delete(resource, self.namespace, name)

    def force_deletion_of_volume(self, claim):
        """The disk stays, since the provisioner never sees the volume released."""
        name = self.objects[claim]["spec"]["volumeName"]
        self.api.delete("persistentvolumes", "", name)
        self.api.patch("persistentvolumes", "", name, metadata={"finalizers": None})
        self.lost_volumes.append(f"persistentvolumes/{name}")

    def remnants(self):
        """Returns what the controllers have yet to delete or release."""
        if self.keys is None and self.api.get("namespaces", "", self.namespace):
            return [self.namespace]
        objects = objects_of(self.api, self.namespace)
        uids = {found["metadata"]["uid"] for found in objects.values()}

        def is_pending(found):
            metadata, spec = found["metadata"], found.get("spec", {})
            is_orphan = any(owner["uid"] not in uids for owner in metadata.get("ownerReferences", []))
            is_unclaimed = "claimRef" in spec and spec["claimRef"]["uid"] not in uids
            is_retained = is_unclaimed and (found["status"]["phase"], spec["storageClassName"]) == (
                "Released",
                "retain",
            )
            return "deletionTimestamp" in metadata or is_orphan or (is_unclaimed and not is_retained)

        return [key for key, found in objects.items() if is_pending(found)]

    def recover(self):
        if self.one_by_one:
            targets = [[key] for key in self.keys]
        else:
            targets = [[f"--revision={self.revision}"] if self.keys else []]
        for target in targets + [[volume] for volume in self.lost_volumes]:
            arguments = ["recover", f"--namespace={self.namespace}", *target]
            self.read_plan(ctl(*arguments, "--dry-run")[1])
            code, report = ctl(*arguments, "--yes")
            remarks = [step for step in report["objects"] if step["action"] == "fail" or step["warnings"]]
            assert code == 0, f"{arguments} exits with {code}: {remarks}"

    def read_plan(self, plan):
        for step in plan["objects"]:
            key = f"{step['resource'].split('.')[0]}/{step['name']}"
            notes = [step["reason"]] if step["action"] == "skip" else step["warnings"]
            if notes and notes != [RECREATED]:
                print(f"{self.namespace}: {step['action']} {key}: {'; '.join(notes)}")
                self.announced.add(key)
        for warning in plan["warnings"]:
            print(f"{self.namespace}: {warning}")

    def unannounced_differences(self, disks_deleted):
        excused = {key for line in self.announced for key in EXCEPTIONS.get(line, [])}
        excused |= {f"persistentvolumes/{disk}" for disk in disks_deleted}
        found = differences(self.before, summarize(objects_of(self.api, self.namespace)))
        return [f"{self.namespace}: {key}: {text}" for key, text in found.items() if key not in excused]

    def running_containers(self):
        pods = [found for key, found in self.objects.items() if key.startswith("pods/")]
        return {container_of(pod) for pod in pods if pod["status"]["phase"] in ("Pending", "Running")}


def run(api, shops, seed, nodes, disks):
    for step in [Shop.install, Shop.begin_rollouts, Shop.halt_rollouts]:
        for shop in shops:
            step(shop)

    # Two halves, so that each run deletes everything once in a namespace that stays.
    mistakes = random.Random(seed).sample(MISTAKES, len(MISTAKES))
    halves = [" ".join(mistakes[start::2]).split() for start in (0, 1)]
    incidents = [Incident(shops[0]), Incident(shops[1], halves[0]), Incident(shops[2], halves[1], one_by_one=True)]
    for incident in incidents:
        incident.delete()
    until_none("the end of the deletions", lambda: [key for incident in incidents for key in incident.remnants()])
    retire_first_version(api)
    # Only now, when nothing is left that they hold back.
    for incident in incidents:
        incident.delete_objects(quotas=True)

    starts, created, deleted = len(nodes.started), set(disks.created), set(disks.deleted)
    for incident in incidents:
        incident.recover()
    wait_until_stable(
        "the state before the deletions",
        lambda: [text for incident in incidents for text in incident.unannounced_differences(deleted)],
    )
    assert disks.deleted == deleted, f"the recovery has had disks deleted: {disks.deleted - deleted}"
    assert disks.created == created, f"the recovery has had empty disks created: {disks.created - created}"
    started = set(nodes.started[starts:])
    assert started, "the recovery has started nothing"
    unexpected = started.difference(*(incident.running_containers() for incident in incidents))
    assert not unexpected, f"the recovery has started what was not running: {sorted(unexpected)}"
    assert [shop.release_status() for shop in shops] == ["deployed"] * len(shops)


def main():
    directory, seed = Path(sys.argv[1]), int(os.environ["KUORUM_SEED"])
    kubeconfig = os.environ["KUBECONFIG"] = str(directory / "kubeconfig-1")
    api = Api(directory)
    api.create("priorityclasses", "", PRIORITY_CLASS, value=1)
    # The garbage collector looks for new resources only twice a minute, so the CRD is upgraded before it starts.
    define_databases(api, {"v1alpha1": True})
    shops = [Shop(api, kubeconfig, namespace) for namespace in ["whole", "at-once", "one-by-one"]]
    define_databases(api, {"v1alpha1": False, "v1": True})
    with control_plane(directory):
        nodes, disks = Nodes(api), Disks(api)
        run(api, shops, seed, nodes, disks)
        follow_advice(api, disks)


if __name__ == "__main__":
    main()
