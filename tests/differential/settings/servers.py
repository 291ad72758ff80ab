"""Runs a case on one server, and records what becomes of its start and of each reload."""

import re
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from ...support.testbed import Process, SetupError, apiserver_flags, free_port
from ..documents import Json, compact
from ..launch import ENVIRONMENT, wait_until_ready
from ..server import Server
from . import access, files
from .cases import Case
from .fixtures import ADMIN_TOKEN, Fixtures

COMMON_FLAGS = [
    *apiserver_flags(Path("$DIR/signing.key"), issuer="https://kubernetes.default.svc"),
    "--token-auth-file=$DIR/tokens",
    "--disable-admission-plugins=ServiceAccount",
    "--allow-privileged",
]
# The lines in which the two servers log the result of a reload.
RELOADED = r"reloaded (authentication|authz) config|Loaded a new CA Bundle|(configuration|client CA) reloaded"
NOT_RELOADED = r'failed to \w+ authentication config|"reloading authorization config"|failed to reload'
# kuorum reports a reload before it has fetched the keys of the new issuers.
SETTLE_SECONDS = 3


@dataclass
class Outcome:
    """Of a start or a reload."""

    accepted: bool
    message: str = ""  # The reason for a refusal.
    access: dict[str, str] = field(default_factory=dict)


@dataclass
class Program:
    """A server whose store stays from one case to the next, which saves the time to create the built-in objects."""

    command: list[str]
    fixtures: Fixtures

    def run(self, case: Case, expected: list[Outcome]) -> Iterator[Outcome]:
        """Yields no more outcomes than are `expected`, if any are."""
        port, path = free_port(), self.fixtures.directory / "server.log"
        command = [*self.command, f"--secure-port={port}", *self.prepare(case)]
        with Process(command, path, environment=ENVIRONMENT) as process:
            yield from self._observe(case, expected, process, f"https://127.0.0.1:{port}")

    def _observe(self, case: Case, expected: list[Outcome], process: Process, url: str) -> Iterator[Outcome]:
        if not _starts(process, url):
            yield Outcome(False, self._last(r"(?m)(?:err=|^Error: |^error: |^kuorum: |^panic: ).*", process.output()))
            return
        yield Outcome(True, access=self._access(url, expected[:1]))
        for step, (flag, content) in enumerate(case.reloads[: len(expected) - 1 if expected else None], start=1):
            logged = self._reload(flag, content, process)
            error = self._last(f"(?:{NOT_RELOADED}).*", logged)
            yield Outcome(not error, error, self._access(url, expected[step:][:1]))

    def prepare(self, case: Case) -> list[str]:
        """Writes the files, and returns the flags."""
        for name in ["working", "broken"]:
            self._write(name, files.kubeconfig(name))
        flags = [*COMMON_FLAGS, *case.flags]
        flags += [f"--{flag}={self._write(flag, content)}" for flag, content in case.files.items()]
        # The two servers have different defaults for these.
        if not any(flag.startswith(("--authorization-mode", "--authorization-config")) for flag in flags):
            flags.append("--authorization-mode=Node,RBAC")
        if not any(flag.startswith("--service-cluster-ip-range") for flag in flags):
            flags.append("--service-cluster-ip-range=10.0.0.0/16")
        return [self.fixtures.expand(flag) for flag in flags]

    def _write(self, name: str, content: Json) -> Path:
        path, new = self.fixtures.directory / name, self.fixtures.directory / "new"
        is_bundle = isinstance(content, str)
        new.write_text(self.fixtures.read(f"{content}.crt") if is_bundle else self.fixtures.expand(compact(content)))
        return new.replace(path)

    def _reload(self, flag: str, content: Json, process: Process) -> str:
        """Returns what the server has logged about the new content."""
        start = len(process.output())
        self._write(flag, content)
        process.wait_until(
            f"the reload of --{flag}",
            lambda: re.search(f"{RELOADED}|{NOT_RELOADED}", process.output()[start:]),
            interval=0.1,
        )
        return process.output()[start:]

    def _access(self, url: str, expected: list[Outcome]) -> dict[str, str]:
        deadline = time.monotonic() + SETTLE_SECONDS
        while True:
            observed = access.observe(url, self.fixtures)
            awaited = (item for outcome in expected for item in outcome.access.items() if "ID token" in item[0])
            if all(item in observed.items() for item in awaited) or time.monotonic() > deadline:
                return observed
            time.sleep(0.3)

    def _last(self, pattern: str, log: str) -> str:
        lines = [match[0] for match in re.finditer(pattern, log)]
        return self.fixtures.mask(lines[-1]) if lines else ""


def _starts(process: Process, url: str) -> bool:
    """Returns False if the server exits, which is how it refuses its settings."""
    try:
        with closing(Server(url, ADMIN_TOKEN)) as server:
            wait_until_ready(process, server)
    except SetupError:
        if not process.has_exited():
            raise
    return not process.has_exited()
