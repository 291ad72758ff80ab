"""Runs the programs of one step, and keeps their output."""

import argparse
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from servers import KUORUM

from suite.results import ROOT, Block, Failure, parse

# The variables by which the benchmarks find their tools.
TOOL_VARIABLES = {
    "kuorum-load": "KUORUM_LOAD",
    "kuorum-floor": "KUORUM_FLOOR",
    "kuorum-etcd-snapshot": "KUORUM_ETCD_SNAPSHOT",
    "mock-dependencies": "KUORUM_MOCK_DEPENDENCIES",
    "kuorum-previous": "KUORUM_PREVIOUS_BIN",
}


def tool(options: argparse.Namespace, name: str) -> Path:
    return Path(os.environ.get(TOOL_VARIABLES.get(name, ""), options.tools / name)).absolute()


def environment(options: argparse.Namespace) -> dict[str, str]:
    tools = {variable: str(tool(options, name)) for name, variable in TOOL_VARIABLES.items()}
    return os.environ | tools | {"KUORUM_BIN": str(KUORUM.absolute())}


@dataclass
class Job:
    name: str
    process: subprocess.Popen[bytes]
    log: Path

    def output(self) -> str:
        """Waits for the end of the program."""
        self.process.wait()
        return self.log.with_suffix(".stdout").read_text(errors="replace")

    def interrupt(self) -> None:
        """After SIGINT, a benchmark stops the servers that it has started."""
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGINT)


class Runner(ExitStack):
    """No program outlives the `with` block."""

    def __init__(self, options: argparse.Namespace, logs: Path) -> None:
        super().__init__()
        self.options, self.logs = options, logs
        self.jobs: list[Job] = []

    def tool(self, name: str) -> Path:
        return tool(self.options, name)

    def start(self, program: Path, *arguments: object) -> Job:
        command, log = [str(word) for word in (program, *arguments)], self.logs / f"{len(self.jobs)}-{program.name}"
        with log.with_suffix(".stdout").open("w") as stdout, log.with_suffix(".stderr").open("w") as stderr:
            process = subprocess.Popen(
                command, env=environment(self.options), stdout=stdout, stderr=stderr, start_new_session=True
            )
        job = Job(program.name, self.enter_context(process), log)
        self.callback(job.interrupt)
        self.jobs.append(job)
        return job

    def benchmark(self, name: str, *arguments: object) -> Iterator[Block]:
        """Runs a script of benches/, and returns what it has printed."""
        return parse(self.start(ROOT / "benches" / name, *arguments).output())

    def check(self) -> None:
        """Fails unless all programs so far have succeeded."""
        for job in self.jobs:
            if status := job.process.wait():
                raise Failure(f"`{job.name}` exited with status {status}")
