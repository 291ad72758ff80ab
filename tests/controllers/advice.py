"""Edits, scale-downs and unfinished deletions. Each case does what `ctl recover` advises, and then compares the
namespace and its disks with those before the mistake."""

import contextlib
import json
import os
import re
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor

from api import TIMEOUT_SECONDS, until_none, wait_until_stable
from shop import claim, claim_templates, owned_by, template, workload
from state import differences, objects_of, summarize

FINALIZER = {"finalizers": ["example.com/operator"]}
COMMAND = re.compile(r"`((?:kubectl|kuorum ctl recover) [^`]+)`")


class Case:
    def __init__(self, api, namespace):
        self.api, self.namespace = api, namespace
        self.warnings, self.before, self.revision = [], {}, None
        api.create("namespaces", "", namespace)
        until_none("the ServiceAccount", lambda: [] if self.get("serviceaccounts/default") else [namespace])

    def target(self, key):
        resource, name = key.split("/")
        return resource, self.namespace, name

    def get(self, key):
        return self.api.get(*self.target(key))

    def patch(self, key, **fields):
        self.api.patch(*self.target(key), **fields)

    def delete(self, key):
        self.api.delete(*self.target(key))

    def install(self, pods, objects):
        """Creates the objects, waits until so many pods run, and takes that for the moment."""
        for key, fields in objects.items():
            self.api.create(*self.target(key), **fields)

        def unready():
            phases = [found["status"]["phase"] for found in self.api.list("pods", self.namespace)]
            claims = self.api.list("persistentvolumeclaims", self.namespace)
            unbound = [found for found in claims if found["status"]["phase"] != "Bound"]
            return unbound + ([] if phases == ["Running"] * pods else [phases])

        wait_until_stable(f"the pods of {self.namespace}", unready)
        self.before = summarize(objects_of(self.api, self.namespace))
        self.revision = "--revision=" + self.api.call("GET", "/api/v1/namespaces")["metadata"]["resourceVersion"]

    def wait_until_gone(self, key):
        until_none(f"the end of a deletion in {self.namespace}", lambda: [key] if self.get(key) else [])

    def wait_until_terminating(self, key):
        until_none(f"the deletion of {key}", lambda: {"deletionTimestamp"} - self.get(key)["metadata"].keys())

    def start(self, arguments):
        command = [os.environ["KUORUM_BIN"], "ctl", "--write-out=json", "recover", "-n", self.namespace, *arguments]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def finish(self, process, code):
        """Returns the commands that the plan advises."""
        output, errors = process.communicate(timeout=TIMEOUT_SECONDS)
        assert process.returncode == code, f"{process.args} exits with {process.returncode}: {output}{errors}"
        warnings = json.loads(output)["warnings"]
        self.warnings += warnings
        return [command for warning in warnings for command in COMMAND.findall(warning)]

    def recover(self, *arguments, code=0):
        return self.finish(self.start([*arguments, "--yes"]), code)

    @contextlib.contextmanager
    def waiting(self, *arguments):
        """Runs `recover --wait` around what lets the deletion end."""
        with self.start([*arguments, "--yes", "--wait"]) as process:
            try:
                assert any(line.startswith("Waiting") for line in process.stderr), f"{process.args} does not wait"
                yield
                self.finish(process, 0)
            finally:
                process.kill()

    def follow(self, command):
        program, *arguments = shlex.split(command)
        prefix = [os.environ["KUBECTL"]] if program == "kubectl" else [os.environ["KUORUM_BIN"]]
        confirmation = ["--yes"] if program == "kuorum" else []
        subprocess.run([*prefix, *arguments, *confirmation], check=True, timeout=TIMEOUT_SECONDS)

    def unannounced_differences(self):
        def is_announced(key, text):
            warnings = [warning for warning in self.warnings if f"/{key.split('/')[-1]} " in warning]
            if text == '.spec.persistentVolumeReclaimPolicy was "Delete", and is "Retain"':
                return any("Retain" in warning for warning in warnings)
            return key not in self.before and any("and stays" in warning for warning in warnings)

        found = differences(self.before, summarize(objects_of(self.api, self.namespace)))
        return [f"{self.namespace}: {key}: {text}" for key, text in found.items() if not is_announced(key, text)]


