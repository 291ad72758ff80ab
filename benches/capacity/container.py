"""Moves the front-end of a cluster into a Docker container with a memory limit and no swap."""

import os
import re
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from servers import KUORUM, Cluster, Command, Server, launcher, run

READY_SECONDS = 600
# A front-end keeps running if a resource does not fit, and tries to load it again.
UNLOADED_SECONDS = 30
UNLOADED_METRIC = re.compile(rb"^kuorum_unloaded_resource\S* 1", re.MULTILINE)
# In cgroup v2 and v1.
LIMIT_FILES = ["memory.max", "memory/memory.limit_in_bytes"]
PEAK_FILES = ["memory.peak", "memory/memory.max_usage_in_bytes"]


class FrontEnd:
    def __init__(self, cluster: Cluster, image: str, limit_bytes: int) -> None:
        self.cluster = cluster
        self.pid = 0
        self.peak_bytes = 0
        self.unloaded_since: float | None = None

        _, *arguments = Command.of(cluster.pids[0]).words
        launcher.terminate(cluster.pids[0])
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
        self.unloaded_since = None

        with suppress(launcher.SetupError):
            launcher.until("the front-end is ready", self.is_ready, READY_SECONDS, interval=0.1)
            return time.monotonic() - began
        return None

    def is_ready(self) -> bool:
        if not self.is_running():
            raise launcher.SetupError("the front-end has exited")

        self.record_peak()
        if self.cluster.is_ready():
            return True

        if self.unloaded_since is None and self.has_unloaded_resource():
            self.unloaded_since = time.monotonic()
        if self.unloaded_since and time.monotonic() > self.unloaded_since + UNLOADED_SECONDS:
            raise launcher.SetupError("a resource does not fit")
        return False

    def has_unloaded_resource(self) -> bool:
        with suppress(OSError):
            return bool(UNLOADED_METRIC.search(self.cluster.request("/metrics")))
        return False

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
