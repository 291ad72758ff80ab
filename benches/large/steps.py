"""The steps in the life of a large cluster. Each checks its own result."""

import re
import signal
import time
from http import HTTPStatus
from pathlib import Path

from aging.sampler import disk_bytes
from servers import Server, duration
from testbed import Process

from large.population import LARGEST_NAMESPACE
from large.runbooks import Kuorum
from large.subject import RecoveryPoint, StepFailed
from large.trial import Skipped, Step, Trial

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
# What kube-controller-manager and kube-scheduler together take at their peak, with a Pod's share of other objects.
COMPONENT_BYTES_PER_POD = 50_000


def size(megabytes: float) -> str:
    return f"{megabytes:,.0f} MB"


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise StepFailed(f"{what}: {found}, instead of {expected}")


def restore_store(trial: Trial, point: RecoveryPoint) -> None:
    subject = trial.subject
    for member in subject.members:
        subject.erase(member)
    subject.restore_members(point)
    subject.start_stopped_servers()


def note_first_lease_write(trial: Trial, occasion: str) -> None:
    """Kubelets and leader elections depend on this time, which can end long before the front-end is ready."""
    since = time.monotonic()

    def note() -> None:
        if seconds := trial.probe.first_lease_write(since):
            trial.figures[f"first Lease write after {occasion}"] = duration(seconds)

    trial.afterwards.callback(note)


def note_footprint(trial: Trial) -> None:
    subject, json_mb = trial.subject, trial.contents.json_bytes / 1e6
    front_end = subject.usage(subject.front_end)
    [memory_mb], [peak_mb] = front_end.memory_mb(), front_end.peak_mb()
    trial.figures |= {
        "objects; their JSON": f"{trial.contents.objects:,}; {size(json_mb)}",
        "front-end's memory (PSS); its peak (RSS)": f"{size(memory_mb)}; {size(peak_mb)}",
        "front-end's memory, of the JSON": f"{memory_mb / json_mb:.2f} ×",
        "a member's memory (PSS)": size(max(subject.usage(*subject.members).memory_mb())),
        "a member's files": size(disk_bytes(subject.directory / subject.members[0]) / 1e6),
    }


def note_cost_of_start(trial: Trial) -> None:
    [cpu_seconds] = trial.subject.usage(trial.subject.front_end).cpu_seconds()
    trial.figures["front-end's CPU time for a start, per object"] = duration(cpu_seconds / trial.contents.objects)


def start(trial: Trial) -> None:
    """The cluster is empty until this step."""
    trial.subject.stop(trial.subject.front_end)
    restore_store(trial, trial.subject.filled)
    trial.wait_until_ready()

    expect("Pods", trial.count_pods(), trial.contents.pods)
    trial.afterwards.callback(note_footprint, trial)


def restart(trial: Trial) -> None:
    trial.subject.stop(trial.subject.front_end)
    trial.subject.start_stopped_servers()
    note_first_lease_write(trial, "the front-end's restart")
    trial.wait_until_ready()
    trial.afterwards.callback(note_cost_of_start, trial)


def lose_leader(trial: Trial) -> None:
    """The member returns when its successor has committed a write."""
    subject = trial.subject
    subject.stop(subject.stack.leader(), signal.SIGKILL)
    trial.client.create(CONFIG_MAPS, {"metadata": {"name": "after-failover"}})

    subject.start_stopped_servers()
    subject.wait_until("the former leader is back", subject.is_store_healthy)


def replace_member(trial: Trial) -> None:
    subject = trial.subject
    leader = subject.stack.leader()
    follower = next(member for member in subject.members if member != leader)
    subject.erase(follower)
    subject.replace_member(follower)

    subject.start_stopped_servers()
    subject.wait_until("the new member has caught up", subject.is_store_healthy)


def back_up(trial: Trial) -> None:
    if not isinstance(trial.subject, Kuorum):
        raise Skipped("no counterpart")
    trial.subject.start_backup()


