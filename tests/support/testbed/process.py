"""A server's process: its log, the wait until it is ready, and its end."""

import os
import select
import signal
import ssl
import subprocess
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from .client import fetch
from .wait import POLL_SECONDS, SetupError, T, until

START_SECONDS = 120
EXIT_SECONDS = 120
LOG_TAIL_CHARACTERS = 2000


class Process(subprocess.Popen[bytes]):
    """A process that appends its output to a log. The end of a `with` block stops it."""

    def __init__(
        self,
        command: Sequence[object],
        log: Path,
        *,
        environment: Mapping[str, str] = {},
        cwd: Path | None = None,
        stop_signal: int = signal.SIGKILL,
        new_session: bool = False,
    ) -> None:
        """`environment` adds to the caller's. In a new session, `stop` also reaches children, and Ctrl-C nothing."""
        self.name = Path(str(command[0])).name
        self.log = log
        self._stop_signal = stop_signal
        self._new_session = new_session

        with log.open("ab") as output:
            self._log_start = output.tell()
            super().__init__(
                [str(word) for word in command],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=cwd,
                env={**os.environ, **environment},
                start_new_session=new_session,
            )

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Returns when the process has ended."""
        if not self.has_exited():
            send = os.killpg if self._new_session else os.kill
            send(self.pid, self._stop_signal)
        self.wait()

    def has_exited(self) -> bool:
        return self.poll() is not None

    def output(self) -> str:
        """Returns what has been logged since this process started."""
        with self.log.open("rb") as log:
            log.seek(self._log_start)
            return log.read().decode(errors="replace")

    def log_tail(self) -> str:
        return f"the end of {self.log.name}:\n{self.output()[-LOG_TAIL_CHARACTERS:]}"

    def wait_until(
        self,
        what: str,
        condition: Callable[[], T | None],
        seconds: float = START_SECONDS,
        *,
        interval: float = POLL_SECONDS,
    ) -> T:
        """Like `until`, but fails as soon as the process exits, and shows the end of its log."""

        def check() -> T | None:
            found = condition()
            if not found and self.has_exited():
                raise SetupError(f"{self.name} exited with {self.returncode} before: {what}\n{self.log_tail()}")
            return found

        return until(what, check, seconds, interval=interval, details=self.log_tail)

    def wait_for_url(self, url: str, tls: ssl.SSLContext | None = None, *, interval: float = POLL_SECONDS) -> None:
        self.wait_until(f"a successful response from {url}", lambda: fetch(url, tls).ok, interval=interval)


def run(*command: object, environment: Mapping[str, str] = {}) -> str:
    """Runs a tool that must succeed, and returns its output."""
    words = [str(word) for word in command]
    done = subprocess.run(words, env={**os.environ, **environment}, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SetupError(f"{' '.join(words)} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def command_of(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/cmdline").read_text().split("\0")[:-1]


def terminate(pid: int) -> None:
    """Stops a process that need not be the caller's child, and returns when it has ended."""
    os.kill(pid, signal.SIGTERM)
    wait_for_exit(pid)


def wait_for_exit(pid: int) -> None:
    with suppress(ProcessLookupError), open(os.pidfd_open(pid)) as process:
        ended, _, _ = select.select([process], [], [], EXIT_SECONDS)
        if not ended:
            raise SetupError(f"the process {pid} has not ended after {EXIT_SECONDS} s")
