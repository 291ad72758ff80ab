"""The commands by which an operator works on kuorum, as in docs/operations, and their counterparts for the peer."""

import json
import os
import secrets
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from datetime import UTC, datetime
from typing import Any

from peer import Peer
from servers import KUORUM, Cluster

from large.snapshots import Snapshots
from large.subject import ETCD_TOOLS, RecoveryPoint, StepFailed, Subject

QUOTA_BYTES = 16 << 30


class Kuorum(Subject):
    title = "kuorum"

    def __init__(self, cluster: Cluster, snapshots: Snapshots, stack: ExitStack) -> None:
        super().__init__(cluster, snapshots.kuorum)
        self.backup = self.directory / "backup"
        self.backup_writer = stack.enter_context(ExitStack())
        self.token_flags: list[str] = []

    def ctl(self, *arguments: object) -> list[object]:
        return [KUORUM, "ctl", "--write-out=json", *self.stack.store_flags(), *arguments]

    def command(self, name: str) -> list[str]:
        return super().command(name) + (self.token_flags if name in self.members else [])

    def is_store_healthy(self) -> bool:
        members = self.query(*self.ctl("health", "--cluster")) and self.query(*self.ctl("member", "list"))
        return bool(members and not any(member["isLearner"] for member in json.loads(members)["members"]))

    def replace_member(self, name: str) -> None:
        self.tool(*self.ctl("member", "replace", name))

    def save_snapshot(self) -> None:
        self.tool(*self.ctl("snapshot", "save", self.saved.source, "--require-quorum"))

    def start_backup(self) -> None:
        self.backup_writer.enter_context(self.counted("backup", self.ctl("backup", "run", self.backup)))
        self.wait_until("the backup has a base", self.backup_ranges)

    def backup_ranges(self) -> Any:
        listed = self.query(*self.ctl("backup", "list", self.backup))
        return json.loads(listed)["ranges"] if listed else []

    def recovery_point(self) -> RecoveryPoint:
        return RecoveryPoint(self.backup, datetime.now(UTC).isoformat())

    def prepare_restore(self) -> None:
        """The front-end keeps running. The backup ends once it has all changes, so that it writes no second base."""
        now = datetime.now(UTC)

        def is_current() -> bool:
            return any(datetime.fromisoformat(span["last"]["time"]) > now for span in self.backup_ranges())

        self.wait_until("the backup has caught up", is_current)
        self.backup_writer.close()

    def restore_members(self, point: RecoveryPoint) -> None:
        token = secrets.token_hex(4)
        self.token_flags = [f"--initial-cluster-token={token}"]
        moment = [f"--at={point.time}"] if point.time else []
        for name in self.members:
            restored = self.tool(
                *self.ctl("snapshot", "restore", point.source, *self.restore_flags(name, token), *moment)
            )
            if point.time:
                moment = [f"--revision={json.loads(restored)['revision']}"]

    def compare_hashes(self) -> None:
        self.tool(*self.ctl("hashkv", "--cluster"))

    def namespace_controller(self) -> AbstractContextManager[object]:
        return nullcontext()


class KubeApiserver(Subject):
    title = "kube-apiserver"

    def __init__(self, peer: Peer, snapshots: Snapshots) -> None:
        super().__init__(peer, snapshots.etcd)

    def ask(self, *arguments: object) -> str | None:
        return self.query(ETCD_TOOLS["etcdctl"], "--write-out=json", *self.stack.store_flags(), *arguments)

    def is_store_healthy(self) -> bool:
        return self.ask("endpoint", "health") is not None

    def replace_member(self, name: str) -> None:
        others = self.stack.store_flags(*(member for member in self.members if member != name))
        members = json.loads(self.etcdctl(*others, "--write-out=json", "member", "list"))["members"]
        lost = next(member["ID"] for member in members if member["name"] == name)
        self.etcdctl(*others, "member", "remove", f"{lost:x}")

        # etcd refuses a new member until the others have been connected for five seconds.
        add = ETCD_TOOLS["etcdctl"], *others, "member", "add", name, f"--peer-urls={self.stack.peer_url(name)}"
        self.wait_until("etcd accepts the new member", lambda: self.query(*add))
        settings = self.directory / f"{name}.json"
        settings.write_text(json.dumps(json.loads(settings.read_text()) | {"initial-cluster-state": "existing"}))

    def save_snapshot(self) -> None:
        self.etcdctl(*self.stack.store_flags(self.members[0]), "snapshot", "save", self.saved.source)

    def recovery_point(self) -> RecoveryPoint:
        return self.saved

    def prepare_restore(self) -> None:
        """kube-apiserver's caches would keep the objects that the restore undoes."""
        self.stop(self.front_end)

    def restore_members(self, point: RecoveryPoint) -> None:
        token = secrets.token_hex(4)
        for name in self.members:
            self.tool(ETCD_TOOLS["etcdutl"], "snapshot", "restore", point.source, *self.restore_flags(name, token))

    def compare_hashes(self) -> None:
        flags = *self.stack.store_flags(), "--write-out=json"
        statuses = json.loads(self.etcdctl(*flags, "endpoint", "status"))
        revision = min(member["Status"]["header"]["revision"] for member in statuses)
        hashes = json.loads(self.etcdctl(*flags, "endpoint", "hashkv", f"--rev={revision}"))

        # Hashes are comparable only between members that have compacted equally far.
        by_compaction = {(member["HashKV"]["compact_revision"], member["HashKV"]["hash"]) for member in hashes}
        if len(by_compaction) > len(dict(by_compaction)):
            raise StepFailed(f"the members' hashes differ: {hashes}")

    def namespace_controller(self) -> AbstractContextManager[object]:
        command = [*self.controller_manager_command(), "--controllers=namespace-controller"]
        return self.counted("namespace-controller", command)


@contextmanager
def running_kuorum(snapshots: Snapshots) -> Iterator[Subject]:
    os.environ["KUORUM_QUOTA_BACKEND_BYTES"] = str(QUOTA_BYTES)
    with ExitStack() as stack:
        yield Kuorum(stack.enter_context(Cluster(profile=snapshots.profile, controllers="*")), snapshots, stack)


@contextmanager
def running_kube_apiserver(snapshots: Snapshots) -> Iterator[Subject]:
    with Peer(profile=snapshots.profile) as peer:
        yield KubeApiserver(peer, snapshots)
