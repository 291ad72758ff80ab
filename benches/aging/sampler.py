"""Measures the servers while the load pauses."""

import os
import time
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import NamedTuple

from testbed import Client, Request, retries

from aging.control_plane import EVENT_TTL_SECONDS, ControlPlane
from aging.records import Figures

# The last Events must have expired before a server counts as idle.
SETTLE_SECONDS = EVENT_TTL_SECONDS + 1
IDLE_SECONDS = 5
# Longer, because all later samples are compared with this one reading.
BASELINE_SECONDS = 15


class Totals(NamedTuple):
    pods: int
    servers_cpu_seconds: float
    clients_cpu_seconds: float


def cpu_seconds(pid: int) -> float:
    """Reads the clock of clock_getcpuclockid(3), because an idle second takes less than one of the ticks in /proc."""
    return time.clock_gettime((~pid << 3) | 2)


def usage_percent(pids: list[int]) -> list[float]:
    began = time.monotonic()
    before = {pid: cpu_seconds(pid) for pid in pids}
    time.sleep(1)

    elapsed = time.monotonic() - began
    return [100 * (cpu_seconds(pid) - before[pid]) / elapsed for pid in pids]


def idle_figures(pids: list[int], seconds: int) -> Figures:
    """The median leaves out a compaction that falls into the pause."""
    time.sleep(SETTLE_SECONDS)
    readings = [usage_percent(pids) for _ in range(seconds)]

    front_end, *members = (median(process) for process in zip(*readings, strict=True))
    return {"front_end_idle_percent": front_end, "member_idle_percent": max(members)}


def disk_bytes(directory: Path) -> int:
    # By inode, because snapshots share files with the database.
    sizes = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                status = Path(parent, name).stat()
                sizes[status.st_ino] = status.st_blocks * 512
    return sum(sizes.values())


def count_series(client: Client) -> int:
    with client:
        lines = client.require(Request("GET", "/metrics", accept="text/plain")).body.splitlines()
    return sum(1 for line in lines if line and not line.startswith(b"#"))


class Sampler:
    def __init__(self, plane: ControlPlane, pods: int) -> None:
        self.plane = plane
        self.server = plane.server
        self.baseline = idle_figures(self.server.pids, BASELINE_SECONDS)
        self.began = time.monotonic()
        self.previous = self.totals(pods)

    def elapsed_seconds(self) -> float:
        return time.monotonic() - self.began

    def sample(self, pods: int) -> Figures:
        idle = idle_figures(self.server.pids, IDLE_SECONDS)
        front_end_mb, *members_mb = self.server.megabytes("status", "RssAnon")

        figures = {
            "pods": pods,
            "seconds": self.elapsed_seconds(),
            "front_end_mb": front_end_mb,
            "members_mb": sum(members_mb),
            "disk_mb": sum(map(disk_bytes, self.plane.data_directories())) / 1e6,
            "descriptors": sum(len(os.listdir(f"/proc/{pid}/fd")) for pid in self.server.pids),
            "series": sum(map(count_series, self.clients())),
            **idle,
            **self.costs_since_last_sample(pods),
        }
        return {key: round(value, 3) for key, value in figures.items()}

    def totals(self, pods: int) -> Totals:
        clients = [os.getpid(), *(process.pid for process in self.plane.components.started.values())]
        return Totals(pods, sum(map(cpu_seconds, self.server.pids)), sum(map(cpu_seconds, clients)))

    def costs_since_last_sample(self, pods: int) -> Figures:
        before = self.previous
        after = self.totals(pods)
        self.previous = after

        new_pods = after.pods - before.pods
        return {
            "cpu_ms_per_pod": 1e3 * (after.servers_cpu_seconds - before.servers_cpu_seconds) / new_pods,
            "clients_cpu_ms_per_pod": 1e3 * (after.clients_cpu_seconds - before.clients_cpu_seconds) / new_pods,
        }

    def clients(self) -> list[Client]:
        """Returns one for each server."""
        stack = self.server.stack
        members = (
            Client(stack.url(name), tls=stack.store_tls(), retries=retries.until_available) for name in stack.members
        )
        return [self.server.new_client(retries.until_available), *members]
