"""Drives `kuorum-load kubelets` and the server that it loads through phases, and restarts the front-ends."""

import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from balancer import Balancer
from servers import LOAD, PORT_SHARING, Command, Server

POLL_SECONDS = 0.25
# A watch that has resumed may still fail, so a recovery must last this long.
STABLE_SECONDS = 2
# `RestartSec` of the package's service. An only front-end starts again at once, since its clients can only wait.
SUPERVISOR_SECONDS = 2


class Usage:
    """The CPU time and memory of processes from now on. Those that end keep their last CPU time."""

    def __init__(self, names: dict[int, str]) -> None:
        self.names = names
        self.cpu: dict[int, float] = {}
        self.peak_mb: dict[int, float] = {}
        self.servers_mb: list[float] = []
        self.sample()
        self.cpu_before = dict(self.cpu)

    def sample(self) -> None:
        resident = {}
        for pid in self.names:
            with suppress(OSError, IndexError):
                process = Server(Path(), [pid])
                resident[pid], self.cpu[pid] = process.megabytes("status", "VmRSS")[0], process.cpu_seconds()[0]
                self.peak_mb[pid] = max(self.peak_mb.get(pid, 0), resident[pid])
        self.servers_mb.append(sum(size for pid, size in resident.items() if self.is_server(pid)))

    def is_server(self, pid: int) -> bool:
        return self.names[pid] not in ("client", "haproxy")

    def figures(self, seconds: float) -> dict[str, Any]:
        cores = {pid: (cpu - self.cpu_before.get(pid, 0)) / seconds for pid, cpu in self.cpu.items()}
        return {
            "processes": [
                {"name": self.names[pid], "cores": cores[pid], "pss_mb": pss_mb(pid), "peak_mb": self.peak_mb[pid]}
                for pid in cores
            ],
            "server_cores": sum(cores[pid] for pid in cores if self.is_server(pid)),
            "memory_mb": self.servers_mb[0],
            "memory_growth_mb": max(self.servers_mb) - self.servers_mb[0],
        }


def pss_mb(pid: int) -> float:
    with suppress(OSError, IndexError):
        return Server(Path(), [pid]).memory_mb()[0]
    return 0


class Phase(dict[str, Any]):
    """What the clients have observed in a phase."""

    def count(self, name: str, role: str | None = None) -> int:
        return sum(counts.get(name, 0) for client, counts in self["counts"].items() if role in (None, client))

    def row(self, name: str) -> Any:
        return next((row for row in self["rows"] if row["name"] == name), None)

    def is_recovered(self) -> bool:
        """Whether every node has renewed its Lease in this phase, and every watch runs and is up to date."""
        return not self["nodes_missing"] and self.is_calm()

    def is_calm(self) -> bool:
        return not (self["watches_down"] or self["oldest_awaited_event"] > 5 or self["oldest_renewal"] > 15)


@dataclass
class Crash:
    # In seconds since the start of the phase.
    moment: float
    # The front-end's share of all connections, if there are others.
    share: float | None
    # Whether haproxy has begun to use the new process, if it has others to choose from.
    is_back: Callable[[], bool]


