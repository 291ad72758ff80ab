"""A group of processes that end together."""

import secrets
import ssl
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from signal import SIGKILL

from .ports import free_ports
from .process import Process, wait_for_exit

# An administrator's, on the servers that have the `token_flag`.
TOKEN = secrets.token_hex()
# envtest's interval, which `benches/start` relies on.
PROBE_SECONDS = 0.1


class Processes(ExitStack):
    """Named processes with a directory and a range of ports. They are killed at the end of the `with` block."""

    def __init__(self, directory: Path | None = None) -> None:
        """By default, the directory is a temporary one."""
        super().__init__()
        self.directory = directory or Path(self.enter_context(tempfile.TemporaryDirectory(prefix="kuorum-")))
        self.base_port = free_ports()
        # Each process gets these variables besides the caller's.
        self.environment: dict[str, str] = {}
        self.started: dict[str, Process] = {}

    def start(
        self, name: str, command: Sequence[object], environment: Mapping[str, str] = {}, stop_signal: int = SIGKILL
    ) -> Process:
        """The process appends to NAME.log, and takes the place of an earlier one of that name."""
        log = self.directory / f"{name}.log"
        process = Process(command, log, environment={**self.environment, **environment}, stop_signal=stop_signal)
        process.name = name
        self.started[name] = self.enter_context(process)
        return process

    def start_again(self, name: str, command: Sequence[object]) -> Process:
        """Waits until a process that was sent a signal has ended, and starts its successor."""
        wait_for_exit(self.pid(name))
        return self.start(name, command)

    def pid(self, name: str) -> int:
        return self.started[name].pid

    def wait_for(self, name: str, url: str, tls: ssl.SSLContext | None = None) -> None:
        """Returns after the first successful response, and fails as soon as the process exits."""
        self.started[name].wait_for_url(url, tls, interval=PROBE_SECONDS)

    def token_flag(self) -> str:
        """Writes tokens.csv, to which the caller may add users."""
        tokens = self.directory / "tokens.csv"
        tokens.write_text(f"{TOKEN},admin,admin,system:masters\n")
        return f"--token-auth-file={tokens}"