def restore(trial: Trial) -> None:
    """Undoes the creation of a ConfigMap. A continuous backup must keep the one that was created just before."""
    pods = trial.count_pods()
    trial.client.create(CONFIG_MAPS, {"metadata": {"name": "wanted"}})
    # The times of changes are whole milliseconds.
    time.sleep(0.01)
    point = trial.subject.recovery_point()
    time.sleep(0.01)
    trial.client.create(CONFIG_MAPS, {"metadata": {"name": "mistake"}})
    if not point.source.exists():
        raise StepFailed("an earlier step has left nothing to restore")

    trial.subject.prepare_restore()
    restore_store(trial, point)
    note_first_lease_write(trial, "the restored members' start")
    trial.subject.wait_until(
        "the mistake is undone", lambda: trial.status(f"{CONFIG_MAPS}/mistake") == HTTPStatus.NOT_FOUND
    )
    trial.wait_until_ready()

    expect("Pods", trial.count_pods(), pods)
    if point.time:
        expect("the last write before the moment", trial.status(f"{CONFIG_MAPS}/wanted"), HTTPStatus.OK)


def defragment(trial: Trial) -> None:
    """etcdctl takes one member after the other."""
    trial.subject.etcdctl(*trial.subject.stack.store_flags(), "defrag")


def sync_components(trial: Trial) -> None:
    """The components have synced when one has created the Pod of a new ReplicaSet, and the other has bound it."""
    available_kib = int(re.findall(r"MemAvailable:\s+(\d+)", Path("/proc/meminfo").read_text())[0])
    if trial.contents.pods * COMPONENT_BYTES_PER_POD > available_kib * 1024:
        raise Skipped("they do not fit")

    subject = trial.subject
    commands = subject.controller_manager_command(), subject.scheduler_command()
    components = [
        trial.afterwards.enter_context(Process(command, subject.directory / f"{Path(command[0]).name}.log"))
        for command in commands
    ]

    labels = {"app": "canary"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "app", "image": "canary"}]}}
    canary = {"metadata": {"name": "canary"}, "spec": {"selector": {"matchLabels": labels}, "template": template}}
    trial.client.create("/apis/apps/v1/namespaces/default/replicasets", canary)

    def is_bound() -> bool:
        for component in components:
            if component.has_exited():
                raise StepFailed(f"{component.name} has ended; {component.log_tail()}")
        pods = trial.client.get("/api/v1/namespaces/default/pods")["items"]
        return any("nodeName" in pod["spec"] for pod in pods)

    subject.wait_until("a new Pod is bound", is_bound)
    peak_mb = sum(Server(Path(), [component.pid for component in components]).peak_mb())
    trial.figures["peak memory (RSS) of these two components"] = size(peak_mb)


def delete_namespace(trial: Trial) -> None:
    path = f"/api/v1/namespaces/{LARGEST_NAMESPACE}"
    with trial.subject.namespace_controller():
        trial.client.delete(path)
        trial.subject.wait_until("the namespace is gone", lambda: trial.status(path) == HTTPStatus.NOT_FOUND)

    expect("Pods in the deleted namespace", trial.client.get(f"{path}/pods?limit=1")["items"], [])


START = Step("restore the snapshot, and start", start)
STEPS = {
    "restart": Step("restart the front-end", restart),
    "leader": Step("lose the leader", lose_leader),
    "replace": Step("replace a member", replace_member),
    "snapshot": Step("save a snapshot", lambda trial: trial.subject.save_snapshot()),
    "backup": Step("begin a continuous backup", back_up),
    "restore": Step("restore to a moment", restore),
    "defragment": Step("defragment", defragment),
    "hashkv": Step("compare the members' hashes", lambda trial: trial.subject.compare_hashes()),
    "components": Step("sync kube-controller-manager and kube-scheduler", sync_components),
    "delete": Step("delete the largest namespace", delete_namespace),
}
# kuorum restores the continuous backup, and the peer the snapshot.
BEFORE_RESTORE = {"snapshot", "backup"}