class Simulation:
    """Leaving `stack` ends every process that this starts. No wait for an outcome takes more than `cap` seconds."""

    def __init__(
        self, stack: ExitStack, server: Server, balancer: Balancer | None, flags: list[str], cap: float
    ) -> None:
        """`balancer` is given if there are several front-ends."""
        # With RUST_BACKTRACE set, each of a storm's many errors would capture a backtrace.
        command = ["env", "RUST_LIB_BACKTRACE=0", str(LOAD), "kubelets", "--phases", *flags]
        self.stack, self.server, self.cap = stack, server, cap
        self.balancer = balancer
        self.client = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        stack.callback(self.client.kill)
        front_ends = server.pids[: server.front_ends]
        self.names = dict.fromkeys(server.pids, "member") | dict.fromkeys(front_ends, "front-end")
        self.names[self.client.pid] = "client"
        self.commands = [Command.of(pid) for pid in front_ends]
        self.population = self.read()
        # The latest resourceVersion of a Pod at each moment that the clients were asked, and the last restart.
        self.versions: dict[float, int] = {}
        self.restarted = 0.0
        self.begin()

    def read(self) -> Any:
        assert self.client.stdout
        return json.loads(self.client.stdout.readline() or sys.exit("limits: kuorum-load has ended"))

    def send(self, command: str) -> Phase:
        assert self.client.stdin
        os.write(self.client.stdin.fileno(), f"{command}\n".encode())
        phase = Phase(self.read())
        self.versions[time.monotonic()] = phase["pod_version"]
        return phase

    def begin(self) -> None:
        self.send("")
        self.began, self.usage = time.monotonic(), Usage(self.names)

    def elapsed(self) -> float:
        return time.monotonic() - self.began

    def end(self) -> Phase:
        phase = self.send("")
        self.usage.sample()
        return Phase(phase, seconds=self.elapsed(), **self.usage.figures(self.elapsed()))

    def wait(self, until: Callable[[Phase], object], seconds: float | None = None, stable: float = 0) -> bool:
        """Returns whether the condition has held for `stable` seconds before `seconds`, or the cap, have passed."""
        unmet = time.monotonic()
        deadline = unmet + (self.cap if seconds is None else seconds)
        while time.monotonic() < deadline:
            self.usage.sample()
            if not until(self.send("status")):
                unmet = time.monotonic()
            elif time.monotonic() - unmet >= stable:
                return True
            time.sleep(POLL_SECONDS)
        return False

    def sleep(self, seconds: float) -> None:
        self.wait(lambda _: False, seconds)

    def recover(self) -> bool:
        return self.wait(Phase.is_recovered, stable=STABLE_SECONDS)

    def restart(self) -> float:
        """Replaces one front-end after the other, and returns the longest time that one took to stop."""
        if {PORT_SHARING, f"{PORT_SHARING}=true"} & set(self.commands[0].words):
            return self.take_over()
        return max(self.stop_and_start(front_end) for front_end in range(self.server.front_ends))

    def stop_and_start(self, front_end: int) -> float:
        seconds = self.stop(self.server.pids[front_end], signal.SIGTERM)

        is_back = self.expect_return(front_end)
        self.start(front_end)
        if not self.wait(lambda _: is_back()):
            sys.exit("limits: the new front-end did not become ready")
        return seconds

    def take_over(self) -> float:
        """Replaces the only front-end by a process that shares its port."""
        old = self.server.pids[0]
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifications:
            notifications.bind("")
            new = self.start(0, NOTIFY_SOCKET=f"@{notifications.getsockname()[1:].decode()}")
            if not self.wait(lambda _: is_ready(notifications) or new.poll() is not None) or new.poll() is not None:
                os.kill(old, signal.SIGKILL)
                sys.exit("limits: the new front-end did not become ready")
        return self.stop(old, signal.SIGTERM)

    def crash(self) -> Crash:
        """Begins a phase in which the front-end with the most connections has died, and a new one starts."""
        connections = self.balancer.connections() if self.balancer else [1]
        front_end = connections.index(max(connections))
        share = connections[front_end] / sum(connections) if self.balancer else None

        old = self.server.pids[front_end]
        os.kill(old, signal.SIGSTOP)
        try:
            self.begin()
        finally:
            self.stop(old, signal.SIGKILL)
        moment = self.elapsed()

        if self.balancer:
            time.sleep(SUPERVISOR_SECONDS)
        is_back = self.expect_return(front_end)
        self.start(front_end)
        return Crash(moment, share, is_back)

    def expect_return(self, front_end: int) -> Callable[[], bool]:
        """Returns a test of whether haproxy has begun to use that front-end since now. It always uses an only one."""
        balancer = self.balancer
        if not balancer:
            return lambda: True
        before = balancer.times_up(front_end)
        return lambda: balancer.times_up(front_end) > before

    def start(self, front_end: int, **environment: str) -> subprocess.Popen[bytes]:
        self.names[self.server.pids[front_end]] = "old front-end"
        successor = self.server.start_successor(front_end, self.commands[front_end], environment)
        process = self.stack.enter_context(successor)
        self.stack.callback(process.kill)
        self.names[process.pid], self.restarted = "front-end", time.monotonic()
        return process

    def stop(self, pid: int, how: signal.Signals) -> float:
        """Returns how long the process took to end. The clients are not asked, since they may be slow to respond."""
        began = time.monotonic()
        with open(os.pidfd_open(pid)) as ended:
            os.kill(pid, how)
            while not select.select([ended], [], [], POLL_SECONDS)[0]:
                self.usage.sample()
                if time.monotonic() - began > self.cap:
                    signal.pidfd_send_signal(ended.fileno(), signal.SIGKILL)
        return time.monotonic() - began

    def state_changes(self) -> list[str]:
        """Returns what haproxy has concluded about the front-ends so far."""
        return [str(change) for change in self.balancer.changes()] if self.balancer else []

    def version_at(self, moment: float) -> int:
        """Interpolates between the nearest samples."""
        before = max(sampled for sampled in self.versions if sampled <= moment)
        after = min(sampled for sampled in self.versions if sampled > moment)
        share = (moment - before) / (after - before)
        return self.versions[before] + int(share * (self.versions[after] - self.versions[before]))


def is_ready(notifications: socket.socket) -> bool:
    """Reads what a server has told systemd."""
    while select.select([notifications], [], [], 0)[0]:
        if b"READY=1" in notifications.recv(4096).splitlines():
            return True
    return False
