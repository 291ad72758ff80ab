"""Moves the front-end of a cluster into a Docker container with a memory limit and no swap."""

import os
import select
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from servers import KUORUM, Cluster, Command, Server, run

READY_SECONDS = 600
# In cgroup v2 and v1.
LIMIT_FILES = ["memory.max", "memory/memory.limit_in_bytes"]
PEAK_FILES = ["memory.peak", "memory/memory.max_usage_in_bytes"]


def terminate(pid: int) -> None:
    with open(os.pidfd_open(pid)) as ended:
        os.kill(pid, signal.SIGTERM)
        select.select([ended], [], [])


class FrontEnd:
    def __init__(self, cluster: Cluster, image: str, limit_bytes: int) -> None:
        self.cluster = cluster
        self.pid = 0
        self.peak_bytes = 0

        _, *arguments = Command.of(cluster.pids[0]).words
        terminate(cluster.pids[0])
        options = [
            "--pull=never",
            "--network=host",
            f"--user={os.getuid()}:{os.getgid()}",
            f"--memory={limit_bytes}",
            f"--memory-swap={limit_bytes}",
            f"--volume={KUORUM.resolve()}:/kuorum:ro",
            f"--volume={cluster.directory}:{cluster.directory}:ro",
        ]
        self.container = run("docker", "create", *options, image, "/kuorum", *arguments).strip()

    def close(self) -> None:
        run("docker", "rm", "--force", self.container)

    def start(self) -> float | None:
        """Kills the process if it runs. Returns the seconds until the new one is ready, or None if it fails."""
        run("docker", "restart", "-t", 0, self.container)
        began = time.monotonic()
        self.pid = int(self.state("Pid"))
        while self.is_running() and time.monotonic() - began < READY_SECONDS:
            self.record_peak()
            with suppress(OSError):
                self.cluster.request("/readyz")
                return time.monotonic() - began
            time.sleep(0.1)
        return None

    def state(self, field: str) -> str:
        return run("docker", "inspect", "--format={{.State." + field + "}}", self.container).strip()

    def is_running(self) -> bool:
        return Path(f"/proc/{self.pid}/root").exists()

    def cause_of_death(self) -> str | None:
        """Also prints the end of the log, if the process has ended."""
        if self.is_running():
            return None
        status = run("docker", "wait", self.container).strip()
        subprocess.run(["docker", "logs", "--tail=3", self.container], stdout=sys.stderr, check=False)
        return "out of memory" if self.state("OOMKilled") == "true" else f"exit status {status}"

    def anonymous_bytes(self) -> float:
        """Leaves out the page cache, which a cgroup counts but can reclaim."""
        try:
            return 1e6 * Server(Path(), [self.pid]).megabytes("status", "RssAnon")[0]
        except IndexError as error:
            raise ProcessLookupError("the front-end has ended") from error

    def limit_bytes(self) -> int:
        return self.read_cgroup(LIMIT_FILES)

    def record_peak(self) -> None:
        """The cgroup disappears with the process, so its peak cannot be read afterwards."""
        self.peak_bytes = max(self.peak_bytes, self.read_cgroup(PEAK_FILES))

    def read_cgroup(self, files: list[str]) -> int:
        for file in files:
            with suppress(OSError, ValueError):
                return int(Path(f"/proc/{self.pid}/root/sys/fs/cgroup/{file}").read_text())
        return 0
