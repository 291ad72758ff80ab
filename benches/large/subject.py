"""A control plane of one front-end and three members, as its operator sees it: processes, tools and their CPU time."""

import os
import shutil
import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from aging.control_plane import COMPONENTS
from aging.sampler import cpu_seconds
from peer import ETCD, Peer
from servers import KUORUM, Cluster, Server, launcher, run

# etcd's tools lie beside it. kuorum's members are defragmented with etcdctl too.
ETCD_TOOLS = {
    name: os.environ.get(f"PEER_{name.upper()}", Path(ETCD).with_name(name)) for name in ("etcdctl", "etcdutl")
}
WAIT_SECONDS = 900
POLL_SECONDS = 0.2


class StepFailed(Exception):
    pass


@dataclass
class RecoveryPoint:
    """A snapshot, or a continuous backup with a time."""

    source: Path
    time: str | None = None


def is_alive(pid: int) -> bool:
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    return False


class Subject(ABC):
    title: str
    front_end: str
    members: tuple[str, ...]

    def __init__(self, server: Cluster | Peer, snapshot: Path) -> None:
        self.server = server
        self.directory = server.directory
        self.filled = RecoveryPoint(snapshot)
        self.saved = RecoveryPoint(self.directory / "saved.db")
        # The processes whose CPU time counts, and what the earlier ones have used.
        self.running = {name: server.processes.pid(name) for name in (self.front_end, *self.members)}
        self.ended_cpu_seconds = 0.0
        self.commands = {name: launcher.command_of(pid) for name, pid in self.running.items()}

    @abstractmethod
    def launch(self, name: str) -> None:
        """Starts a server that has ended, with its command."""

    @abstractmethod
    def is_store_healthy(self) -> bool:
        """Whether all members vote, and have caught up."""

    @abstractmethod
    def replace_member(self, name: str) -> None:
        """Makes the cluster accept a stopped member without its data."""

    @abstractmethod
    def save_snapshot(self) -> None:
        """Writes the file of `saved`."""

    @abstractmethod
    def recovery_point(self) -> RecoveryPoint:
        """Returns the latest state that can be restored."""

    @abstractmethod
    def prepare_restore(self) -> None:
        """Does what the runbook demands before the members stop."""

    @abstractmethod
    def restore_members(self, point: RecoveryPoint) -> None:
        """Creates their data directories, one after the other."""

    @abstractmethod
    def compare_hashes(self) -> None:
        """Fails if the members' data differs."""

    @abstractmethod
    def namespace_controller(self) -> AbstractContextManager[object]:
        """A deleted namespace is emptied within this block."""

    def cpu_seconds(self) -> float:
        return self.ended_cpu_seconds + sum(cpu_seconds(pid) for pid in self.running.values() if is_alive(pid))

    def usage(self, *names: str) -> Server:
        return Server(Path(), [self.running[name] for name in names])

    def leader(self) -> str:
        pid = self.server.leader()
        return next(name for name in self.members if self.running[name] == pid)

    def stop(self, name: str, number: int = signal.SIGTERM) -> None:
        pid = self.running.pop(name)
        if is_alive(pid):
            self.ended_cpu_seconds += cpu_seconds(pid)
            os.kill(pid, number)
            launcher.process.wait_for_exit(pid)

    def start_stopped_servers(self) -> None:
        for name in *self.members, self.front_end:
            if name not in self.running or not is_alive(self.running[name]):
                self.launch(name)
                self.running[name] = self.server.processes.pid(name)

    def erase(self, member: str) -> None:
        self.stop(member, signal.SIGKILL)
        shutil.rmtree(self.directory / member)

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        """Fails as soon as one of the processes ends."""

        def check() -> object:
            for name, pid in self.running.items():
                if not is_alive(pid):
                    raise StepFailed(f"{name} has ended: {run('tail', '-n', 5, self.directory / f'{name}.log')}")
            return condition()

        launcher.until(what, check, WAIT_SECONDS, interval=POLL_SECONDS)

    def tool(self, *command: object) -> str:
        """Runs a command whose CPU time counts, and returns its output."""
        with launcher.Process(command, self.directory / "tools.log") as process:
            # The clock of a process can be read until it is reaped.
            os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
            self.ended_cpu_seconds += cpu_seconds(process.pid)
            if process.wait():
                raise StepFailed(f"{' '.join(map(str, command))}: {process.output()[-1000:]}")
            return process.output()

    def query(self, *command: object) -> str | None:
        """Runs a command that is no part of the work, and returns its output if it succeeds."""
        done = subprocess.run([str(word) for word in command], capture_output=True, text=True, check=False)
        return None if done.returncode else done.stdout

    @contextmanager
    def counted(self, name: str, command: Sequence[object]) -> Iterator[None]:
        """Runs a program beside the servers, as one of them."""
        with launcher.Process(command, self.directory / f"{name}.log") as process:
            self.running[name] = process.pid
            try:
                yield
            finally:
                self.stop(name)

    def store_flags(self, *members: str) -> list[str]:
        """Connects `kuorum ctl` or etcdctl to these members, or else to all."""
        store = self.directory / "pki/store"
        urls = ",".join(self.url(name, 100) for name in members or self.members)
        identity = [f"--cert={store}/operator.crt", f"--key={store}/operator.key"]
        return [f"--endpoints={urls}", f"--cacert={store}/ca.crt", *identity]

    def url(self, member: str, port_offset: int) -> str:
        return f"https://127.0.0.1:{self.server.base_port + port_offset + 1 + self.members.index(member)}"

    def restore_flags(self, member: str, token: str) -> list[str]:
        """Both `kuorum ctl snapshot restore` and etcdutl take these."""
        return [
            f"--name={member}",
            f"--data-dir={self.directory / member}",
            f"--initial-advertise-peer-urls={self.url(member, 200)}",
            f"--initial-cluster={','.join(f'{name}={self.url(name, 200)}' for name in self.members)}",
            f"--initial-cluster-token={token}",
        ]

    def etcdctl(self, *arguments: object) -> str:
        # etcdctl allows five seconds for any amount of data.
        return self.tool(ETCD_TOOLS["etcdctl"], f"--command-timeout={WAIT_SECONDS}s", *arguments)

    def component_command(self, name: str, *flags: str) -> list[str]:
        kubeconfig = self.directory / f"{name}.kubeconfig"
        identity = ["--pki-dir", self.directory / "pki", "--user", f"system:{name}"]
        if not kubeconfig.exists():
            run(KUORUM, "kubeconfig", *identity, "--server", self.server.url, "--output", kubeconfig)
        return [*launcher.component_command(COMPONENTS[name], kubeconfig), *flags]

    def controller_manager_command(self, *flags: str) -> list[str]:
        return self.component_command(
            "kube-controller-manager",
            "--use-service-account-credentials",
            f"--root-ca-file={self.directory}/pki/ca.crt",
            f"--flex-volume-plugin-dir={self.directory}/plugins",
            # No kubelet sends heartbeats.
            "--node-monitor-grace-period=1h",
            *flags,
        )
