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
from peer import ETCD
from servers import OwnServer, Server, run
from testbed import Process, command_of, until, wait_for_exit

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

    def __init__(self, server: OwnServer, snapshot: Path) -> None:
        self.server = server
        self.stack = server.stack
        self.directory = server.directory
        [self.front_end] = self.stack.front_ends
        self.members = self.stack.members
        self.filled = RecoveryPoint(snapshot)
        self.saved = RecoveryPoint(self.directory / "saved.db")
        # The processes whose CPU time counts, and what the earlier ones have used.
        self.running = {name: self.stack.pid(name) for name in (self.front_end, *self.members)}
        self.ended_cpu_seconds = 0.0
        self.commands = {name: command_of(pid) for name, pid in self.running.items()}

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

    def command(self, name: str) -> list[str]:
        """Returns the command line for the server's next start."""
        return self.commands[name]

    def stop(self, name: str, number: int = signal.SIGTERM) -> None:
        pid = self.running.pop(name)
        if is_alive(pid):
            self.ended_cpu_seconds += cpu_seconds(pid)
            os.kill(pid, number)
            wait_for_exit(pid)

    def start_stopped_servers(self) -> None:
        for name in *self.members, self.front_end:
            if name not in self.running or not is_alive(self.running[name]):
                self.running[name] = self.stack.start_again(name, self.command(name)).pid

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

        until(what, check, WAIT_SECONDS, interval=POLL_SECONDS)

    def tool(self, *command: object) -> str:
        """Runs a command whose CPU time counts, and returns its output."""
        with Process(command, self.directory / "tools.log") as process:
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
        with Process(command, self.directory / f"{name}.log") as process:
            self.running[name] = process.pid
            try:
                yield
            finally:
                self.stop(name)

    def restore_flags(self, member: str, token: str) -> list[str]:
        """Both `kuorum ctl snapshot restore` and etcdutl take these."""
        return [
            f"--name={member}",
            f"--data-dir={self.directory / member}",
            f"--initial-advertise-peer-urls={self.stack.peer_url(member)}",
            f"--initial-cluster={','.join(f'{name}={self.stack.peer_url(name)}' for name in self.members)}",
            f"--initial-cluster-token={token}",
        ]

    def etcdctl(self, *arguments: object) -> str:
        # etcdctl allows five seconds for any amount of data.
        return self.tool(ETCD_TOOLS["etcdctl"], f"--command-timeout={WAIT_SECONDS}s", *arguments)

    def controller_manager_command(self) -> list[str]:
        return self.stack.controller_manager_command(COMPONENTS["kube-controller-manager"])

    def scheduler_command(self) -> list[str]:
        return self.stack.scheduler_command(COMPONENTS["kube-scheduler"])
