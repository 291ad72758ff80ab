"""A cluster of separate members and front-ends, which `deploy/local/up` starts."""

import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from .process import Process, command_of, wait_for_exit

SCRIPTS = Path(__file__).resolve().parents[3] / "deploy/local"
BASE_PORT = 16443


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
        return command_of(self.pid(name))

    def start_again(self, name: str, command: Sequence[str]) -> None:
        """Waits until a server that was sent a signal has ended, and starts its successor."""
        wait_for_exit(self.pid(name))

        successor = Process(command, self.directory / f"{name}.log", environment=self.environment, new_session=True)
        (self.directory / f"{name}.pid").write_text(str(successor.pid))

    def stop(self, *, purge: bool = False) -> None:
        """Returns when all processes have ended. `purge` also deletes their directory."""
        self._run("down", *(["--purge"] if purge else []))

    def _run(self, script: str, *arguments: object) -> None:
        command = [str(word) for word in (SCRIPTS / script, "--dir", self.directory, *arguments)]
        subprocess.run(command, env=self.environment, stdout=subprocess.DEVNULL, check=True)