def database(metadata=None):
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    return {
        "persistentvolumeclaims/data": {"metadata": metadata, "spec": claim("delete")},
        "pods/db": template("db", volumes=volumes),
    }


def stateful_set(storage_class):
    policy = {"whenScaled": "Delete", "whenDeleted": "Delete"}
    claims = {"volumeClaimTemplates": claim_templates(storage_class), "persistentVolumeClaimRetentionPolicy": policy}
    return {"statefulsets/db": {"spec": workload("db", replicas=2, **claims)}}


def claim_in_use(case):
    case.install(1, database())
    case.delete("persistentvolumeclaims/data")
    with case.waiting("pvc/data"):
        case.delete("pods/db")
    case.recover("pod/db", case.revision)


def claim_in_use_after_a_dry_run(case):
    case.install(1, database())
    case.delete("persistentvolumeclaims/data")
    for command in case.recover("pvc/data", "--dry-run"):
        case.follow(command)
    case.delete("pods/db")
    case.wait_until_gone("persistentvolumeclaims/data")
    case.recover(case.revision)


def claim_of_a_stateful_set(case):
    case.install(2, stateful_set("delete"))
    case.delete("persistentvolumeclaims/data-db-0")
    before, after = case.recover("pvc/data-db-0", code=1)
    case.follow(before)
    with case.waiting("pvc/data-db-0"):
        case.delete("pods/db-0")
    case.follow(after)


def terminating_namespace(case):
    case.install(1, database(FINALIZER))
    case.api.delete("namespaces", "", case.namespace)
    case.wait_until_gone("pods/db")
    with case.waiting():
        case.patch("persistentvolumeclaims/data", metadata={"finalizers": None})


def ephemeral_volume(case):
    volumes = [{"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": claim("delete")}}}]
    pod = template("db", volumes=volumes)
    case.install(1, {"pods/db": pod | {"metadata": pod["metadata"] | FINALIZER}})
    case.delete("pods/db")
    with case.waiting("pod/db"):
        case.patch("pods/db", metadata={"finalizers": None})


def scale_down(case):
    case.install(2, stateful_set("retain"))
    case.patch("statefulsets/db", spec={"replicas": 1})
    case.wait_until_gone("persistentvolumeclaims/data-db-1")
    case.recover("statefulset/db", case.revision, "--overwrite")


def unfinished_scale_down(case):
    case.install(2, stateful_set("delete"))
    case.patch("pods/db-1", metadata=FINALIZER)
    case.patch("statefulsets/db", spec={"replicas": 1})
    case.wait_until_terminating("pods/db-1")
    with case.waiting("statefulset/db", case.revision, "--overwrite"):
        case.patch("pods/db-1", metadata={"finalizers": None})


def edits(case):
    case.install(
        3, database() | {"configmaps/a": {"data": {"a": "1"}}, "replicasets/web": {"spec": workload("web", replicas=2)}}
    )
    policy = case.api.create(*case.target("networkpolicies/deny-all"), spec={"podSelector": {}})
    case.patch("persistentvolumeclaims/data", metadata=owned_by(policy))
    case.patch("configmaps/a", data={"a": "2"})
    case.patch("replicasets/web", spec={"replicas": 1})
    case.recover(case.revision, "--overwrite")


MISTAKES = [
    claim_in_use,
    claim_in_use_after_a_dry_run,
    claim_of_a_stateful_set,
    terminating_namespace,
    ephemeral_volume,
    scale_down,
    unfinished_scale_down,
    edits,
]


def follow_advice(api, disks):
    def run(mistake):
        case = Case(api, mistake.__name__.replace("_", "-"))
        mistake(case)
        wait_until_stable(f"the state of {case.namespace} before the mistake", case.unannounced_differences)
        return {key.split("/")[1] for key in case.before if key.startswith("persistentvolumes/")}

    created, deleted = set(disks.created), set(disks.deleted)
    with ThreadPoolExecutor(len(MISTAKES)) as pool:
        created = created.union(*pool.map(run, MISTAKES))
    assert disks.deleted == deleted, f"following the advice has had disks deleted: {disks.deleted - deleted}"
    assert disks.created == created, f"following the advice has had empty disks created: {disks.created - created}"
