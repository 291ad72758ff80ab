"""The one way in which Python tests and benchmarks start a cluster: `deploy/local/up`."""

import os
import random
import select
import socket
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[2] / "deploy/local"
BASE_PORT = 16443
EXIT_SECONDS = 120


def free_ports() -> int:
    """A base port for deploy/local/up, which takes some above it. Outside of the range that connections take."""
    while True:
        base = random.randrange(12_000, 30_000)
        try:
            for port in (base + block + number for block in (0, 100, 200) for number in range(5)):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
            return base
        except OSError:
            continue


class LocalCluster:
    """Members, front-ends and a load balancer on loopback. All of them are ready when the constructor returns."""

    def __init__(
        self,
        directory: Path,
        *,
        base_port: int = BASE_PORT,
        members: int = 3,
        front_ends: int = 2,
        flags: Sequence[str] = (),
        environment: Mapping[str, str] = {},
    ) -> None:
        """Every front-end gets the `flags`, and every process the `environment`."""
        self.directory = directory
        self.environment = {**os.environ, **environment}
        self._run("up", "--base-port", base_port, "--stores", members, "--apiservers", front_ends, "--", *flags)

    def pid(self, name: str) -> int:
        """Returns the process ID of a server, such as `apiserver-1`."""
        return int((self.directory / f"{name}.pid").read_text())

    def command(self, name: str) -> list[str]:
        """Returns the command line of a running server."""
        return Path(f"/proc/{self.pid(name)}/cmdline").read_text().split("\0")[:-1]

    def start_again(self, name: str, command: Sequence[str]) -> None:
        """Waits until a server that was sent a signal has ended, and starts its successor."""
        with suppress(ProcessLookupError), open(os.pidfd_open(self.pid(name))) as process:
            ended, _, _ = select.select([process], [], [], EXIT_SECONDS)
            if not ended:
                raise TimeoutError(f"{name} has not ended after {EXIT_SECONDS} s")

        with (self.directory / f"{name}.log").open("a") as log:
            successor = subprocess.Popen(command, env=self.environment, stdout=log, stderr=log, start_new_session=True)
        (self.directory / f"{name}.pid").write_text(str(successor.pid))

    def stop(self, *, purge: bool = False) -> None:
        """Returns when all processes have ended. `purge` also deletes their directory."""
        self._run("down", *(["--purge"] if purge else []))

    def _run(self, script: str, *arguments: object) -> None:
        command = [str(word) for word in (SCRIPTS / script, "--dir", self.directory, *arguments)]
        subprocess.run(command, env=self.environment, stdout=subprocess.DEVNULL, check=True)
